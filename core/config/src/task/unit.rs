//! The task file's settings for each unit of a migration, with their defaults: dump and load
//! (reading and writing the full copy), sync (binlog replication), and validation. The keys are
//! those of the original DM ("DM" below). Values are checked here; what depends on the task or the
//! source is checked where both are known.

use std::time::Duration;

use dm_ddl::Condition;
use serde::{Deserialize, Serialize};

use super::{
    choices::{
        DeferIndexes, ImportMode, Necessity, OnDuplicate, OnDuplicatePhysical, ValidationMode,
    },
    extra_args::{Compression, ExtraArgs},
    raw,
};
use crate::{Error, duration::GoDuration, size, storage::Address};

/// How the full copy reads the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpOptions {
    /// Connections that read in parallel.
    pub threads: u32,
    pub chunk_filesize_bytes: u64,
    /// Bytes of one INSERT; 0: the unit's own choice.
    pub statement_size_bytes: u64,
    /// Rows of one chunk.
    pub rows: u64,
    /// The longest time for which the copy keeps one read view open. Never zero.
    #[serde(default = "default_view_age")]
    pub max_view_age: Duration,
    /// By how many entries InnoDB's history list may grow while one read view is open. Never zero.
    #[serde(default = "default_history_growth")]
    pub max_history_growth: u64,
    /// Appended to every SELECT; empty: nothing.
    pub condition: String,
    pub skip_tz_utc: bool,
    pub extra_args: String,
    /// Not executed; empty is refused when the task dumps.
    pub mydumper_path: String,
}

/// How `task-mode: dump` writes its files. Each thread holds one file in memory, so the number of
/// threads and the file size are capped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileOptions {
    pub n_threads: usize,
    /// Before compression.
    pub file_bytes: usize,
    pub statement_bytes: usize,
    pub compression: Compression,
}

impl DumpOptions {
    /// The settings for `task-mode: dump`. Flags in `extra-args` override keys.
    pub fn files(&self) -> FileOptions {
        let extra = ExtraArgs::parse(&self.extra_args).unwrap_or_default();
        let size = |n_bytes: u64, default: usize| {
            if n_bytes == 0 { default } else { n_bytes.clamp(1 << 10, 256 << 20) as usize }
        };

        FileOptions {
            n_threads: extra.threads.unwrap_or(self.threads).clamp(1, 16) as usize,
            file_bytes: size(extra.file_bytes.unwrap_or(self.chunk_filesize_bytes), 256 << 20),
            statement_bytes: size(self.statement_size_bytes, 1_000_000),
            compression: extra.compression,
        }
    }

    /// The condition for the rows that are copied: `--where` of `extra-args`, else `where`.
    pub fn row_condition(&self) -> Option<String> {
        let given = ExtraArgs::parse(&self.extra_args).ok().and_then(|extra| extra.filter);
        Some(given.as_deref().unwrap_or(&self.condition).trim().to_owned())
            .filter(|text| !text.is_empty())
    }

    /// [`Self::row_condition`] in the form that a query may contain.
    ///
    /// # Errors
    /// None for the options of a parsed task file.
    pub fn filter(&self) -> Result<Option<Condition>, Error> {
        let Some(text) = self.row_condition() else { return Ok(None) };
        Condition::parse(&text).map(Some).map_err(|expected| Error::Value {
            key: "where",
            text,
            expected,
        })
    }
}

/// How the full copy writes the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadOptions {
    /// Connections that write in parallel. Without `has_pool_size`, it is only the default that
    /// DM's interfaces show.
    pub pool_size: u32,
    /// The task names the number of writers. Otherwise the copy chooses it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_pool_size: bool,
    /// May contain credentials: show [`Self::address`] instead.
    pub dir: String,
    pub sorting_dir_physical: String,
    pub escape_backslash: bool,
    pub import_mode: ImportMode,
    pub on_duplicate_logical: OnDuplicate,
    /// The task sets that key, even if to its default, and so accepts a target that has rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_on_duplicate: bool,
    pub defer_indexes: DeferIndexes,
    pub on_duplicate_physical: OnDuplicatePhysical,
    pub disk_quota_physical_bytes: u64,
    pub checksum_physical: Necessity,
    pub analyze: Necessity,
    /// 0: the engine's default.
    pub range_concurrency: u32,
    pub compress_kv_pairs: String,
    pub pd_addr: String,
}

/// How replication runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncOptions {
    /// Appliers that write in parallel.
    pub worker_count: u32,
    /// Row changes per downstream transaction.
    pub batch: u32,
    pub queue_size: u32,
    pub checkpoint_flush_interval: Duration,
    pub compact: bool,
    pub multiple_rows: bool,
    pub safe_mode: bool,
    /// How long safe mode stays on after an incremental task starts or resumes. Zero unless the
    /// file has the key: DM needs its default of 60 s only because it repeats changes.
    pub safe_mode_duration: Duration,
    /// Each row change gets its own statement, in the source's order within its batch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub row_by_row: bool,
}

/// How rows are compared while replication runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidateOptions {
    pub mode: ValidationMode,
    /// The share of time during which the validator may work, from 1 to 100. `None` leaves it to
    /// the validator.
    pub budget_percent: Option<u32>,
    /// Rows that only the target has are no difference (`extra-rows: ignore`).
    pub ignores_extra_rows: bool,
    /// Chunks that are compared in parallel.
    pub worker_count: u32,
    /// The pause between two passes.
    pub validate_interval: Duration,
    /// Keys in one query.
    pub batch_query_size: u32,
}

impl DumpOptions {
    /// `threads` is the instance's `mydumper-thread`.
    pub(crate) fn check(raw: raw::Dump, threads: Option<u32>) -> Result<Self, Error> {
        let filesize = non_empty(raw.chunk_filesize).unwrap_or_else(|| "64".to_owned());
        let extra = raw
            .extra_args
            .as_deref()
            .and_then(|text| ExtraArgs::parse(text).ok())
            .unwrap_or_default();
        let options = Self {
            threads: positive(threads).or(positive(raw.threads)).unwrap_or(4),
            chunk_filesize_bytes: size::parse_mebibytes(&filesize)
                .ok_or(Error::ChunkFilesize { text: filesize })?,
            statement_size_bytes: extra.statement_bytes.or(raw.statement_size).unwrap_or(0),
            rows: raw.rows.filter(|rows| *rows > 0).unwrap_or(200_000),
            max_view_age: one_of(raw.max_view_age, default_view_age(), positive_duration).map_err(
                |text| Error::Value {
                    key: "max-view-age",
                    text,
                    expected: "a positive duration such as \"10m\"",
                },
            )?,
            max_history_growth: Some(raw.max_history_growth.unwrap_or_else(default_history_growth))
                .filter(|it| *it > 0)
                .ok_or_else(|| Error::Value {
                    key: "max-history-growth",
                    text: "0".to_owned(),
                    expected: "a positive integer",
                })?,
            condition: raw.condition.unwrap_or_default(),
            skip_tz_utc: raw.skip_tz_utc.unwrap_or(true),
            extra_args: raw.extra_args.unwrap_or_default(),
            mydumper_path: raw.mydumper_path.unwrap_or_else(|| "./bin/mydumper".to_owned()),
        };

        options.filter()?;
        Ok(options)
    }
}

impl LoadOptions {
    /// Where the dump is.
    ///
    /// # Errors
    /// None for the options of a parsed task file.
    pub fn address(&self) -> Result<Address, Error> {
        Address::parse(&self.dir)
    }

    /// `threads` is the instance's `loader-thread`.
    pub(crate) fn check(raw: raw::Load, threads: Option<u32>) -> Result<Self, Error> {
        let dir = non_empty(raw.dir).unwrap_or_else(|| "./dumped_data".to_owned());
        let address = Address::parse(&dir)?;
        let mode =
            non_empty(raw.import_mode).unwrap_or_else(|| "logical".to_owned()).to_lowercase();
        let import_mode = match mode.as_str() {
            "loader" if is_s3(&dir) => return Err(Error::LoadDirS3 { dir: address.to_string() }),
            "sql" | "loader" => ImportMode::Logical,
            other => ImportMode::parse(other).ok_or(Error::ImportMode { text: mode.clone() })?,
        };

        let on_duplicate = non_empty(raw.on_duplicate_logical).or(non_empty(raw.on_duplicate));
        let quota = non_empty(raw.disk_quota_physical).unwrap_or_else(|| "0".to_owned());
        let compress_kv_pairs = raw.compress_kv_pairs.unwrap_or_default();
        if !matches!(compress_kv_pairs.as_str(), "" | "gzip" | "gz") {
            return Err(Error::Value {
                key: "compress-kv-pairs",
                text: compress_kv_pairs,
                expected: "`gzip` or `gz`",
            });
        }

        let sorting_dir_physical = raw.sorting_dir_physical.unwrap_or_default();
        let pool_size = positive(threads).or(positive(raw.pool_size));

        Ok(Self {
            pool_size: pool_size.unwrap_or(16),
            has_pool_size: pool_size.is_some(),
            dir,
            sorting_dir_physical,
            escape_backslash: raw.escape_backslash.unwrap_or(true),
            import_mode,
            has_on_duplicate: on_duplicate.is_some(),
            on_duplicate_logical: one_of(on_duplicate, OnDuplicate::Auto, OnDuplicate::parse)
                .map_err(|text| Error::OnDuplicate { text })?,
            defer_indexes: one_of(raw.defer_indexes, DeferIndexes::Auto, DeferIndexes::parse)
                .map_err(|text| Error::Value {
                    key: "defer-indexes",
                    text,
                    expected: "`auto`, `always` or `never`",
                })?,
            on_duplicate_physical: one_of(
                raw.on_duplicate_physical,
                OnDuplicatePhysical::None,
                OnDuplicatePhysical::parse,
            )
            .map_err(|text| Error::OnDuplicatePhysical { text })?,
            disk_quota_physical_bytes: size::parse(&quota).ok_or(Error::Value {
                key: "disk-quota-physical",
                text: quota,
                expected: "a size",
            })?,
            checksum_physical: one_of(raw.checksum_physical, Necessity::Required, Necessity::parse)
                .map_err(|text| Error::Checksum { text })?,
            analyze: one_of(raw.analyze, Necessity::Optional, Necessity::parse)
                .map_err(|text| Error::Analyze { text })?,
            range_concurrency: raw.range_concurrency.unwrap_or(0),
            compress_kv_pairs,
            pd_addr: raw.pd_addr.unwrap_or_default(),
        })
    }
}

impl SyncOptions {
    /// `threads` is the instance's `syncer-thread`.
    pub(crate) fn check(raw: raw::Sync, threads: Option<u32>) -> Result<Self, Error> {
        let safe_mode = raw.safe_mode.unwrap_or(false);
        let safe_mode_duration = match non_empty(raw.safe_mode_duration) {
            Some(text) => Some(GoDuration::parse(&text).ok_or(Error::SafeModeDuration { text })?.0),
            None => None,
        };
        if safe_mode && safe_mode_duration == Some(Duration::ZERO) {
            return Err(Error::SafeModeConflict {});
        }

        let interval_s = positive(raw.checkpoint_flush_interval).unwrap_or(30);

        Ok(Self {
            worker_count: positive(threads).or(positive(raw.worker_count)).unwrap_or(16),
            batch: positive(raw.batch).unwrap_or(100),
            queue_size: positive(raw.queue_size).unwrap_or(1024),
            checkpoint_flush_interval: Duration::from_secs(u64::from(interval_s)),
            compact: raw.compact.unwrap_or(false),
            multiple_rows: raw.multiple_rows.unwrap_or(false),
            safe_mode,
            safe_mode_duration: safe_mode_duration.unwrap_or_default(),
            row_by_row: raw.row_by_row.unwrap_or(false),
        })
    }
}

impl ValidateOptions {
    /// `default` is the mode if the section has none.
    pub(crate) fn check(raw: raw::Validate, default: ValidationMode) -> Result<Self, Error> {
        // These keys have no effect, but a file that DM refuses is refused here too.
        duration("check-interval", raw.check_interval, 0)?;
        duration("row-error-delay", raw.row_error_delay, 0)?;
        duration("meta-flush-interval", raw.meta_flush_interval, 0)?;
        one_of(raw.max_pending_row_size, 0, size::parse).map_err(|text| Error::Value {
            key: "max-pending-row-size",
            text,
            expected: "a size",
        })?;

        let is_ignore =
            |text: &str| matches!(text, "report" | "ignore").then_some(text == "ignore");

        Ok(Self {
            mode: one_of(raw.mode, default, ValidationMode::parse)
                .map_err(|text| Error::ValidationMode { text })?,
            budget_percent: one_of(raw.budget, None, |text| Self::parse_budget(text).map(Some))
                .map_err(|text| Error::Value {
                    key: "budget",
                    text,
                    expected: "a percentage from 1% to 100%",
                })?,
            ignores_extra_rows: one_of(raw.extra_rows, false, is_ignore).map_err(|text| {
                Error::Value { key: "extra-rows", text, expected: "`report` or `ignore`" }
            })?,
            worker_count: positive(raw.worker_count).unwrap_or(4),
            validate_interval: duration("validate-interval", raw.validate_interval, 10)?,
            batch_query_size: positive(raw.batch_query_size).unwrap_or(1000),
        })
    }

    /// Parses `20%` or `20`. `None` unless it is between 1 and 100.
    pub fn parse_budget(text: &str) -> Option<u32> {
        text.strip_suffix('%')
            .unwrap_or(text)
            .parse()
            .ok()
            .filter(|percent| (1..=100).contains(percent))
    }
}

/// True for `s3://…`.
pub(crate) fn is_s3(dir: &str) -> bool {
    dir.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("s3://"))
}

fn default_view_age() -> Duration {
    Duration::from_secs(600)
}

fn default_history_growth() -> u64 {
    1_000_000
}

pub(super) fn positive_duration(text: &str) -> Option<Duration> {
    GoDuration::parse(text).map(Duration::from).filter(|it| !it.is_zero())
}

fn duration(key: &'static str, text: Option<String>, default_s: u64) -> Result<Duration, Error> {
    match non_empty(text) {
        None => Ok(Duration::from_secs(default_s)),
        Some(text) => match GoDuration::parse(&text) {
            Some(duration) => Ok(duration.0),
            None => Err(Error::Value { key, text, expected: "a duration such as \"30s\"" }),
        },
    }
}

/// Parses the value of an optional key. An absent or empty value gives `default`. The error is the
/// text that `parse` has refused, for the message.
fn one_of<T>(text: Option<String>, default: T, parse: fn(&str) -> Option<T>) -> Result<T, String> {
    match non_empty(text) {
        None => Ok(default),
        Some(text) => parse(&text).ok_or(text),
    }
}

pub(crate) fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// DM treats 0 as "not set".
fn positive(number: Option<u32>) -> Option<u32> {
    number.filter(|number| *number > 0)
}
