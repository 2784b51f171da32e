# The bodies of /api/v1, as OpenAPI 3.0 schemas. Requests are checked against them, and get their defaults from them.
# Names, types and defaults are those that clients of the original DM rely on. A `$ref` is the name of another entry.

ErrorWithMessage:
  description: A command has failed.
  type: object
  required: [error_msg, error_code]
  properties:
    error_msg: {type: string}
    error_code: {type: integer, description: "A code of the manual's error reference, or 0."}
RequestError:
  description: The request does not match this document, or a call of /apis/v1alpha1 did not reach its command.
  type: object
  required: [error]
  properties:
    error: {type: string}
    code: {type: integer, description: The gRPC status code; only in /apis/v1alpha1.}
    message: {type: string}
NameList: {type: array, items: {type: string}}
Port: {type: integer, minimum: 0, maximum: 65535}
Security:
  description: TLS for a database connection, in PEM. Leave certificate and key empty if the server does not ask for them.
  type: object
  nullable: true
  required: [ssl_ca_content, ssl_cert_content, ssl_key_content]
  properties:
    ssl_ca_content: {type: string}
    ssl_cert_content: {type: string}
    ssl_key_content: {type: string, description: Masked like a password.}
    cert_allowed_cn: {type: array, nullable: true, items: {type: string}}

# Sources
Source:
  type: object
  required: [source_name, host, port, user]
  properties:
    source_name: {type: string, example: s1}
    host: {type: string}
    port: {$ref: Port}
    user: {type: string}
    password: {type: string, nullable: true, description: "Responses show ******. An update with that value, or with none, keeps the password."}
    password_env: {type: string, description: "Instead of password: an environment variable of the masters and workers, within their allowed-password-env."}
    password_file: {type: string, description: "Instead of password: a file on the masters and workers, within their allowed-password-paths."}
    enable_cleartext_plugin: {type: boolean, description: Allows mysql_clear_password. Requires security.}
    accept_invoker_functions: {type: boolean, description: Accepts that functions of other users can run with this account on MariaDB.}
    accept_unencrypted_tables: {type: boolean, description: Accepts that a target does not encrypt the tables that a source encrypts.}
    ssl_mode: {type: string, description: "DISABLED, PREFERRED (the default) or REQUIRED, as in a source file."}
    enable_gtid: {type: boolean, default: false}
    enable: {type: boolean, default: false, description: Must be true before this API starts a task on the source.}
    flavor: {type: string, description: mysql or mariadb; detected if omitted.}
    security: {$ref: Security}
    read_replica: {$ref: ReadReplica}
    purge: {$ref: Purge}
    relay_config: {$ref: RelayConfig}
    task_name_list: {$ref: NameList}
    status_list: {type: array, items: {$ref: SourceStatus}}
ReadReplica:
  description: A replica from which the copy reads rows, with the source's account. An update that omits it keeps it.
  type: object
  required: [host]
  properties:
    host: {type: string, description: An empty host removes the replica.}
    port: {$ref: Port}
    validate: {type: boolean, description: "Validation scans the replica, too."}
Purge:
  description: When unneeded relay log files are deleted. The units are seconds, hours and GiB.
  type: object
  properties:
    interval: {type: integer, format: int64, nullable: true, default: 3600}
    expires: {type: integer, format: int64, nullable: true, default: 0}
    remain_space: {type: integer, format: int64, nullable: true, default: 15}
RelayConfig:
  description: The relay keys of a source file. An update keeps those that it omits.
  type: object
  properties:
    enable_relay: {type: boolean}
    relay_binlog_name: {type: string, nullable: true}
    relay_binlog_gtid: {type: string, nullable: true}
    relay_dir: {type: string, nullable: true}
SourceStatus:
  type: object
  required: [source_name, worker_name]
  properties:
    source_name: {type: string}
    worker_name: {type: string, description: Empty if the source is not bound to a worker.}
    error_msg: {type: string}
    relay_status: {$ref: RelayStatus}
RelayStatus:
  type: object
  required: [master_binlog, master_binlog_gtid, relay_dir, relay_binlog_gtid, relay_catch_up_master, stage]
  properties:
    master_binlog: {type: string}
    master_binlog_gtid: {type: string}
    relay_dir: {type: string, description: The subdirectory that is being written.}
    relay_binlog_gtid: {type: string}
    relay_catch_up_master: {type: boolean}
    stage: {type: string}
CreateSourceRequest:
  type: object
  required: [source]
  properties: {source: {$ref: Source}, worker_name: {type: string}}
UpdateSourceRequest: {type: object, required: [source], properties: {source: {$ref: Source}}}
WorkerNameRequest: {type: object, required: [worker_name], properties: {worker_name: {type: string}}}
EnableRelayRequest:
  type: object
  properties:
    worker_name_list: {$ref: NameList}
    relay_binlog_name: {type: string, nullable: true}
    relay_binlog_gtid: {type: string, nullable: true}
    relay_dir: {type: string, nullable: true}
DisableRelayRequest: {type: object, properties: {worker_name_list: {$ref: NameList}}}
PurgeRelayRequest:
  type: object
  required: [relay_binlog_name]
  properties: {relay_binlog_name: {type: string}, relay_dir: {type: string, nullable: true}}

# Tasks
Task:
  type: object
  required: [name, task_mode, on_duplicate, target_config, table_migrate_rule, source_config]
  properties:
    name: {type: string, example: shop}
    task_mode: {type: string, enum: [all, full, incremental, dump, load], description: Mode dump writes to data_dir and ignores target_config. Mode load reads data_dir.}
    shard_mode: {type: string, enum: [pessimistic, optimistic]}
    strict_optimistic_shard_mode: {type: boolean, default: false}
    departed_shards: {type: string, enum: [delete, keep], description: departed-shards of a task file. An update without it keeps the stored value.}
    meta_schema: {type: string, default: dm-meta, description: The target database for checkpoints. A task file defaults to dm_meta.}
    timezone: {type: string}
    enhance_online_schema_change: {type: boolean, default: true, description: online-ddl of a task file.}
    on_duplicate:
      type: string
      enum: [replace, error, ignore]
      description: What the full copy does with a duplicate key. With replace, it still stops if two copied rows collide.
    target_config: {$ref: TaskTargetDataBase}
    binlog_filter_rule: {type: object, additionalProperties: {$ref: TaskBinLogFilterRule}}
    table_migrate_rule: {type: array, items: {$ref: TaskTableMigrateRule}, description: A source without rules migrates all its tables.}
    source_config: {$ref: TaskSourceConfig}
    ignore_checking_items: {$ref: NameList}
    throttle:
      type: object
      additionalProperties: {type: string}
      description: Keys of a task file's throttle section, except replicas. An update without this field keeps the stored limits.
    status_list: {type: array, items: {$ref: SubTaskStatus}}
    omitted_settings:
      type: array
      items: {type: string}
      description: Settings of the task file that this object cannot express. An object that has any cannot become a task.
TaskTargetDataBase:
  type: object
  required: [host, port, user]
  properties:
    host: {type: string}
    port: {$ref: Port}
    user: {type: string}
    password: {type: string, description: "Responses show ******. That value keeps the stored password if host, port, user and security are unchanged."}
    password_env: {type: string, description: "Instead of password: an environment variable of the masters and workers, within their allowed-password-env."}
    password_file: {type: string, description: "Instead of password: a file on the masters and workers, within their allowed-password-paths."}
    enable_cleartext_plugin: {type: boolean, description: Allows mysql_clear_password. Requires security.}
    accept_invoker_functions: {type: boolean, description: Accepts that functions of other users can run with this account on MariaDB.}
    accept_unencrypted_tables: {type: boolean, description: Accepts that a target does not encrypt the tables that a source encrypts.}
    ssl_mode: {type: string, description: "DISABLED, PREFERRED (the default) or REQUIRED, as in a source file."}
    security: {$ref: Security}
    session: {$ref: TaskTargetSession}
TaskTargetSession:
  type: object
  additionalProperties: false
  properties: {foreign_key_checks: {type: string, enum: ["0", "1"]}}
TaskBinLogFilterRule: {type: object, properties: {ignore_event: {$ref: NameList}, ignore_sql: {$ref: NameList}}}
TaskTableMigrateRule:
  type: object
  required: [source]
  properties:
    source: {$ref: TaskTableMigrateRuleSource}
    target: {$ref: TaskTableMigrateRuleTarget}
    binlog_filter_rule: {$ref: NameList}
TaskTableMigrateRuleSource:
  type: object
  required: [source_name, schema, table]
  properties:
    source_name: {type: string}
    schema: {type: string, description: A pattern for the database.}
    table: {type: string, description: "A pattern for the table. Empty selects the database, with all tables unless other rules name some."}
TaskTableMigrateRuleTarget: {type: object, properties: {schema: {type: string}, table: {type: string}}}
TaskSourceConfig:
  type: object
  required: [source_conf]
  properties:
    full_migrate_conf: {$ref: TaskFullMigrateConf}
    incr_migrate_conf: {$ref: TaskIncrMigrateConf}
    source_conf: {type: array, items: {$ref: TaskSourceConf}}
TaskFullMigrateConf:
  description: The full copy. It imports with SQL, so the fields from sorting_dir on have no effect.
  type: object
  properties:
    export_threads: {type: integer, minimum: 0, default: 4}
    import_threads: {type: integer, minimum: 0, default: 16}
    consistency: {type: string, description: "auto, flush, lock or none."}
    import_mode: {type: string, enum: [logical, physical, import-into], description: Only logical is supported.}
    on_duplicate_logical: {type: string, enum: [replace, error, ignore], description: Overrides on_duplicate; replace never stops.}
    data_dir: {type: string, description: The folder or S3 URL in the modes dump and load.}
    sorting_dir: {type: string}
    disk_quota: {type: string}
    checksum: {type: string, enum: [required, optional, "off"]}
    analyze: {type: string, enum: [required, optional, "off"]}
    range_concurrency: {type: integer, default: 0}
    compress-kv-pairs: {type: string}
    pd_addr: {type: string}
    security: {$ref: Security}
    on_duplicate_physical: {type: string, enum: [none, manual]}
TaskIncrMigrateConf:
  type: object
  properties:
    repl_threads: {type: integer, minimum: 0, default: 16}
    repl_batch: {type: integer, minimum: 0, default: 100}
    row_by_row: {type: boolean, description: Applies each row change with its own statement.}
    safe_mode: {type: boolean, default: false}
    safe_mode_duration: {type: string, description: "How long an incremental task uses safe mode after each start, such as 60s."}
TaskSourceConf:
  description: A source of the task. The position is where an incremental task starts.
  type: object
  required: [source_name]
  properties:
    source_name: {type: string}
    binlog_name: {type: string}
    binlog_pos: {type: integer, minimum: 0}
    binlog_gtid: {type: string}
    validator: {$ref: TaskValidator}
TaskValidator:
  description: An entry of validators in a task file. An update of a task without it keeps the stored one.
  type: object
  properties:
    mode: {type: string, enum: [full, once, fast, "none"]}
    budget: {type: string, example: "20%"}
    extra_rows: {type: string, enum: [report, ignore]}
    worker_count: {type: integer, minimum: 0}
    validate_interval: {type: string, example: "10s"}
    batch_query_size: {type: integer, minimum: 0}
TaskRequest: {type: object, required: [task], properties: {task: {$ref: Task}}}
OperateTaskResponse:
  type: object
  required: [task, check_result]
  properties: {task: {$ref: Task}, check_result: {type: string, description: The report of the precheck.}}
StartTaskRequest:
  type: object
  properties:
    remove_meta: {type: boolean, default: false, description: "Discards the checkpoints, so that the task starts from the beginning."}
    source_name_list: {$ref: NameList}
    start_time: {type: string, description: "Replicates from this time on, such as 2026-01-31 08:00:00."}
    safe_mode_time_duration: {type: string, description: Stored as safe_mode_duration of an incremental task.}
StopTaskRequest:
  type: object
  properties:
    source_name_list: {$ref: NameList}
    timeout_duration: {type: string, description: "Without effect, because a task can stop at any time without repeating changes."}
ConverterTaskRequest:
  description: One of the two forms. The file takes precedence.
  type: object
  properties: {task: {$ref: Task}, task_config_file: {type: string}}
ConverterTaskResponse:
  type: object
  required: [task, task_config_file]
  properties: {task: {$ref: Task}, task_config_file: {type: string}}
TaskTemplateRequest: {type: object, properties: {overwrite: {type: boolean, default: false}}}
TaskTemplateResponse:
  type: object
  required: [success_task_list, failed_task_list]
  properties:
    success_task_list: {$ref: NameList}
    failed_task_list: {type: array, items: {$ref: FailedTask}}
FailedTask:
  type: object
  required: [task_name, error_msg]
  properties: {task_name: {type: string}, error_msg: {type: string}}

# Status
TaskStage:
  description: Stopped means not started yet. Empty means that no worker reports.
  type: string
  enum: [Stopped, Running, Finished, Paused, ""]
SubTaskStatus:
  type: object
  required: [name, source_name, worker_name, stage, unit]
  properties:
    name: {type: string}
    source_name: {type: string}
    worker_name: {type: string}
    stage: {$ref: TaskStage}
    unit: {type: string}
    unresolved_ddl_lock_id: {type: string}
    dump_status: {$ref: DumpStatus}
    load_status: {$ref: LoadStatus}
    sync_status: {$ref: SyncStatus}
    error_msg: {type: string, description: "The subtask's error, or else those of its suspended tables."}
    state: {$ref: SubTaskState}
    source_delay: {$ref: SourceDelay}
SourceDelay:
  description: Not in DM. How far the source is behind its own primaries. Absent if it is no replica.
  type: object
  required: [state, seconds, lagging, summary, advice]
  properties:
    state: {type: string, description: "stopped, unknown, behind, not-checked, current or ignored."}
    seconds: {type: integer, format: int64, description: "Of the channel that is furthest behind; -1 if it is unknown."}
    lagging: {type: boolean, description: The state keeps the task from being caught up.}
    summary: {type: string}
    advice: {type: string}
SubTaskState:
  description: Not in DM. The state that dmctl and the console show.
  type: object
  required: [phase, condition, lag_seconds, caught_up, actor]
  properties:
    phase: {type: string, description: "What the subtask is doing, such as copying or replicating."}
    condition: {type: string, description: "The phase, or a more urgent problem, such as shard-ddl."}
    lag_seconds: {type: integer, format: int64, description: "Of the table that is furthest behind, or the source's delay if that is higher; -1 if it is unknown."}
    caught_up: {type: boolean}
    actor: {type: string, description: "Who must act; empty if nobody has to."}
DumpStatus:
  description: Appears together with load_status, because the full copy reads and writes in one pass.
  type: object
  required: [total_tables, completed_tables, finished_bytes, finished_rows, estimate_total_rows, bps, progress]
  properties:
    total_tables: {type: integer, format: int64}
    completed_tables: {type: number, format: double}
    finished_bytes: {type: number, format: double}
    finished_rows: {type: number, format: double}
    estimate_total_rows: {type: number, format: double}
    bps: {type: integer, format: int64}
    progress: {type: string}
LoadStatus:
  type: object
  required: [finished_bytes, total_bytes, progress, meta_binlog, meta_binlog_gtid, bps]
  properties:
    finished_bytes: {type: integer, format: int64}
    total_bytes: {type: integer, format: int64}
    progress: {type: string}
    meta_binlog: {type: string}
    meta_binlog_gtid: {type: string}
    bps: {type: integer, format: int64}
    replication: {$ref: SyncStatus}
SyncStatus:
  type: object
  required: [total_events, total_tps, recent_tps, master_binlog, master_binlog_gtid, syncer_binlog, syncer_binlog_gtid,
    blocking_ddls, unresolved_groups, synced, binlog_type, seconds_behind_master, io_total_bytes, dump_io_total_bytes]
  properties:
    total_events: {type: integer, format: int64}
    total_tps: {type: integer, format: int64}
    recent_tps: {type: integer, format: int64}
    master_binlog: {type: string}
    master_binlog_gtid: {type: string}
    syncer_binlog: {type: string}
    syncer_binlog_gtid: {type: string}
    blocking_ddls: {type: array, nullable: true, items: {type: string}}
    unresolved_groups: {type: array, nullable: true, items: {$ref: ShardingGroup}}
    synced: {type: boolean}
    binlog_type: {type: string}
    seconds_behind_master: {type: integer, format: int64, description: "-1 if the lag is unknown."}
    io_total_bytes: {type: integer, format: uint64}
    dump_io_total_bytes: {type: integer, format: uint64}
ShardingGroup:
  type: object
  required: [target, ddl_list, first_location, synced, unsynced]
  properties:
    target: {type: string}
    ddl_list: {$ref: NameList}
    first_location: {type: string}
    synced: {$ref: NameList}
    unsynced: {$ref: NameList}

# Tables
TaskMigrateTarget:
  type: object
  required: [source_schema, source_table, target_schema, target_table]
  properties:
    source_schema: {type: string}
    source_table: {type: string}
    target_schema: {type: string}
    target_table: {type: string}
GetTaskTableStructureResponse:
  type: object
  required: [table_name]
  properties: {schema_name: {type: string}, table_name: {type: string}, schema_create_sql: {type: string}}
OperateTaskTableStructureRequest:
  type: object
  properties:
    schema_source: {type: string, enum: [sql, upstream, downstream], default: sql}
    sql_content: {type: string, description: A CREATE TABLE statement; only with schema_source sql.}
    flush: {type: boolean, default: true, description: Without effect; the definition is always stored.}
    sync: {type: boolean, default: true, description: Without effect.}

# The cluster
ClusterMaster:
  type: object
  required: [name, alive, leader, addr]
  properties:
    name: {type: string}
    alive: {type: boolean}
    leader: {type: boolean}
    addr: {type: string, description: "The peer URL, which does not serve this API."}
    health: {type: string, description: "Not in DM: healthy, unhealthy or not checked."}
    health_reason: {type: string, description: "Not in DM: empty if it is healthy."}
ClusterWorker:
  type: object
  required: [name, addr, bound_stage, bound_source_name]
  properties:
    name: {type: string}
    addr: {type: string}
    bound_stage: {type: string, description: "offline, free or bound."}
    bound_source_name: {type: string, description: Several sources are separated by commas.}
    health: {type: string, description: "Not in DM: healthy, unhealthy or not checked."}
    health_reason: {type: string, description: "Not in DM: empty if it is healthy."}
MemberTopology:
  type: object
  required: [name, host, port]
  properties: {name: {type: string}, host: {type: string}, port: {$ref: Port}}
ServiceTopology: {type: object, required: [host, port], properties: {host: {type: string}, port: {$ref: Port}}}
ClusterTopology:
  description: Addresses that a deployment tool stores for its own use.
  type: object
  properties:
    master_topology_list: {type: array, items: {$ref: MemberTopology}}
    worker_topology_list: {type: array, items: {$ref: MemberTopology}}
    grafana_topology: {$ref: ServiceTopology}
    prometheus_topology: {$ref: ServiceTopology}
    alert_manager_topology: {$ref: ServiceTopology}
GetClusterInfoResponse:
  type: object
  required: [cluster_id]
  properties:
    cluster_id: {type: integer, format: uint64, description: Too large for a JavaScript number.}
    topology: {$ref: ClusterTopology}
