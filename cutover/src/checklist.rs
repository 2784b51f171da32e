//! The items of the checklist that say whether the application can run on the target: Schema,
//! Objects, Accounts, Settings, Statistics and Proxies. It also creates the views and stored
//! programs that replication does not migrate.
//!
//! [`review`] only reads. The rules are in `dm-cutover-rules`; this module asks the servers, and
//! words the findings.

mod accounts;
mod definitions;
mod fingerprint;
mod known;
mod missed_events;
mod object_plan;
mod objects;
mod preparation;
mod problem;
mod program;
mod proxies;
mod schema;
mod settings;
mod shard_column;
mod statistics;
mod view_writes;

use std::collections::BTreeSet;

use dm_cutover_machine::{
    checklist::{Finding, Item},
    plan::{Account, Program},
};
use dm_cutover_rules::{
    Dialects,
    object::Kind,
    rollback_plan::{reverse_name, reverse_source_id},
    script::{self, Section},
};
use dm_model::{Argument, command};
use dm_mysql::ServerFacts;
use dm_proto::proxy::Census;

pub use self::{
    accounts::application_hashes,
    definitions::check_object,
    fingerprint::Fingerprint,
    known::{discount_known, list_known},
    missed_events::missed_events,
    object_plan::ObjectPlan,
    objects::{Adoption, ObjectUpdate},
    preparation::{Consent, Preparation, Preview},
    program::{create, remove},
    proxies::{require_tls, review_proxies},
    settings::{Recorded, session_differences},
    statistics::analyze,
};
use self::{
    accounts::{Accounts, PlanInputs},
    objects::{Objects, Purpose},
    schema::Schema,
    settings::charsets::{Application, Charsets},
};
pub(crate) use self::{
    definitions::{definition, stored_objects, unless_denied},
    objects::to_suspend_triggers,
    schema::read_capabilities,
};
use crate::{Inventory, Migration, Result};

/// The result of [`review`].
pub struct Review {
    /// Schema, Objects, Accounts, Settings and Statistics.
    pub items: Vec<Item>,
    /// The changes of views and routines.
    pub update: ObjectUpdate,
    /// The triggers and events that the cutover creates, enables or drops. Those with the same
    /// `Role` are in the order of creation.
    pub programs: Vec<Program>,
    /// In a rollback, the kinds and names of the former source's triggers whose counterparts the
    /// application has dropped since the cutover.
    pub(crate) retired_triggers: BTreeSet<String>,
    /// Name and text of the SQL scripts for the operator: `schema`, `objects`, `accounts` and
    /// `restore-source`, which with several sources ends in the ID of each. Empty scripts are left
    /// out. They may contain password hashes.
    pub scripts: Vec<(String, String)>,
    /// Why the source's triggers and events cannot be moved to the target and restored later. Each
    /// forbids a reverse task.
    pub irreversible: Vec<String>,
    /// The quoted accounts that reach the migrated databases only in the target, and that are not
    /// DM's.
    pub target_only_accounts: Vec<String>,
    pub fingerprint: Fingerprint,
    /// The findings about passwords that a login removes, each with the user name.
    awaiting_login: Vec<(String, Finding)>,
    charsets: Charsets,
}

impl Review {
    /// Counts as verified the passwords with which a proxy has logged in to both servers, and
    /// leaves the client charsets that it has seen to the item Proxies.
    pub fn credit_logins(&mut self, census: &Census) {
        // The proxy may not have tried a session that is pinned.
        let movable = census
            .sessions
            .iter()
            .filter(|session| session.login_error.is_empty() && session.pin.is_empty());
        let users: BTreeSet<_> = movable.map(|session| &session.user).collect();

        let proven = self.awaiting_login.iter().filter(|(user, _)| users.contains(user));
        let mut settled = self.charsets.superseded_by(census);
        settled.extend(proven.map(|(_, finding)| finding));

        for item in &mut self.items {
            item.findings.retain(|finding| !settled.contains(&finding));
        }
    }
}

/// Compares the target with the sources. `own_locks` are the accounts that DM has locked in the
/// target and will unlock. `covers_writes_to` says whether the item Statements has tried the
/// application's writes to the view with this unqualified name.
///
/// # Errors
/// A server does not answer. A missing privilege is a finding.
pub async fn review(
    migration: &Migration,
    inventory: &Inventory,
    own_locks: &[Account],
    recorded: &Recorded<'_>,
    covers_writes_to: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Review> {
    migration.say("the comparison of schemas, objects, accounts and settings");

    let of_objects = async {
        // The fingerprint is taken first, so that it notices every later DDL, which the review may
        // have missed.
        let fingerprint = Fingerprint::take(migration, inventory).await?;
        let mut objects =
            Box::pin(Objects::read(migration, inventory, Purpose::Cutover, Adoption::Refuse))
                .await?;
        let plan_inputs = PlanInputs { own_locks, adopts: false, verified: &BTreeSet::new() };
        let accounts =
            Box::pin(Accounts::read(migration, inventory, &objects, plan_inputs)).await?;

        let of_views =
            Box::pin(view_writes::review(migration, &objects, &accounts, covers_writes_to)).await?;
        objects.findings.extend(of_views);

        Result::Ok((fingerprint, objects, accounts))
    };

    let (of_objects, of_tables, statistics) = tokio::try_join!(
        Box::pin(of_objects),
        Box::pin(schema::review(migration, inventory)),
        Box::pin(statistics::review(migration, inventory))
    )?;
    let (fingerprint, objects, accounts) = of_objects;
    let Schema { item: mut schema, corrections, collations, affected } = of_tables;
    if recorded.is_complete && !affected.is_empty() {
        let sql = settings::application_sql(Vec::new(), &objects.in_sources, recorded);
        affected.discount_unused(&mut schema, &sql);
    }
    schema.findings.splice(..0, shard_column::review(migration, inventory, &recorded.digests));

    let application = Application {
        users: &accounts.plan.users,
        recorded: &recorded.charsets,
        collations: &collations,
    };
    let charsets = Box::pin(Charsets::read(migration, application)).await?;
    let Item { topic, summary, findings, .. } =
        Box::pin(settings::review(migration, inventory, &objects.in_sources, collations, recorded))
            .await?;
    let settings = Item::new(topic, summary, charsets.findings().chain(findings).collect());

    let mut scripts: Vec<(String, Vec<Section>)> = vec![
        ("schema".to_owned(), corrections),
        ("objects".to_owned(), objects.script()),
        ("accounts".to_owned(), accounts.plan.script()),
    ];
    scripts.extend(objects.restore_scripts());
    let scripts = scripts.iter().filter(|(_, sections)| !sections.is_empty());

    Ok(Review {
        items: vec![schema, objects.item(), accounts.item(), settings, statistics],
        programs: objects.programs(),
        retired_triggers: objects.retired(Kind::Trigger).collect(),
        scripts: scripts.map(|(name, sections)| (name.clone(), script::render(sections))).collect(),
        update: objects.update,
        irreversible: objects.irreversible,
        awaiting_login: accounts.awaiting_login(),
        target_only_accounts: accounts.plan.target_only_accounts,
        fingerprint,
        charsets,
    })
}

/// The shell command that runs a script in the target, from the folder in which dmctl saves it.
fn script_command(migration: &Migration, script: &str) -> String {
    let file = format!("{}-{script}.sql", migration.task);
    format!("{} < {}", client_command(migration), file.quoted())
}

/// The shell command that runs its input in the target.
fn client_command(migration: &Migration) -> String {
    let server = &migration.target.servers()[0];
    command!("mysql --binary-mode -h {} -P {} -u root -p", server.host, server.port.to_string())
        .to_string()
}

/// The `dmctl prepare` for the migration's accounts. It names the task that the operator knows, and
/// not its reverse task.
fn prepare_command(migration: &Migration) -> String {
    let is_rollback = migration.options.rollback.is_some();
    let task = if is_rollback {
        reverse_name(migration.task.as_str())
    } else {
        migration.task.to_string()
    };

    match migration.options.accounts.as_slice() {
        [] => command!("dmctl prepare {}", task).to_string(),
        named => command!("dmctl prepare {} --accounts {}", task, named.join(",")).to_string(),
    }
}

/// Whether a cutover has created the task, so that its target is the application's former server.
/// That holds in a rollback, and also in a cutover that follows one. `options.rollback` only says
/// which command is running.
fn is_return(migration: &Migration) -> bool {
    let id = reverse_source_id(&reverse_name(migration.task.as_str()));
    migration.sources.iter().all(|source| source.id().as_str() == id)
}

/// `Same` if both servers have the same product, major version and minor version.
pub(crate) fn dialects(source: &ServerFacts, target: &ServerFacts) -> Dialects {
    let [source, target] =
        [source, target].map(|it| (it.product(), it.version_number.0, it.version_number.1));
    if source == target { Dialects::Same } else { Dialects::Different }
}
