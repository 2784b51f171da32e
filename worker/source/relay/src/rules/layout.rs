//! The names in a relay log, and the contents of `relay.meta`. Both follow the original DM.
//!
//! A relay log has numbered subdirectories, each with consecutive binlog files of one server and a
//! `relay.meta`. A new one begins when the files cannot be continued, for example after a failover.

use dm_model::{BinlogPosition, Flavor, GtidSet, Location};
use serde::{Deserialize, Serialize};

/// Lists the subdirectories, for people and tools. DM itself lists the store.
pub(crate) const INDEX: &str = "server-uuid.index";
pub(crate) const META: &str = "relay.meta";
/// The version of a subdirectory's layout, and of its `relay.meta`.
pub(crate) const FORMAT: u32 = 1;

/// Escapes a name so that it is one path component: `a/b` becomes `a=2fb`.
pub fn folder_name(name: &str) -> String {
    let is_plain = |idx, byte: u8| {
        byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || (byte == b'.' && idx > 0)
    };
    let escape = |(idx, byte)| {
        if is_plain(idx, byte) { char::from(byte).to_string() } else { format!("={byte:02x}") }
    };

    name.bytes().enumerate().map(escape).collect()
}

/// The number in `base.000123`, the form of binlog files and subdirectories. `None` for any other
/// name, and for one that is unsafe in a path or a terminal.
pub(crate) fn number(name: &str) -> Option<u64> {
    let is_unsafe = name.starts_with('.')
        || name.contains(|it: char| it == '/' || it == '\\' || it.is_control());
    if is_unsafe {
        return None;
    }

    name.rsplit_once('.')?.1.parse().ok()
}

/// The position of a file's first event, by which files are compared.
pub(crate) fn start_of(file: &str) -> BinlogPosition {
    BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET)
}

/// Describes a subdirectory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Meta {
    /// Everything before this transaction boundary is durable.
    pub(crate) stored: Location,
    /// The server's identity, as in checkpoints.
    pub(crate) server: String,
    /// `gtid_purged` when the subdirectory was created. MySQL's file headers lack the GTIDs of a
    /// restored backup (MySQL manual, "GTID Life Cycle").
    pub(crate) purged: GtidSet,
    /// The server has reused file names and GTIDs, so the earlier subdirectories must not be read.
    pub(crate) follows_reset: bool,
}

/// The TOML keys of `relay.meta`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Keys {
    #[serde(default)]
    format: u32,
    binlog_name: String,
    binlog_pos: u64,
    binlog_gtid: String,
    flavor: Flavor,
    server: String,
    gtid_purged: String,
    follows_reset: bool,
}

impl Meta {
    pub(crate) fn flavor(&self) -> Flavor {
        self.purged.flavor()
    }

    /// The format of a `relay.meta` that a newer release has written, whatever its other keys are.
    pub(crate) fn newer_format(bytes: &[u8]) -> Option<i64> {
        let keys: toml::Table = toml::from_str(std::str::from_utf8(bytes).ok()?).ok()?;
        keys.get("format")?.as_integer().filter(|format| *format > i64::from(FORMAT))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let keys: Keys = toml::from_str(std::str::from_utf8(bytes).ok()?).ok()?;
        number(&keys.binlog_name)?;
        let gtids = GtidSet::parse(keys.flavor, &keys.binlog_gtid).ok()?;

        Some(Self {
            stored: Location::new(
                BinlogPosition::new(keys.binlog_name, keys.binlog_pos),
                Some(gtids),
            ),
            server: keys.server,
            purged: GtidSet::parse(keys.flavor, &keys.gtid_purged).ok()?,
            follows_reset: keys.follows_reset,
        })
    }

    pub(crate) fn to_toml(&self) -> String {
        let keys = Keys {
            format: FORMAT,
            binlog_name: self.stored.position.file.clone(),
            binlog_pos: self.stored.position.offset,
            binlog_gtid: self.stored.gtid.as_ref().map(GtidSet::to_stored).unwrap_or_default(),
            flavor: self.flavor(),
            server: self.server.clone(),
            gtid_purged: self.purged.to_stored(),
            follows_reset: self.follows_reset,
        };
        toml::to_string(&keys).expect("invariant: the keys are strings, a switch and a file offset")
    }
}
