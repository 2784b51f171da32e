//! A worker's share of a merge whose sources all have the same bundle of certificates.

use prost::Message;

use super::*;
use crate::{MAX_MESSAGE_BYTES, session::AssignmentChanges, text::tests::bundle};

/// 170 KB in Base64.
const BUNDLE_BYTES: usize = 227_000;

fn source_file(idx: usize, host: &str, bundle: &str) -> Text {
    let from = format!("{{host: {host}{idx}, security: {{ssl-ca-base64: {bundle}}}}}");
    format!("source-id: s{idx}\nfrom: {from}\nserver-id: {idx}\n").into()
}

/// The worker has every fourth source, and a relay log for the first one.
fn merge(n_sources: usize, bundle: &str) -> Workload {
    let task_file = Text::from("name: t");
    let peers: Vec<_> = (0..n_sources).map(|idx| source_file(idx, "db", bundle)).collect();
    let subtask = |idx: usize| Subtask {
        assignment: Assignment {
            task: "t".into(),
            source: format!("s{idx}"),
            ..Default::default()
        },
        task_file: task_file.clone(),
        source_file: peers[idx].clone(),
    };
    let consumer =
        Consumer { task: "t".into(), task_file: task_file.clone(), has_start_time: true };
    let relay = Relay {
        source_file: peers[0].clone(),
        is_paused: true,
        revision: 3,
        consumers: vec![consumer],
    };

    Workload {
        revision: 9,
        raft_group: "group".into(),
        subtasks: (0..n_sources).step_by(4).map(subtask).collect(),
        ending: vec![Ending { task: "t".into(), source: "gone".into(), epoch: 2 }],
        relays: vec![relay],
        peers,
    }
}

fn sorted(mut workload: Workload) -> Workload {
    workload.subtasks.sort_by_key(|it| it.assignment.source.clone());
    workload.peers.sort();
    workload
}

/// Checks that the workload arrives with the last message, and returns it with the bytes sent.
fn transfer(encoder: &mut Encoder, decoder: &mut Decoder, sent: &Workload) -> (Workload, usize) {
    let mut n_bytes = 0;
    let mut arrived = None;
    for message in encoder.encode(sent) {
        assert!(arrived.is_none(), "the worker has acted on a part");
        let bytes = message.encode_to_vec();
        assert!(bytes.len() < 1 << 20, "a message of {} bytes", bytes.len());
        n_bytes += bytes.len();
        arrived = decoder.decode(AssignmentChanges::decode(&*bytes).unwrap()).unwrap();
    }

    let arrived = sorted(arrived.unwrap());
    assert_eq!(arrived, sorted(sent.clone()));

    (arrived, n_bytes)
}

#[test]
fn a_thousand_sources_arrive_with_one_bundle_and_a_change_sends_only_itself() {
    let bundle = bundle(1, BUNDLE_BYTES);
    assert!(merge(150, &bundle).to_message().encoded_len() > MAX_MESSAGE_BYTES);

    let (mut encoder, mut decoder) = Default::default();
    let mut workload = merge(1_000, &bundle);
    let mut n_bytes = |workload: &Workload| transfer(&mut encoder, &mut decoder, workload).1;
    assert!(n_bytes(&workload) < 2 * BUNDLE_BYTES);

    workload.revision += 1;
    workload.subtasks[7].assignment.desired_revision = 10;
    assert!(n_bytes(&workload) < 200);

    workload.peers[1] = source_file(1, "promoted", &bundle);
    assert!(n_bytes(&workload) < 200);

    workload.subtasks.remove(3);
    workload.peers.truncate(990);
    assert!(n_bytes(&workload) < 200);

    n_bytes(&Workload::default());
    n_bytes(&merge(5, &bundle));
}

#[test]
fn different_bundles_arrive_in_many_messages() {
    let peers = (0..20).map(|seed| bundle(seed, 100_000).into()).collect();
    let workload = Workload { peers, ..merge(5, "") };
    transfer(&mut Encoder::default(), &mut Decoder::default(), &workload);
}

#[test]
fn a_new_stream_forgets_an_interrupted_one_and_keeps_one_copy_of_each_file() {
    let bundle = bundle(1, BUNDLE_BYTES);
    let mut decoder = Decoder::default();
    let (first, _) = transfer(&mut Encoder::default(), &mut decoder, &merge(4, &bundle));

    decoder.restart();
    let mut interrupted = Encoder::default().encode(&merge(12, &bundle));
    interrupted.last_mut().unwrap().completion = None;
    for message in interrupted {
        assert_eq!(decoder.decode(message), Ok(None));
    }

    decoder.restart();
    let (second, _) = transfer(&mut Encoder::default(), &mut decoder, &merge(3, &bundle));
    assert_eq!(first.peers[2].as_ptr(), second.peers[2].as_ptr());
}

#[test]
fn changes_without_their_beginning_are_an_error() {
    let mut encoder = Encoder::default();
    let mut workload = merge(4, "");
    encoder.encode(&workload);
    workload.subtasks[0].assignment.epoch += 1;

    let second = encoder.encode(&workload).remove(0);
    assert_eq!(Decoder::default().decode(second), Err(Malformed));
}

#[test]
fn the_message_of_earlier_releases_has_each_file_once_and_counts_as_they_do() {
    let workload = merge(8, "bundle");
    let message = workload.to_message();
    assert_eq!(message.texts, ["name: t", workload.peers[0].as_str(), workload.peers[4].as_str()]);
    assert_eq!((message.subtasks[1].task_text, message.subtasks[1].source_text), (1, 3));
    assert_eq!(message.relay_texts, ["name: t"]);
    assert_eq!(message.relays[0].consumers[0].task_text, 0);
    assert_eq!(message.relays[0].source_yaml, workload.peers[0].as_str());

    assert_eq!(Workload::of_message(message), Ok(workload));
}
