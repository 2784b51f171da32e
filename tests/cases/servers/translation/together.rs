//! TiDB gets an ALTER in steps only if it refuses the whole, or makes something else of it than the source.
//!
//! All pairs of the clauses in `clauses.txt` are tried, and some longer lists. `together.txt` has what a real TiDB did with
//! each ALTER as a whole, and into how many statements it was translated: `1/3` is the whole with a fallback of three steps.
//! The first figure is for a known structure, the second for an unknown one. `DM_RECORD=1` tries those that the file lacks
//! or has with other figures, and writes it (empty it to try all, for ten minutes). Without that, every 25th is tried.

use std::{collections::BTreeMap, fmt::Write as _, fs};

use anyhow::{Context as _, Result, ensure};
use dm_ddl::{
    ParseContext, Piece, SqlMode, StatementKind,
    table::{Table, parse_create},
    translate::{CollationPolicy, Step, Subject, Translator},
};
use dm_tests::{Pair, Version};
use mysql_async::{Conn, Row, prelude::Queryable};
use tokio::task::JoinSet;

use super::recording::{COLLATION, recorded_servers};

const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cases/servers/translation/together.txt");
/// A DDL in TiDB mostly waits, so several run at once.
const N_LANES: usize = 8;

#[test]
fn an_alter_is_split_only_where_a_real_tidb_did_not_take_it() -> Result<()> {
    let translator = Translator { servers: recorded_servers(Version::MYSQL_9_7)?, policy: CollationPolicy::Loose };
    let (recorded, mut wrong) = (fs::read_to_string(RECORDING)?, Vec::new());
    for (table, [verdict, n_recorded, clauses]) in entries(&recorded) {
        let plans = Plans::of(&translator, table, clauses)?;
        let fault = if plans.figures() == n_recorded { plans.fault(verdict, clauses) } else { Some("other figures") };
        wrong.extend(fault.map(|it| format!("{verdict} {n_recorded} {clauses}: {it}, today {}", plans.figures())));
    }
    ensure!(wrong.is_empty() && recorded.lines().count() > 900, "{}", wrong.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clauses_together_give_tidb_the_table_of_the_source() -> Result<()> {
    dm_tests::require_tidb!();
    let pair = Pair::start(Version::MYSQL_9_7, Version::TIDB, false).await?;
    let translator = super::translator(&pair).await?;
    let records = std::env::var("DM_RECORD").is_ok();
    let of_table = |(table, clauses): (&'static str, Vec<&str>)| {
        combinations(&clauses).into_iter().map(move |clauses| (table, clauses))
    };
    let all = tables().into_iter().flat_map(of_table).enumerate().step_by(if records { 1 } else { 25 });
    let (recorded, mut trials, mut open) = (fs::read_to_string(RECORDING)?, Vec::new(), Vec::new());
    let known: BTreeMap<_, _> =
        entries(&recorded).map(|(table, [verdict, n, clauses])| ((table, clauses), (verdict, n))).collect();
    for (number, (table, clauses)) in all {
        match known.get(&(table, clauses.as_str())).filter(|_| records) {
            Some((verdict, n)) if *n == Plans::of(&translator, table, &clauses)?.figures() => {
                trials.push(Trial { number, table, line: format!("{verdict} {n} {clauses}"), fault: None });
            }
            Some(_) | None => open.push((number, (table, clauses))),
        }
    }
    let mut lanes = JoinSet::new();
    for lane in 0..N_LANES {
        let conns = [pair.source.session().await?, pair.target.session().await?];
        let cases = open.iter().skip(lane).step_by(N_LANES).cloned().collect();
        lanes.spawn(try_cases(conns, translator.clone(), format!("d{lane}"), cases));
    }
    for of_lane in lanes.join_all().await {
        trials.extend(of_lane?);
    }
    trials.sort_by_key(|trial| trial.number);
    let mut text = String::new();
    for of_table in trials.chunk_by(|one, other| one.table == other.table) {
        writeln!(text, "{}", of_table[0].table)?;
        of_table.iter().filter(|trial| trial.fault.is_none()).try_for_each(|trial| writeln!(text, "{}", trial.line))?;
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
        conn.query_drop("CREATE TABLE parent (id INT PRIMARY KEY); INSERT INTO parent VALUES (1), (2)").await?;
    }
    let mut trials = Vec::new();
    for (number, (table, clauses)) in cases {
        let whole = [format!("ALTER TABLE `t` {clauses}")];
        let Ok(wanted) = outcome(&mut source, table, &whole).await? else { continue };
        let plans = Plans::of(&translator, table, &clauses)?;
        // The translation may have written out a name or a collation.
        let whole = plans.known.whole().or(plans.unknown.whole()).map_or(whole, |sql| [sql.clone()]);
        let of_whole = outcome(&mut tidb, table, &whole).await?;
        let verdict = of_whole.as_ref().map_or("refused", |it| if *it == wanted { "same" } else { "other" });
        let line = format!("{verdict} {} {clauses}", plans.figures());
        let Plan { attempt, steps } = &plans.known;
        let is_whole = *steps == whole || (attempt.is_some() && of_whole.is_ok());
        let mut ours = if is_whole { of_whole } else { outcome(&mut tidb, table, steps).await? };
        if let Some(sql) =
            plans.unknown.attempt.as_ref().filter(|sql| **sql != whole[0] && ours.as_ref() == Ok(&wanted))
        {
            ours = outcome(&mut tidb, table, std::slice::from_ref(sql)).await?.or(ours);
        }
        let only = |these: &[String], those: &[String]| -> Vec<String> {
            these.iter().filter(|it| !those.contains(it)).cloned().collect()
        };
        let fault = match ours {
            Err(error) => Some(format!("{line}: {error}")),
            Ok(ours) if ours != wanted => {
                Some(format!("{line}: {:?} for {:?}", only(&ours, &wanted), only(&wanted, &ours)))
            }
            Ok(_) => plans.fault(verdict, &clauses).map(|fault| format!("{line}: {fault}")),
        };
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
    let lines: Vec<&str> = include_str!("clauses.txt").lines().filter(|line| !line.starts_with('#')).collect();
    lines.chunk_by(|_, next| !next.starts_with('(')).map(|lines| (lines[0], lines[1..].to_vec())).collect()
}

/// Each clause alone, each pair in one of its orders, and lists of three to five.
fn combinations(clauses: &[&str]) -> Vec<String> {
    let n = clauses.len();
    let mut lists: Vec<Vec<usize>> = (0..n).map(|idx| vec![idx]).collect();
    lists.extend((0..n).flat_map(|a| (0..a).map(move |b| if (a + b) % 2 == 0 { vec![a, b] } else { vec![b, a] })));
    let mut state = 1_u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % n
    };
    let longer = (0..n * n / 4).map(|number| (0..3 + number % 3).map(|_| next()).collect::<Vec<_>>());
    lists.extend(longer.filter(|list| (1..list.len()).all(|idx| !list[..idx].contains(&list[idx]))));
    lists.iter().map(|list| list.iter().map(|idx| clauses[*idx]).collect::<Vec<_>>().join(", ")).collect()
}

fn parsed(table: &str, clauses: &str) -> Result<(Table, Piece)> {
    let (definition, _) = table.split_once(" | ").context("values")?;
    let mut before = parse_create(&format!("CREATE TABLE t {definition}"), SqlMode::default())?.2;
    (before.charset, before.collation) = (Some("utf8mb4".to_owned()), Some(COLLATION.to_owned()));
    Ok((before, dm_ddl::pieces(&format!("ALTER TABLE t {clauses}"), &ParseContext::default(), "d")?.remove(0)))
}

/// The ALTERs that TiDB gets, without the name of the schema.
struct Plan {
    /// The steps follow if TiDB refuses it.
    attempt: Option<String>,
    steps: Vec<String>,
}

/// With and without the structure of the table.
struct Plans {
    known: Plan,
    unknown: Plan,
}

impl Plan {
    fn of(translator: &Translator, piece: &Piece, before: Option<&Table>) -> Result<Self> {
        let mut steps = translator.translate(piece, Subject { before, ..Subject::default() })?.steps;
        steps.retain(|step| step.piece.kind() == StatementKind::AlterTable);
        let text = |step: &Step| step.piece.text().replace("`d`.", "");
        let (attempts, steps): (Vec<_>, Vec<_>) = steps.iter().partition(|step| step.n_fallbacks > 0);
        Ok(Self { attempt: attempts.into_iter().map(text).next(), steps: steps.into_iter().map(text).collect() })
    }

    fn whole(&self) -> Option<&String> {
        self.attempt.as_ref().or(self.steps.first().filter(|_| self.steps.len() == 1))
    }
}

impl Plans {
    fn of(translator: &Translator, table: &str, clauses: &str) -> Result<Self> {
        let (before, piece) = parsed(table, clauses)?;
        Ok(Self { known: Plan::of(translator, &piece, Some(&before))?, unknown: Plan::of(translator, &piece, None)? })
    }

    fn figures(&self) -> String {
        let figure = |plan: &Plan| format!("{}{}", plan.attempt.as_ref().map_or("", |_| "1/"), plan.steps.len());
        format!("{},{}", figure(&self.known), figure(&self.unknown))
    }

    /// What is wrong with the plans, if TiDB has given the whole this verdict.
    fn fault(&self, verdict: &str, clauses: &str) -> Option<&'static str> {
        // These are the kinds that ADR 17 lists: for some tables, TiDB gives them other keys.
        let has = |words: &[&str]| words.iter().any(|it| clauses.contains(it));
        let has_unnamed_key = has(&["ADD KEY (", "ADD UNIQUE ("]);
        let is_listed =
            (has_unnamed_key && has(&["DROP", "RENAME KEY"])) || (has(&["ADD CONSTRAINT"]) && has(&["ADD PRIMARY"]));
        match (verdict, self.known.whole(), self.unknown.whole()) {
            ("same", None, _) => Some("needs no steps"),
            ("same", _, None) if !is_listed => Some("needs no steps, even if the structure is not known"),
            ("other", None, None) if !is_listed => Some("a new kind of statement with another meaning"),
            ("other", Some(_), _) | ("other", _, Some(_)) => Some("is sent whole"),
            _ => None,
        }
    }
}

/// Columns, keys, options and rows of a new table after the statements, or the error of one.
async fn outcome(conn: &mut Conn, table: &str, statements: &[String]) -> Result<Result<Vec<String>, String>> {
    let (definition, values) = table.split_once(" | ").context("values")?;
    let rows = ["1", "2"].map(|id| format!("({})", values.replace('@', id))).join(", ");
    conn.query_drop(format!(
        "DROP TABLE IF EXISTS child, t, u; CREATE TABLE t {definition}; INSERT INTO t VALUES {rows}"
    ))
    .await?;
    if definition.contains("COMMENT 'has a child'") {
        conn.query_drop("CREATE TABLE child (u INT, FOREIGN KEY (u) REFERENCES t (u))").await?;
    }
    for sql in statements {
        if let Err(error) = conn.query_drop(sql).await {
            return Ok(Err(format!("{sql}: {error}")));
        }
    }
    let name = if statements.concat().contains("RENAME TO") { "u" } else { "t" };
    let (_, create): (String, String) =
        conn.query_first(format!("SHOW CREATE TABLE {name}")).await?.context("a table")?;
    let table = parse_create(&create, SqlMode::default())?.2;
    let mut facts = vec![format!("{:?} {:?}", table.collation, table.comment)];
    for (idx, column) in table.columns.iter().enumerate() {
        let traits = (column.nullable, column.auto_increment, column.default_value(), table.column_collation(idx));
        facts.push(format!("{idx} {} {:?} {traits:?}", column.name, column.data_type));
    }
    facts.extend(table.indexes.iter().map(|key| dm_ddl::table::print::index(key).replace(['(', ')', ' '], "")));
    facts.extend(table.foreign_keys.iter().map(|key| format!("{:?} {:?}", key.name, key.columns)));
    let rows: Vec<Row> = conn.query(format!("SELECT * FROM {name}")).await?;
    facts.extend(rows.into_iter().map(|row| format!("{:?}", row.unwrap())));
    // MySQL does not know the statement. TiDB compares its keys with the rows.
    let checked = conn.query_drop(format!("ADMIN CHECK TABLE {name}")).await;
    facts.extend(checked.err().map(|error| error.to_string()).filter(|text| !text.contains("ERROR 1064")));
    facts.sort();
    Ok(Ok(facts))
}
