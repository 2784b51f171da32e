//! Finds the third-party programs that `.ci/tools` unpacks into the cache. Installs nothing.

use std::{env, iter, path::PathBuf};

use anyhow::{Context, Result};

/// The folder for downloads and build results: `DM_CACHE`, or `~/.cache/dm`.
///
/// # Errors
/// Neither `DM_CACHE` nor `HOME` is set.
pub fn cache() -> Result<PathBuf> {
    let default = || env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache/dm"));
    env::var_os("DM_CACHE").map(PathBuf::from).or_else(default).context("set DM_CACHE or HOME")
}

/// The path of `program` in the cache, or else on the `PATH`.
///
/// # Errors
/// The program is in neither.
pub fn find(program: &str) -> Result<String> {
    let folders = env::var_os("PATH").unwrap_or_default();
    let path = iter::once(cache()?.join("bin"))
        .chain(env::split_paths(&folders))
        .map(|folder| folder.join(program))
        .find(|path| path.is_file())
        .with_context(|| format!("{program} is missing: run `make setup`"))?;

    Ok(path.display().to_string())
}
