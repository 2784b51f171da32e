//! `support-bundle`: one archive about all members. It fails only if there is nothing to write, or
//! nowhere to write it.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use dm_model::{
    error::{Class, Code, Level, Report, Retry, Scope},
    human,
};
use jiff::Timestamp;

use crate::{
    app::Globals,
    bundle::{Bundle, Content, archive, collect},
    commands::{CommandOutput, connect},
    view::outcome,
};

/// A frozen master or target must not hold the bundle up for the ten minutes of `--rpc-timeout`.
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// How much of the end of a log file is read.
const LOG_TAIL_BYTES: u64 = 4 << 20;

const NOTHING_COLLECTED: Code = Code::new(
    61450,
    Class::Dmctl,
    Scope::Internal,
    Level::Medium,
    "Check --master-addr and your credentials. If all masters are down, \
     pass their logs with --log-file.",
);

const NOT_WRITTEN: Code = Code::new(
    61451,
    Class::Dmctl,
    Scope::Internal,
    Level::Medium,
    "Name a new file in a writable folder with --output.",
);

pub(crate) async fn run(
    globals: &Globals,
    output: Option<PathBuf>,
    log_files: &[PathBuf],
) -> Result<CommandOutput> {
    let created = Timestamp::now();
    let bundle = Box::pin(gather(globals, log_files)).await;
    let missing = bundle.missing();
    ensure!(
        !bundle.is_empty(),
        Report::new(NOTHING_COLLECTED, Retry::Never, "nothing could be collected")
            .with_cause(missing.join("; "))
    );

    let path = output.unwrap_or_else(|| format!("{}.tar.gz", archive::name(created)).into());
    let file = path.display().to_string();
    let bytes = archive::pack(&bundle, created)?;
    write_new(&path, &bytes).map_err(|error| {
        Report::new(NOT_WRITTEN, Retry::Never, format!("cannot write {file}"))
            .with_cause(error.to_string())
    })?;

    let json = serde_json::json!({ "result": true, "msg": "", "file": file, "missing": missing });
    let done = format!("Support bundle written to {file} ({}).", human::bytes(bytes.len()));

    Ok(CommandOutput::text(format!("{json:#}"))
        .or_view(globals, || outcome::support_bundle(&done, &missing)))
}

async fn gather(globals: &Globals, log_files: &[PathBuf]) -> Bundle {
    let mut bundle = Bundle::default();
    let connect_to = async |addr: &String| {
        let mut one = globals.clone();
        one.master_addrs = vec![addr.clone()];
        one.rpc_timeout = globals.rpc_timeout.min(REQUEST_LIMIT);
        connect(&one).await
    };
    collect::cluster(&mut bundle, &globals.master_addrs, connect_to).await;

    for (number, path) in (1..).zip(log_files) {
        let name = format!("{number}-{}", path.file_name().unwrap_or_default().display());
        bundle.add(&["log-files", &name], tail(path).map(Content::Log));
    }

    bundle
}

/// A pipe has no length, and is read completely.
fn tail(path: &Path) -> Result<String> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();

    if let Some(start) = file.metadata()?.len().checked_sub(LOG_TAIL_BYTES) {
        file.seek(SeekFrom::Start(start))?;
    }

    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Never overwrites a file, and leaves no partial one.
fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes).inspect_err(|_| drop(fs::remove_file(path)))
}
