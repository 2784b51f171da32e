//! Examples of the commands and records about merged and single tables.

use dm_model::{BinlogPosition, Epoch, TableName};
use dm_shard::{
    Announcement, Execution, Locks, Member, MemberState, MergedTable, Mode, Record, Shard,
    ShardReport, Unlock,
};
use dm_state::{
    command::{PutTableCommands, ReportShards, Sharding, UnlockShards, UpdateTask},
    record::{ConfigText, TableAction, TableCommand},
};

use super::{
    commands::{source, subtask, task},
    *,
};

fn table(n: usize) -> TableName {
    TableName::new("db", format!("t{n}"))
}

fn report(fill: &Fill, n_members: usize) -> ShardReport {
    let record = Record { version: 1, table_def: Default::default(), history: Default::default() };
    let id = record.table_def.hash();
    let statements = vec![fill.text.clone()];
    let announcement = Announcement {
        number: fill.number,
        statements: statements.clone(),
        sql_mode: 4,
        after: id.clone(),
        since: UnixMillis(7),
        positions: Vec::new(),
    };

    let states = [MemberState::Active, MemberState::Waiting(announcement), MemberState::NeedsCopy];
    let member = |(n, state)| Member {
        table: table(n),
        target: table(0),
        table_def: Some(id.clone()),
        state,
    };

    let executing = Execution {
        target: table(0),
        member: Some(table(2)),
        attempt: 1,
        from: record.table_def.clone(),
        statements,
        sql_mode: 4,
        record: Record { version: 2, ..record.clone() },
    };

    ShardReport {
        version: fill.number,
        members: (1..=n_members).zip(states.into_iter().cycle()).map(member).collect(),
        table_defs: [(id, record.table_def.clone())].into(),
        merged_tables: vec![MergedTable {
            target: table(0),
            record: Some(record),
            executing: Some(executing),
            refusal: Some(fill.text.clone()),
        }],
        provenance: None,
        reconciliations: Vec::new(),
        unused: Vec::new(),
    }
}

pub(super) fn locks(fill: &Fill) -> Locks {
    let mut locks = Locks::new(Mode::Optimistic);
    locks.set_sources([source(1)].into());
    locks.on_report(&source(1), Epoch(7), report(fill, 3));
    locks
}

pub(super) fn table_commands() -> [TableCommand; 4] {
    [TableAction::Suspend, TableAction::Resume, TableAction::Copy, TableAction::Add]
        .map(|action| TableCommand { table: table(1), action })
}

pub(super) fn examples(fill: &Fill) -> Vec<Command> {
    let mut all = vec![
        Command::UpdateTask(UpdateTask {
            task: task(),
            config: ConfigText::new(fill.text.clone()),
            expect: None,
            sharding: Some(Sharding { mode: Mode::Pessimistic, sources: [source(1)].into() }),
            added: [(source(1), [table(1)].into())].into(),
            keeps_rules: false,
        }),
        Command::ReportShards(ReportShards {
            subtask: subtask(1),
            epoch: Epoch(7),
            report: report(fill, 3),
        }),
        Command::PutTableCommands(PutTableCommands {
            subtask: subtask(1),
            commands: table_commands().into(),
        }),
    ];

    let shard = Shard { source: source(1), table: table(1) };
    let unlocks = [
        Unlock::Execute { member: Some(shard.clone()) },
        Unlock::Skip { member: None },
        Unlock::TableGone(shard.clone()),
        Unlock::SourceGone(source(1)),
        Unlock::ForceRemove,
        Unlock::Replace {
            member: shard,
            position: BinlogPosition::new("binlog.000001", 4),
            statements: vec![fill.text.clone()],
        },
    ];

    all.extend(unlocks.map(|unlock| {
        Command::UnlockShards(UnlockShards { task: task(), target: table(0), unlock })
    }));

    all
}

#[test]
fn many_shards_and_long_statements_fit_into_one_entry() {
    let long = (0..60_000).map(|n| format!("ADD c{n} BIGINT, ")).collect();
    for report in
        [report(&Fill::plain(), 10_000), report(&Fill { text: long, ..Fill::plain() }, 24)]
    {
        let command =
            Command::ReportShards(ReportShards { subtask: subtask(1), epoch: Epoch(7), report });
        let entry = Entry::new(UnixMillis(0), command);
        let bytes = encode_command(&entry);
        assert!(bytes.len() < MAX_COMMAND_BYTES, "{}", bytes.len());
        assert!(decode_command(&bytes).unwrap() == entry);
        assert!(decode_command(&bytes.slice(..bytes.len() - 1)).is_err());
    }
}
