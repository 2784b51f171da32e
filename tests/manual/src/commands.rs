//! The reference of commands: the `--help` output of the programs.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

/// `dmctl man` lists the commands of dmctl; the servers have no such listing.
const OF_SERVERS: [&str; 5] =
    ["dm-master", "dm-master restore", "dm-master unsafe-recover", "dm-worker", "dm-proxy"];

/// One section for each command of the programs in the folder `programs`.
///
/// # Errors
/// A program is missing or fails.
pub fn render(programs: &Path) -> Result<String> {
    let mut text = String::new();
    for command in of_dmctl(programs)?.iter().map(String::as_str).chain(OF_SERVERS) {
        let words: Vec<&str> = command.split(' ').chain(["--help"]).collect();
        let mut help = String::new();
        let mut is_repeated = false;

        for line in run(programs, &words)?.lines().map(str::trim_end) {
            if line.starts_with(char::is_alphabetic) {
                is_repeated = line.eq_ignore_ascii_case("Global options:") && command != "dmctl";
            }
            if !is_repeated {
                help.extend([line, "\n"]);
            }
        }

        text += &format!("\n## {command}\n\n```text\n{}\n```\n", help.trim_end());
    }

    Ok(text)
}

/// The synopsis of each man page begins with the full command in bold.
fn of_dmctl(programs: &Path) -> Result<BTreeSet<String>> {
    let folder = tempfile::tempdir()?;
    run(programs, &["dmctl", "man", &folder.path().to_string_lossy()])?;

    let commands = fs::read_dir(&folder)?.map(|entry| {
        let page = fs::read_to_string(entry?.path())?;
        let command =
            page.split_once(".SH SYNOPSIS\n\\fB").and_then(|(_, rest)| rest.split_once("\\fR"));
        Ok(command.context("find the synopsis")?.0.replace('\\', ""))
    });

    commands.collect()
}

fn run(programs: &Path, words: &[&str]) -> Result<String> {
    // Help shows the values of environment variables. Only the loader's path may stay.
    let loader = std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH");
    let output =
        Command::new(programs.join(words[0])).args(&words[1..]).env_clear().envs(loader).output();
    let output = output.with_context(|| format!("run {words:?}"))?;
    ensure!(
        output.status.success(),
        "{words:?} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    Ok(String::from_utf8(output.stdout)?)
}
