//! TiDB gets an ALTER in steps only if it refuses the whole, and the table is then that of the
//! source.
//!
//! Pairs of the clauses in `clauses.txt` are tried, and some longer lists, each with and without
//! the table's definition. `together.txt` has for both how a real TiDB took the translation, and
//! the fallbacks of each of its statements: `whole:2,0,0` is a statement with two fallbacks that
//! were not needed. `DM_RECORD=1` tries those that the file lacks or has with other measurements,
//! and writes it (empty it to try all, for a quarter of an hour). Without that, every 25th is
//! tried.

use std::{collections::BTreeMap, fmt::Write as _, fs};

use anyhow::{Context as _, Result, ensure};
use dm_ddl::{
    ParseContext, Piece, SqlMode, StatementKind, alter::Change, create_table::TableOption,
    index::Constraint, table::parse_create,
};
use dm_mysql::error_number::{self, FailureKind};
use dm_tests::{Pair, Version};
use dm_translate::{CollationPolicy, Step, Subject, Translator};
use mysql_async::{Conn, Row, prelude::Queryable};
use tokio::task::JoinSet;

use super::recording::{COLLATION, recorded_servers};

const RECORDING: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/cases/servers/translation/together.txt");
/// A DDL in TiDB mostly waits, so several run at once.
const N_RUNNERS: usize = 8;

#[test]
fn tidb_gets_the_whole_alter_first_and_a_real_one_has_seen_it() -> Result<()> {
    let translator = Translator {
        servers: recorded_servers(Version::MYSQL_9_7)?,
        policy: CollationPolicy::Loose,
        binary_columns: Default::default(),
        table_ids: Default::default(),
        unencrypted: Default::default(),
    };

    let recorded = fs::read_to_string(RECORDING)?;
    let mut wrong = Vec::new();
    for (table, [known, unknown, clauses]) in entries(&recorded) {
        for (plan, seen) in Plan::both(&translator, table, clauses)?.iter().zip([known, unknown]) {
            if (plan.whole.is_none() && !plan.steps.is_empty()) || !plan.is_recorded_as(seen) {
                wrong.push(format!("{clauses}: recorded {seen}, today {:?}", plan.steps));
            }
        }
    }

    ensure!(wrong.is_empty() && recorded.lines().count() > 1500, "{}", wrong.join("\n"));

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn clauses_together_give_tidb_the_table_of_the_source() -> Result<()> {
    let pair = Pair::start(Version::MYSQL_9_7, Version::TIDB, false).await?;
    let translator = super::translator(&pair).await?;
    let records = std::env::var("DM_RECORD").is_ok();
    let of_table = |(table, clauses): (&'static str, Vec<&str>)| {
        combinations(&clauses).into_iter().map(move |clauses| (table, clauses))
    };

    let all =
        tables().into_iter().flat_map(of_table).enumerate().step_by(if records { 1 } else { 25 });
    let recorded = fs::read_to_string(RECORDING)?;

    let mut trials = Vec::new();
    let mut open = Vec::new();
    let known: BTreeMap<_, _> = entries(&recorded)
        .map(|(table, [known, unknown, clauses])| ((table, clauses), [known, unknown]))
        .collect();

    for (number, (table, clauses)) in all {
        let is_today = |plans: [Plan; 2], seen: &[&str; 2]| {
            plans.iter().zip(seen).all(|(plan, recorded)| plan.is_recorded_as(recorded))
        };

        match known.get(&(table, clauses.as_str())) {
            Some(seen) if records && is_today(Plan::both(&translator, table, &clauses)?, seen) => {
                trials.push(Trial {
                    number,
                    table,
                    line: format!("{} {clauses}", seen.join(" ")),
                    fault: None,
                });
            }
            Some(_) | None => open.push((number, (table, clauses))),
        }
    }

    let mut runners = JoinSet::new();
    for runner in 0..N_RUNNERS {
        let conns = [pair.source.session().await?, pair.target.session().await?];
        let cases = open.iter().skip(runner).step_by(N_RUNNERS).cloned().collect();
        runners.spawn(try_cases(conns, translator.clone(), format!("d{runner}"), cases));
    }

    for of_runner in runners.join_all().await {
        trials.extend(of_runner?);
    }

    trials.sort_by_key(|trial| trial.number);
    let mut text = String::new();
    for of_table in trials.chunk_by(|one, other| one.table == other.table) {
        writeln!(text, "{}", of_table[0].table)?;
        of_table
            .iter()
            .filter(|trial| trial.fault.is_none())
            .try_for_each(|trial| writeln!(text, "{}", trial.line))?;
    }

    if records {
        fs::write(RECORDING, text)?;
    }

    let wrong: Vec<String> = trials.into_iter().filter_map(|trial| trial.fault).collect();
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    Ok(())
}

/// An ALTER that the source has taken.
struct Trial {
    number: usize,
    table: &'static str,
    /// For the recording.
    line: String,
    fault: Option<String>,
}

async fn try_cases(
    [mut source, mut tidb]: [Conn; 2],
    translator: Translator,
    schema: String,
    cases: Vec<(usize, (&'static str, String))>,
) -> Result<Vec<Trial>> {
    tidb.query_drop("SET tidb_allow_remove_auto_inc = 1").await?;
    for conn in [&mut source, &mut tidb] {
        conn.query_drop(format!(
            "CREATE DATABASE {schema} COLLATE {COLLATION}; USE {schema}; SET foreign_key_checks = 0"
        ))
        .await?;
        conn.query_drop("CREATE TABLE parent (id INT PRIMARY KEY, x INT, UNIQUE (id, x))").await?;
        conn.query_drop("INSERT INTO parent VALUES (1, 1), (2, 2)").await?;
    }

    let mut trials = Vec::new();
    for (number, (table, clauses)) in cases {
        let written = Plan {
            steps: vec![(format!("ALTER TABLE `t` {clauses}"), 0)],
            whole: Some(0),
            is_never_sent: false,
        };
        let Ok(wanted) = written.run(&mut source, table).await?.facts else { continue };

        let mut outcomes = Vec::new();
        let mut line = String::new();
        let mut faults = Vec::new();

        for (plan, is_known) in Plan::both(&translator, table, &clauses)?.iter().zip([true, false])
        {
            let Outcome { answers, facts } = plan.outcome(&mut tidb, table, &mut outcomes).await?;

            // A step of the fallback may have the same text.
            let is_taken = |at: usize| {
                answers
                    .iter()
                    .find(|(sql, _)| *sql == plan.steps[at].0)
                    .is_some_and(|answer| answer.1)
            };
            let is_whole = plan.steps.is_empty() || plan.whole.is_some_and(is_taken);
            let only = |these: &[String], those: &[String]| -> Vec<String> {
                these.iter().filter(|line| !those.contains(line)).cloned().collect()
            };

            let verdict =
                if is_whole { "whole" } else { facts.as_ref().map_or("stops", |_| "steps") };
            write!(line, "{verdict}:{} ", plan.figures())?;

            match facts {
                _ if plan.is_never_sent => {}
                // Without the table definition, nothing shows which keys are in the way of a step.
                Err(_) if !is_known && !is_whole => {}
                Err(error) => faults.push(error),
                Ok(ours) if ours != wanted => {
                    faults.push(format!(
                        "{verdict}: {:?} for {:?}",
                        only(&ours, &wanted),
                        only(&wanted, &ours)
                    ));
                }
                Ok(_) => {}
            }

            // TiDB may accept a clause and ignore it, as 8.5.8 does DROP CONSTRAINT of a key.
            if !is_whole
                && !plan.is_never_sent
                && written.outcome(&mut tidb, table, &mut outcomes).await?.facts.as_ref()
                    == Ok(&wanted)
            {
                faults.push(format!("TiDB takes it as it is written, but got {answers:?}"));
            }
        }

        line.push_str(&clauses);
        let fault = (!faults.is_empty()).then(|| format!("{line}: {}", faults.join("; ")));
        trials.push(Trial { number, table, line, fault });
    }

    Ok(trials)
}

/// Each line of a recording, with its table.
fn entries(recorded: &str) -> impl Iterator<Item = (&str, [&str; 3])> {
    let mut table = "";
    recorded.lines().filter_map(move |line| {
        if line.starts_with('(') {
            table = line;
            return None;
        }
        Some((table, line.splitn(3, ' ').collect::<Vec<_>>().try_into().ok()?))
    })
}

fn tables() -> Vec<(&'static str, Vec<&'static str>)> {
    let lines: Vec<&str> =
        include_str!("clauses.txt").lines().filter(|line| !line.starts_with('#')).collect();
    lines
        .chunk_by(|_, next| !next.starts_with('('))
        .map(|lines| (lines[0], lines[1..].to_vec()))
        .collect()
}

/// Each clause alone, each pair (of a long list in one of its orders), and lists of three to five.
fn combinations(clauses: &[&str]) -> Vec<String> {
    let n = clauses.len();
    let mut lists: Vec<Vec<usize>> = (0..n).map(|idx| vec![idx]).collect();
    let is_tried = |(a, b): &(usize, usize)| a != b && (n <= 10 || (a > b) == ((a + b) % 2 == 0));
    lists.extend(
        (0..n).flat_map(|a| (0..n).map(move |b| (a, b))).filter(is_tried).map(|(a, b)| vec![a, b]),
    );

    let mut state = 1_u64;
    let mut next = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % n
    };

    let longer =
        (0..n * n / 4).map(|number| (0..3 + number % 3).map(|_| next()).collect::<Vec<_>>());
    lists
        .extend(longer.filter(|list| (1..list.len()).all(|idx| !list[..idx].contains(&list[idx]))));

    lists
        .iter()
        .map(|list| list.iter().map(|idx| clauses[*idx]).collect::<Vec<_>>().join(", "))
        .collect()
}

/// The ALTERs that TiDB gets, without the name of the schema.
struct Plan {
    /// Each with the number of its fallbacks.
    steps: Vec<(String, u32)>,
    /// The one that has all changes of the source's statement, and is no fallback.
    whole: Option<usize>,
    /// The task stops and asks for the table definition.
    is_never_sent: bool,
}

#[derive(Clone)]
struct Outcome {
    /// Each statement that was sent, and whether the server took it.
    answers: Vec<(String, bool)>,
    /// Those of the table at the end, or the error that stops a task.
    facts: Result<Vec<String>, String>,
}

impl Plan {
    /// With and without the definition of the table.
    fn both(translator: &Translator, table: &str, clauses: &str) -> Result<[Self; 2]> {
        let (definition, _) = table.split_once(" | ").context("values")?;
        let mut before =
            parse_create(&format!("CREATE TABLE t {definition}"), SqlMode::default())?.2;
        before.charset.get_or_insert_with(|| "utf8mb4".to_owned());
        before.collation.get_or_insert_with(|| COLLATION.to_owned());

        let piece =
            dm_ddl::pieces(&format!("ALTER TABLE t {clauses}"), &ParseContext::default(), "d")?
                .remove(0);
        let needs_table_def = translator.needs_table_def(&piece, &before);
        let plan = |before: Option<_>| {
            let mut steps =
                translator.translate(&piece, Subject { before, ..Subject::default() })?.steps;
            steps.retain(|step| step.piece.kind() == StatementKind::AlterTable);

            let first_try =
                steps.iter().position(|step| step.n_fallbacks > 0).unwrap_or(steps.len());
            let is_whole = |step: &Step| n_changes(&step.piece) >= n_changes(&piece);
            let whole = steps.iter().take(first_try + 1).position(is_whole);
            let text = |step: &Step| (step.piece.text().replace("`d`.", ""), step.n_fallbacks);

            anyhow::Ok(Self {
                steps: steps.iter().map(text).collect(),
                whole,
                is_never_sent: needs_table_def && before.is_none(),
            })
        };

        Ok([plan(Some(&before))?, plan(None)?])
    }

    fn figures(&self) -> String {
        self.steps
            .iter()
            .map(|(_, n_fallbacks)| n_fallbacks.to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    fn is_recorded_as(&self, recorded: &str) -> bool {
        recorded.split_once(':').is_some_and(|(_, figures)| figures == self.figures())
    }

    /// An earlier outcome in which the server got the same statements, or a new one.
    async fn outcome(
        &self,
        conn: &mut Conn,
        table: &str,
        earlier: &mut Vec<Outcome>,
    ) -> Result<Outcome> {
        if let Some(same) = earlier.iter().find(|it| self.would_send(&it.answers)) {
            return Ok(same.clone());
        }
        let outcome = self.run(conn, table).await?;
        earlier.push(outcome.clone());
        Ok(outcome)
    }

    fn would_send(&self, answers: &[(String, bool)]) -> bool {
        let mut at = 0;
        let is_next = |(sql, is_taken): &(String, bool)| {
            let Some((_, n_fallbacks)) = self.steps.get(at).filter(|(own, _)| own == sql) else {
                return false;
            };
            at += 1 + if *is_taken { *n_fallbacks as usize } else { 0 };
            *is_taken || *n_fallbacks > 0
        };

        answers.iter().all(is_next) && at == self.steps.len()
    }

    /// Executes the statements on a new table, as a task does.
    async fn run(&self, conn: &mut Conn, table: &str) -> Result<Outcome> {
        let (definition, values) = table.split_once(" | ").context("values")?;
        let rows = ["1", "2"].map(|id| format!("({})", values.replace('@', id))).join(", ");
        conn.query_drop(format!(
            "DROP TABLE IF EXISTS child, t, u; CREATE TABLE t {definition}; \
             INSERT INTO t VALUES {rows}"
        ))
        .await?;

        if definition.contains("COMMENT 'has a child'") {
            conn.query_drop("CREATE TABLE child (u INT, FOREIGN KEY (u) REFERENCES t (u))").await?;
        }

        let mut answers = Vec::new();
        let mut rest = self.steps.iter();
        while let Some((sql, n_fallbacks)) = rest.next() {
            let mut error = conn.query_drop(sql).await.err();

            // TiDB hides its refusal behind this error if another runner has changed a table
            // meanwhile.
            while error.as_ref().and_then(error_number::number) == Some(8028) {
                error = conn.query_drop(sql).await.err();
            }

            answers.push((sql.clone(), error.is_none()));
            let Some(error) = error else {
                rest.by_ref().take(*n_fallbacks as usize).for_each(drop);
                continue;
            };

            let goes_on = error_number::number(&error).is_some_and(|number| match n_fallbacks {
                // A step has nothing to drop or to rename.
                0 => matches!(number, 1091 | 1176) && self.steps.len() > 1,
                _ => {
                    error_number::kind(number) == FailureKind::Statement
                        && dm_fence::Fallback {
                            has_steps: true,
                            converts_charset: sql.contains("CONVERT TO"),
                        }
                        .follows_error(number)
                }
            });
            if !goes_on {
                return Ok(Outcome { answers, facts: Err(format!("{sql}: {error}")) });
            }
        }

        let name =
            if self.steps.iter().any(|(sql, _)| sql.contains("RENAME TO")) { "u" } else { "t" };

        Ok(Outcome { answers, facts: Ok(facts(conn, name).await?) })
    }
}

/// Without clauses that mean nothing in TiDB. Several conversions are one change, and so are
/// several options.
fn n_changes(piece: &Piece) -> usize {
    let mut converts = false;
    let mut has_options = false;
    let mut n_others = 0;

    for change in piece.alter_changes() {
        match change {
            Change::ConvertCharset { .. } => converts = true,
            Change::Options(all) => {
                has_options |= !all
                    .iter()
                    .all(|it| matches!(it, TableOption::Engine(_) | TableOption::Other(_)));
            }
            Change::Hint | Change::Inert | Change::AddConstraint(Constraint::Check { .. }) => {}
            _ => n_others += 1,
        }
    }

    usize::from(converts) + usize::from(has_options) + n_others
}

/// Columns, keys, options and rows of a table.
async fn facts(conn: &mut Conn, name: &str) -> Result<Vec<String>> {
    let (_, create): (String, String) =
        conn.query_first(format!("SHOW CREATE TABLE {name}")).await?.context("a table")?;
    let table = parse_create(&create, SqlMode::default())?.2;

    // MySQL leaves out the default collation of utf8mb3, and TiDB calls that charset utf8.
    let collation = |name: Option<&str>| name.unwrap_or("utf8_general_ci").replace("mb3", "");
    let mut facts = vec![format!(
        "{:?} {:?} {}",
        collation(table.collation.as_deref()),
        table.comment,
        table.partitioning().is_empty()
    )];

    for (idx, column) in table.columns.iter().enumerate() {
        let traits = (
            column.nullable,
            column.auto_increment,
            column.default_value(),
            collation(table.column_collation(idx)),
        );
        facts.push(format!("{idx} {} {:?} {traits:?}", column.name, column.data_type));
    }

    facts.extend(
        table
            .indexes
            .iter()
            .map(|key| dm_ddl::table::print::index(key).replace(['(', ')', ' '], "")),
    );
    facts.extend(table.foreign_keys.iter().map(|key| format!("{:?} {:?}", key.name, key.columns)));

    let rows: Vec<Row> = conn.query(format!("SELECT * FROM {name}")).await?;
    facts.extend(rows.into_iter().map(|row| format!("{:?}", row.unwrap())));

    // MySQL does not know the statement. TiDB compares its keys with the rows.
    let checked = conn.query_drop(format!("ADMIN CHECK TABLE {name}")).await;
    facts.extend(
        checked.err().map(|error| error.to_string()).filter(|text| !text.contains("ERROR 1064")),
    );
    facts.sort();

    Ok(facts)
}
