//! Checker 9: the state of masters and fence during the run.
//!
//! A leader that was replaced in a term does not lead in it again. Masters have equal states at an
//! equal index. A process never decreases its term, its committed or its applied index. The newest
//! epoch of a subtask in the target never decreases.
//!
//! A leader is identified by term and node: one term can have several leaders, one after the other,
//! each elected by a higher vote. So two masters may lead in one term.

use std::collections::BTreeMap;

use super::Finding;

const NAME: &str = "9 control: leaders, terms, epochs";

/// What a master reported about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterSample {
    pub at_ms: u64,
    pub master: String,
    /// The process id of this master. It changes with every start.
    pub pid: u32,
    /// The number of this master's disk. It changes when a master with an empty disk gets the same
    /// name.
    pub disk: u32,
    pub is_leader: bool,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    /// The number of masters whose state differs from the leader's at the same index.
    pub n_differing: u64,
}

/// The newest epoch in the progress rows of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochSample {
    pub at_ms: u64,
    pub source: String,
    pub epoch: u64,
}

/// The samples of each master and of each source must be in the order of their times.
pub fn check(masters: &[MasterSample], epochs: &[EpochSample]) -> Finding {
    let mut violations = Vec::new();

    // who led in which term, and whether this leader was replaced
    let mut leaders: BTreeMap<(u64, &str, u32), bool> = BTreeMap::new();
    let mut terms: BTreeMap<(&str, u32), u64> = BTreeMap::new();
    let mut indexes: BTreeMap<(&str, u32), (u64, u64)> = BTreeMap::new();

    for sample in masters {
        let MasterSample {
            at_ms,
            master,
            pid,
            disk,
            is_leader,
            term,
            committed,
            applied,
            n_differing,
        } = sample;

        if *n_differing > 0 {
            violations.push(format!(
                "at {at_ms} ms {master} tells of {n_differing} masters with another state"
            ));
        }

        if *is_leader {
            let still_leads = leaders.entry((*term, master, *pid)).or_insert(true);
            if !*still_leads {
                violations.push(format!(
                    "at {at_ms} ms {master} leads again in term {term}, in which it was deposed"
                ));
            }
        } else if let Some(still_leads) = leaders.get_mut(&(*term, master.as_str(), *pid)) {
            *still_leads = false;
        }

        // a term must not go back, even if the process is restarted
        let newest = terms.entry((master, *disk)).or_default();
        if term < newest {
            violations.push(format!("at {at_ms} ms {master} is in term {term}, after {newest}"));
        }
        *newest = (*newest).max(*term);

        let (old_committed, old_applied) = indexes.entry((master, *pid)).or_default();
        if committed < old_committed || applied < old_applied {
            violations.push(format!(
                "at {at_ms} ms {master} has committed {committed} and applied {applied}, \
                 after {old_committed} and {old_applied}"
            ));
        }

        *old_committed = (*old_committed).max(*committed);
        *old_applied = (*old_applied).max(*applied);
    }

    let mut owners: BTreeMap<&str, u64> = BTreeMap::new();
    for EpochSample { at_ms, source, epoch } in epochs {
        let newest = owners.entry(source).or_default();
        if epoch < newest {
            violations.push(format!(
                "at {at_ms} ms the newest epoch of {source} is {epoch}, after {newest}"
            ));
        }
        *newest = (*newest).max(*epoch);
    }

    let looked_at = format!(
        "{} answers of masters, {} leaders, {} looks at epochs",
        masters.len(),
        leaders.len(),
        epochs.len()
    );
    let n_seen = if leaders.is_empty() { 0 } else { masters.len().min(epochs.len()) };
    Finding::new(NAME, n_seen, looked_at, violations)
}

#[cfg(test)]
mod tests {
    use super::super::CheckOutcome;
    use super::*;

    fn sample(master: &str, pid: u32, is_leader: bool, term: u64, committed: u64) -> MasterSample {
        MasterSample {
            at_ms: 0,
            master: master.to_owned(),
            pid,
            disk: 0,
            is_leader,
            term,
            committed,
            applied: committed,
            n_differing: 0,
        }
    }

    fn epoch(epoch: u64) -> EpochSample {
        EpochSample { at_ms: 0, source: "source-1".to_owned(), epoch }
    }

    #[test]
    fn each_broken_rule_is_found() {
        let verdict =
            |masters: &[MasterSample], epochs: &[EpochSample]| check(masters, epochs).verdict;
        let good = [
            sample("m1", 1, true, 1, 5),
            sample("m2", 2, false, 1, 4),
            sample("m2", 2, true, 2, 6),
            sample("m1", 1, true, 1, 5),
        ];
        assert_eq!(verdict(&good, &[epoch(1), epoch(2)]), CheckOutcome::Pass);

        // a restarted process applies its log again
        assert_eq!(
            verdict(&[good[0].clone(), sample("m1", 9, false, 1, 0)], &[epoch(1)]),
            CheckOutcome::Pass
        );

        // two leaders in one term, one after the other
        let deposed = [
            sample("m1", 1, true, 2, 5),
            sample("m2", 2, true, 2, 5),
            sample("m1", 1, false, 2, 5),
        ];
        assert_eq!(verdict(&deposed, &[epoch(1)]), CheckOutcome::Pass);

        let back = [deposed.as_slice(), &[sample("m1", 1, true, 2, 6)]].concat();
        assert_eq!(verdict(&back, &[epoch(1)]), CheckOutcome::Fail);
        assert_eq!(
            verdict(&[sample("m1", 1, true, 2, 5), sample("m1", 9, false, 1, 5)], &[epoch(1)]),
            CheckOutcome::Fail
        );
        assert_eq!(
            verdict(&[sample("m1", 1, true, 2, 5), sample("m1", 1, true, 2, 4)], &[epoch(1)]),
            CheckOutcome::Fail
        );

        let differing = MasterSample { n_differing: 1, ..good[0].clone() };
        assert_eq!(verdict(&[differing], &[epoch(1)]), CheckOutcome::Fail);
        assert_eq!(verdict(&good, &[epoch(2), epoch(1)]), CheckOutcome::Fail);
        assert_eq!(verdict(&good, &[]), CheckOutcome::Unknown);
        assert_eq!(verdict(&[sample("m1", 1, false, 1, 5)], &[epoch(1)]), CheckOutcome::Unknown);

        // the same name with another disk
        let fresh = MasterSample { disk: 1, ..sample("m1", 9, false, 1, 0) };
        assert_eq!(verdict(&[sample("m1", 1, true, 2, 5), fresh], &[epoch(1)]), CheckOutcome::Pass);
    }
}
