//! Chooses which statements of live traffic are worth [recording](crate::Workload::record), which
//! is too slow for all of them. A rare statement is always chosen, however frequent the others are.
//!
//! dm-proxy calls this for its clients' statements. The first 100 calls of a shape, a cheap
//! approximation of a digest, are all chosen; later ones whenever the count has grown by 1%.

use std::collections::BTreeMap;

use crate::Settings;

/// At this number, the sampler starts again.
const MAX_SHAPES: usize = 100_000;
/// A shape is recorded again once its unrecorded calls exceed one in this many of the recorded
/// ones.
const PRECISION: u64 = 100;

/// A hash of a statement without its values and comments. Computing it needs no allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape(u64);

/// Counts the calls of each [`Shape`].
#[derive(Debug, Default)]
pub struct Sampler(BTreeMap<Shape, Calls>);

#[derive(Debug, Default)]
struct Calls {
    n_recorded: u64,
    n_pending: u64,
}

impl Shape {
    pub fn of(database: &[u8], settings: &Settings, mut sql: &[u8]) -> Self {
        let own = settings.own_variables().0.to_le_bytes();
        let settings =
            [settings.sql_mode(), settings.time_zone(), settings.charset(), settings.collation()];
        let mut shape = Self(0xcbf2_9ce4_8422_2325).with(database).with(&own);
        for value in settings {
            shape = shape.with(value.unwrap_or("?").as_bytes());
        }

        while let [first, rest @ ..] = sql {
            let word = || {
                sql.iter()
                    .position(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_')
                    .unwrap_or(sql.len())
            };

            // The length of the next token. Only the last arm adds it to the hash, so strings,
            // comments and numbers are skipped.
            let n_bytes = match first {
                b'\'' => {
                    let mut is_escaped = false;
                    let end = rest.iter().position(|byte| {
                        let ends = !is_escaped && *byte == b'\'';
                        is_escaped = !is_escaped && *byte == b'\\';
                        ends
                    });
                    end.map_or(sql.len(), |it| it + 2)
                }
                b'/' if rest.starts_with(b"*") && !rest.starts_with(b"*!") => {
                    rest.windows(2).position(|it| it == b"*/").map_or(sql.len(), |it| it + 3)
                }
                b'0'..=b'9' => word(),
                // Lists of any length have one shape.
                b' ' | b',' | b'(' | b')' | b'.' => 1,
                _ => {
                    let n_bytes = word().max(1);
                    shape = shape.with(&sql[..n_bytes]);
                    n_bytes
                }
            };

            sql = &sql[n_bytes..];
        }

        shape
    }

    /// FNV-1a.
    fn with(self, bytes: &[u8]) -> Self {
        Self(
            bytes
                .iter()
                .chain(b" ")
                .fold(self.0, |hash, it| (hash ^ u64::from(*it)).wrapping_mul(0x100_0000_01b3)),
        )
    }
}

impl Sampler {
    /// Counts one call. If it is chosen, `record` gets the number of calls that it stands for. If
    /// `record` returns false, the next call is chosen instead.
    pub fn on_call(&mut self, shape: Shape, record: impl FnOnce(u64) -> bool) {
        if self.0.len() >= MAX_SHAPES {
            self.0.clear();
        }

        let calls = self.0.entry(shape).or_default();
        calls.n_pending += 1;
        if calls.n_pending * PRECISION > calls.n_recorded && record(calls.n_pending) {
            calls.n_recorded += std::mem::take(&mut calls.n_pending);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(sql: &str) -> Shape {
        Shape::of(b"shop", &Settings::default(), sql.as_bytes())
    }

    #[test]
    fn a_shape_ignores_values_and_comments_but_no_name() {
        let plain = shape("SELECT a FROM t1 WHERE b IN (1) AND c = ''");
        let long =
            r"/* trace=af3 */ SELECT a FROM t1 WHERE b IN (2.5, 0xff, 'x\\') AND c = 'it\'s'";
        assert_eq!(shape(long), plain);
        assert_ne!(shape("SELECT a FROM t2 WHERE b IN (1) AND c = ''"), plain);
        assert_ne!(shape("SELECT a FROM t1 WHERE b IN (1) AND c < ''"), plain);

        for end in 0..long.find("AND").unwrap() {
            assert_ne!(shape(&long[..end]), plain);
        }
    }

    #[test]
    fn few_samples_count_nearly_all_calls_and_miss_no_rare_statement() {
        let mut sampler = Sampler::default();
        let mut weights = Vec::new();
        let mut record = |n_calls| {
            weights.push(n_calls);
            true
        };

        (0..100_000).for_each(|_| sampler.on_call(Shape(1), &mut record));
        sampler.on_call(Shape(2), |_| false);
        sampler.on_call(Shape(2), &mut record);
        assert_eq!(weights.pop(), Some(2));
        assert!(weights.len() < 1_000 && (99_000..=100_000).contains(&weights.iter().sum::<u64>()));
    }
}
