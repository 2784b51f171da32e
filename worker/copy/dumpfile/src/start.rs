//! Chooses where replication starts: after everything that the dumped server had applied from the
//! source. The source may be that server, one of its primaries, or another replica.
//!
//! GTIDs decide wherever the dump has usable ones. A file and offset prove little, because the
//! servers of a topology usually have the same file names. If the start is unclear, the task's
//! `meta` chooses, and without it the dump is refused.
//!
//! A dump records the dumped server's own position and, if that was a replica, one for each
//! replication channel, in the binlog of that channel's primary. `replicated` is the GTID set that
//! it records with the channels. `Evidence` is what the source shows now; its *boundaries* are the
//! dump's positions that lie between two transactions of the source's binlog.

mod evidence;
mod gtids;
mod refusal;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use dm_model::{BinlogPosition, Flavor, GtidSet, Location, dump::Start};
pub use evidence::{Boundary, Evidence};
pub use refusal::{Ambiguity, Refusal};

use crate::positions::{Position, Positions};

/// Where replication starts, and what the user should know about it.
#[derive(Debug)]
pub struct Choice {
    pub start: Start,
    pub warnings: Vec<Warning>,
}

/// Why the rows of the dump may not match the start.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    #[error(
        "the dumped replica had transactions of its own, or from another primary, that the source \
         does not have: {0}"
    )]
    Foreign(String),
    #[error(
        "replication starts at {0}, the only one of the dump's positions at which the source's \
         binlog has a transaction boundary; the dump has no GTIDs that confirm it"
    )]
    Unconfirmed(BinlogPosition),
    #[error("replication starts at `meta`, which DM cannot confirm: {0}")]
    Meta(Ambiguity),
}

impl Warning {
    /// What the user should do about it.
    pub fn instruction(&self) -> &'static str {
        match self {
            Self::Foreign(_) => {
                "If they changed migrated tables, validation will report those rows. To avoid \
                 that, dump the source itself."
            }
            Self::Unconfirmed(_) => {
                "Check that the source was the primary of the dumped server. To start elsewhere, \
                 set `meta` in the task file."
            }
            Self::Meta(_) => "Check that `meta` belongs to this dump and to this source.",
        }
    }
}

/// `meta` is the task's. It never overrides a position that is clear.
///
/// # Errors
/// The start is unclear and there is no `meta`, or a GTID set is not one of the source's flavor.
pub fn choose(
    dump: &Positions,
    source: &Evidence,
    meta: Option<&Position>,
) -> Result<Choice, Refusal> {
    let flavor = source.flavor;
    let locate =
        |position: &Position| position.to_location(flavor).map_err(|_| Refusal::Flavor(flavor));
    let own = locate(&dump.own)?;
    let replicated = match dump.channels.iter().find(|it| !it.position.gtids.is_empty()) {
        Some(channel) => locate(&channel.position)?.gtid,
        None => None,
    };

    // A dump without locks may contain any change between Dumpling's two positions, so replication
    // applies those in safe mode. Safe mode can end at the second position only if it began at the
    // first.
    let later = locate(&dump.after_connecting)?;
    let is_exact = later.position.is_empty() || later.position == own.position;
    let is_own = |start: &Location| {
        start.position == own.position || (start.gtid.is_some() && start.gtid == own.gtid)
    };

    let found = match find(dump, own.gtid.as_ref(), replicated.as_ref(), source) {
        Ok((location, _)) if !is_exact && !is_own(&location) => Err(Ambiguity::NoLocks),
        // `meta` takes precedence over a position that is only a guess.
        Ok((_, warnings))
            if meta.is_some() && matches!(warnings[..], [Warning::Unconfirmed(_), ..]) =>
        {
            Err(Ambiguity::UnknownServer)
        }
        found => found,
    };
    let is_meta = found.is_err();
    let (location, warnings) = match (found, meta) {
        (Ok(found), _) => found,
        (Err(reason), Some(meta)) => (locate(meta)?, vec![Warning::Meta(reason)]),
        (Err(reason), None) => {
            let positions = dump.describe(|it| source.boundaries.contains_key(it));
            return Err(Refusal::Unclear { reason, positions });
        }
    };

    let consistent_from = (!is_exact && is_own(&location)).then_some(later);
    Ok(Choice { start: Start { location, consistent_from, is_meta }, warnings })
}

/// The start according to the dump alone. If the dump has transactions that the source lacks, it is
/// accepted only if a dumped replica got them from elsewhere, and the source will never receive
/// them.
fn find(
    dump: &Positions,
    own: Option<&GtidSet>,
    replicated: Option<&GtidSet>,
    source: &Evidence,
) -> Result<(Location, Vec<Warning>), Ambiguity> {
    let gtids::Applied { shared, missing } = gtids::applied(dump, own, replicated, source)?;
    let is_unrelated = shared.as_ref().is_some_and(GtidSet::is_empty);
    let found = match shared {
        Some(shared) => after_gtids(dump, shared, source).map(|location| (location, Vec::new())),
        None => without_gtids(dump, own, source),
    };
    if missing.text.is_empty() {
        return found;
    }

    let may_be_behind = source.is_replica && missing.has_known_origin;
    let (location, mut warnings) = match found {
        Ok(_) | Err(Ambiguity::NeedsGtids) if !may_be_behind && !is_unrelated => found?,
        Ok(_) | Err(_) => return Err(Ambiguity::Missing(missing.text)),
    };

    // A transaction that is left out would be applied twice if the source received it later.
    if source.is_replica || missing.has_known_origin || dump.channels.is_empty() {
        let gtids = location.gtid.map_or_else(String::new, |set| set.to_string());
        let shared = Position { binlog: location.position, gtids }.to_string();
        return Err(Ambiguity::Diverged { missing: missing.text, shared });
    }

    warnings.push(Warning::Foreign(missing.text));
    Ok((location, warnings))
}

/// The location after `gtids`. It has a file and offset only if these are known to be the source's.
fn after_gtids(dump: &Positions, gtids: GtidSet, source: &Evidence) -> Result<Location, Ambiguity> {
    // Another server's file and offset are never stored: the relay log and the forecast of the
    // binlog retention would take them for the source's.
    let confirmed = dump.binlogs().find(|it| source.confirms(it, &gtids));
    let position = match confirmed.or_else(|| purged(dump, source)) {
        Some(position) => position.clone(),
        None if gtids.is_empty() => return Err(Ambiguity::NotInBinlog),
        None if source.by_gtid => BinlogPosition::default(),
        None => return Err(Ambiguity::NeedsGtids),
    };

    Ok(Location::new(position, Some(gtids).filter(|set| !set.is_empty())))
}

/// Takes the only position that is a transaction boundary in the source. Of a replica's positions,
/// that must be a channel's.
fn without_gtids(
    dump: &Positions,
    own: Option<&GtidSet>,
    source: &Evidence,
) -> Result<(Location, Vec<Warning>), Ambiguity> {
    let is_mariadb = source.flavor == Flavor::MariaDb;
    let at = |position: &BinlogPosition| Location::new(position.clone(), None);

    // In MariaDB, the GTIDs would have decided if the dumped server's own position were usable.
    let of_channels = dump.channels.iter().map(|channel| &channel.position.binlog);
    let mut candidates: BTreeSet<_> =
        if is_mariadb { of_channels.collect() } else { dump.binlogs().collect() };
    candidates.retain(|position| source.boundaries.contains_key(position));

    let Some(position) = candidates.pop_first() else {
        if is_mariadb {
            return Err(Ambiguity::IncompleteGtids);
        }
        return purged(dump, source).map(|it| (at(it), Vec::new())).ok_or(Ambiguity::NotInBinlog);
    };
    if dump.channels.is_empty() {
        return Ok((at(position), Vec::new()));
    }

    // If the source is a replica, nothing shows whether it is the dumped one or another.
    let channel = dump.channels.iter().find(|it| it.position.binlog == *position);
    if !candidates.is_empty() || source.is_replica || channel.is_none() {
        return Err(Ambiguity::UnknownServer);
    }
    if !is_mariadb && channel.is_some_and(|it| !it.is_stopped) {
        return Err(Ambiguity::RunningApplier);
    }

    let gtids = source.gtids_at(position);
    if gtids::has_written_after(own, gtids, source) {
        return Err(Ambiguity::UnknownServer);
    }

    let location = Location::new(position.clone(), gtids.filter(|set| !set.is_empty()).cloned());
    Ok((location, vec![Warning::Unconfirmed(position.clone())]))
}

/// The dump's only position, if the source has purged its file. The relay log may still have it.
fn purged<'a>(dump: &'a Positions, source: &Evidence) -> Option<&'a BinlogPosition> {
    let position = &dump.own.binlog;
    (dump.channels.is_empty() && position.is_before(&source.oldest)).then_some(position)
}
