//! The migrated tables, other databases, accounts and events of a source's server. It is read
//! before the outage.
//!
//! Several sources, and the target, may be the same server. Such sources have the same
//! [`ServerInfo`].

use dm_cutover_rules::writers::{Class, Code, CodeKind, Footprint, Login};
use dm_model::{
    Flavor, TableName,
    privilege::{Duty, Grants},
};
use dm_mysql::{Result, inspector::Inspector};
use dm_rules::block_allow::{is_meta_schema, is_system_schema};
use dm_store::fence::task_fact;
use futures::future::try_join_all;

use crate::{
    Migration, Source, catalog,
    write_block::query::{if_allowed, rows, rows_if_allowed},
};

/// The queries for the objects through which a client may write to a table without naming it. Each
/// returns a database, a name (for a trigger, that of its table) and a body.
const CODE: [(CodeKind, &str); 3] = [
    (
        CodeKind::Routine,
        "SELECT routine_schema, routine_name, routine_definition FROM information_schema.routines",
    ),
    (
        CodeKind::Trigger,
        "SELECT event_object_schema, event_object_table, action_statement \
         FROM information_schema.triggers",
    ),
    (
        CodeKind::View,
        "SELECT table_schema, table_name, view_definition FROM information_schema.views \
         WHERE table_schema <> 'sys' AND is_updatable = 'YES' AND security_type = 'DEFINER'",
    ),
];

pub(crate) struct ServerInfo {
    /// The indexes of the sources on this server, in ascending order.
    pub(crate) source_idxs: Vec<usize>,
    pub(crate) is_target: bool,
    pub(crate) footprint: Footprint,
    /// The databases outside the migration, except those known to have no table.
    pub(crate) others: Vec<String>,
    /// `None`: DM's user may not read the grant tables.
    pub(crate) logins: Option<Vec<Login>>,
    /// Those of DM's user.
    pub(crate) grants: Grants,
}

/// An enabled event.
pub(crate) struct Event {
    pub(crate) name: TableName,
    pub(crate) definer: String,
    pub(crate) body: String,
}

impl ServerInfo {
    /// One for each of `servers`, which are those of the sources. `tables`: the migrated tables,
    /// each with the index of its source.
    pub(crate) async fn read(
        migration: &Migration,
        servers: &mut [Inspector],
        tables: &[(usize, &TableName)],
    ) -> Result<Vec<Self>> {
        let target = migration.connect_target().await?.facts().identity();
        let identities: Vec<_> = servers.iter().map(|it| it.facts().identity()).collect();
        let mut all = Vec::new();

        for (server, identity) in servers.iter_mut().zip(&identities) {
            let source_idxs: Vec<usize> =
                (0..identities.len()).filter(|idx| identities[*idx] == *identity).collect();
            let sources: Vec<&Source> =
                source_idxs.iter().filter_map(|idx| migration.sources.get(*idx)).collect();

            let is_target = *identity == target;
            let code = code(server).await?;
            let tables =
                tables.iter().filter(|(idx, _)| source_idxs.contains(idx)).map(|(_, name)| *name);
            let footprint = Footprint::new(tables, &code);

            let grants = server.grants().await?;
            let mut others = databases(server, &grants).await?;
            others.retain(|name| {
                let is_meta =
                    sources.iter().any(|source| is_meta_schema(name, &source.config.meta_schema));
                !(footprint.has_schema(name) || is_system_schema(name) || is_meta)
            });

            let mut own_users: Vec<&str> =
                sources.iter().map(|it| it.config.from.user.as_str()).collect();
            own_users.extend(is_target.then_some(migration.target.user.as_str()));

            let mut logins = logins(server, &footprint, &others).await?;
            for login in logins.iter_mut().flatten() {
                if own_users.contains(&login.account.user.as_str()) {
                    login.class = Class::Own;
                }
            }

            all.push(Self { source_idxs, is_target, footprint, others, logins, grants });
        }

        Ok(all)
    }

    /// The accounts of the server. Empty if DM's user may not read the grant tables.
    pub(crate) fn logins(&self) -> &[Login] {
        self.logins.as_deref().unwrap_or_default()
    }

    /// The enabled events that DM's user can see, and whether these are all.
    pub(crate) async fn events(&self, server: &mut Inspector) -> Result<(Vec<Event>, bool)> {
        let event = |[schema, name, definer, body]: [String; 4]| Event {
            name: TableName::new(schema, name),
            definer,
            body,
        };

        let sql = "SELECT db, name, definer, body_utf8 FROM mysql.event WHERE status = 'ENABLED'";
        if server.facts().flavor == Flavor::MariaDb
            && let Some(found) = rows_if_allowed(server, sql).await?
        {
            return Ok((found.into_iter().map(event).collect(), true));
        }

        let sql = "SELECT event_schema, event_name, definer, event_definition \
                   FROM information_schema.events WHERE status = 'ENABLED'";

        Ok((
            rows(server, sql).await?.into_iter().map(event).collect(),
            self.grants.allow(Duty::ReadEvents),
        ))
    }
}

/// One connection to each source, in their order.
///
/// It fails on another Galera node than the one whose GTIDs a subtask has. The end of that node's
/// binlog could not be compared with the subtask's progress.
pub(crate) async fn connect_all(migration: &Migration) -> Result<Vec<Inspector>> {
    let servers = try_join_all(migration.sources.iter().map(Source::connect)).await?;
    for (source, server) in migration.sources.iter().zip(&servers) {
        if server.facts().flavor == Flavor::MariaDb {
            // A user who may not read the meta schema has not replicated either.
            let node = server.facts().node();
            if_allowed(Box::pin(task_fact::check_galera_node(&source.config, &node)).await)?;
        }
    }

    Ok(servers)
}

/// As [`Login::all_in`]. `None`: DM's user may not read the accounts.
pub(crate) async fn logins(
    server: &mut Inspector,
    footprint: &Footprint,
    others: &[String],
) -> Result<Option<Vec<Login>>> {
    let catalog = if_allowed(Box::pin(catalog::read(server)).await)?;
    Ok(catalog.map(|catalog| Login::all_in(&catalog, footprint, others)))
}

/// The routines, triggers and views of [`CODE`], without those whose text is hidden from DM's user.
pub(crate) async fn code(server: &mut Inspector) -> Result<Vec<Code>> {
    let mut code = Vec::new();
    for (kind, sql) in CODE {
        let found = rows(server, sql).await?.into_iter().filter(|[_, _, body]| !body.is_empty());
        code.extend(found.map(|[schema, name, body]| Code {
            kind,
            name: TableName::new(schema, name),
            body,
        }));
    }

    Ok(code)
}

/// The databases that have tables, or may have: DM's user sees no table in a database that it may
/// not read.
async fn databases(server: &mut Inspector, grants: &Grants) -> Result<Vec<String>> {
    let used = rows::<1>(server, "SELECT DISTINCT table_schema FROM information_schema.tables")
        .await?
        .concat();
    let mut all = rows::<1>(server, "SHOW DATABASES").await?.concat();
    all.retain(|name| used.contains(name) || !grants.allow_on_database(Duty::ReadTables, name));
    Ok(all)
}
