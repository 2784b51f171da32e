use std::time::Duration;

use tokio::io::{AsyncWriteExt, DuplexStream};

use super::*;
use crate::wire::refusal;

const SILENCE: Duration = Duration::from_secs(5);

fn part(number: u8, bytes: &[u8]) -> Vec<u8> {
    let [low, middle, high, ..] = (bytes.len() as u32).to_le_bytes();
    [&[low, middle, high, number], bytes].concat()
}

/// Events of a server that sends these bytes and closes.
async fn sent(bytes: Vec<u8>) -> Events {
    let (mut server, client): (DuplexStream, DuplexStream) = tokio::io::duplex(64 << 20);
    server.write_all(&bytes).await.unwrap();

    Events {
        packets: PacketStream::new(Box::new(client), SILENCE, 40 << 20),
        skip: None,
        quiet: None,
    }
}

#[tokio::test]
async fn an_event_is_joined_from_its_parts() {
    let full = vec![0; 0xff_ffff];
    let mut events = sent(
        [part(0, &[0, 7, 8]), part(1, &full), part(2, &[9]), part(3, &[0xfe, 0, 0, 0, 0])].concat(),
    )
    .await;
    assert_eq!(events.next().await.unwrap(), Some(vec![7, 8]));

    let large = events.next().await.unwrap().unwrap();
    assert_eq!((large.len(), large.last()), (0xff_ffff, Some(&9)));
    assert_eq!(events.next().await.unwrap(), None);
}

#[tokio::test]
async fn only_complete_events_are_taken_without_waiting() {
    for last in
        [part(2, &[0, 3, 3])[..6].to_vec(), part(2, b"\xff\xd4\x04#HY000gone"), part(7, &[0, 3])]
    {
        let mut events = sent([part(0, &[0, 1]), part(1, &[0, 2]), last].concat()).await;
        assert_eq!(events.next().await.unwrap(), Some(vec![1]));
        assert_eq!([events.try_next(), events.try_next()], [Some(vec![2]), None]);
        assert!(events.next().await.is_err());
    }
}

#[tokio::test]
async fn what_a_hostile_server_sends_is_refused_and_costs_no_memory() {
    let cut = part(0, &[0, 1, 2]);
    let endless =
        |n: u8| (0..n).flat_map(|number| part(number, &vec![0; 0xff_ffff])).collect::<Vec<u8>>();
    for bytes in [
        vec![],
        vec![0],
        cut[..5].to_vec(),
        // announces sixteen megabytes but does not send them
        vec![0xff, 0xff, 0xff, 0, 0],
        part(1, &[0, 1]),
        part(0, &[]),
        part(0, &[5]),
        part(0, &[0xff]),
        endless(3),
    ] {
        assert!(sent(bytes).await.next().await.is_err());
    }
}

#[tokio::test]
async fn silence_is_an_error_if_the_source_does_not_confirm_that_it_is_quiet() {
    let (_server, client) = tokio::io::duplex(64);
    let config =
        dm_config::db::DbConfig { host: "127.0.0.1".to_owned(), port: 1, ..Default::default() };
    let quiet = QuietSource::new(&Connector::new(&config, crate::Purpose::Check), FIRST_OFFSET);
    let packets = PacketStream::new(Box::new(client), Duration::ZERO, 64);
    let error = Events { packets, skip: None, quiet: Some(quiet) }.next().await.unwrap_err();
    assert!(error.to_string().contains("silent for"), "{error}");
}

#[test]
fn the_same_offset_in_another_file_or_server_is_not_the_end_of_a_stream() {
    let event = |kind: u8, end: u32, body: &[u8]| {
        let mut event = vec![0, 0, 0, 0, kind, 7, 0, 0, 0, 0, 0, 0, 0];
        event.extend(end.to_le_bytes());
        event.extend([0, 0]);
        event.extend(body);
        event
    };

    let source = Connector::new(&dm_config::db::DbConfig::default(), crate::Purpose::Check);
    let at = |file: &str, offset: u64| dm_model::BinlogPosition::new(file, offset);
    for rotate in ["positionbin.000001", "positionbin.000001CRC!"] {
        let mut quiet = QuietSource::new(&source, FIRST_OFFSET);
        quiet.observe(&event(4, 0, rotate.as_bytes()));
        quiet.observe(&event(161, 385, &[]));
        assert!(quiet.is_at(7, &at("bin.000001", 385)));
        assert!(!quiet.is_at(7, &at("bin.000001", 500)));
        assert!(!quiet.is_at(7, &at("bin.000002", 385)));
        assert!(!quiet.is_at(8, &at("bin.000001", 385)));
    }
}

#[test]
fn refusals_are_read_with_and_without_a_state() {
    let said = |packet: &[u8]| match refusal(packet) {
        Some(mysql_async::Error::Server(said)) => Some((said.code, said.state, said.message)),
        _ => None,
    };

    let refused =
        |code, state: &str, message: &str| Some((code, state.to_owned(), message.to_owned()));
    assert_eq!(said(b"\xff\xd4\x04#HY000gone"), refused(1236, "HY000", "gone"));
    assert_eq!(said(b"\xff\x10\x04Too many"), refused(1040, "HY000", "Too many"));
    assert_eq!(said(b"\xff\x10\x04#HY"), refused(1040, "HY000", "HY"));
    assert_eq!(said(b"\x00\xff\xff\xff"), None);
}

fn event(kind: u8, end: u32, flags: u8, n_bytes: usize) -> Vec<u8> {
    let mut event = vec![0, 0, 0, 0, kind, 1, 0, 0, 0, n_bytes as u8, 0, 0, 0];
    event.extend(end.to_le_bytes());
    event.extend([flags, 0]);
    event.resize(n_bytes, 7);

    let checksum = crc32fast::hash(&event[..n_bytes - 4]);
    event[n_bytes - 4..].copy_from_slice(&checksum.to_le_bytes());
    event
}

#[tokio::test]
async fn an_offset_beyond_the_requests_field_is_reached_by_reading() {
    let rotate = event(4, 0, 0x20, 40);
    let format = event(15, 104, 0, 100);
    let before = event(2, 154, 0, 50);
    let last = event(2, 214, 0, 60);
    let wanted = event(2, 264, 0, 50);
    let all = [&rotate, &format, &before, &event(27, 154, 0, 30), &last, &wanted];

    let sent_by_server = |events: &[&Vec<u8>]| {
        let parts = events
            .iter()
            .enumerate()
            .map(|(n, event)| part(n as u8, &[&[0], event.as_slice()].concat()));
        parts.collect::<Vec<_>>().concat()
    };

    let mut events = sent(sent_by_server(&all)).await;
    events.skip = Some(Skip::to(214));
    assert_eq!(events.next().await.unwrap().as_ref(), Some(&rotate));

    // as the server sends it ahead of a position in the middle: with no end of its own, and a
    // checksum that fits
    assert_eq!(events.next().await.unwrap(), Some(event(15, 0, 0, 100)));
    assert_eq!(events.next().await.unwrap().as_ref(), Some(&wanted));

    let mut events = sent(sent_by_server(&all)).await;
    events.skip = Some(Skip::to(200));
    assert!(events.next().await.is_ok() && events.next().await.is_ok());
    assert!(events.next().await.is_err(), "in the middle of an event");
}

/// The header of an event has only the low 32 bits of its end. Between the events are others that
/// the server does not send.
#[test]
fn an_offset_beyond_4_gib_is_not_taken_for_its_low_bits() {
    const STEP: u64 = 1 << 24;

    let mut skip = Skip::to((1 << 32) + STEP);
    for n in 1..=257 {
        assert!(!skip.is_over(), "before event {n}");
        assert_eq!(skip.pass(event(2, (n * STEP) as u32, 0, 30)).unwrap(), None);
    }
    assert!(skip.is_over());
}

#[test]
fn the_search_for_an_offset_ends_with_the_file() {
    let rotate = event(4, 100, 0, 40);
    assert!(Skip::to(1 << 33).pass(rotate.clone()).is_err());
    assert_eq!(Skip::to(100).pass(rotate.clone()).unwrap(), Some(rotate));
}
