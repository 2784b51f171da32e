//! Asks the target which of the missing objects the cutover can create there.
//!
//! A `Creation` is one object of a source with its name and definition in the target; its `refusal`
//! says why DM cannot create it there. An object's DEFINER is an orphan in a server that has no
//! such account.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::{checklist::Finding, rollback::Method};
use dm_cutover_rules::object::{Creation, Kind, in_dependency_order};
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{
    Product, TableName,
    human::{short_list, short_list_of_clauses},
    privilege::Missing,
    quoting::account_identifier,
};
use dm_mysql::inspector::Inspector;

use super::{Purpose, current_user, functions::Functions, is_passive, titles, user::User};
use crate::{
    Inventory, Migration, Result, TargetTable,
    checklist::{
        definitions::{self, INVALID_VIEW},
        prepare_command,
        problem::ChecklistProblem,
        settings::set_globally,
    },
};

/// The errors for a table, column or function that does not exist, for other parameters, and for an
/// invalid view.
const UNKNOWN_OBJECT: [u16; 6] = [1054, 1146, 1305, 1318, INVALID_VIEW, 1630];

/// Has the target parse each definition, and sets the `refusal` of those that it cannot take.
/// Returns all `objects` in the order of their dependencies. Changes the session's `sql_mode`.
pub(super) async fn with_refusals(
    migration: &Migration,
    target: &mut Inspector,
    inventory: &Inventory,
    mut objects: Vec<Creation>,
) -> Result<Vec<Creation>> {
    let mut names = names(&objects);
    if migration.options.rollback == Some(Method::Compare) {
        // The repair adds tables and columns before any object is created.
        let growing = inventory.tables.values().filter(|table| lacks_columns(table));
        names.extend(growing.map(|table| table.name.clone()));
    }

    for creation in objects.iter_mut().filter(|it| it.refusal.is_none()) {
        let key = inventory.key(&creation.name);
        let is_table = inventory.tables.contains_key(&key)
            || inventory.foreign_tables.iter().any(|it| inventory.key(it) == key);
        creation.refusal = if creation.object.kind == Kind::View && is_table {
            Some("the target has a table of that name".to_owned())
        } else if creation.object.kind != Kind::View && target.facts().is_tidb {
            Some("TiDB has no stored programs".to_owned())
        } else {
            let objection =
                definitions::check_object(target, &creation.name.schema, &creation.definition)
                    .await?;

            // An "unknown object" error is expected if the object depends on another that is yet to
            // be created or replaced.
            let is_early = creation.needs_any(&names);
            // MariaDB also answers so if DM's user may not call a function of another view. See
            // `view_with_forbidden_function_is_invalid` in `tests/cases/servers/behaviour.txt`.
            let lacks_execute = |number: u16| {
                number == INVALID_VIEW && target.facts().product() == Product::MariaDb
            };
            let is_expected = |number: u16| {
                (is_early && UNKNOWN_OBJECT.contains(&number)) || lacks_execute(number)
            };
            let objection = objection.filter(|(number, _)| !is_expected(*number));

            objection.map(|(number, message)| {
                format!("the target answers with error {number}: {message}")
            })
        };
    }

    Ok(in_dependency_order(objects))
}

/// Whether the target lacks the table, or a column of one of its shards.
fn lacks_columns(table: &TargetTable) -> bool {
    let parse = |sql: &str| parse_create(sql, SqlMode::default()).ok().map(|(.., def)| def);
    let own = table.create_sql.as_deref().and_then(parse).unwrap_or_default();
    let shards = table.shards.iter().filter_map(|shard| parse(&shard.create_sql));
    shards.flat_map(|def| def.columns).any(|column| own.column(&column.name).is_none())
}

/// The finding for views whose strings would be compared differently in TiDB, in which all views
/// have one collation. The item Settings asks for one that ignores case, as the sources' default
/// does. That affects a view with literals that was created with a case-sensitive collation. It
/// also affects one that converts strings, because a charset's default collation is binary in TiDB
/// (TiDB manual, "Character Set and Collation").
pub(super) fn views_that_lose_collations(objects: &[Creation]) -> Option<Finding> {
    let views: Vec<_> = objects
        .iter()
        .filter(|Creation { object, original, .. }| {
            let collation = original.encoding.collation.as_ref();
            let is_case_sensitive = collation.is_some_and(|name| !name.ends_with("_ci"));

            object.kind == Kind::View
                && ((is_case_sensitive && original.has_strings()) || original.converts_strings())
        })
        .collect();

    (!views.is_empty()).then(|| {
        ChecklistProblem::ViewCollation { objects: titles(views.iter().copied()) }
            .blocks([])
            .about(views.iter().map(|view| view.title()))
    })
}

/// The names of the views and routines.
pub(super) fn names(objects: &[Creation]) -> BTreeSet<TableName> {
    objects.iter().filter(|it| is_passive(it)).map(|it| it.name.clone()).collect()
}

/// Those of the `missing` objects that the cutover can create now, and findings for the others.
pub(super) async fn creatable(
    migration: &Migration,
    missing: &[&Creation],
    functions: &Functions,
    purpose: Purpose,
) -> Result<(Vec<Creation>, Vec<Finding>)> {
    let mut target = migration.connect_target().await?;
    let user = User::read(&mut target).await?;
    let mut refused: BTreeMap<&String, Vec<&Creation>> = BTreeMap::new();
    // The objects whose definer the target lacks, those for which DM lacks privileges, and the
    // functions that need `log_bin_trust_function_creators`.
    let [mut orphaned, mut denied, mut untrusted] = [const { Vec::new() }; 3];
    let mut creatable = Vec::new();
    let mut withheld = BTreeSet::new();
    let mut needs = Missing::default();

    for &creation in missing {
        if let Some(reason) = &creation.refusal {
            refused.entry(reason).or_default().push(creation);
            continue;
        }

        let definer = &creation.object.definer;
        // The definer must exist if the object runs with its privileges, unless the source lacks
        // it, too. A preview assumes that `dmctl prepare` will create the definers.
        let needs_definer = !creation.is_orphan && !creation.original.runs_as_invoker();
        let gets_definer = needs_definer || (purpose == Purpose::Preview && !creation.is_orphan);
        let mut lacking = if gets_definer {
            user.to_create(creation)
        } else {
            user.to_restore(&creation.object, &creation.name.schema)
        };
        if creation.object.kind == Kind::View {
            lacking.merge(functions.privileges(&user, creation));
        }

        let obstacles = [
            (
                &mut orphaned,
                needs_definer && purpose != Purpose::Preview && user.is_orphan(definer),
            ),
            (&mut denied, !lacking.is_empty()),
            (&mut untrusted, user.distrusts_programs && creation.needs_trust()),
        ];
        // A view cannot be created without the objects that it uses. These precede it in `missing`.
        let mut is_withheld = creation.object.kind == Kind::View && creation.needs_any(&withheld);
        for (objects, _) in obstacles.into_iter().filter(|(_, applies)| *applies) {
            objects.push(creation);
            is_withheld = true;
        }

        needs.merge(lacking);
        if is_withheld {
            withheld.insert(creation.name.clone());
        } else {
            creatable.push(creation.clone());
        }
    }

    let mut findings = Vec::new();
    if !refused.is_empty() {
        let all: Vec<_> = refused.values().flatten().map(|creation| creation.title()).collect();
        let objects = short_list_of_clauses(
            refused.into_iter().map(|(reason, objects)| format!("{} ({reason})", titles(objects))),
        );
        findings.push(ChecklistProblem::Refused { objects }.blocks([]).about(all));
    }

    if !orphaned.is_empty() {
        let definers = short_list(
            orphaned.iter().map(|it| it.object.quoted_definer()).collect::<BTreeSet<_>>(),
        );
        let all: Vec<_> = orphaned
            .iter()
            .map(|it| format!("{} {}", it.title(), it.object.quoted_definer()))
            .collect();
        let problem = ChecklistProblem::MissingDefiner { definers, objects: titles(orphaned) };
        findings.push(problem.blocks([prepare_command(migration)]).about(all));
    }

    if !denied.is_empty() {
        let all: Vec<_> = denied.iter().map(|creation| creation.title()).collect();
        let finding = match target.facts().provider {
            Some(provider) if needs.has_global() => {
                ChecklistProblem::Restricted { objects: titles(denied), provider }.blocks([])
            }
            Some(_) | None => ChecklistProblem::Unprivileged { objects: titles(denied) }
                .blocks_until(&migration.target_address(), user.grants.statements(&needs)),
        };
        findings.push(finding.about(all));
    }

    if !untrusted.is_empty() {
        let command = set_globally(target.facts(), "log_bin_trust_function_creators = ON");
        let all: Vec<_> = untrusted.iter().map(|creation| creation.title()).collect();
        findings.push(
            ChecklistProblem::Untrusted { objects: titles(untrusted) }
                .blocks_until(&migration.target_address(), [command])
                .about(all),
        );
    }

    Ok((creatable, findings))
}

/// The routines on which accounts other than DM's have privileges that a replacement would remove.
/// MySQL can replace a routine only by dropping it (MySQL manual, "GRANT Statement"). The names are
/// in lower case.
pub(super) async fn granted_routines(target: &mut Inspector) -> Result<BTreeSet<TableName>> {
    if target.facts().product() != Product::MySql
        || !target.is_on("automatic_sp_privileges").await?
    {
        return Ok(BTreeSet::new());
    }

    let own = current_user(target).await?;
    let rows = target.query("SELECT user, host, db, routine_name FROM mysql.procs_priv").await;
    let mut rows: Vec<(String, String, String, String)> =
        definitions::unless_denied(rows)?.unwrap_or_default();
    rows.retain(|(user, host, ..)| account_identifier(user, host) != own);

    Ok(rows
        .into_iter()
        .map(|(.., database, name)| TableName::new(database.to_lowercase(), name.to_lowercase()))
        .collect())
}
