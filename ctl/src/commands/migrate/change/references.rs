//! A reference table that is declared late, or gets another origin, is dropped in the target and
//! copied again (ADR 136). This module refuses that if the target would lose a key.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use dm_config::{SourceConfig, TaskConfig};
use dm_ddl::{SqlMode, table::parse_create};
use dm_migration::{
    Migration, Passwords,
    change::{Checkpoint, Observed},
    code::{NO_CONSENT, refusal},
};
use dm_model::{TableName, human};
use dm_mysql::inspector::Inspector;
use dm_validation::{
    ComparisonSide,
    reader::Reader,
    row::Row,
    table_plan::{Scope, TablePlan},
};

use crate::files::inline_tls;

/// A target table, and the source table that replaces it.
pub(super) struct Replacement {
    source_idx: usize,
    origin: TableName,
    target: TableName,
}

impl Replacement {
    /// The tables of the entries that the stored task lacks, or without a task, the checkpoints.
    pub(super) fn list(
        migration: &Migration,
        task: Option<&str>,
        checkpoints: &BTreeMap<String, Checkpoint>,
        observed: &[Observed],
    ) -> Result<Vec<Self>> {
        let mut listed = migration.sources.iter().filter_map(|source| checkpoints.get(&source.id));
        let last = listed.find_map(|checkpoint| checkpoint.rules.as_ref());
        let former = match task.and_then(|file| TaskConfig::parse(file).ok()) {
            Some((config, _)) => config.reference_tables,
            None => last.map(|rules| rules.reference_tables().to_vec()).unwrap_or_default(),
        };

        let mut found = Vec::new();
        for rule in migration.reference_tables.iter().filter(|rule| !former.contains(*rule)) {
            let position = migration.sources.iter().position(|source| source.id == rule.source_id);
            let Some(source_idx) = position else { continue };

            let mut tables = observed[source_idx].tables.clone();
            tables.retain(|table| {
                table.schema == rule.source_schema && migration.sources[source_idx].selects(table)
            });
            let mut selected: Vec<Vec<TableName>> = vec![Vec::new(); source_idx];
            selected.push(tables);

            let mut narrowed = migration.clone();
            narrowed.reference_tables = vec![rule.clone()];
            for (target, origins) in migration.by_target(&selected)? {
                if narrowed.is_reference(&target) {
                    found.push(Self { source_idx, origin: origins[0].clone(), target });
                }
            }
        }

        Ok(found)
    }

    /// Fails unless the origin has every key of the target table.
    pub(super) async fn check(&self, migration: &Migration) -> Result<()> {
        let Self { source_idx, origin, target } = self;
        let n_lost = Box::pin(self.count_lost_keys(migration))
            .await
            .with_context(|| format!("cannot compare {target} with its new origin"))?;
        if n_lost == 0 {
            return Ok(());
        }

        let address = migration.sources[*source_idx].url.address();
        let rows = human::plural(n_lost, "row");
        let text = format!(
            "the reference table {target} would lose {rows} that its new origin lacks; \
             nothing was changed"
        );
        let fix = format!(
            "Insert the missing rows into {origin} on {address}, and repeat the command. To \
             discard them, delete them in the target after `SET foreign_key_checks = 0`."
        );
        bail!(refusal(NO_CONSENT, text).with_workaround(fix))
    }

    async fn count_lost_keys(&self, migration: &Migration) -> Result<u64> {
        let files = migration.files(Passwords::Include);
        let config = TaskConfig::parse(&inline_tls(&files.task)?)?.0.target_database(None)?;
        let mut target = Box::pin(Inspector::connect(&config)).await?;
        let Some(old) = side(&mut target, &self.target).await? else { return Ok(0) };

        let file = inline_tls(&files.sources[self.source_idx])?;
        let config = SourceConfig::parse(&file)?.0.database(None)?;
        let mut source = Box::pin(Inspector::connect(&config)).await?;
        let new = side(&mut source, &self.origin).await?.context("the origin has no such table")?;
        let plan = TablePlan::new(Scope::Table, &[new], &old).context("no column is in both")?;

        // The target first, because replication may add the origin's rows meanwhile.
        let present = keys(&mut target, &plan.target).await?;
        let kept = keys(&mut source, &plan.sources[0]).await?;
        Ok(present.difference(&kept).count() as u64)
    }
}

/// `None` if the table does not exist.
async fn side(server: &mut Inspector, name: &TableName) -> Result<Option<ComparisonSide>> {
    let Some(sql) = server.create_table(name).await? else { return Ok(None) };
    let Ok((.., table_def)) = parse_create(&sql, SqlMode::default()) else {
        bail!("cannot parse the definition of {name}");
    };

    Ok(Some(ComparisonSide {
        name: name.clone(),
        table_def,
        extracted: Vec::new(),
        projection: Default::default(),
        is_tidb: server.facts().is_tidb,
    }))
}

async fn keys(server: &mut Inspector, reader: &Reader) -> Result<BTreeSet<Vec<u8>>> {
    let mut found = BTreeSet::new();
    let mut row = Row::default();
    let take = |values: &[Option<&[u8]>]| {
        reader.read(values, &mut row);
        found.insert(row.key().to_vec());
    };

    server.read_rows(&reader.select("TRUE"), take).await?;
    Ok(found)
}
