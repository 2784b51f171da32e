//! A copy in two rounds, and two kinds of `table copy` (exactly-once.md rules 11 to 14).
//!
//! The table `s1` has the columns `(id, u)`, and two chunks: up to id 1, and above. Transaction `n`
//! ends at `100 + 10 n`.

use super::*;

const MAIN: u64 = 0;
const PREPARES: u64 = 3;
const CONTROL: u64 = 4;
const COPY: u64 = 5;

/// A part of a transaction.
#[derive(Clone, Copy)]
enum Part {
    /// Stream, low watermark, and what is committed above it.
    Progress(u64, u64, &'static [u64]),
    /// A stream's progress row without a position.
    Fence(u64),
    /// The stream of the table, and its `since`.
    Table(Option<u64>, u64),
    Planned(u64),
    /// A chunk of one row, and the last transaction in its view.
    Done(u64, u64),
    /// Such a chunk as a restart marker: it keeps its count and its view, but covers nothing.
    Stale(u64, u64),
    Insert([u64; 2]),
    Delete([u64; 2]),
    /// The default database, and the statement.
    Ddl(&'static str, &'static str),
}

use Part::{Ddl, Delete, Done, Fence, Insert, Planned, Progress, Stale, Table};

const HISTORY: [[Part; 2]; 5] = [
    [Insert([1, 10]), Insert([2, 20])],
    [Delete([1, 10]), Insert([1, 11])],
    [Delete([2, 20]), Insert([2, 21])],
    [Delete([2, 21]), Insert([2, 22])],
    [Delete([1, 11]), Insert([1, 12])],
];

#[derive(Default)]
struct Run {
    /// The source's transactions after [`HISTORY`].
    later: Vec<Vec<Part>>,
    target: Vec<Vec<Part>>,
    is_replicated: bool,
    /// The bound is no integer, so the checker does not know the order.
    has_text_key: bool,
}

impl Run {
    fn first_copy() -> Self {
        let target = vec![
            vec![Fence(MAIN)],
            vec![Fence(MAIN), Planned(0), Planned(1)],
            vec![Fence(MAIN), Insert([1, 10]), Done(0, 0)],
            vec![Progress(MAIN, 0, &[])],
            vec![Progress(MAIN, 0, &[1]), Delete([1, 10]), Insert([1, 11])],
            vec![Progress(MAIN, 2, &[])],
            vec![Fence(COPY), Insert([2, 21]), Done(1, 2)],
            [&[Progress(MAIN, 2, &[3, 4])][..], &HISTORY[3], &HISTORY[4]].concat(),
        ];
        Self { target, ..Self::default() }
    }

    /// The table misses transaction 3, and is copied while the main stream is ahead.
    fn table_copy() -> Self {
        let mut run = Self::first_copy();
        run.target.pop();
        run.target.extend([
            vec![Fence(CONTROL), Table(None, 3)],
            vec![Progress(MAIN, 4, &[])],
            vec![Fence(PREPARES), Delete([1, 11]), Delete([2, 21])],
            vec![Fence(PREPARES), Table(None, 4), Planned(0), Planned(1)],
            vec![Fence(CONTROL), Progress(1, 3, &[]), Table(Some(1), 4)],
            vec![Fence(COPY), Insert([1, 11]), Done(0, 3)],
            vec![Fence(COPY), Insert([2, 22]), Done(1, 3)],
            vec![Progress(1, 3, &[4]), Delete([1, 11]), Insert([1, 12])],
        ]);

        run
    }

    fn overwriting() -> Self {
        let target = vec![
            vec![Progress(MAIN, 2, &[])],
            vec![Fence(CONTROL), Progress(1, 2, &[]), Table(Some(1), 3), Planned(0), Planned(1)],
            [&[Progress(1, 2, &[3, 4])][..], &HISTORY[3], &HISTORY[4]].concat(),
            vec![Progress(1, 4, &[])],
            vec![Fence(COPY), Delete([1, 12]), Insert([1, 12]), Done(0, 4)],
        ];
        Self { target, is_replicated: true, ..Self::default() }
    }

    /// Only the first chunk is copied. Transaction 6 changes its row, and is committed before the
    /// watermark covers `ddl`.
    fn overtaking(ddl: Part) -> Self {
        let mut run = Self::first_copy();
        let change = [Delete([1, 12]), Insert([1, 13])];
        run.later = vec![vec![ddl], change.to_vec()];
        run.target.truncate(6);
        run.target.extend([
            [&[Progress(MAIN, 3, &[4])][..], &HISTORY[4]].concat(),
            [&[Progress(MAIN, 4, &[6])][..], &change].concat(),
            vec![Progress(MAIN, 6, &[])],
        ]);

        run
    }

    fn chunk(&self, chunk: u64, view: Option<u64>) -> Vec<Vec<u8>> {
        let bound = if self.has_text_key { r"'\x01\x00\x00\x00a'" } else { r"'\x01\x00\x00\x001'" };
        let range = if chunk == 0 { format!("NULL {bound}") } else { format!("{bound} NULL") };
        let state =
            view.map_or("1 0 0 '' 0".to_owned(), |n| format!("3 1 0 '{SOURCE}' {}", 100 + 10 * n));

        of_table(&format!(
            "{chunk} 1 {range} NULL {state} NULL '' 0 0 {}",
            u8::from(self.is_replicated)
        ))
    }

    fn log(&self, table: &str, transactions: &[Vec<Part>]) -> Log {
        let mut text = Text::new();
        let mut stored = BTreeMap::new();
        let mut versions = BTreeMap::new();
        let mut progress = |stream, low_watermark, above: &[u64]| {
            let mut done = CommittedAbove::new();
            for n in above {
                done.insert(SequenceNumber(*n));
            }

            let mut row = applier(
                *versions.entry(stream).and_modify(|n| *n += 1).or_insert(1),
                low_watermark,
                &done,
            );
            row[2] = number(stream);
            ("dm_applier_progress", stream, row)
        };

        for (n, parts) in (0..).zip(transactions) {
            if let [Ddl(database, sql)] = parts[..] {
                text.event(text.end + 1, "GTID 0-1-1 ddl");
                text.event(100 + 10 * n, "Query\tthread_id=1");
                text.bytes.extend(format!("use `{database}`/*!*/;\n{sql}\n/*!*/;\n").bytes());
                continue;
            }

            text.begin();
            for part in parts {
                let (meta, key, row) = match *part {
                    Insert(row) | Delete(row) => {
                        let (verb, image) = if let Insert(_) = part {
                            ("INSERT INTO", "SET")
                        } else {
                            ("DELETE FROM", "WHERE")
                        };
                        text.row(&format!("{verb} {table}"), &[(image, row.map(number).to_vec())]);
                        continue;
                    }
                    Ddl(..) => panic!("a DDL is a transaction of its own"),
                    Progress(stream, low, above) => progress(stream, (low, 100 + 10 * low), above),
                    Fence(stream) => progress(stream, (0, 0), &[]),
                    Table(Some(stream), since) => {
                        ("dm_table_stream", 0, of_table(&format!("{stream} {since}")))
                    }
                    Table(None, since) => {
                        ("dm_table_stream", 0, of_table(&format!("NULL {since}")))
                    }
                    Planned(chunk) => ("dm_snapshot_chunk", chunk, self.chunk(chunk, None)),
                    Done(chunk, view) => {
                        ("dm_snapshot_chunk", chunk, self.chunk(chunk, Some(view)))
                    }
                    Stale(chunk, view) => {
                        let mut row = self.chunk(chunk, Some(view));
                        row[9] = number(2);
                        ("dm_snapshot_chunk", chunk, row)
                    }
                };

                match stored.insert((meta, key), row.clone()) {
                    Some(before) => text.row(
                        &format!("UPDATE `dm_meta`.`{meta}`"),
                        &[("WHERE", before), ("SET", row)],
                    ),
                    None => text.row(&format!("INSERT INTO `dm_meta`.`{meta}`"), &[("SET", row)]),
                }
            }

            text.event(100 + 10 * n, "Xid = 1");
        }

        log(text)
    }

    fn check(&self) -> ProofResult {
        let log = self.log("`app`.`s1`", &[&HISTORY.map(Vec::from)[..], &self.later].concat());
        let config = Config {
            meta_schema: "dm_meta".into(),
            subtasks: vec![SubtaskLog {
                task: "t".into(),
                source: "one".into(),
                rules: rules(),
                log,
            }],
            tables: BTreeMap::from([(TableName::new("there", "m"), TableFacts { key: vec![0] })]),
            tail: if self.later.is_empty() { Tail::Settled } else { Tail::Open },
            is_safe: false,
        };

        check(config, self.log("`there`.`m`", &self.target)).unwrap()
    }

    #[track_caller]
    fn notices(mut self, reason: &str, mutate: impl Fn(&mut Vec<Vec<Part>>)) {
        mutate(&mut self.target);
        let verdict = self.check();
        assert!(
            verdict.violations.iter().any(|text| text.contains(reason)),
            "`{reason}` is missing in\n{verdict}"
        );
    }
}

fn of_table(values: &str) -> Vec<Vec<u8>> {
    format!("'t' 'one' 'app' 's1' {values}").split(' ').map(Vec::from).collect()
}

#[test]
fn correct_copies_are_proven() {
    for (run, counts) in [
        (Run::first_copy(), [2, 2, 1, 0]),
        (Run { has_text_key: true, ..Run::first_copy() }, [2, 2, 1, 0]),
        (Run::table_copy(), [4, 4, 2, 1]),
        (Run::overwriting(), [1, 0, 1, 0]),
    ] {
        let it = run.check();
        assert!(it.is_proven(), "{it}");
        assert_eq!(
            [it.n_confirmed, it.n_skipped_changes, it.n_later_rounds, it.n_table_copies],
            counts
        );
    }
}

#[test]
fn the_stored_progress_is_the_position_of_the_view() {
    for wrong in [Progress(MAIN, 1, &[]), Progress(MAIN, 3, &[]), Progress(MAIN, 2, &[3])] {
        Run::first_copy().notices("not the stored progress", |log| log[5] = vec![wrong]);
    }

    Run::first_copy().notices("replication starts at", |log| log[3] = vec![Progress(MAIN, 1, &[])]);
    Run::first_copy().notices("a stream extends", |log| log[4].push(Done(1, 1)));
    Run::table_copy().notices("not the stored progress", |log| log.swap(13, 14));
    Run::table_copy().notices("not the stored progress", |log| {
        log.insert(12, vec![Fence(CONTROL), Table(None, 3)])
    });
}

#[test]
fn exactly_the_covered_changes_are_applied() {
    for has_text_key in [false, true] {
        Run { has_text_key, ..Run::first_copy() }
            .notices("was never committed", |log| log[4].clear());
        Run { has_text_key, ..Run::first_copy() }
            .notices("does not change it", |log| log[4].truncate(1));
    }

    let uncovered = [Progress(MAIN, 1, &[2]), Insert([2, 21])];
    Run::first_copy().notices("in a covered range", |log| log.insert(5, uncovered.to_vec()));
    Run::table_copy().notices("was never committed", |log| log[10].truncate(2));
    Run::overwriting().notices("was never committed", |log| log[2].clear());
}

#[test]
fn a_change_waits_only_for_ddls_of_its_own_table() {
    for ddl in
        [Ddl("other", "CREATE TABLE s1 (id INT)"), Ddl("other", "ALTER TABLE s1 DROP PRIMARY KEY")]
    {
        let verdict = Run::overtaking(ddl).check();
        assert!(verdict.is_proven(), "{verdict}");
        Run::overtaking(ddl).notices("does not change it", |log| log[7].truncate(1));
    }

    for ddl in [
        Ddl("app", "ALTER TABLE s1 DROP PRIMARY KEY"),
        Ddl("other", "ALTER TABLE app.s1 DROP PRIMARY KEY"),
    ] {
        Run::overtaking(ddl).notices("in a covered range", |_| ());
    }
}

#[test]
fn a_finished_chunk_may_become_a_restart_marker() {
    let restarting = || {
        let mut run = Run::first_copy();
        run.target.splice(
            6..6,
            [
                vec![Fence(COPY), Stale(0, 0)],
                vec![Fence(COPY), Delete([1, 11])],
                vec![Fence(COPY), Planned(0)],
                vec![Fence(COPY), Insert([1, 11]), Done(0, 2)],
            ],
        );

        run
    };

    let verdict = restarting().check();
    assert!(verdict.is_proven(), "{verdict}");

    restarting().notices("commits no transaction", |log| log[6].push(Insert([0, 0])));
    restarting().notices("commits no transaction", |log| log.swap(6, 7));
}

#[test]
fn copied_rows_are_those_of_the_view() {
    Run::first_copy().notices("did not have like this", |log| log[6][1] = Insert([2, 20]));
    Run::table_copy().notices("did not have like this", |log| log[12][1] = Insert([1, 12]));
}

#[test]
fn a_copy_removes_no_covered_row() {
    Run::first_copy().notices("a chunk removes row (1)", |log| log[6].push(Delete([1, 11])));
    Run::overwriting().notices("a chunk removes row (2)", |log| log[4].push(Delete([2, 22])));
    Run { is_replicated: false, ..Run::overwriting() }.notices("a chunk removes row (1)", |_| ());

    for stream in [PREPARES, COPY] {
        Run::first_copy().notices("commits no transaction", |log| {
            log.insert(6, vec![Fence(stream), Delete([1, 11])])
        });
    }
}
