//! Tables that leave the main stream, and a merged table whose shards differ: one correct log, and
//! its mutants.
//!
//! The shards `s1` and `s2` of `m` have the columns `(id, u)`. Transaction 2 adds `w` between them
//! to `s1`. Transactions 1, 3 and 4 insert a row into each shard. Transaction `n` ends at
//! `100 + 10 n`.

use super::*;

const MAIN: u64 = 0;
const CONTROL: u64 = 4;
const ALTER: &str = "ALTER TABLE `there`.`m` ADD COLUMN w INT AFTER id";

/// A part of a transaction of the target.
#[derive(Clone)]
enum Part {
    /// Stream, low watermark, and what is committed above it.
    Progress(u64, u64, &'static [u64]),
    /// The stream of `s1`, and its `since`.
    Table(Option<u64>, u64),
    Row(&'static [u64]),
    /// With the number of its state.
    Intent(u64, &'static str),
    Ddl(&'static str),
}

use Part::{Ddl, Intent, Progress, Row, Table};

const FENCE: Part = Progress(CONTROL, 0, &[]);

type Script = Vec<(&'static str, Vec<Part>)>;

fn correct() -> Script {
    vec![
        ("claim", vec![Progress(MAIN, 0, &[])]),
        ("earlier catch-up", vec![FENCE, Progress(1, 3, &[])]),
        ("leave", vec![Progress(MAIN, 0, &[1, 2]), Row(&[11, 1]), Row(&[21, 1]), Table(None, 3)]),
        ("announce", vec![FENCE, Intent(1, ALTER)]),
        ("execute", vec![Ddl(ALTER)]),
        ("complete", vec![FENCE, Intent(3, ALTER)]),
        ("main", vec![Progress(MAIN, 2, &[3]), Row(&[23, 0, 3])]),
        ("reset", vec![FENCE, Progress(1, 1, &[]), Table(Some(1), 3)]),
        ("catch up", vec![Progress(1, 2, &[3]), Row(&[13, 7, 3])]),
        ("close", vec![FENCE, Progress(1, 2, &[3])]),
        ("return", vec![FENCE, Table(Some(MAIN), 4)]),
        ("together", vec![Progress(MAIN, 3, &[4]), Row(&[14, 7, 4]), Row(&[24, 0, 4])]),
    ]
}

/// The correct script, in which some transactions are replaced.
fn with<const N: usize>(replaced: [(&str, Vec<Part>); N]) -> Script {
    let mut script = correct();
    for (name, parts) in replaced {
        script.iter_mut().find(|it| it.0 == name).unwrap().1 = parts;
    }
    script
}

impl Text {
    fn ddl(&mut self, end: u64, sql: &str) {
        self.event(end - 1, "GTID 0-1-1 ddl");
        self.event(end, "Query\tthread_id=1");
        self.bytes.extend_from_slice(format!("use `app`/*!*/;\n{sql}\n/*!*/;\n").as_bytes());
    }

    fn insert(&mut self, table: &str, values: &[u64]) {
        self.row(
            &format!("INSERT INTO {table}"),
            &[("SET", values.iter().copied().map(number).collect())],
        );
    }

    fn meta(&mut self, table: &str, values: &str) {
        let values =
            format!("'t'|'one'|{values}").split('|').map(|it| it.as_bytes().to_vec()).collect();
        self.row(&format!("INSERT INTO `dm_meta`.`{table}`"), &[("SET", values)]);
    }
}

fn source_log() -> Log {
    let mut text = Text::new();
    text.ddl(95, "CREATE TABLE s1 (id INT, u INT)");
    text.ddl(100, "CREATE TABLE s2 (id INT, u INT)");

    for (n, first) in [(1, &[11, 1][..]), (3, &[13, 7, 3]), (4, &[14, 7, 4])] {
        if n == 3 {
            text.ddl(120, "ALTER TABLE s1 ADD COLUMN w INT AFTER id");
        }
        text.begin();
        text.insert("`app`.`s1`", first);
        text.insert("`app`.`s2`", &[20 + n, n]);
        text.event(100 + 10 * n, "Xid = 1");
    }

    log(text)
}

fn target_log(script: &Script) -> Log {
    let mut text = Text::new();
    text.ddl(100, "CREATE TABLE there.m (id INT, u INT)");

    let mut rows: BTreeMap<u64, (u64, Vec<Vec<u8>>)> = BTreeMap::new();
    for (_, parts) in script {
        text.begin();
        for part in parts {
            match *part {
                Progress(stream, low, above) => {
                    let mut done = CommittedAbove::new();
                    above.iter().for_each(|it| done.insert(SequenceNumber(*it)));

                    let version = rows.get(&stream).map_or(1, |it| it.0 + 1);
                    let mut row = applier(
                        version,
                        (low, if stream == CONTROL { 0 } else { 100 + 10 * low }),
                        &done,
                    );
                    row[2] = number(stream);

                    let table = "`dm_meta`.`dm_applier_progress`";
                    match rows.insert(stream, (version, row.clone())) {
                        Some((_, before)) => {
                            text.row(&format!("UPDATE {table}"), &[("WHERE", before), ("SET", row)])
                        }
                        None => text.row(&format!("INSERT INTO {table}"), &[("SET", row)]),
                    }
                }
                Table(stream, since) => {
                    let stream = stream.map_or("NULL".to_owned(), |it| it.to_string());
                    text.meta("dm_table_stream", &format!("'app'|'s1'|{stream}|{since}"));
                }
                Row(values) => text.insert("`there`.`m`", values),
                Intent(state, sql) => {
                    text.meta(
                        "dm_ddl_intent",
                        &format!("99|0|4|1|''|{state}|'{sql}'|'there'|'m'|'structure'|''"),
                    );
                }
                Ddl(sql) => text.ddl(text.end + 10, sql),
            }
        }

        text.event(text.end + 100, "Xid = 1");
    }

    log(text)
}

/// The results for a merged table with a key, and for one without.
fn prove(script: &Script, tail: Tail) -> [ProofResult; 2] {
    [vec![0], vec![]].map(|key| {
        let rules = Rules { is_sharded: true, ..rules() };
        let subtasks =
            vec![SubtaskLog { task: "t".into(), source: "one".into(), rules, log: source_log() }];
        let tables = BTreeMap::from([(TableName::new("there", "m"), TableFacts { key })]);

        check(
            Config { meta_schema: "dm_meta".into(), subtasks, tables, tail, is_safe: false },
            target_log(script),
        )
        .unwrap()
    })
}

#[track_caller]
fn accepted(script: &Script) {
    for result in prove(script, Tail::Settled) {
        assert!(result.is_proven(), "{result}");
        assert_eq!(
            (result.n_changes, result.n_caught_up, result.n_returns, result.n_merged_ddls),
            (6, 1, 1, 1)
        );
    }
}

/// The error is found where it happens, not only at the end. `why` is the text for the table with a
/// key.
#[track_caller]
fn rejected(script: &Script, why: &str) {
    let [keyed, keyless] = prove(script, Tail::Open);
    assert!(keyed.violations.iter().any(|it| it.contains(why)), "{keyed}");
    assert!(!keyless.is_proven(), "{keyless}");
}

#[test]
fn a_transaction_may_be_split_over_streams_in_any_order() {
    accepted(&correct());
    let mut main_is_late = correct();
    main_is_late[6..11].rotate_left(1);
    accepted(&main_is_late);
}

#[test]
fn a_table_may_leave_in_the_middle_of_a_batch() {
    let batch = vec![
        Progress(MAIN, 0, &[1, 2, 3]),
        Row(&[11, 1]),
        Row(&[21, 1]),
        Row(&[23, 3]),
        Table(None, 3),
    ];
    accepted(&with([("leave", batch), ("main", vec![])]));
}

#[test]
fn a_change_that_two_streams_apply_is_found() {
    let both = vec![Progress(MAIN, 2, &[3]), Row(&[13, 7, 3]), Row(&[23, 0, 3])];
    rejected(
        &with([("main", both)]),
        "row (13) of `there`.`m` changes under transactions 3 that do not",
    );

    let too_early = vec![FENCE, Progress(1, 0, &[]), Table(Some(1), 1)];
    let again = vec![Progress(1, 0, &[1, 3]), Row(&[11, 0, 1]), Row(&[13, 7, 3])];
    rejected(&with([("reset", too_early), ("catch up", again)]), "row (11)");
    rejected(&with([("close", vec![Progress(1, 3, &[4]), Row(&[14, 7, 4])])]), "row (14)");
}

#[test]
fn a_change_that_no_stream_applies_is_found() {
    let instead = |parts| with([("catch up", parts), ("close", vec![])]);
    rejected(&instead(vec![Progress(1, 2, &[3])]), "the target does not change it");
    rejected(&instead(vec![Progress(1, 3, &[])]), "low_watermark covers it");

    let moved = "its table moves to a place after it";
    rejected(&instead(vec![]), moved);
    rejected(&with([("reset", vec![FENCE, Table(Some(MAIN), 3)])]), moved);
    rejected(&with([("reset", vec![FENCE, Progress(1, 3, &[]), Table(Some(1), 3)])]), moved);
    rejected(&with([("leave", vec![Progress(MAIN, 0, &[2]), Table(None, 3)])]), moved);
}

#[test]
fn a_table_that_never_returns_is_missed_at_the_end() {
    let mut script = correct()[..7].to_vec();
    script.push(("alone", vec![Progress(MAIN, 3, &[4]), Row(&[24, 0, 4])]));
    assert!(prove(&script, Tail::Open).iter().all(ProofResult::is_proven));
    for result in prove(&script, Tail::Settled) {
        assert!(result.to_string().contains("the target is said to have it all"), "{result}");
    }
}

#[test]
fn only_the_control_stream_resets_and_only_a_stream_without_tables() {
    rejected(
        &with([("reset", vec![Progress(1, 1, &[]), Table(Some(1), 3)])]),
        "low_watermark falls",
    );
    rejected(&with([("close", vec![FENCE, Progress(1, 1, &[])])]), "low_watermark falls");
    rejected(&with([("close", vec![FENCE, Progress(MAIN, 1, &[])])]), "low_watermark falls");
    rejected(&with([("return", vec![Table(Some(MAIN), 4)])]), "changes its stream without a fence");
}

#[test]
fn values_are_compared_by_the_names_of_their_columns() {
    rejected(
        &with([("main", vec![Progress(MAIN, 2, &[3]), Row(&[23, 3, 0])])]),
        "@3 is 3 at the source, 0 in",
    );
    rejected(
        &with([("catch up", vec![Progress(1, 2, &[3]), Row(&[13, 0, 3])])]),
        "@2 is 7 at the source, 0 in",
    );

    let rename = "ALTER TABLE `there`.`m` RENAME COLUMN u TO v";
    let mut script = correct();
    script.splice(
        6..6,
        [("announce", vec![FENCE, Intent(1, rename)]), ("too early", vec![Ddl(rename)])],
    );
    rejected(&script, "lacks the column u");
}

#[test]
fn a_merged_table_gets_a_ddl_once() {
    let mut script = correct();
    script.extend_from_within(3..6);
    rejected(&script, "the merged table gets");
    rejected(&with([("announce", vec![])]), "nobody announced");
}
