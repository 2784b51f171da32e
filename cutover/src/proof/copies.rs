//! Compares the other copies of each reference table with its origin.
//!
//! For example, `countries` exists in `shard_1`, `shard_2` and `shard_3`, and is migrated from
//! `shard_1`. A row that only `shard_2` has would be lost in the cutover. Validation proves that
//! the target has the origin's rows, so this comparison needs neither the target nor a wait for
//! replication. Nobody follows the changes of the reference copies, so the outage reads them again.
//!
//! Each table is first reduced to a [`Tally`], the number and the checksum of its rows. Only a copy
//! whose tally differs from the origin's is compared key by key.
//!
//! A finding's id contains a hash of the rows that differ, so accepting it covers no new
//! difference. The copies are not compared with the target, because lag would look like a
//! difference. The validator does not follow them, because shards have no common binlog position,
//! and a repair must never write a copy's row.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{
    TableName, command,
    human::{list, plural, short_list},
    quoting::quote_identifier,
};
use dm_mysql::inspector::Inspector;
use dm_proto::pb;
use dm_validation::{
    ComparisonSide,
    copies::{Deviation, OriginFacts, Remedy, Tally},
    reader::Reader,
    table_plan::{Scope, TablePlan},
};
use futures::future::try_join_all;

use crate::{Inventory, InventoryTable, Migration, Result, Source, proof::problem::ProofProblem};

/// The comparisons of all copies, with their connections.
#[derive(Default)]
pub(crate) struct Copies {
    /// In the order of the migration's sources; empty if there is no copy.
    servers: Vec<Inspector>,
    /// Copies with the same columns share the scan of their origin.
    scans: Vec<Scan>,
    pairs: Vec<Pair>,
    /// The findings about the copies that cannot be compared because of their definitions.
    incomparable: Vec<Finding>,
    /// The reference tables that the target has, although their origins do not exist.
    without_origin: BTreeSet<TableName>,
    /// The reference tables whose origins are being copied, or wait.
    detached: BTreeSet<TableName>,
}

/// A query for all rows of one source table.
#[derive(PartialEq)]
struct Scan {
    source_idx: usize,
    reader: Reader,
}

/// One copy and its origin, as indexes of their scans.
struct Pair {
    target: TableName,
    /// `None`: the origin's database has no such table.
    origin_idx: Option<usize>,
    copy_idx: usize,
    plan: TablePlan,
    /// The target tables that get rows with a foreign key to the copy.
    children: BTreeSet<TableName>,
}

impl Copies {
    pub(crate) async fn connect(
        migration: &Migration,
        inventory: &Inventory,
        task: &pb::QueryStatusListResponse,
    ) -> Result<Self> {
        let mut copies = Self::default();
        for (target, copy) in &inventory.copies {
            let table = inventory.tables.get(&inventory.key(target));
            let origin = table.and_then(|table| table.shards.first());
            if origin.is_some() && migration.skips(target) {
                continue;
            }

            let is_target = |table: &TableName| inventory.key(table) == inventory.key(target);
            match origin {
                Some(origin) if is_detached(migration, origin, task) => {
                    copies.detached.insert(target.clone());
                }
                None if inventory.foreign_tables.iter().any(is_target) => {
                    copies.without_origin.insert(target.clone());
                }
                Some(_) | None => {}
            }

            if copies.add(target, origin, copy).is_none() {
                let problem = ProofProblem::OnlyInCopy {
                    table: target.clone(),
                    copies: label(migration, copy.source_idx, &copy.name),
                    what: "DM cannot match the columns with the origin's".to_owned(),
                };
                copies.incomparable.push(problem.to_finding(Severity::Blocks));
            }
            tokio::task::yield_now().await;
        }

        if !copies.pairs.is_empty() {
            copies.servers = try_join_all(migration.sources.iter().map(Source::connect)).await?;
        }
        copies.find_children(inventory).await;

        Ok(copies)
    }

    pub(crate) fn n_compared(&self) -> usize {
        self.pairs.len()
    }

    /// Reads all rows. Copies that differ from the origin in the same way share their findings.
    ///
    /// # Errors
    /// A source does not answer, or refuses a query.
    pub(crate) async fn compare(&mut self, migration: &Migration) -> Result<Vec<Finding>> {
        let tallies = self.tallies().await?;
        let Self { servers, scans, pairs, incomparable, without_origin, detached } = self;

        let mut groups: Vec<Vec<&Pair>> = Vec::new();
        for pair in &*pairs {
            let tally = tallies[pair.copy_idx];
            let has_same_rows = pair.origin_idx.is_some_and(|idx| tallies[idx] == tally);
            if has_same_rows && pair.plan.unmatched_columns.is_empty() {
                continue;
            }

            let is_alike = |other: &Pair| {
                (&other.target, other.origin_idx, tallies[other.copy_idx])
                    == (&pair.target, pair.origin_idx, tally)
                    && other.plan.unmatched_columns == pair.plan.unmatched_columns
            };
            match groups.iter_mut().find(|group| is_alike(group[0])) {
                Some(group) => group.push(pair),
                None => groups.push(vec![pair]),
            }
        }

        let mut findings = incomparable.clone();
        for pairs in groups {
            let Pair { target, origin_idx, .. } = pairs[0];
            let origin = OriginFacts {
                n_rows: origin_idx.map(|idx| tallies[idx].n_rows),
                has_target: origin_idx.is_some() || without_origin.contains(target),
                is_detached: detached.contains(target),
            };

            let remedy = origin.remedy();
            if remedy == Remedy::Wait {
                let problem = ProofProblem::AwaitsOrigin { table: target.clone() };
                let finding = problem.to_finding(Severity::Fatal);
                findings.extend((!findings.contains(&finding)).then_some(finding));
                continue;
            }

            let group = Group { migration, scans, tallies: &tallies, pairs, remedy };
            findings.extend(group.findings(servers).await?);
        }

        Ok(findings)
    }

    /// Plans the comparison of `copy` with `origin`. `None` if a definition cannot be parsed, or
    /// the columns cannot be matched.
    fn add(
        &mut self,
        target: &TableName,
        origin: Option<&InventoryTable>,
        copy: &InventoryTable,
    ) -> Option<()> {
        let plan = TablePlan::new(Scope::Table, &[side(copy)?], &side(origin.unwrap_or(copy))?)?;

        let copy_idx = self.scans.len();
        self.scans.push(Scan { source_idx: copy.source_idx, reader: plan.sources[0].clone() });

        let origin_idx = origin.map(|origin| {
            let scan = Scan { source_idx: origin.source_idx, reader: plan.target.clone() };
            self.scans.iter().position(|known| *known == scan).unwrap_or_else(|| {
                self.scans.push(scan);
                self.scans.len() - 1
            })
        });

        let children = BTreeSet::new();
        self.pairs.push(Pair { target: target.clone(), origin_idx, copy_idx, plan, children });
        Some(())
    }

    /// Fills in [`Pair::children`]. They matter if a copy uses an id for something else than the
    /// origin does, because its shard's child rows would then reference the wrong row in the
    /// target.
    async fn find_children(&mut self, inventory: &Inventory) {
        if self.pairs.is_empty() {
            return;
        }

        let tables = inventory.tables.values();
        let shards = tables.flat_map(|table| table.shards.iter().map(move |shard| (table, shard)));
        let shards: Vec<_> = shards.collect();

        let mut children: BTreeMap<_, BTreeSet<TableName>> = BTreeMap::new();
        for (table, shard) in shards {
            for key in side(shard).into_iter().flat_map(|side| side.table_def.foreign_keys) {
                let parent = key.parent(&shard.name).to_string().to_lowercase();
                children.entry((shard.source_idx, parent)).or_default().insert(table.name.clone());
            }
            tokio::task::yield_now().await;
        }

        // A child that is itself a reference table is only listed in the origin's database.
        for pair in &mut self.pairs {
            for scan_idx in pair.origin_idx.into_iter().chain([pair.copy_idx]) {
                let Scan { source_idx, reader } = &self.scans[scan_idx];
                let parent = (*source_idx, reader.side.name.to_string().to_lowercase());
                pair.children.extend(children.get(&parent).into_iter().flatten().cloned());
            }
        }
    }

    /// One for each scan. The servers are read side by side.
    async fn tallies(&mut self) -> Result<Vec<Tally>> {
        let mut tallies = vec![Tally::default(); self.scans.len()];
        let mut queues: Vec<_> = self.servers.iter().map(|_| Vec::new()).collect();
        for (scan, tally) in self.scans.iter().zip(&mut tallies) {
            queues[scan.source_idx].push((scan, tally));
        }

        let mut reads = Vec::new();
        for (server, queue) in self.servers.iter_mut().zip(queues) {
            reads.push(async move {
                for (scan, tally) in queue {
                    dm_copies::scan(server, &scan.reader, |row| tally.add(row)).await?;
                }
                Result::Ok(())
            });
        }
        try_join_all(reads).await?;

        Ok(tallies)
    }
}

/// Copies that equal each other, but not their origin. There is at least one.
struct Group<'a> {
    migration: &'a Migration,
    scans: &'a [Scan],
    tallies: &'a [Tally],
    pairs: Vec<&'a Pair>,
    remedy: Remedy,
}

impl Group<'_> {
    /// Reads one copy of the group and the origin again, and classifies the rows that differ.
    ///
    /// The application may have been changing the table in one shard after the other during the
    /// first read. If it has finished by now, the second read finds no difference, and nothing is
    /// reported.
    async fn findings(&self, servers: &mut [Inspector]) -> Result<Vec<Finding>> {
        let pair = self.pairs[0];
        let copy = &self.scans[pair.copy_idx];
        let all = self.tallies[pair.copy_idx];
        let Some(origin_idx) = pair.origin_idx else {
            let what = format!("the origin lacks the table, with {}", plural(all.n_rows, "row"));
            return Ok(vec![self.loss(what, all)]);
        };

        let origin = &self.scans[origin_idx];
        let name = origin.label(self.migration);
        let mut findings = Vec::new();
        let own_columns = &pair.plan.unmatched_columns;
        if !own_columns.is_empty() {
            let what = format!("the origin {name} lacks columns ({})", own_columns.join(", "));
            findings.push(self.loss(what, Tally::default()));
        }
        if self.tallies[origin_idx] == all {
            return Ok(findings);
        }

        if self.remedy == Remedy::NameOrigin {
            let problem = ProofProblem::EmptyOrigin {
                table: pair.target.clone(),
                copies: short_list(self.labels()),
                origin: name,
            };
            let command = copy.naming_command(self.migration);
            findings.push(self.finding(&problem, all).with_command(command));
            return Ok(findings);
        }

        let sources = [origin.source_idx, copy.source_idx];
        let Deviation { surplus, missing, reassigned, changed, retimed } =
            dm_copies::deviation(servers, &pair.plan, sources).await?;

        let order = list(pair.plan.key_columns().map(|name| quote_identifier(name)));
        let queries = [origin, copy].map(|scan| scan.script(self.migration, &order)).join("\n");
        if surplus.n_rows > 0 {
            let what = format!("the origin {name} lacks {}", plural(surplus.n_rows, "row"));
            findings.push(self.loss(what, surplus).with_command(&queries));
        }

        let mut different = missing.with(changed).with(retimed);
        let children: BTreeSet<&TableName> =
            self.pairs.iter().flat_map(|pair| &pair.children).collect();
        if children.is_empty() {
            different = different.with(reassigned);
        } else if reassigned.n_rows > 0 {
            let problem = ProofProblem::Reassigned {
                table: pair.target.clone(),
                copies: short_list(self.labels()),
                ids: plural(reassigned.n_rows, "id"),
                children: list(children),
            };
            findings.push(self.finding(&problem, reassigned).with_command(&queries));
        }

        if different.n_rows > 0 {
            let problem = ProofProblem::CopyDiffers {
                table: pair.target.clone(),
                copies: short_list(self.labels()),
                rows: format!("{} of the origin {name}", plural(different.n_rows, "row")),
            };
            findings.push(self.finding(&problem, different).with_command(queries));
        }

        Ok(findings)
    }

    /// A finding about data that only the copies have, and that the target therefore lacks.
    fn loss(&self, what: String, rows: Tally) -> Finding {
        let table = self.pairs[0].target.clone();
        let copies = short_list(self.labels());
        self.finding(&ProofProblem::OnlyInCopy { table, copies, what }, rows)
    }

    /// An acceptance covers exactly these rows of these copies.
    fn finding(&self, problem: &ProofProblem, rows: Tally) -> Finding {
        let values = [problem.to_string(), rows.checksum.to_string()];
        problem.to_finding(Severity::Blocks).about(self.labels().into_iter().chain(values))
    }

    fn labels(&self) -> Vec<String> {
        self.pairs.iter().map(|pair| self.scans[pair.copy_idx].label(self.migration)).collect()
    }
}

impl Scan {
    fn label(&self, migration: &Migration) -> String {
        label(migration, self.source_idx, &self.reader.side.name)
    }

    /// The command that makes this table the origin.
    fn naming_command(&self, migration: &Migration) -> String {
        let TableName { schema, table } = &self.reader.side.name;
        command!(
            "dmctl table copy {} {} -s {}",
            migration.task,
            format!("{schema}.{table}"),
            migration.sources[self.source_idx].id()
        )
        .to_string()
    }

    /// The query with which an operator sees the rows, which no finding may contain.
    fn script(&self, migration: &Migration, order: &str) -> String {
        let query = format!("SELECT * FROM {} ORDER BY {order};", self.reader.side.name);
        migration.sources[self.source_idx].address().script([query])
    }
}

fn is_detached(
    migration: &Migration,
    origin: &InventoryTable,
    task: &pb::QueryStatusListResponse,
) -> bool {
    let subtask = task.subtask_on(migration.sources[origin.source_idx].id().as_str());
    let name = origin.name.to_string();
    let sync = subtask.and_then(|subtask| subtask.sync());
    sync.is_some_and(|sync| sync.detached_tables.iter().any(|shown| shown.table == name))
}

fn label(migration: &Migration, source_idx: usize, table: &TableName) -> String {
    format!("{}/{}", migration.sources[source_idx].address(), table.schema)
}

fn side(table: &InventoryTable) -> Option<ComparisonSide> {
    let (.., table_def) = parse_create(&table.create_sql, SqlMode::default()).ok()?;
    Some(ComparisonSide {
        name: table.name.clone(),
        table_def,
        extracted: Vec::new(),
        projection: table.projection.clone(),
        is_tidb: false,
    })
}
