//! The commands and their arguments, as the original DM names them. The comments are what `--help`
//! prints.

pub(crate) mod access;
pub(crate) mod concealed;
pub(crate) mod cutover;
pub(crate) mod migrate;
pub(crate) mod prepare;
pub(crate) mod statements;
pub(crate) mod throttle;
pub(crate) mod validation;

use std::{io::IsTerminal, path::PathBuf, time::Duration};

use clap::{ArgMatches, Args, Command, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum CtlCommand {
    /// Runs the precheck and starts a task, or continues it from its checkpoint
    #[command(after_help = "Examples:\n  \
                            dmctl start-task --print-sample-config > task.yaml\n  \
                            dmctl start-task task.yaml")]
    StartTask(StartTask),
    /// Removes a task from the cluster; its data and checkpoint stay in the target
    #[command(after_help = "Examples:\n  dmctl stop-task shop")]
    StopTask(StopTask),
    /// Pauses a task, or all tasks of a source
    #[command(after_help = "Examples:\n  dmctl pause-task shop\n  dmctl pause-task -s mysql-01")]
    PauseTask(TaskArgs),
    /// Resumes a task that was paused by an error or by pause-task
    #[command(after_help = "Examples:\n  dmctl resume-task shop")]
    ResumeTask(TaskArgs),
    /// Shows the key and values of a row that the target has refused
    #[command(after_help = "Examples:\n  dmctl show-refused-row shop")]
    ShowRefusedRow {
        /// Task name, or the path of its task file
        task: String,
    },
    /// Runs the precheck of a task file without starting the task
    #[command(after_help = "Examples:\n  dmctl check-task task.yaml")]
    CheckTask(CheckTask),
    /// `config task update` as DM 1.0 spelled it
    #[command(hide = true)]
    UpdateTask(UpdateTaskArgs),
    /// Shows the progress, replication lag and errors of tasks
    #[command(after_help = "Examples:\n  dmctl query-status\n  dmctl query-status shop --watch")]
    QueryStatus(QueryStatus),
    /// Explains why a task is slow, and what to do
    #[command(after_help = "Examples:\n  dmctl explain\n  dmctl explain shop -s mysql-01")]
    Explain {
        /// Task name, or the path of its task file [default: all tasks]
        task: Option<String>,
    },
    /// Shows or changes the rate limits of a task, which keeps running
    #[command(after_help = "Examples:\n  dmctl throttle shop\n  dmctl throttle shop \
                            --copy-bytes-per-second 20MiB --max-threads-running 16\n  \
                            dmctl throttle shop -s mysql-01 --replication-rows-per-second 0")]
    Throttle {
        /// Task name, or the path of its task file
        task: String,
        #[command(flatten)]
        limits: Box<throttle::ThrottleFlags>,
    },
    /// Creates, updates, removes or lists sources
    #[command(after_help = "Examples:\n  \
                            dmctl operate-source --print-sample-config > source.yaml\n  \
                            dmctl operate-source create source.yaml\n  \
                            dmctl operate-source show\n  \
                            dmctl operate-source stop mysql-01")]
    OperateSource(OperateSource),
    /// Lists the masters and workers
    #[command(after_help = "Examples:\n  dmctl list-member\n  dmctl list-member --why")]
    ListMember(ListMember),
    /// Removes a stopped master or worker from the cluster
    #[command(after_help = "Examples:\n  dmctl offline-member --worker --name worker-2")]
    OfflineMember(OfflineMember),
    /// Shows, updates, exports or imports configurations
    #[command(subcommand)]
    Config(Config),
    /// Skips or replaces a DDL statement of the binlog
    #[command(subcommand)]
    Binlog(BinlogSubcommand),
    /// Shows or changes the table definitions used to decode the binlog
    #[command(subcommand)]
    BinlogSchema(BinlogSchema),
    /// `binlog-schema` as DM 2.0 spelled it
    #[command(hide = true)]
    OperateSchema(OperateSchema),
    /// Lists or resolves the shard DDL locks of merged tables
    #[command(after_help = "Examples:\n  dmctl shard-ddl-lock shop")]
    ShardDdlLock(ShardDdlLock),
    /// `shard-ddl-lock` as DM 2.0 spelled it
    #[command(hide = true)]
    ShowDdlLocks(ShowLocks),
    /// `shard-ddl-lock unlock` as DM 2.0 spelled it
    #[command(hide = true)]
    UnlockDdlLock(UnlockArgs),
    /// Suspends, resumes or copies one table while the others replicate
    #[command(subcommand)]
    Table(TableSubcommand),
    /// Compares source and target while the task runs, and repairs rows that differ
    #[command(subcommand)]
    Validation(validation::ValidationSubcommand),
    /// Finds the application's statements that the target refuses, answers differently or runs
    /// without an index
    #[command(after_help = "Examples:\n  dmctl check-statements shop\n  \
                            dmctl check-statements shop --log general.log")]
    CheckStatements(statements::StatementsArgs),
    /// Tries the live traffic of dm-proxy in the target, and reports errors and slower queries;
    /// changes nothing
    #[command(
        after_help = "Examples:\n  dmctl mirror shop\n  dmctl mirror shop --for 1h --percent 10"
    )]
    Mirror(statements::MirrorArgs),
    /// Manages the roles of tokens and certificates
    #[command(subcommand)]
    Access(access::AccessSubcommand),
    /// Shows who has changed something or exported secrets, newest first
    #[command(after_help = "Examples:\n  dmctl audit\n  dmctl audit shop --search denied")]
    Audit(access::AuditArgs),
    /// Encrypts a password for a source or task file
    #[command(after_help = "Examples:\n  dmctl encrypt\n  dmctl encrypt < password.txt")]
    Encrypt {
        /// The password; omit it to type it, which keeps it out of the shell history
        plaintext: Option<String>,
    },
    /// Excludes a master from leadership, or admits it again
    #[command(subcommand)]
    OperateLeader(OperateLeader),
    /// Moves all sources off a worker, and assigns it no new ones
    #[command(after_help = "Examples:\n  dmctl drain-worker worker-2\n  \
                            dmctl drain-worker worker-2 --cancel")]
    DrainWorker {
        /// Name of the worker, as in list-member
        name: String,
        /// Allow sources on the worker again
        #[arg(long)]
        cancel: bool,
    },
    /// Moves a source and its subtasks to another worker
    #[command(after_help = "Examples:\n  dmctl transfer-source mysql-01 worker-2")]
    TransferSource {
        /// ID of the source
        source_id: String,
        /// Name of the worker that takes over
        worker: String,
    },
    /// Enables the relay log of a source: a copy of its binlog that all its tasks read
    #[command(after_help = "Examples:\n  dmctl start-relay -s mysql-01")]
    StartRelay {
        /// Ignored: the source's worker writes the relay log
        workers: Vec<String>,
    },
    /// Disables the relay log of a source, and keeps its files
    #[command(after_help = "Examples:\n  dmctl stop-relay -s mysql-01")]
    StopRelay {
        /// Ignored: the source's worker writes the relay log
        workers: Vec<String>,
    },
    /// Stops writing the relay log; tasks read newer events from the source
    #[command(after_help = "Examples:\n  dmctl pause-relay -s mysql-01")]
    PauseRelay,
    /// Continues writing a paused or failed relay log
    #[command(after_help = "Examples:\n  dmctl resume-relay -s mysql-01")]
    ResumeRelay,
    /// Deletes old relay log files, unless a task or its validator needs them
    #[command(after_help = "Examples:\n  dmctl purge-relay -s mysql-01 -f mysql-bin.000123")]
    PurgeRelay {
        /// The oldest file to keep
        #[arg(short, long)]
        filename: String,
        /// The subdirectory of that file, if it is not the newest
        #[arg(long)]
        sub_dir: Option<String>,
    },
    /// Distributes the sources evenly across the workers
    #[command(after_help = "Examples:\n  dmctl rebalance now")]
    Rebalance {
        /// `on` or `off` switches automatic rebalancing; `now` rebalances once
        operation: String,
    },
    /// Makes another master the leader, and checks that replication continues
    #[command(after_help = "Examples:\n  dmctl transfer-leader\n  dmctl transfer-leader master-2")]
    TransferLeader(TransferLeader),
    /// Saves the cluster's metadata to a file for `dm-master restore`
    #[command(after_help = "Examples:\n  dmctl backup --output dm.backup")]
    Backup(BackupArgs),
    /// Archives the status, metrics and logs of all members, without secrets or row values
    #[command(after_help = "Examples:\n  dmctl support-bundle\n  dmctl support-bundle --output \
                            incident.tar.gz --log-file dm-worker.log")]
    SupportBundle {
        /// The archive to create [default: dm-support-TIME.tar.gz]
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Also redact and include the end of these logs, for members that are down or have
        /// restarted
        #[arg(long, value_name = "FILE", num_args = 1..)]
        log_file: Vec<PathBuf>,
    },
    /// Creates the application's accounts, views and routines in the target, or updates them
    Prepare(Box<prepare::PrepareArgs>),
    /// Moves the application to the target without losing a write, and starts reverse replication
    Cutover(Box<cutover::CutoverArgs>),
    /// Moves the application back to the former source, by the best method that is possible now
    Rollback(Box<cutover::RollbackArgs>),
    /// Prints a shell completion script
    #[command(after_help = "Examples:\n  dmctl completion bash > /etc/bash_completion.d/dmctl")]
    Completion {
        /// The shell that will load the script
        shell: clap_complete::Shell,
    },
    /// Writes a man page for each command
    #[command(after_help = "Examples:\n  dmctl man /usr/local/share/man/man1")]
    Man {
        /// Directory for the pages; it is created if necessary
        folder: PathBuf,
    },
    /// `binlog skip|replace|revert` as DM 2.0 spelled it
    #[command(hide = true)]
    HandleError(HandleError),
    /// `config …` as DM 2.0 spelled it
    #[command(hide = true)]
    GetConfig(GetConfig),
    /// `config task` as DM 2.0 spelled it
    #[command(hide = true)]
    GetTaskConfig(GetTaskConfig),
    /// Copies and replicates databases, given only their URLs
    ///
    /// Without --master-addr it runs a dm-master and a dm-worker of its own, which other dmctl
    /// commands on this machine use by default. After an interruption, the same command resumes the
    /// migration.
    Migrate(Box<migrate::MigrateArgs>),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum OperateLeader {
    /// Makes a master step down and stay out of leader elections
    #[command(after_help = "Examples:\n  dmctl operate-leader evict master-1")]
    Evict {
        /// Name of the master [default: the one that receives the request]
        name: Option<String>,
    },
    /// Allows an evicted master to become the leader again
    #[command(after_help = "Examples:\n  dmctl operate-leader cancel-evict master-1")]
    CancelEvict {
        /// Name of the master [default: the one that receives the request]
        name: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct StartTask {
    /// Delete the task's checkpoint in the target and start from the beginning
    #[arg(long)]
    pub(crate) remove_meta: bool,
    /// Replicate from the first binlog event at or after this time, e.g. '2021-10-21 00:01:00'
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) start_time: String,
    /// Continue from a checkpoint that another DM cluster has written; stop the task there first
    #[arg(long)]
    pub(crate) take_over: bool,
    /// When taking over from the original DM: replay events after its checkpoint even in merged and
    /// keyless tables
    #[arg(long)]
    pub(crate) accept_replay: bool,
    /// When taking over an unfinished load of the original DM: empty the target tables and copy
    /// them again
    #[arg(long)]
    pub(crate) discard_load: bool,
    /// Print a commented task file
    #[arg(short = 'p', long)]
    pub(crate) print_sample_config: bool,
    /// Path of the task file
    #[arg(required_unless_present = "print_sample_config")]
    pub(crate) config_file: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TaskArgs {
    /// Without a task name: number of tasks to process concurrently
    #[arg(long, default_value_t = 5)]
    pub(crate) batch_size: usize,
    /// First fence whoever owns the task in the target, such as a restored copy of this cluster
    #[arg(long)]
    pub(crate) take_over: bool,
    /// Task name, or the path of its task file [default: all tasks of the source in -s]
    pub(crate) task: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StopTask {
    #[command(flatten)]
    pub(crate) which: TaskArgs,
    /// Remove the task even if the target is unreachable, so that its writers cannot be fenced
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CheckTask {
    /// Maximum number of errors to show
    #[arg(short = 'e', long = "error", default_value_t = 10)]
    pub(crate) errors: i64,
    /// Maximum number of warnings to show
    #[arg(short = 'w', long = "warn", default_value_t = 10)]
    pub(crate) warns: i64,
    /// When taking over from the original DM: replay events after its checkpoint even in merged and
    /// keyless tables
    #[arg(long)]
    pub(crate) accept_replay: bool,
    /// When taking over an unfinished load of the original DM: empty the target tables and copy
    /// them again
    #[arg(long)]
    pub(crate) discard_load: bool,
    /// Replicate from the first binlog event at or after this time, e.g. '2021-10-21 00:01:00'
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) start_time: String,
    /// Path of the task file
    pub(crate) config_file: String,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateTaskArgs {
    /// Show what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Path of the task file
    pub(crate) config_file: String,
}

#[derive(Debug, Args)]
pub(crate) struct QueryStatus {
    /// Task name, or the path of its task file [default: all tasks]
    pub(crate) task: Option<String>,
    /// Print all details, as JSON
    #[arg(long)]
    pub(crate) more: bool,
    /// Refresh every second until Ctrl-C
    #[arg(short = 'w', long)]
    pub(crate) watch: bool,
}

#[derive(Debug, Args)]
pub(crate) struct OperateSource {
    /// `create`, `update`, `stop` (remove from the cluster) or `show`
    pub(crate) operation: Option<String>,
    /// Paths of source files; `stop` also accepts source IDs
    pub(crate) arguments: Vec<String>,
    /// With `create`: bind the source to this worker
    #[arg(short = 'w', long, default_value = "", hide_default_value = true)]
    pub(crate) worker: String,
    /// Print a commented source file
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
    /// List the leader only
    #[arg(short = 'l', long)]
    pub(crate) leader: bool,
    /// List the masters only
    #[arg(short = 'm', long)]
    pub(crate) master: bool,
    /// List the workers only
    #[arg(short = 'w', long)]
    pub(crate) worker: bool,
    /// List the proxies only
    #[arg(long)]
    pub(crate) proxy: bool,
    /// List only the members with these names, comma separated
    #[arg(short = 'n', long, value_delimiter = ',')]
    pub(crate) name: Vec<String>,
    /// Explain why each source is bound to its worker
    #[arg(long)]
    pub(crate) why: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TransferLeader {
    /// Name of the master, as in list-member [default: a healthy follower]
    pub(crate) name: Option<String>,
    /// Also hand over to an unhealthy master, or during a cutover, which may be undone
    #[arg(long)]
    pub(crate) force: bool,
    /// How long to wait for the workers and their reports, at most 5m [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = cutover::positive_duration)]
    pub(crate) timeout: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct OfflineMember {
    /// The member is a master
    #[arg(short = 'm', long)]
    pub(crate) master: bool,
    /// The member is a worker
    #[arg(short = 'w', long)]
    pub(crate) worker: bool,
    /// The member is a silent dm-proxy; make sure first that its process is dead
    #[arg(long, conflicts_with_all = ["master", "worker"])]
    pub(crate) proxy: bool,
    /// Name of the member, as in list-member
    #[arg(short = 'n', long)]
    pub(crate) name: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Shows or updates the configuration of a task
    #[command(after_help = "Examples:\n  dmctl config task shop\n  \
                            dmctl config task update task.yaml --dry-run")]
    Task(ConfigArgs),
    /// Shows or updates the configuration of a source
    #[command(after_help = "Examples:\n  dmctl config source mysql-01\n  \
                            dmctl config source update source.yaml")]
    Source(ConfigArgs),
    /// Shows the effective settings of a master
    #[command(after_help = "Examples:\n  dmctl config master master-1")]
    Master(ConfigArgs),
    /// Shows the effective settings of a worker
    #[command(after_help = "Examples:\n  dmctl config worker worker-1")]
    Worker(ConfigArgs),
    /// Shows a task template of the OpenAPI
    #[command(after_help = "Examples:\n  dmctl config task-template shop")]
    TaskTemplate(ConfigArgs),
    /// Writes all source and task files, with their passwords, to a directory
    #[command(after_help = "Examples:\n  dmctl config export --path configs")]
    Export(ConfigFolder),
    /// Creates the sources and starts the tasks of an exported directory
    #[command(after_help = "Examples:\n  dmctl config import --path configs")]
    Import(ConfigFolder),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Args)]
pub(crate) struct ConfigFolder {
    /// Directory with the subdirectories `sources` and `tasks`
    #[arg(short = 'p', long, short_alias = 'd', alias = "dir", default_value = "configs")]
    pub(crate) path: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Name of the task, source or member; or `update`, to change a task or source
    pub(crate) name: Option<String>,
    /// With `update`: path of the new task or source file
    pub(crate) file: Option<String>,
    /// With `task update`: show what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Write the configuration to this file instead of printing it
    #[arg(short = 'p', long)]
    pub(crate) path: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BinlogSubcommand {
    /// Skips the DDL statement that failed, or the one at --binlog-pos
    #[command(after_help = "Examples:\n  \
                            dmctl binlog skip shop\n  \
                            dmctl binlog skip shop -s mysql-01 --binlog-pos mysql-bin.000003:1234")]
    Skip(BinlogArgs),
    /// Executes other statements instead of the DDL statement
    #[command(after_help = "Examples:\n  \
                            dmctl binlog replace shop 'ALTER TABLE shop.orders ADD note TEXT'")]
    Replace(BinlogArgs),
    /// Cancels a pending skip, replace or inject
    #[command(
        after_help = "Examples:\n  dmctl binlog revert shop --binlog-pos mysql-bin.000003:1234"
    )]
    Revert(BinlogArgs),
    /// Executes additional statements before the DDL statement
    #[command(after_help = "Examples:\n  \
                            dmctl binlog inject shop 'ALTER TABLE shop.orders DROP INDEX by_note'")]
    Inject(BinlogArgs),
    /// Lists the pending operations, or those from --binlog-pos on
    #[command(after_help = "Examples:\n  dmctl binlog list shop")]
    List(BinlogArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BinlogArgs {
    /// Binlog position of the statement, as file:offset [default: that of the current error]
    #[arg(short = 'b', long, default_value = "", hide_default_value = true)]
    pub(crate) binlog_pos: String,
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// For replace and inject: DDL statements with qualified table names, separated by `;`
    pub(crate) sqls: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BinlogSchema {
    /// Shows a stored table definition, or lists the databases or tables that have one
    #[command(after_help = "Examples:\n  dmctl binlog-schema list shop shop orders -s mysql-01")]
    List {
        /// Task name, or the path of its task file
        task: String,
        /// Name of the database in the source
        database: Option<String>,
        /// Name of the table in the source
        table: Option<String>,
    },
    /// Sets the definition for a table's next row events; the task must be paused
    #[command(after_help = "Examples:\n  dmctl binlog-schema update shop shop orders -s mysql-01 \
                            --from-source")]
    Update {
        /// Task name, or the path of its task file
        task: String,
        /// Name of the database in the source
        database: String,
        /// Name of the table in the source
        table: String,
        #[command(flatten)]
        table_def: NewTableDef,
    },
    /// Deletes a stored definition, so that it is read from the source; the task must be paused
    #[command(after_help = "Examples:\n  dmctl binlog-schema delete shop shop orders -s mysql-01")]
    Delete {
        /// Task name, or the path of its task file
        task: String,
        /// Name of the database in the source
        database: String,
        /// Name of the table in the source
        table: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NewTableDef {
    /// Path of a file with the CREATE TABLE statement
    pub(crate) file: Option<String>,
    /// Use the current definition of the source table
    #[arg(long)]
    pub(crate) from_source: bool,
    /// Use the current definition of the target table
    #[arg(long)]
    pub(crate) from_target: bool,
    /// Accepted for compatibility: the definition is always stored
    #[arg(long = "flush")]
    _flush: bool,
    /// Accepted for compatibility: the shard DDL lock is always updated
    #[arg(long = "sync")]
    _sync: bool,
}

#[derive(Debug, Args)]
pub(crate) struct OperateSchema {
    /// get, set or remove
    pub(crate) operation: String,
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// Name of the database in the source
    #[arg(short = 'd', long)]
    pub(crate) database: String,
    /// Name of the table in the source
    #[arg(short = 't', long)]
    pub(crate) table: String,
    #[command(flatten)]
    pub(crate) table_def: NewTableDef,
}

#[derive(Debug, Args)]
pub(crate) struct HandleError {
    /// Binlog position of the statement, as file:offset [default: that of the current error]
    #[arg(short = 'b', long, default_value = "", hide_default_value = true)]
    pub(crate) binlog_pos: String,
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// skip, replace or revert
    pub(crate) operation: String,
    /// For replace and inject: DDL statements with qualified table names, separated by `;`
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
    /// Resolves a lock manually; try it with --dry-run first
    #[command(after_help = "Examples:\n  dmctl shard-ddl-lock unlock 'shop-`shop`.`orders`' \
                            --action exec --dry-run")]
    Unlock(UnlockArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ShowLocks {
    /// Task name, or the path of its task file [default: all tasks]
    pub(crate) task: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct UnlockArgs {
    /// ID of the lock as shard-ddl-lock prints it, in single quotes
    pub(crate) lock_id: String,
    /// What to do with the DDL [default: exec in pessimistic mode, otherwise skip for a named
    /// shard]
    #[arg(short = 'a', long)]
    pub(crate) action: Option<UnlockAction>,
    /// With -s and -t: the database of one shard
    #[arg(short = 'd', long)]
    pub(crate) database: Option<String>,
    /// With -s and -d: the table of one shard
    #[arg(short = 't', long)]
    pub(crate) table: Option<String>,
    /// Stop waiting for a source (-s) or shard (-s, -d, -t) that will never run the DDL
    #[arg(long)]
    pub(crate) gone: bool,
    /// Release all shards without executing the DDL or marking any shard `NeedsCopy`
    #[arg(short = 'f', long)]
    pub(crate) force_remove: bool,
    /// Allow dropping columns or rows in the target, including those of other shards
    #[arg(long)]
    pub(crate) drop_data: bool,
    /// Refuse unless a shard of this source has reached the DDL
    #[arg(short = 'o', long)]
    pub(crate) owner: Option<String>,
    /// Show what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum UnlockAction {
    /// Alter the target now; shards whose rows no longer fit are marked `NeedsCopy`
    Exec,
    /// Execute nothing, because you have altered the target manually
    Skip,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TableSubcommand {
    /// Stops replicating a table
    #[command(after_help = "Examples:\n  dmctl table suspend shop shop.orders")]
    Suspend(TableArgs),
    /// Lets a suspended table catch up from its binlog position
    #[command(after_help = "Examples:\n  dmctl table resume shop shop.orders")]
    Resume(TableArgs),
    /// Replaces a table's rows in the target by a new copy, then replicates it
    #[command(after_help = "Examples:\n  dmctl table copy shop shop.orders --dry-run")]
    Copy(TableCopyArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TableCopyArgs {
    #[command(flatten)]
    pub(crate) table: TableArgs,
    /// In a reverse task, consent to losing the rows that the command has shown
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    pub(crate) lose: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TableArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// Name of the table in the source; without -s, on every source that has it
    #[arg(value_name = "SCHEMA.TABLE")]
    pub(crate) table: String,
    /// Show what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// Path of the backup file; an existing file is replaced
    #[arg(short = 'o', long)]
    pub(crate) output: PathBuf,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Output {
    /// Output format [default: table on a terminal, otherwise json]
    #[arg(long = "output", env = "DMCTL_OUTPUT", hide_env_values = true)]
    format: Option<OutputFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    Table,
    Json,
}

impl Output {
    /// The commands that never print JSON.
    const TEXT_ONLY: [&str; 4] = ["migrate", "encrypt", "completion", "man"];

    /// Adds the option to a command and its subcommands. It cannot be global, because
    /// `backup --output` names a file; such a command gets it as `--format`.
    pub(crate) fn add_to(command: Command) -> Command {
        let has_it = command.get_arguments().any(|it| it.get_id() == "format");
        if has_it || Self::TEXT_ONLY.contains(&command.get_name()) {
            return command;
        }

        let command = command.mut_subcommands(Self::add_to);
        if command.is_subcommand_required_set() {
            return command;
        }

        let is_taken = command.get_arguments().any(|it| it.get_long() == Some("output"));
        Self::augment_args(command)
            .mut_arg("format", |option| if is_taken { option.long("format") } else { option })
    }

    /// The option's value in the innermost command.
    pub(crate) fn of(matches: &ArgMatches) -> Self {
        match matches.subcommand() {
            Some((_, inner)) => Self::of(inner),
            None => Self { format: matches.try_get_one("format").ok().flatten().copied() },
        }
    }

    /// Whether the user has asked for JSON, rather than getting DM's output by default.
    pub(crate) fn is_explicit_json(&self) -> bool {
        self.format == Some(OutputFormat::Json)
    }

    pub(crate) fn is_table(&self) -> bool {
        self.format
            .map_or_else(|| std::io::stdout().is_terminal(), |format| format == OutputFormat::Table)
    }
}
