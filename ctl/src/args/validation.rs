//! The arguments of `validation`. The comments are what `--help` prints.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum ValidationSubcommand {
    /// Shows the progress and the verdict of each source
    #[command(after_help = "Examples:\n  dmctl validation status shop")]
    Status(ValidationStatusArgs),
    /// Prints the result of every table and one verdict, for an audit
    ///
    /// With --strict-exit, the exit code is 1 unless the verdict is `valid`.
    #[command(after_help = "Examples:\n  dmctl validation report shop\n  \
                            dmctl validation report shop --html shop.html")]
    Report(ReportArgs),
    /// Starts or resumes validation, or changes its mode
    #[command(after_help = "Examples:\n  dmctl validation start shop\n  \
                            dmctl validation start shop --again")]
    Start(StartValidationArgs),
    /// Stops validation and keeps its results; replication continues
    #[command(after_help = "Examples:\n  dmctl validation stop shop")]
    Stop(TaskChoice),
    /// Changes the budget, or sets a cutover position
    #[command(after_help = "Examples:\n  dmctl validation update shop --budget 100%")]
    Update(UpdateValidationArgs),
    /// Lists the rows that differ, with their values
    #[command(after_help = "Examples:\n  dmctl validation show-error shop")]
    ShowError(ShowErrorArgs),
    /// Makes rows of the target equal to the source's while replication continues
    #[command(after_help = "Examples:\n  dmctl validation repair shop --all --dry-run\n  \
                            dmctl validation repair shop 7 8")]
    Repair(RepairArgs),
    /// Accepts a difference, also when it is found again
    #[command(after_help = "Examples:\n  dmctl validation ignore-error shop 7")]
    IgnoreError(DifferenceChoice),
    /// Declares a difference resolved; all rows are compared again, which may reopen it
    #[command(after_help = "Examples:\n  dmctl validation resolve-error shop 7")]
    ResolveError(DifferenceChoice),
    /// Deletes the record of a difference; if it was unresolved, all rows are compared again
    #[command(after_help = "Examples:\n  dmctl validation clear-error shop --all")]
    ClearError(DifferenceChoice),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct TaskChoice {
    /// Task name, or the path of its task file
    pub(crate) task: Option<String>,
    /// Act on all tasks that replicate
    #[arg(long)]
    pub(crate) all_task: bool,
}

#[derive(Debug, Args)]
pub(crate) struct StartValidationArgs {
    #[command(flatten)]
    pub(crate) which: TaskChoice,
    /// `full` compares changes and all rows repeatedly, `fast` only changes, `once` all rows once
    #[arg(long, value_parser = ["full", "fast", "once"])]
    pub(crate) mode: Option<String>,
    /// Discard the results, and compare all rows again
    #[arg(long)]
    pub(crate) again: bool,
    /// For compatibility: selects mode `full`, which covers the changes since any time
    #[arg(long)]
    pub(crate) start_time: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateValidationArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// The share of time during which validation may work, from 1% to 100%
    #[arg(long, required_unless_present_any = ["cutover_binlog_pos", "cutover_binlog_gtid"])]
    pub(crate) budget: Option<String>,
    /// A position that the status shows until it is validated, e.g. '(mysql-bin.000001, 1234)'
    #[arg(long)]
    pub(crate) cutover_binlog_pos: Option<String>,
    /// A GTID set that the status shows until it is validated
    #[arg(long)]
    pub(crate) cutover_binlog_gtid: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ValidationStatusArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// List only the tables that can be validated (`running`), or those that cannot (`stopped`)
    #[arg(long, ignore_case = true)]
    pub(crate) table_stage: Option<TableStageFilter>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum TableStageFilter {
    Running,
    Stopped,
}

#[derive(Debug, Args)]
pub(crate) struct ShowErrorArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// Which differences to list
    #[arg(long, default_value = "unprocessed")]
    pub(crate) error: DifferenceFilter,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum DifferenceFilter {
    All,
    Ignored,
    Unprocessed,
}

#[derive(Debug, Args)]
pub(crate) struct DifferenceChoice {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// ID of the difference, as in show-error
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(crate) id: Option<u64>,
    /// Act on all differences
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RepairArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// IDs of the differences, as in show-error
    #[arg(
        required_unless_present_any = ["all", "dry_run", "delete_leftovers"],
        conflicts_with = "all"
    )]
    pub(crate) ids: Vec<u64>,
    /// Repair all open differences
    #[arg(long)]
    pub(crate) all: bool,
    /// Delete every row that no source table has from these target tables, in which a DROP or
    /// TRUNCATE has left rows; as schema.table, with wildcards
    #[arg(long, value_name = "TABLES", value_delimiter = ',', conflicts_with_all = ["all", "ids"])]
    pub(crate) delete_leftovers: Vec<String>,
    /// In a reverse task, consent to deleting or overwriting the rows that the command has shown
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    pub(crate) lose: Vec<String>,
    /// Show the key, action and columns of each repair, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// Also write the report to this file, as a printable HTML page
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}
