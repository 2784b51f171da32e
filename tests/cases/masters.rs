//! Three masters in one process on loopback, and workers that only use the session protocol.

mod fixture;
mod large_merge;

use std::time::Duration;

use dm_access::Digest;
use dm_model::{SourceId, TaskName};
use dm_proto::{
    meta::{CasRequest, GetRequest, PutRequest},
    pb,
    session::Hello,
};
use dm_state::{
    Command,
    command::{COMMAND_VERSION, CreateTask, Expect, NewSubtask, PutSource},
    record::{ConfigText, DesiredStage},
};
use dm_tests::cluster::FakeWorker;
use tonic::Code;

use crate::masters::fixture::Masters;

/// Far longer than anything here takes, for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

fn start_worker(hello: Hello, masters: &Masters) -> FakeWorker {
    FakeWorker::start(hello, masters.addresses(), Duration::from_millis(100))
}

fn sources_of(worker: &FakeWorker) -> Vec<String> {
    worker.assignments().into_iter().map(|it| it.source).collect()
}

fn source(name: &str) -> SourceId {
    SourceId::parse(name).unwrap()
}

/// Writes a source and a task into the state directly, because the API would need databases.
async fn put_task(masters: &Masters, source_id: &str) {
    let put = PutSource {
        source: source(source_id),
        config: ConfigText::new(format!(
            "source-id: {source_id}\nfrom: {{host: 127.0.0.1, password: hush}}\n"
        )),
        expect: Expect::Absent,
        keeps_rules: false,
    };
    masters.propose(Command::PutSource(put)).await;

    let create = CreateTask {
        task: TaskName::parse("t").unwrap(),
        config: ConfigText::new("name: t\n"),
        subtasks: vec![NewSubtask::new(source(source_id))],
        desired_stage: DesiredStage::Running,
        sharding: None,
    };
    masters.propose(Command::CreateTask(create)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_worker_gets_its_share_after_the_old_one_has_drained_it() {
    let work = async {
        let mut masters = Masters::start(1, Duration::from_secs(5)).await;
        masters.wait_leader().await;
        let first = start_worker(FakeWorker::hello("w1", "w1"), &masters);

        for source_id in ["s1", "s2", "s3"] {
            put_task(&masters, source_id).await;
        }

        let old = first.wait_assigned("t", "s1").await;
        first.wait_assigned("t", "s3").await;

        let hello = FakeWorker::hello("w2", "w2");
        let second = start_worker(hello, &masters);
        let moved = second.wait_assigned("t", "s1").await;
        assert!(moved.epoch > old.epoch);
        assert_eq!((moved.task_yaml.as_str(), moved.task_text, moved.source_text), ("", 1, 2));
        assert_eq!(sources_of(&first), ["s2", "s3"]);

        // stop-task answers only after the worker has ended the subtask
        let stop = pb::OperateTaskRequest {
            op: pb::TaskOp::Delete.into(),
            name: "t".into(),
            sources: vec!["s2".into()],
            ..Default::default()
        };

        let addr = masters.addresses()[0].clone();
        let answer = masters.client(&addr).await.operate_task(stop).await.unwrap().into_inner();
        assert!(answer.result && answer.sources[0].result, "{answer:?}");
        assert_eq!(sources_of(&first), ["s3"]);
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_change_moves_nothing_and_a_lost_worker_is_replaced_under_a_higher_epoch() {
    let work = async {
        let mut masters = Masters::start(3, Duration::from_secs(5)).await;
        masters.wait_leader().await;
        put_task(&masters, "s1").await;

        let first = start_worker(FakeWorker::hello("w1", "w1"), &masters);
        let assigned = first.wait_assigned("t", "s1").await;
        let session = first.session();

        // any master can answer
        for addr in masters.addresses() {
            let members = masters
                .client(&addr)
                .await
                .list_member(pb::ListMemberRequest::default())
                .await
                .unwrap();
            let members = members.into_inner();
            assert!(members.result && members.msg.is_empty(), "{members:?}");
            assert_eq!(members.members.len(), 3);
        }

        let status = masters.query_status("t").await;
        assert_eq!(status.sources[0].sub_task_status[0].stage(), pb::Stage::Running);
        assert_eq!(status.sources[0].source_status.as_ref().unwrap().worker, "w1");

        let answer = masters.transfer_to_another().await;
        assert!(answer.result, "{answer:?}");
        assert_ne!(answer.old_leader, answer.new_leader);
        first.wait_welcomed_by(&answer.new_leader).await;
        masters.stop(&answer.old_leader).await;
        masters.wait_leader().await;

        let second = start_worker(FakeWorker::hello("w2", "w2"), &masters);
        second.wait_welcomed().await;
        assert_eq!(first.session(), session, "the session goes on at the new leader");
        assert_eq!(first.epochs_seen("t", "s1"), [assigned.epoch], "nothing was assigned again");

        first.vanish().await;
        let taken = second.wait_assigned("t", "s1").await;
        assert!(taken.epoch > assigned.epoch, "{} > {}", taken.epoch, assigned.epoch);

        second.leave().await.unwrap();
        masters.wait_offline("w2").await;
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_are_kept_apart_and_the_key_value_space_is_one() {
    let work = async {
        let mut masters = Masters::start(1, Duration::from_secs(5)).await;
        masters.wait_leader().await;

        let addr = masters.addresses()[0].clone();
        let mut meta = masters.meta(&addr).await;
        let put = PutRequest { key: "k".into(), value: "1".into(), client: "c".into(), seq: 1 };
        let first = meta.put(put.clone()).await.unwrap().into_inner();
        meta.put(PutRequest { value: "2".into(), seq: 2, ..put.clone() }).await.unwrap();
        meta.put(put).await.unwrap();

        let get = meta.get(GetRequest { key: "k".into() }).await.unwrap().into_inner();
        assert_eq!(get.value.as_deref(), Some("2"), "a repeated request changes nothing");
        assert!(get.revision > first.revision);

        let cas = |expect: Option<&str>| CasRequest {
            key: "k".into(),
            expect: expect.map(str::to_owned),
            value: "3".into(),
            ..CasRequest::default()
        };

        let refused = meta.cas(cas(None)).await.unwrap().into_inner();
        assert_eq!((refused.swapped, refused.current.as_deref()), (false, Some("2")));
        assert!(meta.cas(cas(Some("2"))).await.unwrap().into_inner().swapped);

        let worker = start_worker(FakeWorker::hello("w1", "w1"), &masters);
        worker.wait_welcomed().await;

        let impostor = start_worker(
            Hello { advertise_addr: "127.0.0.1:2".into(), ..FakeWorker::hello("w1", "impostor") },
            &masters,
        );
        assert!(impostor.wait_rejected().await.contains("[code=46003"));

        // the same name and address while the first process is alive
        let mut alive = worker;
        let mut n_twins = 0;
        let twin = loop {
            n_twins += 1;
            let twin = start_worker(FakeWorker::hello("w1", &format!("twin{n_twins}")), &masters);
            let Some(refusal) = twin.wait_answered().await else {
                // on a busy machine the first worker was silent for so long that its name was free:
                // they have changed roles
                assert!(n_twins < 5, "every twin is let in");
                std::mem::replace(&mut alive, twin).vanish().await;
                continue;
            };

            assert!(refusal.contains("[code=60403"), "{refusal}");
            break twin;
        };

        // when it is gone, the name is free
        alive.vanish().await;
        twin.wait_welcomed().await;

        // a worker that belongs to other masters changes nothing here
        let hello = Hello { cluster_id: "theirs".into(), ..FakeWorker::hello("stray", "stray") };
        let stray = start_worker(hello, &masters);
        let refusal = stray.wait_rejected().await;
        assert!(
            refusal.starts_with("this is cluster ") && refusal.ends_with(", not theirs"),
            "{refusal}"
        );

        stray.vanish().await;

        let members = masters
            .client(&addr)
            .await
            .list_member(pb::ListMemberRequest::default())
            .await
            .unwrap();
        let members = format!("{:?}", members.into_inner());
        assert!(members.contains("w1") && !members.contains("stray"), "{members}");

        let mut client = masters.client(&addr).await;
        for request in [pb::OperateTaskRequest {
            op: pb::TaskOp::Pause.into(),
            name: "nope".into(),
            ..Default::default()
        }] {
            let answer = client.operate_task(request).await.unwrap().into_inner();
            assert_eq!(
                answer.msg,
                "task nope has no source or not exist, please check the task name and status"
            );
        }

        let bad = pb::StartTaskRequest { task: "{".into(), ..pb::StartTaskRequest::default() };
        assert!(client.start_task(bad).await.unwrap().into_inner().msg.starts_with("[code=20003"));

        let large =
            pb::StartTaskRequest { task: "x".repeat(1 << 20), ..pb::StartTaskRequest::default() };
        let status = client.start_task(large).await.unwrap_err();
        assert!(status.message().starts_with("[code=60316"), "{status}");

        let online = pb::OfflineMemberRequest {
            r#type: "worker".into(),
            name: "w1".into(),
            ..Default::default()
        };
        assert!(
            client
                .offline_member(online)
                .await
                .unwrap()
                .into_inner()
                .msg
                .starts_with("[code=46005")
        );

        put_task(&masters, "s1").await;
        let show = pb::GetCfgRequest { r#type: pb::CfgType::SourceType.into(), name: "s1".into() };
        let cfg = client.get_cfg(show).await.unwrap().into_inner().cfg;
        assert!(cfg.contains("source-id: s1") && !cfg.contains("hush"), "{cfg}");
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_that_never_yield_hinder_neither_raft_nor_sessions_nor_the_operator() {
    let work = async {
        let mut masters = Masters::start(3, Duration::from_secs(5)).await;
        masters.wait_leader().await;

        let addr = masters.addresses()[0].clone();
        let occupied = masters.occupy_ordinary_lanes(&masters.addresses()).await;
        let mut client = masters.client(&addr).await;
        let ordinary = tokio::spawn(async move {
            client.query_status(pb::QueryStatusListRequest::default()).await
        });

        let worker = start_worker(FakeWorker::hello("w1", "w1"), &masters);
        put_task(&masters, "s1").await;
        worker.wait_assigned("t", "s1").await;

        for addr in masters.addresses() {
            let members = masters
                .client(&addr)
                .await
                .list_member(pb::ListMemberRequest::default())
                .await
                .unwrap();
            assert!(members.into_inner().result);

            for path in ["/healthz", "/metrics"] {
                let answer = dm_tests::http::get_within(LIMIT, &addr, path).await.unwrap();
                assert!(answer.head.contains("200 OK"), "{answer:?}");
            }
        }

        let answer = masters.transfer_to_another().await;
        assert!(answer.result, "{answer:?}");
        worker.wait_welcomed_by(&answer.new_leader).await;

        assert!(!ordinary.is_finished(), "the request runs outside its lane");
        drop(occupied);
        assert!(ordinary.await.unwrap().unwrap().into_inner().result);
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_waits_for_the_status_of_a_busy_leader() {
    /// Longer than a follower looks for a leader that it cannot reach.
    const BUSY_TIME: Duration = Duration::from_millis(1200);

    let work = async {
        let mut masters = Masters::start(3, Duration::from_secs(5)).await;
        masters.wait_leader().await;
        let follower = masters.follower_addr();
        let mut client = masters.client(&follower).await;
        let request = pb::QueryStatusListRequest::default;
        // The follower may not have heard of the leader yet.
        while !client.query_status(request()).await.unwrap().into_inner().msg.is_empty() {}

        let others: Vec<String> =
            masters.addresses().into_iter().filter(|addr| *addr != follower).collect();
        let occupied = masters.occupy_ordinary_lanes(&others).await;
        let mut status = tokio::spawn(async move { client.query_status(request()).await });
        let early = tokio::time::timeout(BUSY_TIME, &mut status).await;
        assert!(early.is_err(), "the follower has answered by itself: {early:?}");
        drop(occupied);
        assert_eq!(status.await.unwrap().unwrap().into_inner().msg, "");
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}

/// The path `/package.Service/Method` of every method in a protocol file.
fn methods(file: &str) -> Vec<String> {
    let word = |line: &str, at: usize| {
        line.split([' ', '(', ';', '{']).nth(at).unwrap_or_default().to_owned()
    };

    let mut package = String::new();
    let mut service = String::new();
    let mut methods = Vec::new();

    for line in file.lines().map(str::trim_start) {
        if line.starts_with("package ") {
            package = word(line, 1);
        } else if line.starts_with("service ") {
            service = word(line, 1);
        } else if line.starts_with("rpc ") {
            methods.push(format!("/{package}.{service}/{}", word(line, 1)));
        }
    }

    methods
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_for_clients_needs_a_role() {
    let work = async {
        let mut masters =
            Masters::start_with(1, Duration::from_secs(5), Some(Digest::of("t")), |_| {
                COMMAND_VERSION
            })
            .await;
        masters.wait_leader().await;

        let addr = masters.addresses()[0].clone();
        let files = [
            include_str!("../../proto/proto/dm.proto"),
            include_str!("../../proto/proto/meta.proto"),
        ];
        let is_of_master = |method: &String| !method.starts_with("/pb.Worker/");
        let all: Vec<String> = files.into_iter().flat_map(methods).filter(is_of_master).collect();
        assert!(all.len() >= 20 && all.contains(&"/dm.meta.Meta/Get".to_owned()), "{all:?}");

        for method in all {
            assert_eq!(masters.ask(&addr, &method).await, Code::Unauthenticated, "{method}");
        }

        assert_eq!(masters.ask(&addr, "/pb.Master/NoSuchMethod").await, Code::Unimplemented);
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_old_master_does_not_know_is_refused_until_it_is_upgraded() {
    let work = async {
        let old = |at| if at == 2 { 1 } else { COMMAND_VERSION };
        let mut masters = Masters::start_with(3, Duration::from_secs(5), None, old).await;
        masters.wait_leader().await;

        let addr = masters.addresses()[0].clone();
        let worker = start_worker(FakeWorker::hello("w1", "w1"), &masters);
        worker.wait_welcomed().await;
        masters.wait_version(1).await;

        let drain = || pb::DrainWorkerRequest { name: "w1".into(), cancel: false };
        let answer = masters.client(&addr).await.drain_worker(drain()).await.unwrap().into_inner();
        assert!(!answer.result && answer.msg.starts_with("[code=60418"), "{answer:?}");

        masters.upgrade("m2", COMMAND_VERSION).await;
        masters.wait_version(COMMAND_VERSION).await;
        masters.wait_leader().await;

        let answer = masters.client(&addr).await.drain_worker(drain()).await.unwrap().into_inner();
        assert!(answer.result, "{answer:?}");
        masters.stop_all().await;
    };
    tokio::time::timeout(LIMIT, work).await.expect("within the limit");
}
