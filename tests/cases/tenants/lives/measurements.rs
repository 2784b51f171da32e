//! What the masters, the workers and DM's tables in the target need over time. All of it is read
//! from outside: from `/proc`, the masters' data folders and the target.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{Server, cluster::Cluster, process::memory_kib};
use mysql_async::prelude::Queryable;

/// The table, in the cluster's folder. Each sample rewrites it, so it can be read during a run.
pub(super) const FILE: &str = "measurements.txt";

/// Even, so that a column ends in the middle of the run.
const N_COLUMNS: u64 = 8;

/// Each of DM's tables, and an expression for the bytes in one of its rows.
const ROW_SIZES: &str = "SELECT table_name, \
    GROUP_CONCAT('COALESCE(LENGTH(`', column_name, '`), 0)' SEPARATOR ' + ') \
    FROM information_schema.columns WHERE table_schema = 'dm_meta' GROUP BY table_name";

#[derive(Default)]
pub(super) struct Measurements {
    /// By what is measured, and by the process or table.
    series: BTreeMap<(&'static str, String), Vec<Sample>>,
    /// The time of the newest samples.
    second: u64,
}

struct Sample {
    second: u64,
    value: u64,
}

impl Measurements {
    /// Adds a sample to every series. All processes must be running.
    pub(super) async fn take(
        &mut self,
        elapsed: Duration,
        cluster: &mut Cluster,
        target: &Server,
    ) -> Result<()> {
        self.second = elapsed.as_secs();
        self.measure_processes(cluster)?;
        self.measure_tables(target).await?;
        Ok(fs::write(cluster.folder().join(FILE), self.to_table())?)
    }

    fn measure_processes(&mut self, cluster: &mut Cluster) -> Result<()> {
        for name in [cluster.master_names(), cluster.worker_names()].concat() {
            let pid = cluster.process(&name)?.pid();
            let memory = memory_kib(pid).with_context(|| format!("{name} has exited"))?;
            self.add("memory, KiB", &name, memory);

            for (what, folder) in [("file descriptors", "fd"), ("threads", "task")] {
                let n_entries = fs::read_dir(format!("/proc/{pid}/{folder}"))?.count();
                self.add(what, &name, n_entries as u64);
            }
        }

        for name in cluster.master_names() {
            let folder = cluster.folder().join(format!("{name}.data"));
            self.add("Raft folder, KiB", &name, size_bytes(&folder) / 1024);
        }
        Ok(())
    }

    async fn measure_tables(&mut self, target: &Server) -> Result<()> {
        let mut conn = target.connect().await?;
        let row_sizes: Vec<(String, String)> = conn.query(ROW_SIZES).await?;

        for (table, row_size) in row_sizes {
            let sql = format!("SELECT COUNT(*), COALESCE(SUM({row_size}), 0) FROM dm_meta.{table}");
            let sums: Option<(u64, u64)> = conn.query_first(sql).await?;
            let (n_rows, n_bytes) = sums.context("no sums")?;
            self.add("table, rows", &table, n_rows);
            self.add("table, bytes", &table, n_bytes);
        }
        Ok(conn.disconnect().await?)
    }

    fn add(&mut self, what: &'static str, subject: &str, value: u64) {
        let sample = Sample { second: self.second, value };
        self.series.entry((what, subject.to_owned())).or_default().push(sample);
    }

    /// A Markdown table with the median of each column's time. The growth is the last column minus
    /// the one that ends in the middle. Tables that were always empty are left out.
    fn to_table(&self) -> String {
        let minutes = (1..=N_COLUMNS)
            .map(|n_columns| (self.second * n_columns) as f64 / (N_COLUMNS * 60) as f64);
        let headings: String = minutes.map(|minute| format!(" {minute:.1} |")).collect();
        let mut lines = vec![
            format!("| Median until minute |{headings} Growth in the second half |"),
            format!("|---|{}--:|", "--:|".repeat(N_COLUMNS as usize)),
        ];

        for ((what, subject), samples) in &self.series {
            if samples.iter().all(|sample| sample.value == 0) {
                continue;
            }

            let mut cells = format!("| {what}: {subject} |");
            for column_idx in 0..N_COLUMNS {
                match self.median(samples, column_idx) {
                    Some(median) => cells += &format!(" {median} |"),
                    None => cells += " |",
                }
            }

            let middle = self.median(samples, N_COLUMNS / 2 - 1);
            lines.push(match middle.zip(self.median(samples, N_COLUMNS - 1)) {
                Some((middle, last)) => format!("{cells} {:+} |", last as i64 - middle as i64),
                None => format!("{cells} |"),
            });
        }
        lines.join("\n")
    }

    fn median(&self, samples: &[Sample], column_idx: u64) -> Option<u64> {
        let mut values: Vec<u64> = samples
            .iter()
            .filter(|sample| sample.second * N_COLUMNS / (self.second + 1) == column_idx)
            .map(|sample| sample.value)
            .collect();
        values.sort_unstable();
        values.get(values.len() / 2).copied()
    }
}

/// The length of a file, or of all files below a folder. RocksDB may delete a file meanwhile, which
/// then counts as empty.
fn size_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_bytes(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |metadata| metadata.len()),
    }
}
