//! The gate for every removal from a merged table that DM derives itself
//! (internals/shard-merge.md, "Which rows DM may delete").
//!
//! A removal is safe if **every row came from a shard, and every removal in a shard was applied or
//! awaits its sweep**. [`Provenance::permit`] concludes that from stored facts. It is the only
//! function that constructs a [`Permit`], and the code that deletes demands one. Without a fact
//! that DM has seen the rows begin, there is no permit.

use dm_model::TableName;

use super::{State, StoredDeparture};
use crate::Mutant;

/// A source table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shard {
    /// The id of its source.
    pub source: String,
    pub table: TableName,
}

/// What DM has learned about a merged table, or about the rows of one shard in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// At some time there was no row, or an operator has had all rows deleted that no shard has.
    Clean,
    /// An earlier task file had a filter of the shard's deletes or updates.
    Filtered,
    /// A DDL that removes the shard's rows was filtered or skipped.
    Skipped,
    /// The shard had rows that must stay when a RENAME gave them its present mark.
    Renamed,
    /// An earlier task file had `extra-rows: ignore`.
    ExtraRowsIgnored,
    OtherWriter,
    /// A release that stored no facts has written to the table, and no scan shows what it has left.
    Unrecorded,
}

/// Why there is no permit. It is displayed as a clause for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("the task does not have `departed-shards: delete`")]
    NotConfigured,
    #[error("the table has rows of the removed source {0}")]
    RemovedSource(String),
    #[error("the table has rows of a shard that the task excludes")]
    ExcludedShard,
    #[error("a filter omits deletes or updates of the table")]
    Filter,
    #[error("the task has `extra-rows: ignore`")]
    IgnoresExtraRows,
    #[error("the table keeps the rows of a filtered or skipped DDL")]
    SkippedDdl,
    #[error("the table keeps the rows of another DROP, TRUNCATE or RENAME")]
    KeptDeparture,
    #[error("the table had rows before the task, or DM has never seen it empty")]
    NeverClean,
    #[error("an earlier filter has omitted deletes or updates of the table")]
    FormerFilter,
    #[error("the task has had `extra-rows: ignore`")]
    IgnoredExtraRows,
    #[error("the shard has kept rows under a former name")]
    FormerName,
    #[error("an earlier release of DM has not recorded whether the table keeps rows on purpose")]
    Unrecorded,
    #[error("task {0} has also written to the table")]
    OtherTask(String),
    #[error("somebody else has written to the table")]
    OtherWriter,
    /// It ends when the rows are gone, so the caller should ask again.
    #[error("validation has found rows that no shard explains")]
    UnexplainedRows,
    #[error("an operator has ignored rows that no shard explains")]
    IgnoredRows,
    /// A member's key may have the values of the departed row.
    #[error("safe mode or `on-duplicate-logical` lets shards share a key")]
    Overwrites,
    /// The source stores its facts when it next starts, so the caller should ask again.
    #[error("source {0} has not run with this release of DM yet")]
    NotUpgraded(String),
}

/// The rows that a removal concerns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rows {
    /// Any row that no present shard has, or a column or the table with it.
    Any,
    /// The rows with the shard's mark, which is not empty.
    Marked { shard: Shard, mark: Vec<(String, String)> },
}

/// Why DM wants to remove rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// Their shards have left. `is_configured`: the task has `departed-shards: delete`.
    Departed { is_configured: bool },
    /// A shard replaces them: by TRUNCATE, by a copy, or by another definition.
    Replaced,
    /// An operator's `table copy`, which is documented to delete all rows with the shard's mark.
    Ordered,
}

/// A question to [`Provenance::permit`].
#[derive(Debug, Clone)]
pub struct Request {
    pub target: TableName,
    pub removal: Removal,
    pub rows: Rows,
}

/// What validation has stored about a row that only the target has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExtraRow {
    Unexplained,
    /// It lacks its parent, and replication has skipped a cascade into its table.
    LeftByCascade,
    /// An operator wants to keep it.
    Ignored,
}

/// All that is known about the origin of one merged table's rows.
#[derive(Debug, Clone)]
pub struct Provenance {
    pub target: TableName,
    /// The stored facts. One without a shard is about the whole table.
    pub facts: Vec<(Option<Shard>, Fact)>,
    /// What holds only as long as its cause does, such as a filter that is in force.
    pub conditions: Vec<(Option<Shard>, Reason)>,
    pub departures: Vec<StoredDeparture>,
    /// `dm_kept_rows` has the table. Validation removes that entry if no row was left.
    pub has_kept_rows: bool,
}

/// The permission to remove rows from one merged table. It describes the time at which the facts
/// were read, so it is not stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    target: TableName,
    rows: Rows,
    has_consent: bool,
}

impl Provenance {
    /// Decides about a removal. An operator's `validation repair --delete-leftovers` is *consent*
    /// while its departure is pending, and overrides the reasons that the task file does not state.
    ///
    /// # Errors
    /// The reason that is most useful to the user.
    pub fn permit(&self, removal: Removal, rows: Rows) -> Result<Permit, Reason> {
        let mut pending = self.departures.iter().filter(|it| it.departure.state == State::Pending);
        let has_consent = pending.any(|stored| stored.has_consent);

        let mut reasons = match (removal, &rows) {
            (Removal::Ordered, Rows::Marked { .. }) => Vec::new(),
            (_, Rows::Marked { shard, mark }) => self.reasons_of_mark(shard, mark),
            (_, Rows::Any) => self.reasons_of_table(),
        };
        if removal == (Removal::Departed { is_configured: false }) {
            reasons.insert(0, Reason::NotConfigured);
        }
        if has_consent {
            reasons.retain(|reason| !reason.yields_to_consent());
        }

        // Until every source has stored its facts, `NeverClean` may be wrong. A reason that no
        // command overrides is more useful than one that suggests a command in vain. Nobody should
        // wait for the end of extra rows while another reason stays.
        let rank = |reason: &Reason| {
            let is_certain = !matches!(reason, Reason::NotUpgraded(_));
            (is_certain, reason.yields_to_consent(), *reason == Reason::UnexplainedRows)
        };
        match reasons.into_iter().min_by_key(rank) {
            Some(reason) => Err(reason),
            None => Ok(Permit { target: self.target.clone(), rows, has_consent }),
        }
    }

    fn reasons_of_table(&self) -> Vec<Reason> {
        let is_clean = self.facts.contains(&(None, Fact::Clean));
        let mut reasons = Vec::new();

        reasons.extend(self.reason_of(Fact::Skipped));
        reasons.extend(self.kept().next().map(|_| Reason::KeptDeparture));
        reasons.extend((!is_clean).then_some(Reason::NeverClean));
        reasons.extend(self.facts.iter().filter_map(|(_, fact)| self.reason_of(*fact)));
        reasons.extend(self.conditions.iter().map(|(_, reason)| reason.clone()));
        reasons
    }

    /// A row with the mark says that it is the shard's, so other shards and other writers of the
    /// table do not count.
    fn reasons_of_mark(&self, shard: &Shard, mark: &[(String, String)]) -> Vec<Reason> {
        let is_own =
            |subject: &Option<Shard>| subject.as_ref().is_some_and(|named| named.is(shard));
        let own = self.facts.iter().filter(|(subject, _)| is_own(subject));
        let mut facts: Vec<Fact> = own.map(|(_, fact)| *fact).collect();

        // A mark that DM has found without rows owes nothing to the table's earlier history.
        if !facts.contains(&Fact::Clean) {
            let of_table = self.facts.iter().filter(|(subject, _)| subject.is_none());
            facts.extend(of_table.map(|(_, fact)| *fact).filter(|fact| fact.concerns_marks()));
        }

        let keeps_rows = self.kept().any(|StoredDeparture { source, departure, .. }| {
            is_same_mark(&departure.mark, mark)
                || shard.is(&Shard { source: source.clone(), table: departure.shard.clone() })
        });
        let conditions = self.conditions.iter().filter(|(subject, reason)| {
            is_own(subject) || *reason == Reason::NotUpgraded(shard.source.clone())
        });

        let mut reasons = Vec::new();
        reasons.extend(keeps_rows.then_some(Reason::KeptDeparture));
        reasons.extend((!facts.contains(&Fact::Clean)).then_some(Reason::NeverClean));
        reasons.extend(facts.into_iter().filter_map(|fact| self.reason_of(fact)));
        reasons.extend(conditions.map(|(_, reason)| reason.clone()));
        reasons
    }

    fn reason_of(&self, fact: Fact) -> Option<Reason> {
        match fact {
            Fact::Clean => None,
            Fact::Filtered if Mutant::ForgetsAFormerFilter.is_chosen() => None,
            Fact::Filtered => Some(Reason::FormerFilter),
            Fact::Skipped if Mutant::IgnoresASkippedDdl.is_chosen() => None,
            Fact::Skipped => self.has_kept_rows.then_some(Reason::SkippedDdl),
            Fact::Renamed => Some(Reason::FormerName),
            Fact::ExtraRowsIgnored => Some(Reason::IgnoredExtraRows),
            Fact::OtherWriter => Some(Reason::OtherWriter),
            Fact::Unrecorded => Some(Reason::Unrecorded),
        }
    }

    fn kept(&self) -> impl Iterator<Item = &StoredDeparture> {
        self.departures.iter().filter(|stored| {
            matches!(stored.departure.state, State::Kept { .. })
                && !Mutant::IgnoresAKeptDeparture.is_chosen()
        })
    }
}

impl Permit {
    pub fn target(&self) -> &TableName {
        &self.target
    }

    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Whether an operator has agreed to lose every row that no shard has.
    pub fn has_consent(&self) -> bool {
        self.has_consent
    }
}

impl ExtraRow {
    /// What it means for the permit of its table.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Unexplained => Some(Reason::UnexplainedRows),
            Self::LeftByCascade => {
                Mutant::CountsAnOrphanAsForeign.is_chosen().then_some(Reason::UnexplainedRows)
            }
            Self::Ignored => Some(Reason::IgnoredRows),
        }
    }
}

impl Reason {
    /// Consent does not override what the task file says (ADR 142), nor rows that were kept after
    /// the command.
    fn yields_to_consent(&self) -> bool {
        match self {
            Self::RemovedSource(_)
            | Self::ExcludedShard
            | Self::Filter
            | Self::IgnoresExtraRows
            | Self::SkippedDdl
            | Self::KeptDeparture
            | Self::NotUpgraded(_) => false,
            Self::NotConfigured
            | Self::NeverClean
            | Self::FormerFilter
            | Self::IgnoredExtraRows
            | Self::FormerName
            | Self::Unrecorded
            | Self::OtherTask(_)
            | Self::OtherWriter
            | Self::UnexplainedRows
            | Self::IgnoredRows
            | Self::Overwrites => true,
        }
    }
}

impl Fact {
    /// As it is stored.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Filtered => "filtered",
            Self::Skipped => "skipped",
            Self::Renamed => "renamed",
            Self::ExtraRowsIgnored => "extra-rows-ignored",
            Self::OtherWriter => "other-writer",
            Self::Unrecorded => "unrecorded",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        use Fact::{Clean, ExtraRowsIgnored, Filtered, OtherWriter, Renamed, Skipped, Unrecorded};

        [Clean, Filtered, Skipped, Renamed, ExtraRowsIgnored, OtherWriter, Unrecorded]
            .into_iter()
            .find(|fact| fact.as_str() == text)
    }

    /// Whether it counts for every mark if it names no shard.
    fn concerns_marks(self) -> bool {
        match self {
            Self::Clean | Self::Filtered | Self::Skipped | Self::Renamed | Self::Unrecorded => true,
            Self::ExtraRowsIgnored | Self::OtherWriter => false,
        }
    }
}

impl Shard {
    /// Marks ignore the case of names, so this does too.
    fn is(&self, other: &Self) -> bool {
        self.source == other.source
            && is_same(&self.table.schema, &other.table.schema)
            && is_same(&self.table.table, &other.table.table)
    }
}

fn is_same_mark(one: &[(String, String)], other: &[(String, String)]) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).all(|(a, b)| is_same(&a.0, &b.0) && is_same(&a.1, &b.1))
}

fn is_same(one: &str, other: &str) -> bool {
    one == other || one.to_lowercase() == other.to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::departure::{Cause, Departure};

    const SWEEP: Removal = Removal::Departed { is_configured: true };

    fn shard(database: &str) -> Shard {
        Shard { source: "s".to_owned(), table: TableName::new(database, "orders") }
    }

    fn mark(database: &str) -> Vec<(String, String)> {
        vec![("shard".to_owned(), format!("s:{database}"))]
    }

    fn marked(database: &str) -> Rows {
        Rows::Marked { shard: shard(database), mark: mark(database) }
    }

    fn table(facts: &[(Option<&str>, Fact)]) -> Provenance {
        Provenance {
            target: TableName::new("app", "orders"),
            facts: facts.iter().map(|(database, fact)| (database.map(shard), *fact)).collect(),
            conditions: Vec::new(),
            departures: Vec::new(),
            has_kept_rows: false,
        }
    }

    fn departure(database: &str, state: State, has_consent: bool) -> StoredDeparture {
        let departure = Departure {
            shard: shard(database).table,
            target: TableName::new("app", "orders"),
            cause: Cause::Drop,
            mark: mark(database),
            state,
        };
        StoredDeparture { id: 1, source: "s".to_owned(), departure, has_consent, delay: None }
    }

    /// The refusals for the whole table, and for the marks of `t_1` and `t_2`.
    fn refusals(table: &Provenance) -> [Option<Reason>; 3] {
        [Rows::Any, marked("t_1"), marked("t_2")].map(|rows| table.permit(SWEEP, rows).err())
    }

    #[test]
    fn there_is_no_permit_until_the_table_or_the_mark_was_clean() {
        let never = Some(Reason::NeverClean);
        assert_eq!(refusals(&table(&[])), [never.clone(), never.clone(), never.clone()]);
        assert_eq!(refusals(&table(&[(Some("t_1"), Fact::Clean)])), [never.clone(), None, never]);
        assert_eq!(refusals(&table(&[(None, Fact::Clean)])), [None, None, None]);
    }

    #[test]
    fn the_rows_of_one_shard_stay_whatever_happens_to_another() {
        let filtered = table(&[(None, Fact::Clean), (Some("T_1"), Fact::Filtered)]);
        let former = Some(Reason::FormerFilter);
        assert_eq!(refusals(&filtered), [former.clone(), former, None]);

        let mut kept = table(&[(None, Fact::Clean)]);
        kept.departures.push(departure("t_2", State::initial(false), false));
        let keeps = Some(Reason::KeptDeparture);
        assert_eq!(refusals(&kept), [keeps.clone(), None, keeps.clone()]);
        assert_eq!(kept.permit(Removal::Replaced, marked("t_2")).err(), keeps);
        assert!(kept.permit(Removal::Ordered, marked("t_2")).is_ok());
        assert_eq!(kept.permit(Removal::Ordered, Rows::Any).err(), keeps);
    }

    #[test]
    fn a_skipped_ddl_counts_until_validation_has_found_no_row_of_it() {
        let mut skipped = table(&[(None, Fact::Clean), (Some("t_1"), Fact::Skipped)]);
        assert_eq!(refusals(&skipped), [None, None, None]);

        skipped.has_kept_rows = true;
        assert_eq!(refusals(&skipped), [Some(Reason::SkippedDdl), Some(Reason::SkippedDdl), None]);
    }

    #[test]
    fn a_new_mark_owes_nothing_to_an_unrecorded_past() {
        let facts = [(None, Fact::Clean), (None, Fact::Unrecorded), (Some("t_2"), Fact::Clean)];
        let unrecorded = Some(Reason::Unrecorded);
        assert_eq!(refusals(&table(&facts)), [unrecorded.clone(), unrecorded, None]);
    }

    #[test]
    fn keep_grants_no_sweep_but_is_no_reason() {
        let clean = table(&[(None, Fact::Clean)]);
        let sweep = Removal::Departed { is_configured: false };
        assert_eq!(clean.permit(sweep, marked("t_1")).err(), Some(Reason::NotConfigured));
        assert!(clean.permit(Removal::Replaced, marked("t_1")).is_ok());
    }

    #[test]
    fn consent_overrides_the_past_but_not_the_task_file() {
        let mut table = table(&[(Some("t_1"), Fact::Filtered), (None, Fact::OtherWriter)]);
        table.departures.push(departure("t_3", State::Pending, true));
        let sweep = Removal::Departed { is_configured: false };
        assert!(table.permit(sweep, Rows::Any).is_ok_and(|permit| permit.has_consent()));

        table.conditions.push((Some(shard("t_2")), Reason::Filter));
        assert_eq!(refusals(&table), [Some(Reason::Filter), None, Some(Reason::Filter)]);
    }

    #[test]
    fn an_extra_row_is_named_only_if_nothing_else_keeps_the_rows() {
        let mut table = table(&[(None, Fact::Clean)]);
        table.conditions.push((None, Reason::UnexplainedRows));
        assert_eq!(refusals(&table), [Some(Reason::UnexplainedRows), None, None]);

        table.conditions.push((None, Reason::IgnoredRows));
        assert_eq!(refusals(&table), [Some(Reason::IgnoredRows), None, None]);
    }

    #[test]
    fn a_source_that_is_not_upgraded_postpones_the_decision() {
        let mut table = table(&[]);
        let waits = Reason::NotUpgraded("other".to_owned());
        table.conditions.push((None, waits.clone()));

        assert_eq!(table.permit(SWEEP, Rows::Any).err(), Some(waits));
        assert_eq!(table.permit(SWEEP, marked("t_1")).err(), Some(Reason::NeverClean));
    }
}
