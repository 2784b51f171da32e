//! The tables, views and stored functions of one source and of the target, and the analysis of a
//! workload with them.
//!
//! The statement check and the mirror use this *catalog* to resolve the names in the application's
//! statements, before they try a statement in a server. A *relation* is a table or view. A pair is
//! the definitions of a source table and of its target table.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_cutover::{Inventory, Migration, Result, Source};
use dm_ddl::{
    ParseContext, SqlMode,
    table::{DataType, Index, IndexOn, Table, parse_create},
};
use dm_model::{Flavor, TableName};
use dm_mysql::inspector::Inspector;
use dm_proto::proxy::{MirrorCatalog, MirrorObject, MirrorObjects};
use dm_statement::{Analysis, Relation, Side, verdict::TablePair};
use dm_workload::Kind;
use tokio::sync::mpsc;

/// The catalog omits tables of other engines, because those may read from another server or run
/// commands.
const LOCAL_ENGINES: [&str; 6] = ["innodb", "myisam", "aria", "memory", "rocksdb", "archive"];

/// `routes`, `pairs` and `shards` are by the name in the source, in lower case if that server
/// ignores case.
pub(crate) struct Catalog {
    source: Objects,
    target: Objects,
    routes: BTreeMap<TableName, TableName>,
    pub(crate) pairs: BTreeMap<TableName, TablePair>,
    /// Tables that share their target table with others.
    shards: BTreeSet<TableName>,
    context: ParseContext,
}

#[derive(Default)]
struct Objects {
    relations: BTreeMap<TableName, Relation>,
    functions: BTreeSet<TableName>,
    ignores_case: bool,
}

/// Reads what a proxy's mirror must know about `source` and the target. `source` is the task's only
/// one, as for every task with proxies.
///
/// # Errors
/// A server cannot be read.
pub async fn mirror_catalog(migration: &Migration, source: &Source) -> Result<MirrorCatalog> {
    let inventory = Inventory::read(migration).await?;
    let mut server = source.connect().await?;
    let mut target = migration.connect_target().await?;
    let catalog = Catalog::read(&inventory, (0, source), &mut server, &mut target).await?;

    // A proxy does not rewrite statements, so the application would not find a table under another
    // name.
    let keeps_name = |name: &TableName| {
        catalog.routes.get(name).is_some_and(|routed| catalog.source.key(routed) == *name)
    };

    Ok(MirrorCatalog {
        source: Some(catalog.source.to_message(keeps_name)),
        target: Some(catalog.target.to_message(|_| true)),
        sql_mode: catalog.context.sql_mode.0,
        mariadb: catalog.context.flavor == Flavor::MariaDb,
        version: catalog.context.version.unwrap_or_default(),
    })
}

impl Catalog {
    /// Reads the catalog of `source`, whose index among the task's sources is `source_idx`.
    /// `server` is a connection to it. Tables come from `inventory`, and views and functions from
    /// the servers.
    pub(crate) async fn read(
        inventory: &Inventory,
        (source_idx, source): (usize, &Source),
        server: &mut Inspector,
        target: &mut Inspector,
    ) -> Result<Self> {
        let facts = server.facts();
        let context = ParseContext {
            sql_mode: SqlMode::parse(&facts.sql_mode),
            flavor: facts.flavor,
            version: Some(facts.version_in_comments()),
            tidb_comments: false,
        };

        // `own` has the source's objects, and `other` the target's.
        let mut own = Objects::read(server).await?;
        let mut other = Objects::read(target).await?;
        let route = |view: &TableName| {
            Some((
                view.clone(),
                source.rules.router.route_table(view, source.id().as_str()).ok()?.table,
            ))
        };

        let views =
            own.relations.keys().filter(|it| source.rules.block_allow.allows_schema(&it.schema));
        let mut routes: BTreeMap<_, _> = views.filter_map(route).collect();
        let mut pairs = BTreeMap::new();
        let mut shards = BTreeSet::new();

        for (target, shard) in inventory.source_tables() {
            if shard.source_idx == source_idx
                && let Some(table) = inventory.tables.get(&inventory.key(target))
            {
                let key = own.key(&shard.name);
                routes.insert(key.clone(), table.name.clone());
                shards.extend((table.shards.len() > 1).then(|| key.clone()));

                let target =
                    table.create_sql.as_ref().and_then(|sql| other.add_table(&table.name, sql));
                if let Some((source, target)) =
                    own.add_table(&shard.name, &shard.create_sql).zip(target)
                {
                    pairs.insert(key, TablePair { name: table.name.clone(), source, target });
                }

                tokio::task::yield_now().await;
            }
        }

        Ok(Self { source: own, target: other, routes, pairs, shards, context })
    }

    pub(crate) fn pair(&self, table: &TableName) -> Option<&TablePair> {
        self.pairs.get(&self.source.key(table))
    }

    pub(crate) fn is_shard(&self, table: &TableName) -> bool {
        self.shards.contains(&self.source.key(table))
    }

    /// Sends the analysis of each sample in turn, from a thread with the stack that the parser
    /// needs. The thread ends with the receiver; if it cannot start, nothing is sent.
    pub(crate) fn analyze(self: Arc<Self>, kinds: Vec<Kind>) -> mpsc::UnboundedReceiver<Analysis> {
        // The size of a workload limits the queue.
        let (tx, rx) = mpsc::unbounded_channel();
        let thread = std::thread::Builder::new()
            .name("statements".to_owned())
            .stack_size(dm_statement::STACK_BYTES);
        let started = thread.spawn(move || {
            let mut samples = kinds
                .iter()
                .flat_map(|kind| kind.samples.iter().map(|sample| (sample, &kind.database)));
            samples.all(|(sample, database)| {
                tx.send(dm_statement::analyze(sample, database, &self.context, &*self)).is_ok()
            })
        });

        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the analysis of statements");
        }

        rx
    }

    fn side(&self, side: Side) -> &Objects {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }
}

impl dm_statement::Catalog for Catalog {
    fn relation(&self, side: Side, name: &TableName) -> Option<&Relation> {
        self.side(side).relations.get(&self.side(side).key(name))
    }

    fn route(&self, source: &TableName) -> Option<TableName> {
        self.routes.get(&self.source.key(source)).cloned()
    }

    fn has_database(&self, database: &str) -> bool {
        let first = self.source.key(&TableName::new(database, ""));
        self.routes.range(&first..).next().is_some_and(|(name, _)| name.schema == first.schema)
    }

    fn has_function(&self, side: Side, name: &TableName) -> bool {
        self.side(side).functions.contains(&lower_case(name))
    }
}

impl Objects {
    /// Reads the server's views and functions; `add_table` adds the tables. A view has an empty
    /// definition unless DM has SHOW VIEW.
    async fn read(server: &mut Inspector) -> Result<Self> {
        let mut objects =
            Self { ignores_case: server.facts().lower_case_table_names != 0, ..Self::default() };
        let sql = "SELECT table_schema, table_name, view_definition FROM information_schema.views \
                   WHERE table_schema <> 'sys'";
        for (schema, name, text) in server.query::<(String, String, Option<Vec<u8>>)>(sql).await? {
            let definition = text.and_then(|it| String::from_utf8(it).ok()).unwrap_or_default();
            objects
                .relations
                .insert(objects.key(&TableName::new(schema, name)), Relation::View { definition });
        }

        let sql = "SELECT routine_schema, routine_name FROM information_schema.routines \
                   WHERE routine_type = 'FUNCTION'";
        let functions = server.query::<(String, String)>(sql).await?.into_iter();
        objects.functions =
            functions.map(|(schema, name)| lower_case(&TableName::new(schema, name))).collect();

        Ok(objects)
    }

    /// Adds a table, and returns its definition. `None`, and nothing is added, if it cannot be
    /// parsed or its engine is not in `LOCAL_ENGINES`.
    fn add_table(&mut self, name: &TableName, create_sql: &str) -> Option<Table> {
        let (.., table) = parse_create(create_sql, SqlMode::default()).ok()?;
        table.engine.as_ref().filter(|it| LOCAL_ENGINES.contains(&it.to_lowercase().as_str()))?;

        let not_null = |on: &IndexOn| match on {
            IndexOn::Column(name) => {
                table.column(name).filter(|(_, column)| !column.nullable).map(|_| name.clone())
            }
            IndexOn::Expression(_) => None,
        };

        // A unique key counts only if all its parts are NOT NULL columns.
        let key = |index: &Index| index.parts.iter().map(|part| not_null(&part.on)).collect();
        let unique_keys = table.unique_keys().filter_map(key).collect();
        let columns =
            table.columns.iter().filter(|it| !it.invisible).map(|it| it.name.clone()).collect();

        let exact_numbers = table
            .columns
            .iter()
            .filter(|it| is_exact(&it.data_type))
            .map(|it| it.name.clone())
            .collect();
        self.relations.entry(self.key(name)).or_insert(Relation::Table {
            columns,
            unique_keys,
            exact_numbers,
        });

        Some(table)
    }

    fn to_message(&self, is_wanted: impl Fn(&TableName) -> bool) -> MirrorObjects {
        let object = |name: &TableName, view_definition| MirrorObject {
            database: name.schema.clone(),
            name: name.table.clone(),
            view_definition,
        };

        let relations =
            self.relations.iter().filter(|(name, _)| is_wanted(name)).map(|(name, relation)| {
                match relation {
                    Relation::Table { .. } => object(name, None),
                    Relation::View { definition } => object(name, Some(definition.clone())),
                }
            });

        MirrorObjects {
            relations: relations.collect(),
            functions: self.functions.iter().map(|name| object(name, None)).collect(),
            ignores_case: self.ignores_case,
        }
    }

    fn key(&self, name: &TableName) -> TableName {
        if self.ignores_case { lower_case(name) } else { name.clone() }
    }
}

fn is_exact(data_type: &DataType) -> bool {
    use DataType::{BigInt, Decimal, Int, MediumInt, SmallInt, TinyInt};
    matches!(data_type, TinyInt | SmallInt | MediumInt | Int | BigInt | Decimal { .. })
}

fn lower_case(name: &TableName) -> TableName {
    TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
}
