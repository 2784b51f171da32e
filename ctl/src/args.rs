//! The commands and their arguments, as DM names them. The comments are what `--help` prints.

use std::{io::IsTerminal, path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use dm_config::duration::GoDuration;

#[derive(Debug, Subcommand)]
pub(crate) enum CtlCommand {
    /// Starts a task as defined in the configuration file
    StartTask(StartTask),
    /// Stops a specified task or all tasks bound to a source
    StopTask(StopTask),
    /// Pauses a specified running task or all running tasks bound to a source
    PauseTask(TaskArgs),
    /// Resumes a specified paused task or all paused tasks bound to a source
    ResumeTask(TaskArgs),
    /// Checks the configuration file of the task
    CheckTask(CheckTask),
    /// `config task update` as DM 1.0 spelled it
    #[command(hide = true)]
    UpdateTask(UpdateTaskArgs),
    /// Queries task status
    QueryStatus(QueryStatus),
    /// `create`/`update`/`stop`/`show` upstream MySQL/MariaDB source
    OperateSource(OperateSource),
    /// Lists member information
    ListMember(ListMember),
    /// Offlines member which has been closed
    OfflineMember(OfflineMember),
    /// Manages config operations
    #[command(subcommand)]
    Config(Config),
    /// Manages or shows binlog operations
    #[command(subcommand)]
    Binlog(BinlogSubcommand),
    /// Shows or changes the table definitions by which the binlog is decoded
    #[command(subcommand)]
    BinlogSchema(BinlogSchema),
    /// `binlog-schema` as DM 2.0 spelled it
    #[command(hide = true)]
    OperateSchema(OperateSchema),
    /// Lists the DDLs of merged tables that wait, or ends such a wait
    ShardDdlLock(ShardDdlLock),
    /// `shard-ddl-lock` as DM 2.0 spelled it
    #[command(hide = true)]
    ShowDdlLocks(ShowLocks),
    /// `shard-ddl-lock unlock` as DM 2.0 spelled it
    #[command(hide = true)]
    UnlockDdlLock(UnlockArgs),
    /// Suspends, resumes or copies one table while the others go on
    #[command(subcommand)]
    Table(TableSubcommand),
    /// Encrypts plaintext to ciphertext
    Encrypt {
        /// Default: one line of standard input, which keeps it out of the process list and the shell's history
        plaintext: Option<String>,
    },
    /// `evict`/`cancel-evict` the leader
    #[command(subcommand)]
    OperateLeader(OperateLeader),
    /// Empties a worker, one source after the other, and keeps it empty until `--cancel`
    DrainWorker {
        name: String,
        /// it may get sources again
        #[arg(long)]
        cancel: bool,
    },
    /// Moves a source to another worker, which goes on where the old one has ended
    TransferSource { source_id: String, worker: String },
    /// Evens out the workers' loads: `on` and `off` for all time to come, `now` at once
    Rebalance {
        /// on, off or now
        operation: String,
    },
    /// Makes another master the leader and prints how long writes stood still
    TransferLeader { name: String },
    /// Writes everything the masters agree on into one file, for `dm-master restore`
    Backup(BackupArgs),
    /// Checks that the application can move to the target, prepares the target and pauses the task
    Cutover(Cutover),
    /// Prints the script that completes commands and options in a shell
    Completion { shell: clap_complete::Shell },
    /// Writes a man page for each command into a folder
    Man { folder: PathBuf },
    /// `binlog skip|replace|revert` as DM 2.0 spelled it
    #[command(hide = true)]
    HandleError(HandleError),
    /// `config …` as DM 2.0 spelled it
    #[command(hide = true)]
    GetConfig(GetConfig),
    /// `config task` as DM 2.0 spelled it
    #[command(hide = true)]
    GetTaskConfig(GetTaskConfig),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum OperateLeader {
    /// A master gives up leading and does not stand for election until `cancel-evict`
    Evict {
        /// which master; the one that is asked when it is left out
        name: Option<String>,
    },
    /// It may lead again
    CancelEvict { name: Option<String> },
}

#[derive(Debug, Args)]
pub(crate) struct StartTask {
    /// whether to remove task's meta data
    #[arg(long)]
    pub(crate) remove_meta: bool,
    /// the binlog time to start at, e.g. '2021-10-21 00:01:00'
    #[arg(long, default_value = "")]
    pub(crate) start_time: String,
    /// start above rows that another cluster left in the target's meta schema
    #[arg(long)]
    pub(crate) take_over: bool,
    /// for a task of DM: repeat the changes after its checkpoint also in merged tables and in tables without a key
    #[arg(long)]
    pub(crate) accept_replay: bool,
    /// for a task that DM has not got past its load: delete all rows of its target tables, and copy them again
    #[arg(long)]
    pub(crate) discard_load: bool,
    pub(crate) config_file: String,
}

#[derive(Debug, Args)]
pub(crate) struct TaskArgs {
    /// how many tasks of one source are operated on at a time
    #[arg(long, default_value_t = 5)]
    pub(crate) batch_size: usize,
    /// task name or task file; without it all tasks of the one source given by -s
    pub(crate) task: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StopTask {
    #[command(flatten)]
    pub(crate) which: TaskArgs,
    /// removes the task although its target cannot be asked whether anybody still writes there: for a target that is gone for good
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CheckTask {
    /// max count of errors to display
    #[arg(short = 'e', long = "error", default_value_t = 10)]
    pub(crate) errors: i64,
    /// max count of warns to display
    #[arg(short = 'w', long = "warn", default_value_t = 10)]
    pub(crate) warns: i64,
    #[command(flatten)]
    pub(crate) output: Output,
    /// for a task of DM: repeat the changes after its checkpoint also in merged tables and in tables without a key
    #[arg(long)]
    pub(crate) accept_replay: bool,
    /// for a task that DM has not got past its load: delete all rows of its target tables, and copy them again
    #[arg(long)]
    pub(crate) discard_load: bool,
    #[arg(long, default_value = "")]
    pub(crate) start_time: String,
    pub(crate) config_file: String,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateTaskArgs {
    /// tells what would change, and changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    pub(crate) config_file: String,
}

#[derive(Debug, Args)]
pub(crate) struct QueryStatus {
    /// task name or task file
    pub(crate) task: Option<String>,
    /// whether to print the detailed task information, which is always JSON
    #[arg(long)]
    pub(crate) more: bool,
    /// asks again every second, until Ctrl-C
    #[arg(short = 'w', long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct OperateSource {
    /// create, update, stop or show
    pub(crate) operation: Option<String>,
    /// source files, or source ids for stop; show takes files and -s
    pub(crate) arguments: Vec<String>,
    /// specify bound worker for created source
    #[arg(short = 'w', long, default_value = "")]
    pub(crate) worker: String,
    /// print sample config file of source
    #[arg(short = 'p', long)]
    pub(crate) print_sample_config: bool,
}

impl OperateSource {
    pub(crate) fn update(file: String) -> Self {
        let operation = Some("update".to_owned());
        Self { operation, arguments: vec![file], worker: String::new(), print_sample_config: false }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListMember {
    /// only to list leader information
    #[arg(short = 'l', long)]
    pub(crate) leader: bool,
    /// only to list master information
    #[arg(short = 'm', long)]
    pub(crate) master: bool,
    /// only to list worker information
    #[arg(short = 'w', long)]
    pub(crate) worker: bool,
    /// names to list; may be repeated or comma separated
    #[arg(short = 'n', long, value_delimiter = ',')]
    pub(crate) name: Vec<String>,
    /// where sources are, and why
    #[arg(long)]
    pub(crate) why: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct OfflineMember {
    /// to offline a master
    #[arg(short = 'm', long)]
    pub(crate) master: bool,
    /// to offline a worker
    #[arg(short = 'w', long)]
    pub(crate) worker: bool,
    /// specify member name for choosing
    #[arg(short = 'n', long)]
    pub(crate) name: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Shows the task configuration
    Task(ConfigArgs),
    /// Shows the source configuration
    Source(ConfigArgs),
    /// Shows the settings that a master runs with
    Master(ConfigArgs),
    /// Shows the settings that a worker runs with
    Worker(ConfigArgs),
    /// Shows a task template of the OpenAPI
    TaskTemplate(ConfigArgs),
    /// Writes the configurations of all sources and tasks into a directory
    Export(ConfigFolder),
    /// Creates the sources and starts the tasks of an exported directory
    Import(ConfigFolder),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Args)]
pub(crate) struct ConfigFolder {
    /// the directory
    #[arg(short = 'p', long, short_alias = 'd', alias = "dir", default_value = "configs")]
    pub(crate) path: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// whose configuration; `update` with a file changes it instead of showing it
    pub(crate) name: Option<String>,
    /// the file of `update`
    pub(crate) file: Option<String>,
    /// with `update`: tells what would change, and changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// write the config file to this path
    #[arg(short = 'p', long)]
    pub(crate) path: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BinlogSubcommand {
    /// Skips the current error event or a specific binlog position (binlog-pos) event
    Skip(BinlogArgs),
    /// Replaces the current error event or a specific binlog position (binlog-pos) with some ddls
    Replace(BinlogArgs),
    /// Reverts the current binlog operation or a specific binlog position (binlog-pos) operation
    Revert(BinlogArgs),
    /// Injects the current error event or a specific binlog position (binlog-pos) with some ddls
    Inject(BinlogArgs),
    /// Lists error handle command at binlog position (binlog-pos) or after binlog position (binlog-pos)
    List(BinlogArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BinlogArgs {
    /// position of the event, e.g. mysql-bin.000003:1234
    #[arg(short = 'b', long, default_value = "")]
    pub(crate) binlog_pos: String,
    pub(crate) task: String,
    /// statements, separated by `;`; quotes around them may be left out
    pub(crate) sqls: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BinlogSchema {
    /// Shows a table's definition; without a table or a database, the names that have one
    List { task: String, database: Option<String>, table: Option<String> },
    /// Sets the definition of a table's next rows; the task must be paused
    Update {
        task: String,
        database: String,
        table: String,
        #[command(flatten)]
        table_def: NewTableDef,
    },
    /// Forgets a table's definition, so that it is read from the source; the task must be paused
    Delete { task: String, database: String, table: String },
}

#[derive(Debug, Args)]
pub(crate) struct NewTableDef {
    /// a file with a CREATE TABLE statement
    pub(crate) file: Option<String>,
    /// take the definition that the source's table has now
    #[arg(long)]
    pub(crate) from_source: bool,
    /// take the definition that the target's table has now
    #[arg(long)]
    pub(crate) from_target: bool,
    /// has no effect: the table definition is always stored
    #[arg(long = "flush")]
    _flush: bool,
    /// has no effect: the shard-DDL lock always learns the definition
    #[arg(long = "sync")]
    _sync: bool,
}

#[derive(Debug, Args)]
pub(crate) struct OperateSchema {
    /// get, set or remove
    pub(crate) operation: String,
    pub(crate) task: String,
    #[arg(short = 'd', long)]
    pub(crate) database: String,
    #[arg(short = 't', long)]
    pub(crate) table: String,
    #[command(flatten)]
    pub(crate) table_def: NewTableDef,
}

#[derive(Debug, Args)]
pub(crate) struct HandleError {
    /// position of the event, e.g. mysql-bin.000003:1234
    #[arg(short = 'b', long, default_value = "")]
    pub(crate) binlog_pos: String,
    pub(crate) task: String,
    /// skip, replace or revert
    pub(crate) operation: String,
    /// statements, each may hold several separated by `;`
    pub(crate) sqls: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct GetConfig {
    /// task, source, master or worker
    pub(crate) kind: String,
    #[command(flatten)]
    pub(crate) which: GetTaskConfig,
}

#[derive(Debug, Args)]
pub(crate) struct GetTaskConfig {
    pub(crate) name: String,
    /// write the config to this file
    #[arg(short = 'f', long)]
    pub(crate) file: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ShardDdlLock {
    #[command(subcommand)]
    pub(crate) command: Option<LockCommand>,
    #[command(flatten)]
    pub(crate) show: ShowLocks,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LockCommand {
    /// Ends the wait of a lock; try it with --dry-run first
    Unlock(UnlockArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ShowLocks {
    /// task name or task file
    pub(crate) task: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct UnlockArgs {
    /// as `shard-ddl-lock` prints it, in single quotes
    pub(crate) lock_id: String,
    /// what happens to the DDL [default: exec in the pessimistic mode, else skip for a named shard]
    #[arg(short = 'a', long)]
    pub(crate) action: Option<UnlockAction>,
    /// with -s and -t: the database of one shard
    #[arg(short = 'd', long)]
    pub(crate) database: Option<String>,
    /// with -s and -d: the table of one shard
    #[arg(short = 't', long)]
    pub(crate) table: Option<String>,
    /// the source (-s) or the shard (-s, -d, -t) will not come; nobody waits for it any more
    #[arg(long)]
    pub(crate) gone: bool,
    /// lets all shards go on; nothing is executed, and no shard is marked `NeedsCopy`
    #[arg(short = 'f', long)]
    pub(crate) force_remove: bool,
    /// allows the target to drop columns or rows as a result, also those of other shards
    #[arg(long)]
    pub(crate) drop_data: bool,
    /// refuses unless a shard of this source has come; the lock itself chooses who executes
    #[arg(short = 'o', long)]
    pub(crate) owner: Option<String>,
    /// tells what would happen, and changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum UnlockAction {
    /// change the target now; shards whose rows would not fit are marked `NeedsCopy`
    Exec,
    /// execute nothing, because you have changed the target by hand
    Skip,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TableSubcommand {
    /// Stops the replication of a table
    Suspend(TableArgs),
    /// Lets a suspended table catch up from where it has stopped
    Resume(TableArgs),
    /// Copies a table again, and then replicates it
    Copy(TableArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TableArgs {
    /// task name or task file
    pub(crate) task: String,
    /// its name in the source; without -s, on every source that has it
    #[arg(value_name = "SCHEMA.TABLE")]
    pub(crate) table: String,
    /// tells what would happen, and changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// where the backup goes; a file that is there is replaced
    #[arg(short = 'o', long)]
    pub(crate) output: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Cutover {
    /// task name or task file
    pub(crate) task: String,
    /// runs all checks and changes nothing; the application may go on writing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// goes on although some tables were not compared
    #[arg(long)]
    pub(crate) accept_incomplete: bool,
    /// target tables that are not compared, e.g. 'shop.log_*'; may be repeated or comma separated
    #[arg(long, value_delimiter = ',', value_name = "SCHEMA.TABLE")]
    pub(crate) skip: Vec<String>,
    /// how long nobody must have written to the source's tables
    #[arg(long, default_value = "5s", value_parser = duration)]
    pub(crate) quiet_time: Duration,
    /// longest wait for the writes to end, and for the target to catch up [default: 10m, in a dry run 10s]
    #[arg(long, value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// how many tables are compared at a time
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) threads: u32,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct Output {
    /// how the answer is printed [default: table on a terminal, else json]
    #[arg(long = "output", env = "DMCTL_OUTPUT")]
    format: Option<OutputFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    Table,
    Json,
}

impl Output {
    pub(crate) fn is_table(&self) -> bool {
        self.format.map_or_else(|| std::io::stdout().is_terminal(), |format| format == OutputFormat::Table)
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    GoDuration::parse(text).map(|duration| duration.0).ok_or("expected a duration such as 30s or 10m")
}
