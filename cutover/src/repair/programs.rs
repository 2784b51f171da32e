//! Decides which of its own triggers and events the former source gets back in a rollback by
//! comparison (ADR 147).
//!
//! A TiDB target cannot have these programs, so the application may have dropped a table or column
//! that they use without noticing. The cutover therefore records what each program uses in its
//! baseline, the text with the table definitions of that time. The rollback cannot read that from
//! the former source, because an earlier attempt may have dropped those tables and columns there,
//! too.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::{
    Cutover, Step,
    checklist::{Finding, Severity, Topic},
    plan::{Program, Restriction, Role},
};
use dm_cutover_rules::{
    object::{Creation, Kind},
    routes::Routes,
    writes::Scope,
};
use dm_model::{TableName, human::short_list, quoting::quote_identifier};

use super::{definitions, problem::RepairProblem, stored_baseline};
use crate::{
    Inventory, Result, Source,
    checklist::{self, Review},
};

/// Begins a line of the baseline with a program's title, a tab, and one of [`names`].
const USES: &str = "uses ";

/// The lines of the baseline for the source's triggers and enabled events. A column counts if the
/// program mentions both it and its table.
pub(super) async fn uses(source: &Source, inventory: &Inventory) -> Result<Vec<String>> {
    let mut routes = Routes::default();
    let mut in_target = BTreeMap::new();
    for table in inventory.tables.values() {
        for shard in &table.shards {
            routes.objects.insert(shard.name.clone(), shard.name.clone());
            in_target
                .extend(table.create_sql.as_ref().map(|sql| (&shard.name, (&table.name, sql))));
        }
    }

    let mut server = source.connect().await?;
    let mut objects = checklist::stored_objects(&mut server).await?;
    objects.retain(|object| object.is_active && source.has_schema(&object.name.schema));

    let mut lines = Vec::new();
    for object in objects {
        let definition = checklist::definition(&mut server, &object).await?;
        let program = Creation::new(object, definition, &routes);
        let title = plain(&program.title());

        for (_, (table, sql)) in in_target.iter().filter(|(own, _)| program.needs(own)) {
            let used = names(table, sql, |column| program.mentions(column));
            lines.extend(used.iter().map(|name| format!("{USES}{title}\t{name}")));
        }
    }

    Ok(lines)
}

/// Completes the plan of a rollback by comparison to `source`, one of the sources of `cutover`.
/// `inventory` and `review` have the sides swapped. It adds the former source's own triggers, which
/// the repair drops, and takes the events that would fail out of the restrictions that are
/// `lifted`.
pub fn restore_programs(
    cutover: &Cutover,
    source: &Source,
    inventory: &Inventory,
    review: &mut Review,
    lifted: &mut Vec<Restriction>,
) {
    let lacking = lacking(stored_baseline(cutover, source), inventory);
    let mut problems = Vec::new();
    let mut works = |title: &str| {
        let Some(names) = lacking.get(plain(title).as_str()) else { return true };
        problems.push(RepairProblem::Broken { title: title.to_owned(), names: short_list(names) });
        false
    };

    lifted.retain(|restriction| {
        let Restriction::DisabledEvent { name, .. } = restriction else { return true };
        works(&format!("{} {name}", Kind::Event.keyword()))
    });

    // `own` are the former source's triggers at the cutover. `carried` are the target's triggers
    // that this rollback copies to the former source. An old trigger is not restored if the cutover
    // has started a reverse task: that starts only if the target has every trigger, so the target's
    // triggers are the current ones.
    let recorded = cutover.programs_of(source.id());
    let own = titles(&recorded, Role::SourceTrigger);
    let carried = titles(&review.programs, Role::Trigger);
    let restored = recorded.iter().filter(|program| {
        program.role == Role::SourceTrigger
            && !cutover.has_entered(Step::Reverse)
            && !carried.contains(program.title.as_str())
            && !review.retired_triggers.contains(&program.title)
            && works(&program.title)
    });
    let restored: Vec<_> =
        restored.map(|trigger| Program { role: Role::Trigger, ..trigger.clone() }).collect();

    // `review` has the sides swapped, so its source triggers are the target's. An old trigger is
    // unpaired if the target has none of its name. DM cannot know whether one of the target's new
    // triggers is meant to replace it, so both together are a finding.
    let in_target = titles(&review.programs, Role::SourceTrigger);
    let mut unpaired = titles(&restored, Role::Trigger);
    unpaired
        .retain(|title| !in_target.iter().any(|other| unqualified(other) == unqualified(title)));
    if !unpaired.is_empty() && !carried.is_subset(&own) {
        let new = short_list(carried.difference(&own));
        problems.push(RepairProblem::Unpaired { old: short_list(unpaired), new });
    }

    review.programs.splice(..0, restored);
    if let Some(item) = review.items.iter_mut().find(|item| item.topic == Topic::Objects) {
        item.findings
            .splice(..0, problems.iter().map(|problem| Finding::new(Severity::Blocks, problem)));
    }
}

/// By title, what a program has used at the cutover and the target no longer has.
fn lacking<'a>(baseline: &'a str, swapped: &Inventory) -> BTreeMap<&'a str, Vec<&'a str>> {
    let tables = swapped.source_tables().into_iter();
    let present: BTreeSet<String> =
        tables.flat_map(|(_, table)| names(&table.name, &table.create_sql, |_| true)).collect();

    let mut lacking: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let uses = baseline.lines().filter_map(|line| line.strip_prefix(USES)?.split_once('\t'));
    for (title, name) in uses.filter(|(_, name)| !present.contains(*name)) {
        lacking.entry(title).or_default().push(name);
    }

    lacking
}

/// The qualified names of a table of the target and of some of its columns, in lower case.
fn names(table: &TableName, create_sql: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let columns = definitions::parse(create_sql).unwrap_or_default().columns;
    let wanted = columns.iter().filter(|column| is_wanted(&column.name));
    let qualified = wanted.map(|column| format!("{table}.{}", quote_identifier(&column.name)));
    qualified.chain([table.to_string()]).map(|name| plain(&name).to_lowercase()).collect()
}

fn titles(programs: &[Program], role: Role) -> BTreeSet<&str> {
    let own = programs.iter().filter(|program| program.role == role);
    own.map(|program| program.title.as_str()).collect()
}

/// The name in a title, without the database, which may have another name in the target.
fn unqualified(title: &str) -> Option<&str> {
    title.rsplit("`.`").next()
}

fn plain(text: &str) -> String {
    text.replace(char::is_control, " ")
}
