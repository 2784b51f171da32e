//! Logs, with the original DM's options and text format:
//! `[time] [LEVEL] [file:line] ["message"] [key=value]…`, or JSON lines.
//!
//! Rotation: `day` (default) and `hour` start a new file with a date suffix; anything else never
//! rotates.

mod line;
mod recent;

use std::{io, path::Path};

use tracing_appender::rolling;
use tracing_subscriber::{EnvFilter, layer::SubscriberExt, util::SubscriberInitExt};

use line::{Format, LineLayer};
pub use recent::recent;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// `debug`, `info`, `warn`, `error` or `fatal`, as DM accepts them.
    pub level: String,
    /// Empty: standard error.
    pub file: String,
    /// `text` or `json`.
    pub format: String,
    /// `day` or `hour`.
    pub rotate: String,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            level: "info".into(),
            file: String::new(),
            format: "text".into(),
            rotate: "day".into(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("log level `{level}` is not one of debug, info, warn, error, fatal")]
    Level { level: String },
    #[error("cannot open log file `{file}`")]
    File {
        file: String,
        #[source]
        source: io::Error,
    },
    #[error("logging was started twice")]
    Twice(#[source] tracing_subscriber::util::TryInitError),
}

/// Starts logging for the process; call once. Panics of tasks are logged as errors, too.
///
/// # Errors
/// Unknown level, a file that cannot be opened.
pub fn start(options: &LogOptions) -> Result<(), Error> {
    let filter = filter(&options.level)?;
    let writer = writer(options)?;
    let format =
        if options.format.eq_ignore_ascii_case("json") { Format::Json } else { Format::Text };
    tracing_subscriber::registry()
        .with(filter)
        .with(LineLayer { format, writer })
        .try_init()
        .map_err(Error::Twice)?;
    log_panics();

    Ok(())
}

/// Our own crates, whose names begin with `dm`, log at the configured level. Libraries log only
/// from warnings on, because their details can contain passwords and values: `sqlparser` prints
/// each literal. `mysql_async` is off, because it would log every refusal of a server as an error,
/// together with the statement.
fn filter(level: &str) -> Result<EnvFilter, Error> {
    let level = match level.to_ascii_lowercase().as_str() {
        "trace" | "debug" => "debug",
        "info" | "" => "info",
        "warn" | "warning" => "warn",
        "error" | "fatal" => "error",
        _ => return Err(Error::Level { level: level.to_owned() }),
    };

    let of_libraries = if level == "error" { "error" } else { "warn" };
    let quieter = "openraft=error,rustls::msgs=error,mysql_async=off";
    EnvFilter::try_new(format!("{of_libraries},dm={level},{quieter}"))
        .map_err(|_| Error::Level { level: level.to_owned() })
}

fn writer(options: &LogOptions) -> Result<tracing_subscriber::fmt::writer::BoxMakeWriter, Error> {
    use tracing_subscriber::fmt::writer::BoxMakeWriter;

    if options.file.is_empty() {
        return Ok(BoxMakeWriter::new(io::stderr));
    }

    let path = Path::new(&options.file);
    let fail = |source| Error::File { file: options.file.clone(), source };
    let folder =
        path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    std::fs::create_dir_all(folder).map_err(fail)?;
    let name = path.file_name().ok_or_else(|| fail(io::ErrorKind::InvalidInput.into()))?;

    // The current file has the name that the user gave, so that it can be followed with tools.
    std::fs::OpenOptions::new().create(true).append(true).open(path).map_err(fail)?;

    Ok(match options.rotate.as_str() {
        "hour" => BoxMakeWriter::new(std::sync::Mutex::new(
            Rotating::new(folder.join(name), Period::Hour).map_err(fail)?,
        )),
        "day" => BoxMakeWriter::new(std::sync::Mutex::new(
            Rotating::new(folder.join(name), Period::Day).map_err(fail)?,
        )),
        _ => BoxMakeWriter::new(rolling::never(folder, name)),
    })
}

#[derive(Debug, Clone, Copy)]
enum Period {
    Day,
    Hour,
}

impl Period {
    /// The current day or hour, which becomes the suffix of a rotated file.
    fn stamp(self) -> String {
        let now = jiff::ZonedDateTime::now();
        match self {
            Self::Day => now.strftime("%Y-%m-%d").to_string(),
            Self::Hour => now.strftime("%Y-%m-%dT%H").to_string(),
        }
    }
}

/// Appends to the named file; at the end of a period the file is renamed with its date and a new
/// one begins.
#[derive(Debug)]
struct Rotating {
    path: std::path::PathBuf,
    period: Period,
    stamp: String,
    file: std::fs::File,
}

impl Rotating {
    fn new(path: std::path::PathBuf, period: Period) -> io::Result<Self> {
        let file = Self::open(&path)?;
        Ok(Self { path, period, stamp: period.stamp(), file })
    }

    fn open(path: &Path) -> io::Result<std::fs::File> {
        std::fs::OpenOptions::new().create(true).append(true).open(path)
    }

    /// A rotation that fails never stops logging: lines go to the open file until the next period.
    fn rotate_if_due(&mut self) {
        let stamp = self.period.stamp();
        if stamp == self.stamp {
            return;
        }

        let mut old = self.path.clone().into_os_string();
        old.push(format!(".{}", self.stamp));

        // logrotate or an operator may have moved or deleted the file.
        let _renamed = std::fs::rename(&self.path, old);
        if let Ok(file) = Self::open(&self.path) {
            self.file = file;
        }
        self.stamp = stamp;
    }
}

impl io::Write for Rotating {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.rotate_if_due();
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn log_panics() {
    std::panic::set_hook(Box::new(|info| {
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        let payload = info.payload();
        let text = payload
            .downcast_ref::<&str>()
            .map(|s| (*s).to_owned())
            .or_else(|| payload.downcast_ref::<String>().cloned())
            .unwrap_or_default();
        tracing::error!(%place, "panicked: {text}");
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_level_is_refused() {
        assert!(matches!(filter("loud"), Err(Error::Level { level }) if level == "loud"));
        for level in ["debug", "INFO", "warn", "error", "fatal", ""] {
            assert!(filter(level).is_ok(), "{level}");
        }
    }

    #[test]
    fn libraries_log_no_details_at_any_level() {
        use tracing::{Level, enabled};

        let subscriber = tracing_subscriber::registry().with(filter("debug").unwrap());
        tracing::subscriber::with_default(subscriber, || {
            assert!(enabled!(target: "dm_syncer::applier", Level::DEBUG));
            assert!(enabled!(target: "sqlparser::parser", Level::WARN));
            assert!(!enabled!(target: "sqlparser::parser", Level::INFO));
            assert!(!enabled!(target: "mysql_async::conn", Level::ERROR));
        });
    }

    #[test]
    fn text_lines_look_like_dm() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("dm.log");
        let options = LogOptions { file: file.display().to_string(), ..LogOptions::default() };
        let writer = writer(&options).unwrap();

        let layer = LineLayer { format: Format::Text, writer };
        let subscriber = tracing_subscriber::registry().with(layer);
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(task = "shop", note = "two words", "checkpoint saved");
        });

        let text = std::fs::read_to_string(file).unwrap();
        assert!(text.contains("[INFO] [telemetry.rs:"), "{text}");
        assert!(text.contains(r#"["checkpoint saved"] [task=shop] [note="two words"]"#), "{text}");
    }

    fn line_in_nested_spans(format: Format) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let writer = writer(&LogOptions {
            file: file.path().display().to_string(),
            ..LogOptions::default()
        })
        .unwrap();

        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(LineLayer { format, writer }),
            || {
                let _outer = tracing::error_span!("task", component = "supervisor").entered();
                let _subtask = tracing::error_span!("subtask", task = "shop", epoch = 9).entered();
                let _inner = tracing::error_span!("task", component = "applier").entered();
                tracing::info!(epoch = 10, table = "a\rb", "saved");
            },
        );

        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn span_fields_are_flat_and_the_innermost_value_wins() {
        let text = line_in_nested_spans(Format::Text);
        assert!(
            text.trim_end().ends_with(
                r#"["saved"] [component=applier] [task=shop] [epoch=10] [table="a\rb"]"#
            ),
            "{text}"
        );

        let json: serde_json::Value =
            serde_json::from_str(&line_in_nested_spans(Format::Json)).unwrap();
        assert!(
            json["message"] == "saved" && json["task"] == "shop" && json["epoch"] == 10,
            "{json}"
        );
    }

    #[test]
    fn logging_continues_when_the_file_was_moved_before_a_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("dm.log");
        let mut log = Rotating::new(path.clone(), Period::Day).unwrap();
        std::fs::rename(&path, folder.path().join("moved")).unwrap();
        log.stamp = "2000-01-01".to_owned();
        io::Write::write_all(&mut log, b"next day").unwrap();
        assert_eq!(std::fs::read_to_string(path).unwrap(), "next day");
    }
}
