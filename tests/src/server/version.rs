//! The servers with which tests run, and how each is installed.

use std::{
    fmt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

/// The two families of servers: what their SQL, their binlogs and their settings have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServerKind {
    MariaDb,
    MySql,
}

impl ServerKind {
    pub const ALL: [Self; 2] = [Self::MariaDb, Self::MySql];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::MariaDb => "mariadb",
            Self::MySql => "mysql",
        }
    }
}

/// A version of a server that `tests/servers/get.sh` can get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    pub kind: ServerKind,
    pub number: &'static str,
}

impl Version {
    /// Stands in for 10.6, which neither Debian nor conda-forge has.
    pub const MARIADB_10_5: Self = Self { kind: ServerKind::MariaDb, number: "10.5" };
    pub const MARIADB_10_11: Self = Self { kind: ServerKind::MariaDb, number: "10.11" };
    pub const MARIADB_11_8: Self = Self { kind: ServerKind::MariaDb, number: "11.8" };
    /// 10.11 with the Galera library, for [`super::replica::start_galera`].
    pub(super) const MARIADB_GALERA: Self = Self { kind: ServerKind::MariaDb, number: "galera" };
    pub const MYSQL_5_7: Self = Self { kind: ServerKind::MySql, number: "5.7" };
    pub const MYSQL_8_0: Self = Self { kind: ServerKind::MySql, number: "8.0" };
    pub const MYSQL_8_4: Self = Self { kind: ServerKind::MySql, number: "8.4" };
    pub const MYSQL_9_7: Self = Self { kind: ServerKind::MySql, number: "9.7" };
    /// The TiDB that the environment names ([`super::tidb`]). It speaks MySQL's SQL, and is only a
    /// target.
    pub const TIDB: Self = Self { kind: ServerKind::MySql, number: "tidb" };

    pub const ALL: [Self; 6] = [
        Self::MARIADB_10_11,
        Self::MARIADB_11_8,
        Self::MYSQL_5_7,
        Self::MYSQL_8_0,
        Self::MYSQL_8_4,
        Self::MYSQL_9_7,
    ];

    /// MySQL 9.7, or 8.4 in the suites that must not depend on Debian unstable (`tests/run`).
    pub fn newest_mysql() -> Self {
        let is_stable = std::env::var_os("DM_STABLE_SERVERS").is_some();
        if is_stable { Self::MYSQL_8_4 } else { Self::MYSQL_9_7 }
    }

    /// Puts the server into the cache folder, if it is not there yet. Takes seconds to a minute
    /// then.
    ///
    /// # Errors
    /// This machine cannot have it; the text says why.
    pub fn get(self) -> Result<Programs> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("servers/get.sh");
        let output = Command::new("sh")
            .arg(&script)
            .arg(self.to_string())
            .stderr(Stdio::piped())
            .output()
            .context("run tests/servers/get.sh")?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "cannot get {self}: {}", said.trim());

        eprint!("{said}");
        Ok(Programs { folder: PathBuf::from(String::from_utf8(output.stdout)?.trim()) })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::TIDB {
            return f.write_str(self.number);
        }
        write!(f, "{}-{}", self.kind.as_str(), self.number)
    }
}

/// The versions that most tests run on: the long-term releases.
impl From<ServerKind> for Version {
    fn from(kind: ServerKind) -> Self {
        match kind {
            ServerKind::MariaDb => Self::MARIADB_10_11,
            ServerKind::MySql => Self::MYSQL_8_4,
        }
    }
}

/// A server's programs in the cache folder.
#[derive(Debug, Clone)]
pub struct Programs {
    folder: PathBuf,
}

impl Programs {
    /// Runs the server with the arguments that follow.
    pub fn server(&self) -> PathBuf {
        self.folder.join("server")
    }

    /// Prints binlogs, as `mysqlbinlog` does.
    pub fn binlog(&self) -> PathBuf {
        self.folder.join("binlog")
    }

    /// An initialised data folder to copy.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }
}
