//! Prints each result of the fleet at once, and adds it to the table that ends the run.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::Result;

use crate::ha::samples::{Limit, Samples, Table};

/// How much slower than with one task an operation may be in the fleet.
const MAX_RATIO: f64 = 2.0;

pub(super) struct Report<'a> {
    table: &'a mut Table,
    out: &'a mut dyn Write,
    begun: Instant,
}

impl<'a> Report<'a> {
    pub(super) fn new(table: &'a mut Table, out: &'a mut dyn Write) -> Self {
        Self { table, out, begun: Instant::now() }
    }

    /// Prints a line with the seconds since the beginning.
    pub(super) fn note(&mut self, text: &str) {
        // If the output is closed, printing the table fails the run.
        let _printed = writeln!(self.out, "  {:>4} s  {text}", self.begun.elapsed().as_secs());
    }

    pub(super) fn value(&mut self, what: &str, unit: &'static str, gate: Limit, value: f64) {
        let mut samples = Samples::new(format!("fleet: {what}"), unit, gate);
        samples.push(value, Duration::ZERO);
        self.add(samples);
    }

    pub(super) fn count(&mut self, what: &str, gate: Limit, count: usize) {
        self.value(what, "", gate, count as f64);
    }

    /// Returns the median, in milliseconds.
    pub(super) fn times(&mut self, what: &str, gate: Limit, times: &[Duration]) -> f64 {
        let mut samples = Samples::new(format!("fleet: {what}"), " ms", gate);
        for time in times {
            samples.push_ms(*time, Duration::ZERO);
        }

        let median = samples.quantile(0.5);
        self.add(samples);
        median
    }

    /// Compares the times of an operation in the whole fleet with those beside one task.
    pub(super) fn ratio(
        &mut self,
        what: &str,
        alone: Option<Vec<Duration>>,
        in_fleet: Result<Vec<Duration>>,
    ) {
        let alone =
            alone.map(|times| self.times(&format!("{what}, one task"), Limit::NONE, &times));
        let in_fleet = self.step(what, in_fleet);
        let in_fleet =
            in_fleet.map(|times| self.times(&format!("{what}, all tasks"), Limit::NONE, &times));
        if let (Some(alone), Some(in_fleet)) = (alone, in_fleet) {
            self.value(
                &format!("{what}, all tasks / one task"),
                "×",
                Limit::max(MAX_RATIO),
                in_fleet / alone,
            );
        }
    }

    /// The result of a step. Its failure is a missed gate.
    pub(super) fn step<T>(&mut self, what: &str, result: Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.note(&format!("{what}: {error:#}"));
                self.count(&format!("{what}: errors"), Limit::max(0.0), 1);
                None
            }
        }
    }

    fn add(&mut self, samples: Samples) {
        self.note(&samples.line());
        self.table.add(samples);
    }
}
