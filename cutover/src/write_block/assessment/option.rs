//! One kind of block for one server: its restrictions, its findings, and how it compares with
//! another kind.

use std::collections::BTreeSet;

use dm_cutover_machine::{
    checklist::{Finding, Severity},
    options::BlockKind,
    plan::{Restriction, WriteBlock},
};
use dm_cutover_rules::writers::{Class, Login, Proposal, ServerSession};
use dm_model::{human::short_list, privilege::Duty};

use super::Site;
use crate::write_block::{
    kill,
    problem::BlockProblem,
    restriction::{Change, describe, locked_accounts},
};

pub(super) struct BlockOption<'a> {
    pub(super) block: WriteBlock,
    pub(super) findings: Vec<Finding>,
    pub(super) proposal: Proposal<'a>,
    /// Neither consent nor a GRANT would make it work.
    pub(super) is_unfit: bool,
}

impl<'a> BlockOption<'a> {
    pub(super) fn plan(site: &Site<'a>, kind: BlockKind) -> Self {
        let proposal = site.situation.propose(kind);
        let mut restrictions = site.events.restrictions.clone();
        restrictions
            .extend(proposal.locks.iter().map(|it| Restriction::LockedAccount(it.account.clone())));

        if kind == BlockKind::Server {
            let variables = [Restriction::ReadOnly, Restriction::SuperReadOnly];
            restrictions
                .extend(variables.into_iter().filter(|it| site.state.needs(Change::Impose, it)));
        }

        let writers = proposal.writers.iter().map(|it| it.account.clone()).collect();
        let block = WriteBlock { source: site.source.id().clone(), kind, restrictions, writers };
        let mut this = Self { block, findings: Vec::new(), proposal, is_unfit: false };
        if kind != BlockKind::External {
            this.check_fitness(site);
            this.is_unfit = !this.findings.is_empty();
            this.check_others(site);
            this.check_restart(site);
        }

        this.check_privileges(site);
        this
    }

    /// The one that can run now; then the one that can be made to run; then the one that stops
    /// nobody else; then the one that leaves fewer accounts able to write.
    pub(super) fn or_better(self, other: Self) -> Self {
        let cost = |it: &Self| {
            let is_fatal = it.findings.iter().any(|it| it.severity == Severity::Fatal);
            let n_passing = if is_fatal { 0 } else { it.proposal.passing.len() };
            (is_fatal, it.is_unfit, !it.proposal.stopped_others.is_empty(), n_passing)
        };
        if cost(&other) < cost(&self) { other } else { self }
    }

    /// Whether `session` is the application's, and the block ends it.
    pub(super) fn ends(&self, site: &Site<'_>, session: &ServerSession) -> bool {
        let may_be_own =
            session.user == site.source.config.from.user && !session.uses(&site.census.footprint);
        !may_be_own && self.proposal.ends_any(std::slice::from_ref(session), site.census.logins())
    }

    /// Who writes, and what the block does.
    pub(super) fn summary(&self, site: &Site<'_>) -> String {
        let Self { block, proposal, .. } = self;
        let seen: Vec<_> = site.situation.seen().collect();
        let n_sessions =
            |login: &Login| seen.iter().filter(|(_, it)| it.account == login.account).count();
        let writers = site.census.logins().iter().filter(|it| it.writes && !it.is_locked);
        let writers = short_list(writers.filter_map(|it| match (it.class, n_sessions(it)) {
            (Class::Application, 0) => Some(it.account.to_string()),
            (_, 0) => None,
            (_, 1) => Some(format!("{} (1 session)", it.account)),
            (_, n_sessions) => Some(format!("{} ({n_sessions} sessions)", it.account)),
        }));

        let mut effects: Vec<String> = block.restrictions.iter().rev().map(describe).collect();
        if block.kind == BlockKind::External {
            let quiet = dm_model::human::millis(site.migration.options.quiet_ms);
            effects.insert(0, format!("DM waits for {quiet} without a write"));
        }

        let choice =
            if site.migration.options.block.is_none() { "recommended block" } else { "block" };
        let parts = [
            ("writers", writers),
            (
                &format!("{choice} `{}`", block.kind.as_str()),
                if effects.is_empty() { "in force".into() } else { short_list(effects) },
            ),
            ("also stopped", short_list(&proposal.stopped_others)),
            (
                "can still write",
                short_list(
                    proposal.passing.iter().map(|it| &it.account.user).collect::<BTreeSet<_>>(),
                ),
            ),
        ];

        let parts = parts
            .iter()
            .filter(|(_, text)| !text.is_empty())
            .map(|(label, text)| format!("{label}: {text}"));

        format!("In {}, {}.", site.source.side(), parts.collect::<Vec<_>>().join("; "))
    }

    fn check_fitness(&mut self, site: &Site<'_>) {
        let side = || site.source.side();
        let Proposal { intruders, orphans, passing, stops_nobody, .. } = &self.proposal;
        let mut add =
            |problem: BlockProblem| self.findings.push(problem.to_finding(Severity::Fatal));
        if site.has_other_primary {
            return add(BlockProblem::Replica { side: side() });
        }

        if site.census.is_target && self.block.kind == BlockKind::Server {
            add(BlockProblem::IsTarget { side: side() });
        }
        if site.user.facts.is_tidb && self.block.kind == BlockKind::Server {
            add(BlockProblem::IgnoresReadOnly);
        }

        if !site.situation.has_account_locks && !self.proposal.locks.is_empty() {
            let accounts = short_list(self.proposal.locks.iter().map(|it| &it.account));
            add(BlockProblem::NoLocks { side: side(), accounts });
        }

        let named = passing.iter().filter(|it| site.situation.is_named(it));
        let shared =
            intruders.iter().map(|(_, it)| it).chain(named).find(|it| it.class == Class::Own);
        if let Some(login) = shared {
            add(BlockProblem::SharedAccount { side: side(), account: login.account.to_string() });
        }

        let mut sessions: Vec<_> =
            intruders.iter().filter(|(_, it)| it.class != Class::Own).map(|(it, _)| *it).collect();
        sessions.extend(orphans);
        sessions.dedup_by_key(|it| it.id);

        if !sessions.is_empty() {
            self.findings.push(kill::intruders(site.source, &site.user.facts, &sessions));
        } else if *stops_nobody && shared.is_none() {
            add(BlockProblem::StopsNobody {
                side: side(),
                accounts: short_list(passing.iter().map(|it| &it.account)),
            });
        }
    }

    fn check_others(&mut self, site: &Site<'_>) {
        let side = || site.source.side();
        let Proposal { stopped_others, passing, .. } = &self.proposal;

        // A server that is read-only already stops nobody anew.
        let is_new = self.block.kind == BlockKind::Accounts
            || !site.state.is_read_only
            || locked_accounts(&self.block.restrictions).next().is_some();

        if is_new && !stopped_others.is_empty() && !site.migration.options.stops_others {
            let problem = BlockProblem::StopsOthers {
                side: side(),
                kind: self.block.kind.as_str(),
                others: short_list(stopped_others),
            };
            self.findings.push(problem.to_finding(Severity::Fatal));
        }

        let accounts = short_list(
            passing.iter().filter(|it| it.class == Class::Application).map(|it| &it.account),
        );
        if !accounts.is_empty() {
            self.findings.push(
                BlockProblem::Omitted { side: side(), accounts }.to_finding(Severity::Warning),
            );
        }
    }

    fn check_restart(&mut self, site: &Site<'_>) {
        let unlocked = || self.proposal.unlocked.iter().map(|login| &login.account);
        if !self.is_unfit && unlocked().next().is_some() {
            let problem = BlockProblem::Transient {
                side: site.source.side(),
                accounts: short_list(unlocked()),
            };
            let finding = problem.to_finding(Severity::Blocks).about(unlocked());
            self.findings.push(finding);
        }
    }

    fn check_privileges(&mut self, site: &Site<'_>) {
        let Site { user, census, .. } = site;
        let WriteBlock { kind, restrictions, .. } = &self.block;
        let mut duties: Vec<Duty> = Vec::new();
        let alters = restrictions
            .iter()
            .any(|it| !matches!(it, Restriction::ReadOnly | Restriction::SuperReadOnly));
        duties.extend((alters && site.state.is_read_only).then_some(Duty::OverrideReadOnly));

        let mut optional = Vec::new();
        if *kind == BlockKind::External {
            let hidden = |what| BlockProblem::Hidden { side: site.source.side(), what };
            optional.push((
                vec![Duty::ListSessions],
                Severity::NotChecked,
                hidden("open transactions"),
            ));
            optional.push((
                site.events.duties.clone(),
                Severity::Blocks,
                hidden("all events and routines"),
            ));
        } else {
            duties.extend(&site.events.duties);
            duties.extend([
                Duty::ReadAccounts,
                Duty::ListDatabases,
                Duty::ListSessions,
                Duty::KillSessions,
            ]);

            // So that one GRANT is enough, although the accounts are not known yet.
            duties.extend(census.logins.is_none().then_some(Duty::LockAccounts));
            duties.extend(
                self.proposal
                    .writers
                    .iter()
                    .any(|it| it.is_protected)
                    .then_some(Duty::ActOnSystemUsers),
            );
        }

        if alters || (census.logins.is_none() && *kind != BlockKind::External) {
            optional.push((
                vec![Duty::SkipBinlog],
                Severity::Warning,
                BlockProblem::Logged { side: site.source.side() },
            ));
        }

        let purpose = format!("impose the block `{}`", kind.as_str());
        let mut missing = user.missing_for(restrictions, census.logins());
        missing.merge(user.missing(&duties));

        match user.finding(&missing, site.source.side().to_string(), purpose) {
            Some(finding) => self.findings.push(finding),
            // The server hides the accounts in spite of the privilege. Such a block would stop
            // nobody.
            None if census.logins.is_none() && *kind != BlockKind::External => {
                let problem =
                    BlockProblem::Hidden { side: site.source.side(), what: "the grant tables" };
                self.findings.push(problem.to_finding(Severity::Fatal));
            }
            None => {}
        }

        for (duties, severity, problem) in optional {
            let missing = user.missing(&duties);
            self.findings.extend(
                (!missing.is_empty())
                    .then(|| problem.to_finding(severity).with_command(user.grant(&missing))),
            );
        }
    }
}
