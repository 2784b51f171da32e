//! Samples of one figure, and the table of all measurements with their gates and goals.
//!
//! If a gate is missed, the run fails; goals are only shown. Samples that were taken while the disk
//! was slow are shown but not judged. If a figure has too few other samples, it is not judged at
//! all, and the table says so.

use std::{fmt, time::Duration};

use super::disk::SLOW;

/// What a figure must not exceed (or, for rates and their ratios, must reach).
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Limit {
    pub p50: Option<f64>,
    pub max: Option<f64>,
    pub at_least: Option<f64>,
}

impl Limit {
    pub const NONE: Self = Self { p50: None, max: None, at_least: None };

    pub const fn at_most(p50: f64, max: f64) -> Self {
        Self { p50: Some(p50), max: Some(max), at_least: None }
    }

    pub const fn max(max: f64) -> Self {
        Self { p50: None, max: Some(max), at_least: None }
    }

    pub const fn p50(p50: f64) -> Self {
        Self { p50: Some(p50), max: None, at_least: None }
    }

    pub const fn at_least(least: f64) -> Self {
        Self { p50: None, max: None, at_least: Some(least) }
    }

    fn is_met(&self, p50: f64, max: f64) -> bool {
        self.p50.is_none_or(|goal| p50 <= goal)
            && self.max.is_none_or(|goal| max <= goal)
            && self.at_least.is_none_or(|goal| p50 >= goal)
    }

    fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    fn text(&self, transaction: &str) -> String {
        let parts = [("p50 ≤", self.p50), ("max ≤", self.max), ("≥", self.at_least)];
        let parts: Vec<String> =
            parts.iter().filter_map(|(word, goal)| Some(format!("{word} {}", (*goal)?))).collect();
        if parts.is_empty() {
            "–".to_owned()
        } else {
            format!("{}{transaction}", parts.join(", "))
        }
    }
}

/// One figure, sorted.
#[derive(Debug, Clone)]
pub struct Samples {
    what: String,
    transaction: &'static str,
    gate: Limit,
    goal: Limit,
    n_desired: usize,
    healthy: Vec<f64>,
    apart: Vec<f64>,
    disk_p99: Duration,
}

impl Samples {
    pub fn new(what: impl Into<String>, transaction: &'static str, gate: Limit) -> Self {
        Self {
            what: what.into(),
            transaction,
            gate,
            goal: Limit::NONE,
            n_desired: 1,
            healthy: Vec::new(),
            apart: Vec::new(),
            disk_p99: Duration::ZERO,
        }
    }

    pub fn with_goal(mut self, goal: Limit) -> Self {
        self.goal = goal;
        self
    }

    /// Judged only when so many samples were taken with a healthy disk.
    pub fn wanting(mut self, n: usize) -> Self {
        self.n_desired = n;
        self
    }

    /// Whether another sample is needed. If the disk is slow all the time, it ends at twice the
    /// requested number.
    pub fn wants_more(&self) -> bool {
        !self.is_enough() && self.healthy.len() + self.apart.len() < 2 * self.n_desired
    }

    fn is_enough(&self) -> bool {
        self.healthy.len() >= self.n_desired
    }

    /// With what the disk did meanwhile.
    pub fn push(&mut self, value: f64, disk_p99: Duration) {
        let list = if disk_p99 > SLOW { &mut self.apart } else { &mut self.healthy };
        list.insert(list.partition_point(|other| *other < value), value);
        self.disk_p99 = self.disk_p99.max(disk_p99);
    }

    pub fn push_ms(&mut self, value: Duration, disk_p99: Duration) {
        self.push(value.as_secs_f64() * 1000.0, disk_p99);
    }

    /// Of the samples with a healthy disk; of all when there is none.
    pub fn quantile(&self, q: f64) -> f64 {
        let list = if self.healthy.is_empty() { &self.apart } else { &self.healthy };
        quantile(list, q)
    }

    fn keeps(&self, limit: Limit) -> bool {
        limit.is_met(self.quantile(0.5), self.quantile(1.0))
    }

    /// Does this figure fail the run?
    fn is_missed(&self) -> bool {
        self.is_enough() && !self.keeps(self.gate)
    }

    /// The figure with its verdict, for a run that prints each result as soon as it has it.
    pub fn line(&self) -> String {
        let unit = self.transaction;
        let [p50, max] =
            [0.5, 1.0].map(|q| format!("{:.*}{unit}", decimals(unit), self.quantile(q)));
        let value = if self.healthy.len() > 1 { format!("p50 {p50}, max {max}") } else { max };
        let gate = if self.gate.is_none() {
            String::new()
        } else {
            format!(" ({})", self.gate.text(unit))
        };

        format!("{}: {value}: {}{gate}", self.what, self.verdict())
    }

    fn verdict(&self) -> String {
        if self.gate.is_none() && self.goal.is_none() {
            return "reported".to_owned();
        }

        if self.healthy.is_empty() {
            return "not judged: slow disk".to_owned();
        }
        if !self.is_enough() {
            return format!("not judged: too few, {} of {}", self.healthy.len(), self.n_desired);
        }

        let gate = if self.keeps(self.gate) { "met" } else { "NOT MET" };
        let goal = if self.keeps(self.goal) { "goal met" } else { "goal missed" };
        match (self.gate.is_none(), self.goal.is_none()) {
            (false, false) => format!("{gate}, {goal}"),
            (false, true) => gate.to_owned(),
            (true, _) => goal.to_owned(),
        }
    }
}

/// The smallest value that a share `q` of a sorted list does not exceed; 0 for none.
pub fn quantile(sorted: &[f64], q: f64) -> f64 {
    let at = (sorted.len() as f64 * q).ceil() as usize;
    sorted.get(at.saturating_sub(1)).copied().unwrap_or(0.0)
}

/// Names of measurements that are compared with each other.
pub const OWN_LEADER_KILL: &str = "leader SIGKILL: no write acknowledged";
pub const ETCD_EQUAL_KILL: &str = "etcd 3.4, leader SIGKILL, heartbeat 50 ms, election 300 ms";
pub const ETCD_DEFAULT_KILL: &str = "etcd 3.4, leader SIGKILL, its defaults (100 ms, 1000 ms)";

/// All measurements of a run.
#[derive(Debug, Clone, Default)]
pub struct Table(Vec<Samples>);

impl Table {
    pub fn add(&mut self, samples: Samples) {
        self.0.push(samples);
    }

    /// Our failover beside etcd's, when both were measured.
    pub fn compare_failover(&mut self) {
        for (theirs, what, gate) in [
            (
                ETCD_EQUAL_KILL,
                "leader SIGKILL, ours / etcd's at equal timings, p50",
                Limit::max(1.0),
            ),
            (
                ETCD_DEFAULT_KILL,
                "leader SIGKILL, ours / etcd's at its defaults, p50",
                Limit::max(1.0),
            ),
        ] {
            let find = |name: &str| self.0.iter().find(|samples| samples.what == name);
            let (Some(own), Some(theirs)) = (find(OWN_LEADER_KILL), find(theirs)) else { continue };
            let mut ratio = Samples::new(what, "×", gate);

            // if one side has too few samples with a healthy disk, the ratio depends on the disk
            let is_judged = own.is_enough() && theirs.is_enough();
            let disk_p99 =
                if is_judged { Duration::ZERO } else { own.disk_p99.max(theirs.disk_p99) };
            ratio.push(own.quantile(0.5) / theirs.quantile(0.5).max(0.001), disk_p99);
            self.add(ratio);
        }
    }

    /// That no gate is missed.
    pub fn is_met(&self) -> bool {
        !self.0.iter().any(Samples::is_missed)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<66} {:>4} {:>9} {:>9} {:>9}  {:<28} {:<28} {:>9}  verdict",
            "what", "n", "p50", "p90", "max", "gate", "goal", "disk p99"
        )?;

        for samples in &self.0 {
            let Samples { what, transaction, gate, goal, healthy, apart, disk_p99, n_desired: _ } =
                samples;
            let n = if healthy.is_empty() { apart.len() } else { healthy.len() };
            let [p50, p90, max] = [0.5, 0.9, 1.0]
                .map(|q| format!("{:.*}", decimals(transaction), samples.quantile(q)));
            let gate = gate.text(transaction);

            let goal = goal.text(transaction);
            let disk = format!("{:.1} ms", disk_p99.as_secs_f64() * 1000.0);
            let verdict = samples.verdict();
            writeln!(
                f,
                "{what:<66} {n:>4} {p50:>9} {p90:>9} {max:>9}  {gate:<28} {goal:<28} \
                 {disk:>9}  {verdict}"
            )?;

            if !apart.is_empty() && !healthy.is_empty() {
                let [p50, p90, max] = [0.5, 0.9, 1.0]
                    .map(|q| format!("{:.*}", decimals(transaction), quantile(apart, q)));
                let n = apart.len();
                writeln!(
                    f,
                    "{:<66} {n:>4} {p50:>9} {p90:>9} {max:>9}  not judged",
                    "  … while the disk was slow"
                )?;
            }
        }

        Ok(())
    }
}

fn decimals(transaction: &str) -> usize {
    if transaction == "×" { 2 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(goal: Limit, values: &[f64]) -> Samples {
        let mut samples = Samples::new("x", " ms", goal);
        for value in values {
            samples.push(*value, Duration::ZERO);
        }
        samples
    }

    #[test]
    fn quantiles_are_values_that_were_seen() {
        let ten: Vec<f64> = (1..=10).map(f64::from).collect();
        assert_eq!([0.5, 0.9, 1.0].map(|q| quantile(&ten, q)), [5.0, 9.0, 10.0]);
        assert_eq!(quantile(&[], 0.5), 0.0);
        assert_eq!(quantile(&[7.0], 0.9), 7.0);
    }

    #[test]
    fn both_goals_of_a_figure_must_be_met() {
        let goal = Limit::at_most(10.0, 20.0);
        assert_eq!(samples(goal, &[9.0, 10.0, 20.0]).verdict(), "met");
        assert_eq!(samples(goal, &[9.0, 10.0, 21.0]).verdict(), "NOT MET");
        assert_eq!(samples(goal, &[9.0, 11.0, 12.0]).verdict(), "NOT MET");
        assert_eq!(samples(Limit::at_least(0.8), &[0.7]).verdict(), "NOT MET");
        assert_eq!(samples(Limit::NONE, &[1e9]).verdict(), "reported");
    }

    #[test]
    fn a_goal_is_shown_and_fails_nothing() {
        let goal = Limit::max(10.0);
        assert_eq!(samples(Limit::NONE, &[9.0]).with_goal(goal).verdict(), "goal met");

        let missed = samples(Limit::max(20.0), &[11.0]).with_goal(goal);
        assert_eq!(missed.verdict(), "met, goal missed");
        assert!(Table(vec![missed]).is_met());

        let failed = samples(Limit::max(20.0), &[21.0]).with_goal(goal);
        assert_eq!(failed.verdict(), "NOT MET, goal missed");
        assert!(!Table(vec![failed]).is_met());
    }

    #[test]
    fn too_few_healthy_samples_are_not_judged_and_more_are_taken() {
        let slow = SLOW + Duration::from_millis(1);
        let mut two = samples(Limit::max(20.0), &[5.0]).wanting(2);
        two.push(900.0, slow);
        assert!(two.wants_more());
        assert_eq!(two.verdict(), "not judged: too few, 1 of 2");

        let mut given_up = two.clone();
        given_up.push(900.0, slow);
        assert!(given_up.wants_more());

        given_up.push(900.0, slow);
        assert!(!given_up.wants_more(), "twice as many as were wanted");

        two.push(6.0, SLOW);
        assert!(!two.wants_more());
        assert_eq!(two.verdict(), "met");
    }

    #[test]
    fn what_a_slow_disk_did_is_shown_and_not_judged() {
        let mut mixed = samples(Limit::max(20.0), &[5.0]);
        mixed.push(900.0, SLOW + Duration::from_millis(1));
        assert_eq!(mixed.verdict(), "met");

        let mut table = Table::default();
        table.add(mixed);
        assert!(table.to_string().contains("while the disk was slow"), "{table}");

        let mut apart = Samples::new("x", " ms", Limit::max(20.0));
        apart.push(900.0, Duration::from_secs(1));
        assert_eq!(apart.verdict(), "not judged: slow disk");
    }

    #[test]
    fn failover_is_compared_by_its_median() {
        let mut table = Table::default();
        for (what, value) in
            [(OWN_LEADER_KILL, 600.0), (ETCD_EQUAL_KILL, 400.0), (ETCD_DEFAULT_KILL, 1500.0)]
        {
            let mut samples = Samples::new(what, " ms", Limit::NONE);
            samples.push(value, Duration::ZERO);
            table.add(samples);
        }

        table.compare_failover();
        assert_eq!(table.0.len(), 5);
        assert_eq!(table.0[3].verdict(), "NOT MET");
        assert_eq!(table.0[4].verdict(), "met");
        assert!(!table.is_met());
    }

    #[test]
    fn a_ratio_with_a_slow_disk_on_one_side_is_not_judged() {
        for slow in [OWN_LEADER_KILL, ETCD_EQUAL_KILL] {
            let mut table = Table::default();
            for what in [OWN_LEADER_KILL, ETCD_EQUAL_KILL] {
                let mut samples = Samples::new(what, " ms", Limit::NONE);
                let (value, disk_p99) =
                    if what == slow { (9000.0, SLOW * 2) } else { (400.0, Duration::ZERO) };
                samples.push(value, disk_p99);
                table.add(samples);
            }

            table.compare_failover();
            assert_eq!(table.0[2].verdict(), "not judged: slow disk", "{slow}");
        }
    }
}
