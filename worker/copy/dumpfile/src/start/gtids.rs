//! Determines from a dump's GTIDs which of the source's transactions it contains.
//!
//! MySQL's `gtid_executed` has everything. MariaDB has two sets: `gtid_binlog_pos` (own) lacks what
//! a replica applied without `log_slave_updates`, and `gtid_slave_pos` (*replicated*) lacks what
//! the server wrote itself. mydumper reads the second from SHOW ALL SLAVES STATUS, which really
//! shows `gtid_current_pos`: an own transaction with a higher number hides the replicated.
//!
//! The MariaDB manual defines these variables in "Global Transaction ID".
//!
//! `executed` is what the source has now. The dump's transactions are *shared* if the source has
//! them too, and missing otherwise. Replication starts after the shared ones.

use dm_model::{
    BinlogPosition, GtidSet,
    gtid::{mariadb, mysql},
};

use super::{evidence::Evidence, refusal::Ambiguity};
use crate::positions::Positions;

/// The transactions in a dump.
#[derive(Default)]
pub(super) struct Applied {
    /// Those that the source has, too. `None` if the GTIDs are absent or may be incomplete.
    pub(super) shared: Option<GtidSet>,
    pub(super) missing: Missing,
}

/// The transactions of a dump that the source lacks.
#[derive(Default)]
pub(super) struct Missing {
    /// Empty if there are none.
    pub(super) text: String,
    /// Some are the source's own, or it has earlier ones of the same server. So it is behind, or it
    /// has lost them.
    pub(super) has_known_origin: bool,
}

pub(super) fn applied(
    dump: &Positions,
    own: Option<&GtidSet>,
    replicated: Option<&GtidSet>,
    source: &Evidence,
) -> Result<Applied, Ambiguity> {
    match (&source.executed, own.or(replicated)) {
        (Some(GtidSet::MariaDb(executed)), _) => {
            let own = to_mariadb(own);
            MariaDb { dump, source, executed, own }.split(to_mariadb(replicated))
        }
        (Some(GtidSet::MySql(executed)), Some(GtidSet::MySql(dumped))) => {
            split_mysql(dumped, executed, source)
        }
        (Some(GtidSet::MySql(_)) | None, _) => Ok(Applied::default()),
    }
}

/// Whether a dumped MariaDB had logged a transaction that the source has after `position`.
pub(super) fn has_written_after(
    own: Option<&GtidSet>,
    position: Option<&GtidSet>,
    source: &Evidence,
) -> bool {
    let executed = to_mariadb(source.executed.as_ref());
    let position = to_mariadb(position);

    to_mariadb(own).iter().any(|gtid| {
        executed.contains(gtid)
            && position.last_in(gtid.domain).is_none_or(|last| last.sequence < gtid.sequence)
    })
}

fn split_mysql(
    dumped: &mysql::Set,
    executed: &mysql::Set,
    source: &Evidence,
) -> Result<Applied, Ambiguity> {
    // A replica that was provisioned without `gtid_purged` has the rows of the first transactions,
    // but not their GTIDs.
    let mut firsts = dumped.iter().map(|(sid, _, _)| mysql::Gtid { sid: sid.clone(), number: 1 });
    if firsts.any(|first| executed.contains(&first) && !dumped.contains(&first)) {
        return Err(Ambiguity::IncompleteGtids);
    }

    let missing = dumped.minus(executed);
    let has_known_origin = missing.iter().any(|(sid, _, _)| {
        sid.uuid.eq_ignore_ascii_case(&source.server_uuid)
            || executed.iter().any(|(known, _, _)| known.uuid == sid.uuid)
    });

    let shared = Some(GtidSet::MySql(dumped.minus(&missing)));
    Ok(Applied { shared, missing: Missing { text: missing.to_string(), has_known_origin } })
}

fn to_mariadb(set: Option<&GtidSet>) -> mariadb::Set {
    match set {
        Some(GtidSet::MariaDb(set)) => set.clone(),
        Some(GtidSet::MySql(_)) | None => mariadb::Set::default(),
    }
}

struct MariaDb<'a> {
    dump: &'a Positions,
    source: &'a Evidence,
    executed: &'a mariadb::Set,
    own: mariadb::Set,
}

impl MariaDb<'_> {
    /// Divides the dump's transactions into shared and missing ones, domain by domain.
    fn split(&self, replicated: mariadb::Set) -> Result<Applied, Ambiguity> {
        let replicated = self.with_idle_domains(replicated);
        let missing = self.missing(&replicated);

        // A domain's last GTID hides the earlier ones. If the source lacks it, the set does not
        // show which of the source's transactions came before.
        let mut lasts = self.own.clone();
        replicated.iter().for_each(|gtid| lasts.follow(gtid));
        if lasts.iter().any(|it| !self.executed.contains(it) && self.has_domain(it.domain)) {
            return Ok(Applied { shared: None, missing });
        }

        let mut shared = mariadb::Set::default();
        for last in lasts.iter().filter(|it| self.executed.contains(it)) {
            match self.own.last_in(last.domain).and_then(|own| self.last_shared(own)) {
                Some(own) => {
                    shared.follow(&self.later(own, self.hidden_by(last).unwrap_or(*last))?)
                }
                None => shared.follow(last),
            }
        }

        let shared = self.is_complete(&shared, &replicated).then_some(GtidSet::MariaDb(shared));
        Ok(Applied { shared, missing })
    }

    /// A replica that began at a file and offset has no GTID of a domain that was idle since. Its
    /// primary has them at the channel's position.
    fn with_idle_domains(&self, mut replicated: mariadb::Set) -> mariadb::Set {
        for channel in &self.dump.channels {
            let there = self.gtids_at(&channel.position.binlog);
            let matches: Vec<bool> =
                there.iter().filter_map(|it| Some(replicated.last_in(it.domain)? == it)).collect();

            if matches.contains(&true) && !matches.contains(&false) {
                replicated.union(&there);
            }
        }

        replicated
    }

    fn missing(&self, replicated: &mariadb::Set) -> Missing {
        let mut all = self.own.clone();
        all.union(replicated);
        let missing: Vec<_> = all.known().filter(|it| !self.executed.contains(it)).collect();

        let has_known_origin = missing
            .iter()
            .any(|gtid| gtid.server == self.source.server_id || self.executed.has(gtid).is_some());
        let texts: Vec<_> = missing.iter().map(ToString::to_string).collect();

        Missing { text: texts.join(","), has_known_origin }
    }

    /// The source's last transaction of the same domain and server that is not after `gtid`.
    fn last_shared(&self, gtid: &mariadb::Gtid) -> Option<mariadb::Gtid> {
        let mut known = self.executed.known();
        let last = known.find(|it| it.domain == gtid.domain && it.server == gtid.server)?;
        Some(last.min(*gtid))
    }

    /// The source's own transaction at a channel's position, if `last` may have replaced it in
    /// `gtid_current_pos`.
    fn hidden_by(&self, last: &mariadb::Gtid) -> Option<mariadb::Gtid> {
        if self.own.last_in(last.domain) != Some(last) {
            return None;
        }

        let sets = self.dump.channels.iter().map(|it| self.gtids_at(&it.position.binlog));
        let mut gtids = sets.filter_map(|set| set.last_in(last.domain).copied());
        gtids.find(|it| it.server == self.source.server_id && it.sequence < last.sequence)
    }

    /// The later of two transactions in one domain, both of which the source has.
    fn later(
        &self,
        own: mariadb::Gtid,
        replicated: mariadb::Gtid,
    ) -> Result<mariadb::Gtid, Ambiguity> {
        if own == replicated || own.sequence < replicated.sequence {
            return Ok(replicated);
        }

        // The dumped server was promoted, or it was written to while it lagged. In the second case
        // the source has transactions between the two that the dump lacks.
        let is_confirmed =
            self.dump.binlogs().any(|it| self.gtids_at(it).last_in(own.domain) == Some(&own));
        let has_primary_ended = self.executed.known().any(|last| last == replicated)
            && self.executed.last_in(own.domain) != Some(&replicated);

        if own.server == replicated.server || is_confirmed || has_primary_ended {
            Ok(own)
        } else {
            Err(Ambiguity::UnknownOrder(own.to_string(), replicated.to_string()))
        }
    }

    /// Whether the dump cannot have a transaction of the source that is after `shared`.
    fn is_complete(&self, shared: &mariadb::Set, replicated: &mariadb::Set) -> bool {
        let Self { dump, source, executed, .. } = self;
        let is_at = |it: &BinlogPosition| !shared.is_empty() && self.gtids_at(it) == *shared;
        let mut channels = dump.channels.iter().map(|channel| &channel.position.binlog);
        if channels.any(is_at) || self.has_same_writers(shared) {
            return true;
        }

        // A server that has logged a transaction of the source is the source, or logs all that it
        // applies.
        let logs_everything = self.own.iter().any(|gtid| gtid.server == source.server_id);
        let has_both_sets = !dump.own.binlog.is_empty() && !replicated.is_empty();
        let has_all_domains = executed.iter().all(|it| shared.last_in(it.domain).is_some());

        // The dumped server's own position is no proof by itself: a former primary's binlog can
        // have the same offsets as the binlogs of its replicas.
        (logs_everything || has_both_sets) && (has_all_domains || is_at(&dump.own.binlog))
    }

    /// Whether only the servers of `set` have written since. A set becomes outdated only when
    /// another server takes over.
    fn has_same_writers(&self, set: &mariadb::Set) -> bool {
        self.executed.known().all(|gtid| {
            let is_current = self.executed.last_in(gtid.domain) == Some(&gtid);
            set.last_in(gtid.domain).is_some_and(|last| {
                last.server == gtid.server || (!is_current && gtid.sequence < last.sequence)
            })
        })
    }

    fn has_domain(&self, domain: u32) -> bool {
        self.executed.last_in(domain).is_some()
    }

    fn gtids_at(&self, position: &BinlogPosition) -> mariadb::Set {
        to_mariadb(self.source.gtids_at(position))
    }
}
