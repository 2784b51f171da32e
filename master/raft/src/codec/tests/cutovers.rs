//! Examples of the commands of a cutover.

use dm_cutover_machine::{
    Cause, CommitPoint, Event, Options, Secret, Step,
    checklist::{Checklist, Finding, FindingId, Item, Severity, Topic},
    options::{BlockKind, Traffic, TrafficCommand},
    plan::{Account, Plan, Restriction, WriteBlock},
};
use dm_model::Revision;
use dm_state::{
    Command,
    command::{
        AdvanceCutover, AttachProxy, BeginCutover, DetachProxies, ForgetCutover, NamePrimary,
    },
    record::{ConfigText, Direction, Proxy, SubtaskFiles},
};

use super::{
    Fill,
    commands::{locations, source, task},
};

pub(super) fn examples(fill: &Fill) -> Vec<Command> {
    let text = || fill.text.clone();
    let id = Revision(fill.number);
    let traffic =
        Traffic { commands: [(TrafficCommand::Switch, text())].into(), ..Traffic::default() };
    let file = ConfigText::new(text());
    let begin = BeginCutover {
        task: task(),
        opposite: task(),
        term: fill.number,
        options: Options { block: Some(BlockKind::Server), traffic, ..Options::default() },
        subtasks: vec![SubtaskFiles {
            source: source(1),
            address: text(),
            source_file: file.clone(),
            task_file: file,
        }],
        target_address: text(),
    };

    let finding = Finding {
        severity: Severity::Blocks,
        code: 7,
        text: text(),
        fix: text(),
        command: text(),
        id: None,
    };

    let accepted = FindingId::parse("7-0123456789").into_iter().collect();
    let checklist =
        Checklist { items: vec![Item::new(Topic::Data, text(), vec![finding])], accepted };

    let account = Account { user: text(), host: text() };
    let restrictions = vec![Restriction::ReadOnly, Restriction::LockedAccount(account.clone())];
    let block = WriteBlock {
        source: source(1),
        kind: BlockKind::Server,
        restrictions,
        writers: vec![account],
    };

    let [location, ..] = locations(fill);
    let sources = [(source(1), (text(), location.clone()))].into();
    let events = [
        Event::Checked { checklist, plan: Plan { blocks: vec![block], ..Plan::default() } },
        Event::File { name: text(), offset: 0, text: Secret(text()) },
        Event::Held { attempt: 7, instances: [text()].into() },
        Event::Commit(CommitPoint {
            sources,
            target: Some(location),
            target_timestamp: Some(fill.number),
        }),
        Event::Undo(Cause::TimedOut { step: Step::Drain, waiting_for: text() }),
    ];

    let advances =
        events.map(|event| Command::AdvanceCutover(AdvanceCutover { task: task(), id, event }));
    let forget = Command::ForgetCutover(ForgetCutover { task: task(), revision: id });

    let servers =
        Some(Direction { task: task(), files: begin.subtasks[0].clone(), target_address: text() });
    let name = NamePrimary { task: task(), opposite: task(), servers: servers.clone() };
    let name = Command::NamePrimary(name);
    let proxy = Proxy { name: text(), instance_uuid: text(), address: text() };
    let attach = Command::AttachProxy(AttachProxy {
        task: task(),
        opposite: task(),
        proxy,
        is_new: true,
        servers,
    });

    let detach = Command::DetachProxies(DetachProxies { instances: vec![text()] });
    [vec![Command::BeginCutover(begin)], advances.into(), vec![forget, attach, detach, name]]
        .concat()
}
