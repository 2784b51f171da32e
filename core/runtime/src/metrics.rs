//! The metrics a process offers at `/metrics`. Names are the original DM's (prefix `dm_`), each
//! crate registers its own; the process's own (`process_*`) come from the kernel.
//!
//! The text is Prometheus's classic form (0.0.4) and a metric has the very name it was registered
//! with: DM's counters do not all end in `_total`, and dashboards ask for them by name.

use std::{
    fmt, fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use prometheus_client::{encoding::text, registry::Registry};
use tokio::time::Instant;

use crate::tls::CertificateSource;

/// The content type of `/metrics`.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The kernel counts a process's time in these (Linux's USER_HZ, the same on every architecture).
const TICKS_PER_SECOND: f64 = 100.0;
/// The CPU usage is averaged over at least this time.
const CPU_SPAN: Duration = Duration::from_secs(10);

/// Shared by the parts of a process that register metrics and by the HTTP handler that prints them.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    /// Metrics of libraries that DM shows under their own names.
    of_tools: Arc<Mutex<Registry>>,
    started: SystemTime,
    certificates: CertificateSource,
    /// The length of the last text. A worker with hundreds of subtasks has tens of megabytes, which
    /// a growing buffer would copy several times.
    last_size_bytes: Arc<AtomicUsize>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    pub fn new() -> Self {
        Self {
            registry: Arc::new(Mutex::new(Registry::with_prefix("dm"))),
            of_tools: Arc::default(),
            started: SystemTime::now(),
            certificates: CertificateSource::default(),
            last_size_bytes: Arc::default(),
        }
    }

    /// Also shows when these certificates expire.
    pub fn with_certificates(certificates: CertificateSource) -> Self {
        Self { certificates, ..Self::new() }
    }

    /// Registers metrics; called once per part at its start.
    pub fn register(&self, add: impl FnOnce(&mut Registry)) {
        add(&mut self.registry.lock());
    }

    /// As [`register`](Self::register), without the prefix.
    pub fn register_of_tools(&self, add: impl FnOnce(&mut Registry)) {
        add(&mut self.of_tools.lock());
    }

    /// The text of `/metrics`.
    pub fn render(&self) -> String {
        let expected_bytes = self.last_size_bytes.load(Ordering::Relaxed);
        let mut out = ClassicText::with_capacity(expected_bytes + expected_bytes / 8);
        for registry in [&self.registry, &self.of_tools] {
            let registry = registry.lock();
            if let Err(error) = text::encode_registry(&mut out, &registry) {
                return format!("# cannot encode metrics: {error}\n");
            }
        }

        let mut text = out.text;
        self.process(&mut text);
        self.last_size_bytes.store(text.len(), Ordering::Relaxed);

        text
    }

    fn process(&self, text: &mut String) {
        let mut put = |name: &str, kind: &str, help: &str, value: f64| {
            text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n"));
        };
        let started = self.started.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        put("process_start_time_seconds", "gauge", "When the process began, since 1970.", started);
        put(
            "process_cpu_seconds_total",
            "counter",
            "CPU time used, user and system.",
            cpu_time().as_secs_f64(),
        );

        if let Some(bytes) = resident_bytes() {
            put("process_resident_memory_bytes", "gauge", "Memory in RAM.", bytes);
        }
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            put("process_open_fds", "gauge", "Open file descriptors.", files.count() as f64);
        }

        let certificates = self.certificates.current();
        if let Some((expiry, warning)) =
            certificates.first_expiry().zip(certificates.first_warning())
        {
            put(
                "dm_certificate_expiry_time_seconds",
                "gauge",
                "When the first certificate in use expires, since 1970. Only with TLS.",
                expiry as f64,
            );
            put(
                "dm_certificate_warning_time_seconds",
                "gauge",
                "When the warning about a certificate's expiry begins, since 1970. Only with TLS.",
                warning as f64,
            );
        }
    }
}

/// How busy this process is, in percent of one CPU: DM's `cpu_usage` of masters and workers.
#[derive(Debug)]
pub struct CpuUsage {
    span: Mutex<SampleSpan>,
}

#[derive(Debug)]
struct SampleSpan {
    since: Instant,
    used: Duration,
    percent: f64,
}

impl Default for CpuUsage {
    fn default() -> Self {
        Self {
            span: Mutex::new(SampleSpan { since: Instant::now(), used: cpu_time(), percent: 0.0 }),
        }
    }
}

impl CpuUsage {
    /// The average over the last complete interval of at least 10 s; before the first one ends, the
    /// average since the start.
    pub fn percent(&self) -> f64 {
        let mut span = self.span.lock();
        let took = span.since.elapsed();
        let used = cpu_time();
        let percent =
            used.saturating_sub(span.used).as_secs_f64() / took.as_secs_f64().max(0.001) * 100.0;
        if took >= CPU_SPAN {
            *span = SampleSpan { since: Instant::now(), used, percent };
        } else if span.percent == 0.0 {
            return percent;
        }

        span.percent
    }
}

/// CPU time of this process, user and system; zero where the kernel does not report it.
pub fn cpu_time() -> Duration {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The second field, the program's name in parentheses, may contain any character. After it,
    // `utime` and `stime` (fields 14 and 15 in proc(5)) have the indexes 11 and 12.
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks =
        |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok()).unwrap_or(0.0);

    Duration::from_secs_f64((ticks(11) + ticks(12)) / TICKS_PER_SECOND)
}

fn resident_bytes() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024.0)
}

/// Converts OpenMetrics text to the classic format while it is written: counters lose the suffix
/// that was added to their names.
struct ClassicText {
    text: String,
    line_start: usize,
    /// The name of the metric whose lines are being written, if it is a counter.
    counter: Option<String>,
}

impl ClassicText {
    const SUFFIX: &str = "_total";

    fn with_capacity(size_bytes: usize) -> Self {
        Self { text: String::with_capacity(size_bytes), line_start: 0, counter: None }
    }

    fn end_line(&mut self) {
        let line = &self.text[self.line_start..];
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            self.counter = declared.strip_suffix(" counter\n").map(str::to_owned);
        } else if let Some(name) = &self.counter
            && line.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with(Self::SUFFIX))
        {
            let name_end = self.line_start + name.len();
            self.text.replace_range(name_end..name_end + Self::SUFFIX.len(), "");
        }

        self.line_start = self.text.len();
    }
}

impl fmt::Write for ClassicText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        for piece in part.split_inclusive('\n') {
            self.text.push_str(piece);
            if piece.ends_with('\n') {
                self.end_line();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

    use super::*;

    #[test]
    fn metrics_have_the_names_they_were_registered_with() {
        let metrics = Metrics::new();
        metrics.register(|registry| {
            let errors = Counter::<u64>::default();
            let jobs = Counter::<u64>::default();
            errors.inc();
            registry.register("syncer_exit_with_error_count", "exits", errors);
            registry.register("syncer_added_jobs_total", "jobs", jobs);
            registry.register("lag", "lag", Gauge::<i64>::default());
        });

        metrics.register_of_tools(|registry| {
            registry.register("tool_rows", "rows", Gauge::<i64>::default())
        });

        let text = metrics.render();
        for line in [
            "# TYPE dm_syncer_exit_with_error_count counter",
            "dm_syncer_exit_with_error_count 1",
            "# TYPE dm_syncer_added_jobs_total counter",
            "dm_syncer_added_jobs_total 0",
            "dm_lag 0",
            "tool_rows 0",
            "# TYPE process_cpu_seconds_total counter",
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in:\n{text}");
        }

        assert!(!text.contains("_total_total") && !text.contains("EOF"), "{text}");
    }
}
