//! Copies with several snapshot positions (exactly-once.md rule 11). The tests prove that what the product does is
//! accepted, and that each possible error is found. They create the texts themselves, in the format of MariaDB's tool.
//!
//! The source has the table `k (id, u)`, in which `u` is another unique key. At position 100 it contains (1, 10) and
//! (2, 20). Then come (2, 21) at 110, (1, 20) at 120, (3, 10) at 130 and (2, 22) at 140. Rows up to id 1 were read at
//! 100, the others at 130.

#[path = "mixed/streams.rs"]
mod streams;

use std::{collections::BTreeMap, fmt::Write as _};

use dm_checker::{Config, Log, LogFile, ProofResult, Rules, SubtaskLog, TableFacts, Tail, check};
use dm_fence::{CommittedAbove, SequenceNumber};
use dm_model::TableName;
use dm_rules::{CaseSensitivity, route};

const SOURCE: &str = "bin.000001";

type Values = [u32; 2];

#[derive(Clone)]
enum Change {
    Insert(&'static str, Values),
    Update(&'static str, Values, Values),
    Delete(&'static str, Values),
}
use Change::{Delete, Insert, Update};

/// A transaction of the target: what its fence says, what its chunk checkpoint says, and its rows.
#[derive(Clone)]
struct Fenced {
    transactions: Vec<u64>,
    /// The new `low_watermark`, and the position where this transaction ended.
    low_watermark: (u64, u64),
    /// Source table, number of the chunk, number of rows, position.
    chunk: Option<(&'static str, u64, u32, u64)>,
    rows: Vec<Change>,
}

fn chunk(table: &'static str, number: u64, n_rows: u32, position: u64, rows: Vec<Change>) -> Fenced {
    Fenced { transactions: vec![], low_watermark: (0, 0), chunk: Some((table, number, n_rows, position)), rows }
}

fn batch(transactions: &[u64], rows: Vec<Change>) -> Fenced {
    Fenced { transactions: transactions.to_vec(), low_watermark: (0, 100), chunk: None, rows }
}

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
            format!("#260101  1:00:00 server id 1  end_log_pos {end} CRC32 0x0 \t{what}\n").as_bytes(),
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

    fn change(&mut self, schema: &str, change: &Change) {
        let values = |row: &Values| row.iter().map(|value| value.to_string().into_bytes()).collect();
        match change {
            Insert(table, new) => self.row(&format!("INSERT INTO `{schema}`.`{table}`"), &[("SET", values(new))]),
            Update(table, old, new) => {
                self.row(&format!("UPDATE `{schema}`.`{table}`"), &[("WHERE", values(old)), ("SET", values(new))]);
            }
            Delete(table, old) => self.row(&format!("DELETE FROM `{schema}`.`{table}`"), &[("WHERE", values(old))]),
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

/// A progress row: its `row_version`, the low watermark with its position, and the committed-above set.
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

/// The source's binlog: at each position a transaction with these changes ends.
fn source(history: &[(u64, Change)]) -> Log {
    let mut text = Text::new();
    for (end, change) in history {
        text.begin();
        text.change("app", change);
        text.event(*end, "Xid = 1");
    }
    log(text)
}

fn target(transactions: &[Fenced]) -> Log {
    let mut text = Text::new();
    let (mut row_version, mut low_watermark, mut done) = (1, (0, 0), CommittedAbove::new());
    let head = "`dm_meta`.`dm_applier_progress`";
    text.begin();
    text.row(&format!("INSERT INTO {head}"), &[("SET", applier(row_version, low_watermark, &done))]);
    text.event(1000, "Xid = 1");
    for transaction in transactions {
        text.begin();
        let before = applier(row_version, low_watermark, &done);
        row_version += 1;
        low_watermark = low_watermark.max(transaction.low_watermark);
        for transaction in &transaction.transactions {
            done.insert(SequenceNumber(*transaction));
        }
        done.drop_up_to(SequenceNumber(low_watermark.0));
        text.row(&format!("UPDATE {head}"), &[("WHERE", before), ("SET", applier(row_version, low_watermark, &done))]);
        for change in &transaction.rows {
            text.change("there", change);
        }
        if let Some((table, chunk, n_rows, position)) = transaction.chunk {
            let null = || b"NULL".to_vec();
            let values = vec![
                b"'t'".to_vec(),
                b"'one'".to_vec(),
                b"'app'".to_vec(),
                format!("'{table}'").into_bytes(),
                number(chunk),
                number(1),
                null(),
                null(),
                null(),
                number(3),
                number(n_rows.into()),
                number(0),
                format!("'{SOURCE}'").into_bytes(),
                number(position),
                null(),
            ];
            text.row("INSERT INTO `dm_meta`.`dm_snapshot_chunk`", &[("SET", values)]);
        }
        let end = text.end + 100;
        text.event(end, "Xid = 1");
    }
    log(text)
}

fn rules() -> Rules {
    let route = |table: &str, target: &str| route::Rule {
        schema_pattern: "app".into(),
        table_pattern: table.into(),
        target_schema: "there".into(),
        target_table: target.into(),
        ..Default::default()
    };
    let rules = [route("k", "k"), route("s1", "m"), route("s2", "m"), route("b1", "bag"), route("b2", "bag")];
    let router = route::Router::compile(&rules, CaseSensitivity::Insensitive).unwrap();
    Rules { router, ..Default::default() }
}

fn judge(history: &[(u64, Change)], transactions: &[Fenced], is_coupled: bool) -> ProofResult {
    let subtask = SubtaskLog { task: "t".into(), source: "one".into(), rules: rules(), log: source(history) };
    let tables = ["k", "m"].map(|table| (TableName::new("there", table), TableFacts { key: vec![0], is_coupled }));
    let config = Config {
        meta_schema: "dm_meta".into(),
        subtasks: vec![subtask],
        tables: BTreeMap::from(tables),
        tail: Tail::Settled,
        is_safe: false,
    };
    check(config, target(transactions)).unwrap()
}

fn history() -> Vec<(u64, Change)> {
    vec![
        (98, Insert("k", [1, 10])),
        (100, Insert("k", [2, 20])),
        (110, Update("k", [2, 20], [2, 21])),
        (120, Update("k", [1, 10], [1, 20])),
        (130, Insert("k", [3, 10])),
        (140, Update("k", [2, 21], [2, 22])),
    ]
}

/// Row 1 was read at 100, rows 2 and 3 at 130. Row 3 has the value that row 1 had. MySQL logs such a REPLACE as an
/// update.
fn run() -> Vec<Fenced> {
    vec![
        chunk("k", 0, 1, 100, vec![Insert("k", [1, 10])]),
        chunk("k", 1, 2, 130, vec![Insert("k", [2, 21]), Update("k", [1, 10], [3, 10])]),
        Fenced { transactions: vec![], low_watermark: (0, 100), chunk: None, rows: vec![] },
        // repeated without an effect
        batch(&[1], vec![]),
        batch(&[2], vec![Insert("k", [1, 20])]),
        batch(&[3], vec![]),
        batch(&[4], vec![Update("k", [2, 21], [2, 22])]),
    ]
}

fn notices(reason: &str, change: impl Fn(&mut Vec<Fenced>)) {
    let mut run = run();
    change(&mut run);
    let verdict = judge(&history(), &run, true);
    assert!(verdict.violations.iter().any(|text| text.contains(reason)), "`{reason}` is missing in\n{verdict}");
}

#[test]
fn a_copy_of_two_snapshot_positions_is_put_right_by_replace() {
    let verdict = judge(&history(), &run(), true);
    assert!(verdict.is_proven(), "{verdict}");
    assert_eq!((verdict.n_copied, verdict.n_confirmed, verdict.n_chunks), (3, 3, 2));
}

#[test]
fn the_order_of_changes_that_the_copy_holds_does_not_matter() {
    // With one snapshot position, changes up to it are dropped, so transactions that change the same key need not wait
    // for each other.
    let mut run = [
        chunk("b1", 0, 0, 98, vec![]),
        chunk("k", 0, 2, 120, vec![Insert("k", [1, 20]), Insert("k", [2, 21])]),
        Fenced { transactions: vec![], low_watermark: (0, 98), chunk: None, rows: vec![] },
        batch(&[3], vec![]),
        batch(&[1, 2, 4], vec![Insert("k", [3, 10])]),
        batch(&[5], vec![Update("k", [2, 21], [2, 22])]),
    ];
    run.iter_mut().filter(|it| it.low_watermark.1 > 0).for_each(|it| it.low_watermark = (0, 98));
    let verdict = judge(&history(), &run, true);
    assert!(verdict.is_proven(), "{verdict}");
    let mut doubled = run.to_vec();
    doubled[3].rows.push(Update("k", [1, 20], [1, 21]));
    assert!(judge(&history(), &doubled, true).violations[0].contains("changes again, though the copy has it so"));
}

#[test]
fn a_change_between_the_snapshot_positions_is_made_again() {
    notices("the target does not change it", |run| run[4].rows.clear());
}

#[test]
fn a_change_between_the_snapshot_positions_is_made_as_it_was() {
    notices("@2 is 20 at the source, 21 in the target", |run| run[4].rows = vec![Insert("k", [1, 21])]);
}

#[test]
fn a_transaction_between_the_snapshot_positions_is_not_left_out() {
    notices("was never committed", |run| {
        run.remove(4);
    });
}

#[test]
fn a_change_after_the_snapshot_positions_finds_the_row_as_it_was() {
    notices("before @2 is 21 at the source, 20 in the target", |run| {
        run[1].rows[0] = Insert("k", [2, 20]);
        run[3].rows.clear();
        run[6].rows = vec![Update("k", [2, 20], [2, 22])];
    });
}

#[test]
fn transactions_between_the_snapshot_positions_keep_their_order() {
    let mut history = history();
    history.insert(4, (125, Update("k", [1, 20], [1, 25])));
    let mut run = run();
    run[4] = batch(&[3], vec![Insert("k", [1, 25])]);
    run.insert(5, batch(&[2], vec![Update("k", [1, 25], [1, 20])]));
    run[6] = batch(&[4], vec![]);
    run[7] = batch(&[5], vec![Update("k", [2, 21], [2, 22])]);
    let verdict = judge(&history, &run, true);
    assert!(verdict.violations.iter().any(|text| text.contains("after the later transaction")), "{verdict}");
}

#[test]
fn a_row_that_a_replace_takes_away_has_a_change_of_its_own() {
    let history: Vec<_> = history().into_iter().filter(|(end, _)| *end != 120).collect();
    let mut run = run();
    run.remove(4);
    run[4] = batch(&[2], vec![]);
    run[5] = batch(&[3], vec![Update("k", [2, 21], [2, 22])]);
    let verdict = judge(&history, &run, true);
    assert!(verdict.violations.iter().any(|text| text.contains("no change of their own came")), "{verdict}");
}

#[test]
fn a_chunk_takes_no_rows_away_where_nothing_is_mixed() {
    let run = [
        chunk("k", 0, 1, 140, vec![Insert("k", [1, 20])]),
        chunk("k", 1, 2, 140, vec![Insert("k", [2, 22]), Update("k", [1, 20], [3, 10])]),
        Fenced { transactions: vec![], low_watermark: (0, 140), chunk: None, rows: vec![] },
    ];
    let verdict = judge(&history(), &run, true);
    assert!(verdict.violations.iter().any(|text| text.contains("goes with a chunk")), "{verdict}");
}

#[test]
fn a_chunk_counts_what_comes() {
    notices("counts 2 rows more, the transaction has 1", |run| {
        run[1].rows.remove(1);
    });
}

#[test]
fn a_table_whose_keys_stay_in_their_chunks_is_compared_chunk_by_chunk() {
    let history = [
        (98, Insert("k", [1, 10])),
        (100, Insert("k", [2, 20])),
        (110, Update("k", [2, 20], [2, 21])),
        (120, Update("k", [1, 10], [1, 20])),
    ];
    let run = |again: Vec<Change>| {
        [
            chunk("k", 0, 1, 100, vec![Insert("k", [1, 10])]),
            chunk("k", 1, 1, 120, vec![Insert("k", [2, 21])]),
            Fenced { transactions: vec![], low_watermark: (0, 100), chunk: None, rows: vec![] },
            batch(&[1], again),
            batch(&[2], vec![Update("k", [1, 10], [1, 20])]),
        ]
    };
    let verdict = judge(&history, &run(vec![]), false);
    assert!(verdict.is_proven(), "{verdict}");
    let again = run(vec![Update("k", [2, 21], [2, 20])]);
    assert!(!judge(&history, &again, false).is_proven());
}

/// Row 1 moves from one shard to another between the two snapshot positions.
fn shards(rows: [Vec<Change>; 3]) -> ProofResult {
    let history = [
        (100, Insert("s1", [1, 10])),
        (110, Delete("s1", [1, 10])),
        (120, Insert("s2", [1, 11])),
        (130, Update("s2", [1, 11], [1, 12])),
    ];
    let [first, second, third] = rows;
    let run = [
        chunk("s1", 0, 1, 100, vec![Insert("m", [1, 10])]),
        chunk("s2", 0, 1, 120, vec![Update("m", [1, 10], [1, 11])]),
        Fenced { transactions: vec![], low_watermark: (0, 100), chunk: None, rows: vec![] },
        batch(&[1], first),
        batch(&[2], second),
        batch(&[3], third),
    ];
    judge(&history, &run, false)
}

#[test]
fn shards_of_two_snapshot_positions_are_one_mixed_table() {
    let gone = || vec![Delete("m", [1, 11])];
    let back = || vec![Insert("m", [1, 11])];
    let changed = || vec![Update("m", [1, 11], [1, 12])];
    let verdict = shards([gone(), back(), changed()]);
    assert!(verdict.is_proven(), "{verdict}");
    // each shard on its own: the delete comes after its shard's position, the insert does not
    assert!(!shards([gone(), vec![], vec![]]).is_proven());
    assert!(!shards([gone(), vec![], vec![Insert("m", [1, 12])]]).is_proven());
    assert!(!shards([vec![], back(), changed()]).is_proven());
}

#[test]
fn shards_without_a_key_are_each_compared_alone() {
    let history = [
        (100, Insert("b1", [1, 1])),
        (110, Insert("b1", [2, 2])),
        (120, Insert("b2", [2, 2])),
        (130, Insert("b2", [1, 1])),
    ];
    let run = |second: Vec<Change>| {
        [
            chunk("b1", 0, 1, 100, vec![Insert("bag", [1, 1])]),
            chunk("b2", 0, 1, 120, vec![Insert("bag", [2, 2])]),
            Fenced { transactions: vec![], low_watermark: (0, 100), chunk: None, rows: vec![] },
            batch(&[1], vec![Insert("bag", [2, 2])]),
            batch(&[2, 3], second),
        ]
    };
    let verdict = judge(&history, &run(vec![Insert("bag", [1, 1])]), false);
    assert!(verdict.is_proven(), "{verdict}");
    let again = run(vec![Insert("bag", [2, 2]), Insert("bag", [1, 1])]);
    let verdict = judge(&history, &again, false);
    assert!(verdict.violations[0].contains("+0 times by transactions 2,3 and +1 times"), "{verdict}");
}
