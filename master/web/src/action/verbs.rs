//! The dmctl commands that have a button, with what the confirmation page says about each.

pub mod cutover;
pub mod prepare;

use dm_proto::pb;

use super::{Action, Request, Verb};

/// All verbs. `Action::parse` takes the first that matches, so a verb whose name extends another's,
/// as `mirror --stop` extends `mirror`, must come first.
pub static ALL: &[&Verb] = &[
    &PAUSE,
    &RESUME,
    &STOP,
    &THROTTLE,
    &SKIP,
    &REPLACE,
    &INJECT,
    &SHOW_ROW,
    &SET_SCHEMA,
    &SUSPEND_TABLE,
    &RESUME_TABLE,
    &COPY_TABLE,
    &UNLOCK,
    &VALIDATE,
    &REPAIR_ALL,
    &REPAIR,
    &IGNORE,
    &STOP_IGNORING,
    &CHECK_STATEMENTS,
    &STOP_MIRROR,
    &MIRROR,
    &prepare::PREPARE,
    &cutover::DRY_RUN,
    &cutover::REHEARSE,
    &cutover::ABORT,
    &cutover::CONTINUE,
    &cutover::FORGET,
    &cutover::DISCARD,
    &cutover::ROLLBACK,
    &cutover::ADD_REVERSE,
    &cutover::COMMAND_DONE,
    &cutover::CUTOVER,
    &LEAD,
    &UNDRAIN,
    &DRAIN,
    &MOVE,
    &REMOVE_SOURCE,
    &REMOVE_WORKER,
    &REMOVE_PROXY,
];

pub static PAUSE: Verb = Verb {
    name: "pause-task",
    label: "Pause",
    arguments: &["task"],
    options: &["source"],
    switches: &[],
    effect: "The task commits the transactions in flight and stops writing to the target. \
             The source must keep its binlogs until you resume it.",
    risk: "",
    done: "Task paused.",
    tab: "",
    request: |it| task(it, pb::TaskOp::Pause),
};

pub static RESUME: Verb = Verb {
    name: "resume-task",
    label: "Resume",
    arguments: &["task"],
    options: &["source"],
    switches: &[],
    effect: "The task continues from its checkpoint. If the cause of an error is still there, \
             it pauses again.",
    risk: "",
    done: "Task resumed.",
    tab: "",
    request: |it| task(it, pb::TaskOp::Resume),
};

pub static STOP: Verb = Verb {
    name: "stop-task",
    label: "Stop task",
    arguments: &["task"],
    options: &["source"],
    switches: &[(
        "force",
        "Stop the task even if the target is unreachable, so that its writers cannot be fenced.",
    )],
    effect: "The task is removed from the cluster. Its data and any checkpoint are kept.",
    risk: "Replication ends. To continue later, you need the task file, and the source must still \
           have the binlogs.",
    done: "Task stopped.",
    tab: "",
    request: |it| task(it, pb::TaskOp::Delete),
};

pub static THROTTLE: Verb = Verb {
    name: "throttle",
    label: "Set limits",
    arguments: &["task"],
    options: &[
        "source",
        "copy-rows-per-second",
        "copy-bytes-per-second",
        "replication-rows-per-second",
        "replication-bytes-per-second",
        "validation-rows-per-second",
        "validation-bytes-per-second",
        "max-threads-running",
        "max-replica-lag",
    ],
    switches: &[],
    effect: "The limits apply to each source at once, and the task keeps running. \
             0 turns a limit off, and an empty field leaves it unchanged.",
    risk: "",
    done: "Limits changed.",
    tab: "",
    request: |action| {
        Request::Throttle(pb::ThrottleRequest {
            task: action.get("task").into(),
            sources: list(action, "source"),
            settings: action
                .verb
                .inputs()
                .filter(|key| action.has(key))
                .map(|key| format!("{key}={}", action.get(key)))
                .collect(),
            dry_run: false,
        })
    },
};

pub static SKIP: Verb = Verb {
    name: "binlog skip",
    label: "Skip statement",
    arguments: &["task"],
    options: &["source", "binlog-pos"],
    switches: &[],
    effect: "The statement is not executed in the target, and replication continues after it.",
    risk: "This cannot be undone. Unless you have made the same change in the target, \
           it will differ from the source.",
    done: "Skip registered.",
    tab: "",
    request: |it| binlog(it, pb::ErrorOp::Skip),
};

pub static REPLACE: Verb = Verb {
    name: "binlog replace",
    label: "Replace statement",
    arguments: &["task", "statements"],
    options: &["source", "binlog-pos"],
    switches: &[],
    effect: "The target executes your statements instead of the source's, \
             and replication continues.",
    risk: "DDL cannot be rolled back. The resulting table must fit the source's rows.",
    done: "Replacement registered.",
    tab: "",
    request: |it| binlog(it, pb::ErrorOp::Replace),
};

pub static INJECT: Verb = Verb {
    name: "binlog inject",
    label: "Inject statement",
    arguments: &["task", "statements"],
    options: &["source", "binlog-pos"],
    switches: &[],
    effect: "The target executes your statements and then the source's, and replication continues.",
    risk: "DDL cannot be rolled back.",
    done: "Injection registered.",
    tab: "",
    request: |it| binlog(it, pb::ErrorOp::Inject),
};

pub static SHOW_ROW: Verb = Verb {
    name: "show-refused-row",
    label: "Show refused row",
    arguments: &["task"],
    options: &["source"],
    switches: &[],
    effect: "Shows the key and values of the row that the target has refused. Nothing is changed.",
    risk: "",
    done: "Refused rows",
    tab: "",
    request: |action| {
        Request::ShowRefusedRows(pb::ShowRefusedRowsRequest {
            task: action.get("task").into(),
            sources: list(action, "source"),
        })
    },
};

pub static SET_SCHEMA: Verb = Verb {
    name: "binlog-schema update",
    label: "Set table definition",
    arguments: &["task", "database", "table"],
    options: &["source"],
    switches: &[
        ("from-source", "Use the current definition of the source table."),
        ("from-target", "Use the current definition of the target table."),
    ],
    effect: "The table's next row events are decoded with this definition. \
             Resume the task afterwards.",
    risk: "If the table had other columns at this binlog position, values are written to the \
           wrong columns.",
    done: "Table definition stored.",
    tab: "",
    request: |action| {
        Request::OperateSchema(pb::OperateSchemaRequest {
            op: pb::SchemaOp::SetSchema.into(),
            task: action.get("task").into(),
            sources: list(action, "source"),
            database: action.get("database").into(),
            table: action.get("table").into(),
            from_source: action.has("from-source"),
            from_target: action.has("from-target"),
            ..Default::default()
        })
    },
};

pub static SUSPEND_TABLE: Verb = Verb {
    name: "table suspend",
    label: "Suspend table",
    arguments: &["task", "table"],
    options: &["source"],
    switches: &[],
    effect: "This table stops replicating while the others continue. \
             The source must keep its binlogs until you resume it.",
    risk: "",
    done: "Suspension requested.",
    tab: "tables",
    request: |it| table(it, pb::TableOp::SuspendTable),
};

pub static RESUME_TABLE: Verb = Verb {
    name: "table resume",
    label: "Resume table",
    arguments: &["task", "table"],
    options: &["source"],
    switches: &[],
    effect: "The table catches up from the binlog position at which it was suspended.",
    risk: "",
    done: "Resume of the table requested.",
    tab: "tables",
    request: |it| table(it, pb::TableOp::ResumeTable),
};

pub static COPY_TABLE: Verb = Verb {
    name: "table copy",
    label: "Copy table again",
    arguments: &["task", "table"],
    options: &["source", "lose"],
    switches: &[],
    effect: "The table is copied from the source again while the others replicate.",
    risk: "Its rows are deleted from the target first, and are missing there until the copy ends.",
    done: "Table copy requested.",
    tab: "tables",
    request: |it| table(it, pb::TableOp::CopyTable),
};

pub static UNLOCK: Verb = Verb {
    name: "shard-ddl-lock unlock",
    label: "Unlock",
    arguments: &["lock"],
    options: &["action", "source", "database", "table"],
    switches: &[
        ("gone", ""),
        ("force-remove", ""),
        (
            "drop-data",
            "Allow dropping columns or rows in the target, including those of other shards.",
        ),
    ],
    effect: "The lock stops waiting for the shards that have not run the DDL.",
    risk: "This cannot be undone. Shards whose rows no longer fit the target need a new copy.",
    done: "Unlock applied.",
    tab: "shards",
    request: unlock,
};

pub static VALIDATE: Verb = Verb {
    name: "validation start",
    label: "Start validation",
    arguments: &["task"],
    options: &["source", "mode"],
    switches: &[("again", "Discard the results, and compare all rows again.")],
    effect: "Source and target are compared continuously while the task replicates. \
             This reads all rows of both.",
    risk: "",
    done: "Validation started.",
    tab: "differences",
    request: |action| {
        Request::StartValidation(pb::StartValidationRequest {
            task_name: action.get("task").into(),
            sources: list(action, "source"),
            mode: action.get("mode").into(),
            again: action.has("again"),
            ..Default::default()
        })
    },
};

pub static REPAIR_ALL: Verb = Verb {
    name: "validation repair --all",
    label: "Repair all",
    arguments: &["task"],
    options: &["source", "lose"],
    switches: &[],
    effect: "Each row that differs is read from the source again and written to the target. \
             Replication continues.",
    risk: "The target's versions of these rows are overwritten or deleted.",
    done: "Repairs requested.",
    tab: "differences",
    request: |it| repair(it, Vec::new()),
};

pub static REPAIR: Verb = Verb {
    name: "validation repair",
    label: "Repair",
    arguments: &["task", "id"],
    options: &["source", "lose"],
    switches: &[],
    effect: "The row is read from the source again and written to the target. \
             Replication continues.",
    risk: "The target's version of the row is overwritten or deleted.",
    done: "Repair requested.",
    tab: "differences",
    request: |it| repair(it, vec![id(it)]),
};

pub static IGNORE: Verb = Verb {
    name: "validation ignore-error",
    label: "Ignore",
    arguments: &["task", "id"],
    options: &["source"],
    switches: &[],
    effect: "The difference is accepted, also when it is found again.",
    risk: "The row stays different, and no longer prevents a cutover.",
    done: "Difference ignored.",
    tab: "differences",
    request: |it| difference(it, pb::ValidationErrOp::IgnoreErrOp),
};

pub static STOP_IGNORING: Verb = Verb {
    name: "validation clear-error",
    label: "Stop ignoring",
    arguments: &["task", "id"],
    options: &["source"],
    switches: &[],
    effect: "The record of the difference is deleted, and all rows are compared again. \
             If the row still differs, it is listed as open, and prevents a cutover.",
    risk: "",
    done: "The difference is no longer ignored.",
    tab: "differences",
    request: |it| difference(it, pb::ValidationErrOp::ClearErrOp),
};

pub static CHECK_STATEMENTS: Verb = Verb {
    name: "check-statements",
    label: "Check statements",
    arguments: &["task"],
    options: &[],
    switches: &[("forget-log", "Discard the log that an earlier check was given.")],
    effect: "DM runs the application's plain reads on source and target, and only prepares its \
             other statements. It writes nothing, obeys the throttle, and stops after ten minutes.",
    risk: "",
    done: "Check started.",
    tab: "statements",
    request: |action| {
        let task = action.get("task").to_owned();
        let forget_log = action.has("forget-log");
        Request::CheckStatements(pb::CheckStatementsRequest {
            task,
            forget_log,
            ..Default::default()
        })
    },
};

pub static MIRROR: Verb = Verb {
    name: "mirror",
    label: "Mirror",
    arguments: &["task"],
    options: &[],
    switches: &[],
    effect: "For ten minutes, the task's proxies also run the application's \
             plain reads in the target, and only prepare its writes there. \
             The report replaces that of the last mirror.",
    risk: "",
    done: "Mirror started.",
    tab: "mirror",
    request: |action| {
        Request::Mirror(pb::MirrorRequest { task: action.get("task").into(), ..Default::default() })
    },
};

pub static STOP_MIRROR: Verb = Verb {
    name: "mirror --stop",
    label: "Stop mirror",
    arguments: &["task"],
    options: &[],
    switches: &[],
    effect: "The mirror ends now, and reports what it has tried so far.",
    risk: "",
    done: "The mirror is ending.",
    tab: "mirror",
    request: |action| {
        Request::Mirror(pb::MirrorRequest {
            task: action.get("task").into(),
            stop: true,
            ..Default::default()
        })
    },
};

pub static LEAD: Verb = Verb {
    name: "transfer-leader",
    label: "Make leader",
    arguments: &["master"],
    options: &[],
    switches: &[],
    effect: "This master becomes the leader. Commands wait for a moment; \
             replication is not interrupted.",
    risk: "",
    done: "Leadership transferred.",
    tab: "",
    request: |action| {
        Request::TransferLeader(pb::TransferLeaderRequest {
            name: action.get("master").into(),
            ..Default::default()
        })
    },
};

pub static UNDRAIN: Verb = Verb {
    name: "drain-worker --cancel",
    label: "Cancel drain",
    arguments: &["worker"],
    options: &[],
    switches: &[],
    effect: "The worker accepts sources again.",
    risk: "",
    done: "Drain cancelled.",
    tab: "",
    request: |action| {
        Request::DrainWorker(pb::DrainWorkerRequest {
            name: action.get("worker").into(),
            cancel: true,
        })
    },
};

pub static DRAIN: Verb = Verb {
    name: "drain-worker",
    label: "Drain",
    arguments: &["worker"],
    options: &[],
    switches: &[],
    effect: "The worker's sources move to other workers, one at a time, and it gets no new ones.",
    risk: "",
    done: "Drain started.",
    tab: "",
    request: |action| {
        Request::DrainWorker(pb::DrainWorkerRequest {
            name: action.get("worker").into(),
            cancel: false,
        })
    },
};

pub static MOVE: Verb = Verb {
    name: "transfer-source",
    label: "Move source",
    arguments: &["source", "worker"],
    options: &[],
    switches: &[],
    effect: "The current worker commits the transactions in flight. \
             Then the new one continues all tasks of the source.",
    risk: "",
    done: "Source transferred.",
    tab: "",
    request: |action| {
        Request::TransferSource(pb::TransferSourceRequest {
            source: action.get("source").into(),
            worker: action.get("worker").into(),
        })
    },
};

pub static REMOVE_SOURCE: Verb = Verb {
    name: "operate-source stop",
    label: "Remove source",
    arguments: &["source"],
    options: &[],
    switches: &[],
    effect: "The cluster forgets the source's address and password, and its name becomes free. \
             The database server is not changed. This is refused while a task uses the source.",
    risk: "A relay log of the source ends. To use the source again, you must create it anew.",
    done: "Source removed.",
    tab: "",
    request: |action| {
        Request::OperateSource(pb::OperateSourceRequest {
            op: pb::SourceOp::StopSource.into(),
            source_id: list(action, "source"),
            ..Default::default()
        })
    },
};

pub static REMOVE_WORKER: Verb = Verb {
    name: "offline-member --worker --name",
    label: "Remove worker",
    arguments: &["worker"],
    options: &[],
    switches: &[],
    effect: "The stopped worker is removed from the list of members.",
    risk: "",
    done: "Worker removed.",
    tab: "",
    request: |action| {
        Request::OfflineMember(pb::OfflineMemberRequest {
            r#type: "worker".into(),
            name: action.get("worker").into(),
            ..Default::default()
        })
    },
};

pub static REMOVE_PROXY: Verb = Verb {
    name: "offline-member --proxy --name",
    label: "Remove proxy",
    arguments: &["proxy"],
    options: &[],
    switches: &[],
    effect: "Cutovers no longer wait for the silent proxy.",
    risk: "If it still runs, its clients stay on their server, and a cutover does not move them.",
    done: "Proxy removed.",
    tab: "",
    request: |action| {
        Request::OfflineMember(pb::OfflineMemberRequest {
            r#type: "proxy".into(),
            name: action.get("proxy").into(),
            ..Default::default()
        })
    },
};

fn list(action: &Action, name: &str) -> Vec<String> {
    action.has(name).then(|| action.get(name).to_owned()).into_iter().collect()
}

/// No difference has the ID 0, so the master rejects a malformed one.
fn id(action: &Action) -> u64 {
    action.get("id").parse().unwrap_or(0)
}

fn task(action: &Action, op: pb::TaskOp) -> Request {
    Request::OperateTask(pb::OperateTaskRequest {
        op: op.into(),
        name: action.get("task").into(),
        sources: list(action, "source"),
        force: action.has("force"),
        ..Default::default()
    })
}

fn binlog(action: &Action, op: pb::ErrorOp) -> Request {
    Request::HandleError(pb::HandleErrorRequest {
        op: op.into(),
        task: action.get("task").into(),
        sources: list(action, "source"),
        binlog_pos: action.get("binlog-pos").into(),
        sqls: list(action, "statements"),
        request_id: String::new(),
    })
}

fn table(action: &Action, op: pb::TableOp) -> Request {
    Request::OperateTable(pb::OperateTableRequest {
        op: op.into(),
        task: action.get("task").into(),
        sources: list(action, "source"),
        table: action.get("table").into(),
        lose: losses(action),
        ..Default::default()
    })
}

fn losses(action: &Action) -> Vec<String> {
    action.get("lose").split(',').filter(|id| !id.is_empty()).map(str::to_owned).collect()
}

fn unlock(action: &Action) -> Request {
    let op = match action.get("action") {
        "exec" => pb::UnlockDdlLockOp::ExecLock,
        "skip" => pb::UnlockDdlLockOp::SkipLock,
        _ => pb::UnlockDdlLockOp::InvalidLockOp,
    };

    Request::UnlockDdlLock(pb::UnlockDdlLockRequest {
        id: action.get("lock").into(),
        op: op.into(),
        sources: list(action, "source"),
        database: action.get("database").into(),
        table: action.get("table").into(),
        gone: action.has("gone"),
        force_remove: action.has("force-remove"),
        drop_data: action.has("drop-data"),
        ..Default::default()
    })
}

fn difference(action: &Action, op: pb::ValidationErrOp) -> Request {
    Request::OperateValidationError(pb::OperateValidationErrorRequest {
        op: op.into(),
        task_name: action.get("task").into(),
        sources: list(action, "source"),
        err_id: id(action),
        is_all_error: false,
    })
}

fn repair(action: &Action, ids: Vec<u64>) -> Request {
    Request::RepairValidation(pb::RepairValidationRequest {
        task_name: action.get("task").into(),
        sources: list(action, "source"),
        all: ids.is_empty(),
        ids,
        lose: losses(action),
        ..Default::default()
    })
}
