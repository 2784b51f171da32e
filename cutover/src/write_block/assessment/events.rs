//! Plans which scheduled events the write block disables. Every kind of block does that, because
//! neither an account lock nor `read_only` stops an administrator's event.
//!
//! An event of a migrated database is *migrated*, and moves to the target. A foreign event belongs
//! to another database, but may still write to migrated tables. It is opaque if DM cannot determine
//! that, because it uses dynamic SQL or a procedure that DM cannot read.

use dm_cutover_machine::{
    checklist::{Finding, Severity},
    plan::Restriction,
};
use dm_cutover_rules::{writers::Effect, writes::Scope as _};
use dm_model::{human::short_list, privilege::Duty};
use dm_mysql::inspector::Inspector;

use crate::{
    Migration, Result, Source,
    write_block::{
        problem::BlockProblem,
        query::{parse_account, quote_account},
        server_info::{Event, ServerInfo},
        user::User,
    },
};

pub(super) struct Events {
    pub(super) restrictions: Vec<Restriction>,
    pub(super) findings: Vec<Finding>,
    /// What DM's user must be allowed to do to determine whether foreign events write to migrated
    /// tables.
    pub(super) duties: Vec<Duty>,
    /// The scheduler is on, and an enabled event may write to a migrated table.
    pub(super) may_write: bool,
}

impl Events {
    /// Plans the restrictions for the events of one server. While the scheduler is off, no event
    /// runs, so only migrated events are disabled, and only those for which DM has the privileges.
    pub(super) async fn plan(
        migration: &Migration,
        source: &Source,
        server: &mut Inspector,
        server_info: &ServerInfo,
        user: &User,
    ) -> Result<Self> {
        let (events, are_all) = server_info.events(server).await?;
        let sources =
            || server_info.source_idxs.iter().filter_map(|idx| migration.sources.get(*idx));
        let (migrated, foreign): (Vec<&Event>, Vec<&Event>) = events
            .iter()
            .partition(|event| sources().any(|source| source.has_schema(&event.name.schema)));
        let disable = |event: &Event, is_migrated| Restriction::DisabledEvent {
            name: event.name.clone(),
            definer: event.definer.clone(),
            is_migrated,
        };

        let restrictions = migrated.iter().map(|it| disable(it, true)).collect();
        let mut this =
            Self { restrictions, findings: Vec::new(), duties: Vec::new(), may_write: false };
        if !server.is_on("event_scheduler").await? {
            this.restrictions.retain(|restriction| {
                user.missing_for(std::slice::from_ref(restriction), server_info.logins()).is_empty()
            });
            return Ok(this);
        }

        let side = || source.side();
        let with = |effect| {
            let found = foreign.iter().filter(|event| {
                server_info.footprint.effect(&event.body, &event.name.schema) == effect
            });
            found.copied().collect::<Vec<_>>()
        };

        let writing = with(Effect::MayWrite);
        let opaque = with(Effect::Unknown);
        this.may_write = !(migrated.is_empty() && writing.is_empty() && opaque.is_empty());

        if migration.options.stops_others {
            this.restrictions.extend(writing.iter().map(|it| disable(it, false)));
        } else if !writing.is_empty() {
            let statement = |event: &&Event| {
                format!(
                    "ALTER DEFINER = {} EVENT {} DISABLE;",
                    quote_account(&parse_account(&event.definer)),
                    event.name
                )
            };

            let problem = BlockProblem::ForeignEvents {
                side: side(),
                events: short_list(writing.iter().map(|it| &it.name)),
            };
            let command = source.address().script(writing.iter().map(statement));
            this.findings.push(problem.to_finding(Severity::Fatal).with_command(command));
        }

        this.duties.extend((!are_all).then_some(Duty::ListAllEvents));
        this.duties.extend((!are_all || !foreign.is_empty()).then_some(Duty::ReadRoutines));

        if !opaque.is_empty() {
            let problem = BlockProblem::OpaqueEvents {
                side: side(),
                events: short_list(opaque.iter().map(|it| &it.name)),
            };
            let events = opaque.iter().map(|it| format!("{} {} {}", side(), it.name, it.body));
            this.findings.push(problem.to_finding(Severity::Blocks).about(events));
        }

        Ok(this)
    }
}
