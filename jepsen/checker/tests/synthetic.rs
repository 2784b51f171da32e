//! Logs that the tests write themselves, in the format of MariaDB's tool: correct ones, and their
//! mutants.

#[path = "synthetic/rounds.rs"]
mod rounds;
#[path = "synthetic/streams.rs"]
mod streams;

use std::{collections::BTreeMap, fmt::Write as _};

use dm_checker::{Config, Log, LogFile, ProofResult, Rules, SubtaskLog, TableFacts, Tail, check};
use dm_fence::{CommittedAbove, SequenceNumber};
use dm_model::TableName;
use dm_rules::{CaseSensitivity, route};

const SOURCE: &str = "bin.000001";

struct Text {
    bytes: Vec<u8>,
    end: u64,
}

impl Text {
    fn new() -> Self {
        let mut text = Self { bytes: Vec::new(), end: 4 };
        text.event(90, "Start: binlog v 4, server v 11.8.3-MariaDB created");
        text
    }

    fn event(&mut self, end: u64, what: &str) {
        self.end = end;
        self.bytes.extend_from_slice(
            format!("#260101  1:00:00 server id 1  end_log_pos {end} CRC32 0x0 \t{what}\n")
                .as_bytes(),
        );
    }

    fn begin(&mut self) {
        self.event(self.end + 1, "GTID 0-1-1 trans");
        self.bytes.extend_from_slice(b"START TRANSACTION\n/*!*/;\n");
    }

    fn row(&mut self, head: &str, parts: &[(&str, Vec<Vec<u8>>)]) {
        self.bytes.extend_from_slice(format!("### {head}\n").as_bytes());
        for (part, values) in parts {
            self.bytes.extend_from_slice(format!("### {part}\n").as_bytes());
            for (n, value) in values.iter().enumerate() {
                self.bytes.extend_from_slice(format!("###   @{}=", n + 1).as_bytes());
                self.bytes.extend_from_slice(value);
                self.bytes.extend_from_slice(b" /* X meta=0 */\n");
            }
        }
    }
}

fn quoted(bytes: &[u8]) -> Vec<u8> {
    let mut text = vec![b'\''];
    for byte in bytes {
        if *byte > 0x1f {
            text.push(*byte);
        } else {
            let mut hex = String::new();
            write!(hex, "\\x{byte:02x}").unwrap();
            text.extend_from_slice(hex.as_bytes());
        }
    }

    text.push(b'\'');
    text
}

fn number(value: u64) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// A progress row: its `row_version`, the low watermark with its position, and the committed-above
/// set.
fn applier(row_version: u64, low_watermark: (u64, u64), done: &CommittedAbove) -> Vec<Vec<u8>> {
    let file = if low_watermark.1 == 0 { "''".to_owned() } else { format!("'{SOURCE}'") };
    let null = || b"NULL".to_vec();

    vec![
        b"'t'".to_vec(),
        b"'one'".to_vec(),
        number(0),
        number(0),
        b"'c'".to_vec(),
        number(1),
        number(row_version),
        number(low_watermark.0),
        file.into_bytes(),
        number(low_watermark.1),
        null(),
        quoted(&done.encode(SequenceNumber(low_watermark.0))),
        null(),
        b"'uuid'".to_vec(),
        null(),
        null(),
        b"'transaction'".to_vec(),
        number(20_000),
    ]
}

fn log(text: Text) -> Log {
    Log::new([LogFile::new(SOURCE, std::io::Cursor::new(text.bytes))])
}

fn rules() -> Rules {
    let route = |table: &str, target: &str| route::Rule {
        schema_pattern: "app".into(),
        table_pattern: table.into(),
        target_schema: "there".into(),
        target_table: target.into(),
        ..Default::default()
    };

    let rules = [route("s1", "m"), route("s2", "m")];
    let router = route::Router::compile(&rules, CaseSensitivity::Insensitive).unwrap();
    Rules { router, ..Default::default() }
}
