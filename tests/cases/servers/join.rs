//! The rows of two random definitions go into their joined table, and come out as they went in.
//!
//! The table is made twice: from the join itself, and by the statements that the lock gives to a
//! worker. One shard is known by the server's spelling and one by the user's. `DM_JOIN_PAIRS` sets
//! the number of pairs.

use anyhow::{Context as _, Result, ensure};
use dm_ddl::CollationPolicy;
use dm_ddl::table::{DataType, Table, parse_create};
use dm_ddl::{ParseContext, SqlMode, pieces};
use dm_model::{Epoch, SourceId, TableName, UnixMillis};
use dm_mysql::{capabilities, facts};
use dm_shard::{
    Announcement, Locks, Member, MemberState, MergedTable, Mode, ShardReport, Verdict, join,
};
use dm_tests::{Server, ServerOptions, Version};
use dm_translate::{Product, Subject, Translator};
use mysql_async::{Conn, Row, Value, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::servers::translation::recording::recorded_servers;

/// Types that are similar, whether they have a join or not. Each has a value at its limit.
const FAMILIES: &[&[(&str, &str)]] = &[
    &[
        ("BOOL DEFAULT TRUE", "-128"),
        ("SMALLINT UNSIGNED", "65535"),
        ("INT DEFAULT -1", "-2147483648"),
        ("INT UNSIGNED", "4294967295"),
        ("BIGINT", "-9223372036854775808"),
        ("BIGINT UNSIGNED", "18446744073709551615"),
    ],
    &[
        ("DECIMAL(4,2) DEFAULT .5", "-99.99"),
        ("DECIMAL(9,2)", "9999999.99"),
        ("DECIMAL(9,4)", "0.0001"),
    ],
    &[
        ("CHAR(2)", "'äö'"),
        ("CHAR(4) DEFAULT 0", "'a😀cd'"),
        ("VARCHAR(3) DEFAULT 'a''b'", "'😀  '"),
        ("VARCHAR(70)", "REPEAT('😀', 70)"),
        ("VARCHAR(80) CHARSET utf8 COLLATE utf8_bin", "REPEAT('€', 80)"),
        ("TINYTEXT", "REPEAT('x', 255)"),
        ("TEXT", "REPEAT('😀', 999)"),
    ],
    &[
        ("BINARY(2)", "x'ff00'"),
        ("BINARY(3)", "x'01'"),
        ("VARBINARY(2)", "x'00'"),
        ("VARBINARY(300)", "REPEAT(x'fe', 300)"),
        ("TINYBLOB", "x'ff'"),
        ("BLOB", "REPEAT(x'80', 999)"),
    ],
    &[("ENUM('a','b')", "2"), ("ENUM('a','b','c') DEFAULT 'c'", "3"), ("ENUM('b','a')", "2")],
    &[("SET('a','b')", "3"), ("SET('a','b','c')", "5"), ("SET('b','a')", "1")],
    &[("BIT(3) DEFAULT 5", "7"), ("BIT(12)", "4095")],
    &[
        ("DATE", "'9999-12-31'"),
        ("DATETIME DEFAULT '2020-01-10'", "'2020-02-29 23:59:59'"),
        ("DATETIME(3)", "'2020-02-29 23:59:59.999'"),
    ],
];

const N_COLUMNS: usize = 5;
const STRICT_TRANS_TABLES: u64 = 1 << 21;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_fit_the_join_in_mariadb() -> Result<()> {
    check_pairs(Version::MARIADB_10_11).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_fit_the_join_in_mysql() -> Result<()> {
    check_pairs(Version::MYSQL_9_7).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn rows_fit_the_join_in_tidb() -> Result<()> {
    check_pairs(Version::TIDB).await
}

/// Definitions of columns and indexes, and the values of a row by column.
#[derive(Debug, Default)]
struct Shape {
    definitions: Vec<String>,
    values: Vec<(String, &'static str)>,
}

struct Target {
    conn: Conn,
    translator: Translator,
    n_statements: usize,
}

async fn check_pairs(version: Version) -> Result<()> {
    let server = Server::start(version, ServerOptions::default()).await?;
    let mut conn = server.session().await?;
    let facts = facts(&mut conn).await?;
    let own = capabilities::of_target(&mut conn, &facts).await?;
    let source = if version == Version::TIDB {
        recorded_servers(Version::MYSQL_9_7)?.source
    } else {
        own.clone()
    };

    conn.query_drop("SET sql_mode = 'STRICT_ALL_TABLES'").await?;
    let mut target = Target {
        conn,
        translator: Translator::new(source, own, CollationPolicy::Loose),
        n_statements: 0,
    };

    let n_pairs = std::env::var("DM_JOIN_PAIRS").map_or(Ok(15), |it| it.parse())?;
    for seed in 0..n_pairs {
        let shapes = random_pair(&mut StdRng::seed_from_u64(seed))?;
        target.check(&shapes).await.with_context(|| format!("seed {seed}: {shapes:?}"))?;
    }

    println!("{version}: {n_pairs} pairs, {} statements of the lock", target.n_statements);
    ensure!(target.n_statements as u64 > n_pairs);

    Ok(())
}

/// Two table definitions for which the lock claims a join.
fn random_pair(rng: &mut StdRng) -> Result<[Shape; 2]> {
    let mut pair = <[Shape; 2]>::default();
    for name in (0..N_COLUMNS).map(|n| format!("c{n}")) {
        let family = FAMILIES.choose(rng).context("a family")?;
        let types = loop {
            let types = [(); 2].map(|()| family[rng.random_range(0..family.len())]);
            let [one, other] =
                types.map(|(it, _)| table_def(&format!("CREATE TABLE t (c {it}) CHARSET utf8mb4")));
            if join(&[&one?, &other?]).is_ok() {
                break types;
            }
        };

        let lacking = rng.random_range(0..8);
        for (_, (shape, (data_type, value))) in
            pair.iter_mut().zip(types).enumerate().filter(|(at, _)| *at != lacking)
        {
            // It is the worker that writes a value into a NOT NULL column which a shard lacks.
            let is_required = (lacking > 1 || data_type.contains("DEFAULT")) && rng.random();
            shape
                .definitions
                .push(format!("{name} {data_type}{}", if is_required { " NOT NULL" } else { "" }));
            shape.values.push((name.clone(), value));

            if data_type.contains("INT") && rng.random() {
                shape.definitions.push(format!("KEY k{name} ({name})"));
            }
        }
    }

    for shape in &mut pair {
        shape.definitions.extend(rng.random_bool(0.5).then(|| "UNIQUE KEY u (u)".to_owned()));
    }

    Ok(pair)
}

fn table_def(create: &str) -> Result<Table> {
    Ok(parse_create(create, SqlMode::default())?.2)
}

impl Shape {
    fn create(&self, name: &str) -> String {
        let rest: String = self.definitions.iter().map(|it| format!(", {it}")).collect();
        format!(
            "CREATE TABLE j.{name} (id INT PRIMARY KEY, \
             u INT{rest}) CHARSET utf8mb4 COLLATE utf8mb4_bin"
        )
    }

    /// Two rows from `id` on. The second has NULL and repeats `u` wherever the table definition
    /// allows it.
    fn insert(&self, name: &str, id: usize) -> Result<String> {
        let table = table_def(&self.create(name))?;
        let u = id + usize::from(table.index("u").is_some());
        let mut names = "id, u".to_owned();
        let mut first = format!("{id}, {id}");
        let mut second = format!("{}, {u}", id + 1);

        for (name, value) in &self.values {
            names += &format!(", {name}");
            first += &format!(", {value}");
            second += &format!(
                ", {}",
                if table.column(name).is_some_and(|it| it.1.nullable) { "NULL" } else { value }
            );
        }

        Ok(format!("INSERT INTO j.{name} ({names}) VALUES ({first}), ({second})"))
    }
}

impl Target {
    async fn check(&mut self, [old, new]: &[Shape; 2]) -> Result<()> {
        self.run(["DROP DATABASE IF EXISTS j", "CREATE DATABASE j"].map(str::to_owned)).await?;
        for (shape, name, id) in [(old, "old", 10), (new, "new", 20), (old, "altered", 10)] {
            self.run([shape.create(name), shape.insert(name, id)?]).await?;
        }

        let typed = [table_def(&old.create("t"))?, table_def(&new.create("t"))?];
        let shown = [self.show("old").await?, self.show("new").await?];
        let create = join(&[&shown[0], &typed[1]])?.to_create_sql(&TableName::new("j", "joined"));
        self.run([create, old.insert("joined", 10)?, new.insert("joined", 20)?]).await?;

        let mut group = Group::new([&typed, &shown], alter(old, new, &typed[0]))?;
        self.pass(&mut group, 0).await?;
        self.run([new.insert("altered", 20)?, old.insert("altered", 30)?]).await?;

        for (name, id, own, own_id) in [
            ("joined", 10, 0, 10),
            ("joined", 20, 1, 20),
            ("altered", 10, 0, 10),
            ("altered", 20, 1, 20),
            ("altered", 30, 0, 10),
        ] {
            let expected = self.rows(["old", "new"][own], &typed[own], own_id).await?;
            ensure!(
                expected.len() == 2 && self.rows(name, &typed[own], id).await? == expected,
                "row {id} of {name} differs"
            );
        }

        // The source could not narrow its columns with the old rows in them either.
        self.run(["DELETE FROM j.altered WHERE id NOT IN (20, 21)".to_owned()]).await?;

        // TiDB refuses to shorten a CHAR(4) with 'äö' to CHAR(2) (error 1265), so there the rows
        // come afterwards.
        let is_tidb = self.translator.servers.target.product == Product::TiDb;
        self.run(is_tidb.then(|| "DELETE FROM j.altered".to_owned())).await?;
        self.pass(&mut group, 1).await?;
        self.run(is_tidb.then_some(new.insert("altered", 20)?)).await?;
        ensure!(
            self.rows("altered", &typed[1], 20).await? == self.rows("new", &typed[1], 20).await?,
            "rows have changed"
        );

        let mut reached = self.show("altered").await?;
        reached.columns.sort_by_key(|column| shown[1].column(&column.name).map(|(at, _)| at));
        let mut rest = reached.clauses_to(&shown[1])?;

        // TiDB cannot convert utf8mb4 to utf8, so the translation leaves the wider charset there.
        rest.retain(|clause| !(is_tidb && clause.contains("CHARACTER SET utf8 ")));
        ensure!(
            rest.is_empty() && group.locks.list().is_empty(),
            "left: {rest:?}, {:?}",
            group.locks.list()
        );

        Ok(())
    }

    /// Does the part of a worker for the DDL of one shard.
    async fn pass(&mut self, group: &mut Group, shard_idx: usize) -> Result<()> {
        let announcement = group.announcements[shard_idx].clone();
        group.report.members[shard_idx].state = MemberState::Waiting(announcement.clone());

        let execution =
            group.call().executions.pop().with_context(|| format!("{:?}", group.locks.list()))?;
        for sql in &execution.statements {
            let context = ParseContext {
                flavor: self.translator.servers.source.product.flavor(),
                ..ParseContext::default()
            };
            let piece = pieces(sql, &context, "j")?.pop().context("a statement")?;
            let translation = self.translator.translate(
                &piece,
                Subject { before: Some(&execution.from), ..Subject::default() },
            )?;

            let steps = translation.steps.iter().filter(|step| step.n_fallbacks == 0);
            self.run(steps.map(|step| step.piece.text().to_owned())).await?;
            self.n_statements += 1;
        }

        let target = execution.target;
        let record = Some(execution.record);
        group.report.merged_tables =
            vec![MergedTable { target, record, executing: None, refusal: None }];
        ensure!(matches!(group.call().verdicts[..], [(_, Verdict::Skip { .. })]));

        let member = &mut group.report.members[shard_idx];
        (member.table_def, member.state) = (Some(announcement.after), MemberState::Active);

        Ok(())
    }

    async fn run(&mut self, statements: impl IntoIterator<Item = String>) -> Result<()> {
        for sql in statements {
            self.conn.query_drop(&sql).await.with_context(|| sql.clone())?;
        }
        Ok(())
    }

    async fn show(&mut self, name: &str) -> Result<Table> {
        let row: Option<(String, String)> =
            self.conn.query_first(format!("SHOW CREATE TABLE j.{name}")).await?;
        table_def(&row.context("a table")?.1)
    }

    async fn rows(&mut self, name: &str, own: &Table, id: usize) -> Result<Vec<Vec<Value>>> {
        let columns = own.columns.iter().skip(2).map(|column| match column.data_type {
            DataType::Bit { .. } => format!(", {} + 0", column.name),
            _ => format!(", {}", column.name),
        });
        let sql = format!(
            "SELECT id - u{} FROM j.{name} WHERE id IN ({id}, {id} + 1) ORDER BY id",
            columns.into_iter().collect::<String>()
        );

        Ok(self.conn.query_map(sql, Row::unwrap).await?)
    }
}

/// The ALTER from one table definition to the other, as a user would write it.
fn alter(old: &Shape, new: &Shape, before: &Table) -> String {
    let is_new = |name: &String| new.values.iter().any(|(column, _)| column == name);
    let indexes = before.indexes.iter().filter(|it| it.name != "PRIMARY");
    let indexes = indexes.filter(|index| {
        !new.definitions
            .iter()
            .any(|definition| definition.contains(&format!("KEY {} ", index.name)))
    });

    let mut clauses: Vec<String> = indexes.map(|it| format!("DROP INDEX {}", it.name)).collect();
    clauses.extend(
        old.values.iter().filter(|(name, _)| !is_new(name)).map(|(name, _)| format!("DROP {name}")),
    );

    for definition in new.definitions.iter().filter(|it| !old.definitions.contains(it)) {
        let exists = definition.split(' ').next().is_some_and(|name| before.column(name).is_some());
        clauses.push(format!("{} {definition}", if exists { "MODIFY" } else { "ADD" }));
    }

    format!("ALTER TABLE j.altered {}", clauses.join(", "))
}

/// Two shards of one source, which will make the same change.
struct Group {
    locks: Locks,
    source: SourceId,
    report: ShardReport,
    announcements: Vec<Announcement>,
}

impl Group {
    fn new(shards: [&[Table; 2]; 2], sql: String) -> Result<Self> {
        let mut locks = Locks::new(Mode::Optimistic);
        let source = SourceId::parse("source")?;
        locks.set_sources([source.clone()].into());

        let mut report = ShardReport::default();
        let mut announcements = Vec::new();
        for ([before, after], name) in shards.into_iter().zip(["a", "b"]) {
            report.table_defs.extend([before, after].map(|it| (it.hash(), it.clone())));
            let table = TableName::new("s", name);
            let target = TableName::new("j", "altered");
            report.members.push(Member {
                table,
                target,
                table_def: Some(before.hash()),
                state: MemberState::Active,
            });

            let statements = vec![sql.clone()];
            let after = after.hash();
            announcements.push(Announcement {
                number: 1,
                statements,
                sql_mode: STRICT_TRANS_TABLES,
                after,
                since: UnixMillis(0),
                positions: Vec::new(),
            });
        }

        Ok(Self { locks, source, report, announcements })
    }

    fn call(&mut self) -> dm_shard::LockAnswer {
        self.report.version += 1;
        self.locks.on_report(&self.source, Epoch(1), self.report.clone());
        self.locks.answer(&self.source)
    }
}
