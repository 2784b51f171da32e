//! Masters of another cluster answer at an address that belonged to our cluster.

use dm_proto::workload::Encoder;

use super::*;

const OURS: &str = "ours";

/// A worker that is known to a cluster of two masters, or that was never welcomed.
fn service(is_welcomed: bool) -> SessionService {
    let identity = WorkerIdentity {
        name: WorkerName::parse("w").unwrap(),
        instance_uuid: "i".into(),
        advertise_addr: "h:1".into(),
        keepalive_ttl: Duration::from_secs(5),
        ephemeral: false,
    };

    let join = vec!["old:1".to_owned(), "a:1".to_owned()];
    let mut service = SessionService::new(
        identity,
        join,
        None,
        StatusRegistry::new(),
        Arc::default(),
        None,
        None,
    );

    if is_welcomed {
        service.on_welcome(wire::Welcome {
            session_id: 7,
            cluster_id: OURS.into(),
            master_addrs: vec!["a:1".into(), "b:1".into()],
            ..wire::Welcome::default()
        });
    }

    service
}

fn rejected(reason: Reason, cluster_id: &str) -> wire::Rejected {
    wire::Rejected {
        reason: reason.into(),
        leader_addr: "x:1".into(),
        master_addrs: vec!["x:1".into(), "y:1".into()],
        cluster_id: cluster_id.into(),
        ..wire::Rejected::default()
    }
}

fn addresses(service: &SessionService) -> Vec<String> {
    service.candidates().into_iter().map(|(addr, _)| addr).collect()
}

#[test]
fn masters_of_another_cluster_end_nothing_and_teach_nothing() {
    let all = [
        Reason::NotLeader,
        Reason::NotReady,
        Reason::NameTaken,
        Reason::SessionExpired,
        Reason::Retired,
    ]
    .into_iter();

    // the reason is enough, without the id of the cluster
    let answers =
        all.map(|reason| rejected(reason, "theirs")).chain([rejected(Reason::WrongCluster, "")]);
    for answer in answers {
        let mut service = service(true);
        service.leader_hint = Some("old:1".into());
        service.on_rejected("old:1", answer.clone()).unwrap();
        assert_eq!(addresses(&service), ["a:1", "b:1", "old:1"], "{answer:?}");
        assert_eq!(service.session_id, 7, "{answer:?}");
        assert!(!service.is_answered && service.name_refused_since.is_none(), "{answer:?}");
    }
}

#[test]
fn masters_of_ours_are_learned_and_the_configured_ones_stay_in_reserve() {
    let mut service = service(true);
    service.on_rejected("a:1", rejected(Reason::NotLeader, OURS)).unwrap();
    assert_eq!(addresses(&service), ["x:1", "y:1", "old:1", "a:1"]);
    assert!(service.is_answered);

    let fallback: Vec<_> = service.candidates().into_iter().map(|(_, fallback)| fallback).collect();
    assert_eq!(fallback, [Fallback::No, Fallback::No, Fallback::Yes, Fallback::Yes]);

    let error = service.on_rejected("a:1", rejected(Reason::Retired, OURS)).unwrap_err();
    assert!(matches!(error, Error::Retired { .. }));
}

#[test]
fn a_worker_that_knows_no_cluster_yet_follows_who_answers() {
    let mut service = service(false);
    assert_eq!(addresses(&service), ["old:1", "a:1"]);
    service.on_rejected("a:1", rejected(Reason::NotLeader, "")).unwrap();
    assert_eq!(addresses(&service), ["x:1", "y:1", "old:1", "a:1"]);
}

#[test]
fn what_ends_for_want_of_a_leader_is_still_ours_and_what_expired_is_not() {
    let mut service = service(true);
    service.session_id = 7;

    let assignment = wire::Assignment {
        task: "t".into(),
        source: "s".into(),
        epoch: 5,
        desired_stage: dm_proto::pb::Stage::Running.into(),
        ..wire::Assignment::default()
    };

    service.on_message(Body::Assignments(wire::Assignments {
        revision: 9,
        subtasks: vec![assignment],
        ..wire::Assignments::default()
    }));

    let desired = service.desired();
    let (id, epoch) = desired
        .borrow()
        .as_ref()
        .unwrap()
        .subtasks
        .iter()
        .map(|(id, a)| (id.clone(), a.epoch))
        .next()
        .unwrap();

    service.lease.limit = Some(Duration::ZERO);
    service.lease.renewed -= Duration::from_secs(1);
    service.self_fence();
    let after = desired.borrow().clone().unwrap();
    assert!(after.subtasks.is_empty() && after.is_ours(&id, epoch), "{after:?}");

    service.on_expired("gone");
    let after = desired.borrow().clone().unwrap();
    assert!(after.subtasks.is_empty() && !after.is_ours(&id, epoch), "{after:?}");
    assert_eq!(after.session_id, 0, "the supervisor must notice that the session has changed");
}

#[test]
fn assignments_are_read_in_the_form_of_every_release() {
    let mut service = service(true);
    let subtask = |source: &str| wire::Assignment {
        task: "t".into(),
        source: source.into(),
        epoch: 5,
        desired_stage: dm_proto::pb::Stage::Running.into(),
        task_yaml: "name: t".into(),
        source_yaml: format!("source-id: {source}"),
        ..wire::Assignment::default()
    };

    let subtasks = vec![subtask("a"), subtask("b")];
    let whole = wire::Assignments { revision: 9, subtasks, ..wire::Assignments::default() };
    let workload = |revision| Workload { revision, ..Workload::of_message(whole.clone()).unwrap() };
    let shared = Body::Assignments(workload(10).to_message());
    let changes = Body::Changes(Encoder::default().encode(&workload(11)).remove(0));

    for (revision, message) in [(9, Body::Assignments(whole)), (10, shared), (11, changes)] {
        assert!(service.on_message(message).is_none());
        let desired = service.desired().borrow().clone().unwrap();
        assert_eq!(desired.revision, revision);

        let texts: Vec<_> = desired
            .subtasks
            .values()
            .map(|one| (one.task_yaml.as_str(), one.source_yaml.as_str()))
            .collect();
        assert_eq!(
            texts,
            [("name: t", "source-id: a"), ("name: t", "source-id: b")],
            "revision {revision}"
        );
    }
}

#[test]
fn an_ex_leader_of_the_same_term_is_left() {
    let mut service = service(true);
    let ack = |leader_id| wire::Ack {
        term: 4,
        leader_id,
        quorum_lease_valid: true,
        ..wire::Ack::default()
    };
    assert!(service.on_ack(ack(1)) && service.on_ack(ack(3)));
    assert!(!service.on_ack(ack(1)));
}
