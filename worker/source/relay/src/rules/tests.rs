//! The rules against hand-built MariaDB events.

use std::time::SystemTime;

use dm_binlog::{Decoder, EventType, Header};
use dm_model::{BinlogPosition, Flavor, GtidSet, Location};

use super::{
    catalog::{Catalog, Subdir},
    events::{self, FIRST},
    gtids::{Filter, Verdict, may_start_at},
    layout::{Meta, folder_name},
    mirror::{Mirror, Step},
};

const FLAVOR: Flavor = Flavor::MariaDb;

fn gtids(text: &str) -> GtidSet {
    GtidSet::parse(FLAVOR, text).unwrap()
}

fn at(offset: u64) -> BinlogPosition {
    BinlogPosition::new("b.000001", offset)
}

fn event(event_type: EventType, server_id: u32, log_pos: u32, body: &[u8]) -> Vec<u8> {
    let event_size = (Header::BYTES + body.len()) as u32;
    let header = Header { timestamp: 1, event_type, server_id, event_size, log_pos, flags: 0 };

    [&header.to_bytes()[..], body].concat()
}

fn xid(offset: u64) -> Vec<u8> {
    event(EventType::XID, 1, (offset + 27) as u32, &[0; 8])
}

/// The verdict on each transaction, which is given by its server ID and sequence number.
fn verdicts(own: &str, survivors: Option<&str>, binlog: &[(u32, u64)]) -> Option<Vec<Verdict>> {
    let mut filter = Filter::new(at(FIRST), &gtids("0-1-1"), gtids(own), survivors.map(gtids));
    let mut judge = |raw: Vec<u8>| filter.judge(&Header::read(&raw).unwrap(), &raw).ok();
    let transaction = |&(server, sequence): &(u32, u64)| {
        let first = judge(event(
            EventType::MARIADB_GTID,
            server,
            0,
            &[&sequence.to_le_bytes()[..], &[0; 11]].concat(),
        ))?;
        assert!(
            first == Verdict::Lost
                || judge(event(EventType::XID, server, 0, &[0; 8])) == Some(first)
        );

        Some(first)
    };

    binlog.iter().map(transaction).collect()
}

fn subdir(name: &str, server: &str, files: &[&str]) -> Subdir {
    let end = Location::new(at(FIRST), Some(gtids("0-2-9;0-1-5")));
    let meta = Meta {
        stored: end.clone(),
        server: server.to_owned(),
        purged: gtids(""),
        follows_reset: false,
    };
    let mut subdir = Subdir { name: name.to_owned(), meta, files: Vec::new(), end };
    files.iter().for_each(|file| subdir.extend(file, 100, SystemTime::UNIX_EPOCH));

    subdir
}

#[test]
fn a_domain_is_skipped_up_to_the_exact_gtid() {
    use Verdict::{Deliver, Lost, Skip};

    assert_eq!(
        verdicts("0-1-3", None, &[(2, 900), (1, 3), (3, 1)]).unwrap(),
        [Skip, Skip, Deliver]
    );
    assert_eq!(verdicts("0-1-1", Some("0-2-7;0-1-2"), &[(1, 2), (1, 3)]).unwrap(), [Deliver, Lost]);
    assert_eq!(verdicts("0-1-3", None, &[(1, 2), (1, 4)]), None, "the binlog has a hole");
}

#[test]
fn a_reader_never_starts_after_its_gtids() {
    for (previous, expected) in [
        ("", true),
        ("0-1-5", true),
        ("0-2-900", true),
        ("0-1-6", false),
        ("0-2-1;0-1-5", false),
        ("0-1-4,1-1-1", false),
    ] {
        assert_eq!(may_start_at(&gtids(previous), &gtids("0-1-5")), expected, "{previous}");
    }
}

#[test]
fn offsets_pass_four_gib_and_a_missing_event_is_noticed() {
    let start = (1 << 32) - 10;
    let mut mirror = Mirror::new(FLAVOR, at(start));
    let mut file = Vec::new();
    mirror.push(&xid(start), &mut file).unwrap();
    mirror.push(&xid(start + 27), &mut file).unwrap();
    assert_eq!(mirror.at, at(start + 54));
    assert!(mirror.push(&xid(start + 81), &mut file).is_err());

    for len in 0..=file.len() {
        assert_eq!(
            events::intact_len(&file[..len], start, &Decoder::new(FLAVOR)).unwrap_or(0),
            len / 27 * 27
        );
    }
}

#[test]
fn a_gap_in_the_header_is_filled() {
    let mut file = Vec::new();
    Mirror::new(FLAVOR, at(256)).push(&xid(296), &mut file).unwrap();
    assert_eq!(events::intact_len(&file, 256, &Decoder::new(FLAVOR)), Ok(40 + 27));
}

#[test]
fn names_cannot_leave_the_folder() {
    let rotate = |name: &str| {
        let raw =
            events::artificial_rotate(&Decoder::new(FLAVOR), &BinlogPosition::new(name, FIRST));
        Mirror::new(FLAVOR, at(900)).push(&raw, &mut Vec::new()).ok()
    };

    assert_eq!(rotate("b.000002"), Some(Step::FileEnded));
    assert_eq!(
        ["../b.000002", "/etc/b.000002", "relay.meta", "b\x1b.000002"].map(rotate),
        [None; 4]
    );
    assert_eq!(folder_name("../a.b"), "=2e.=2fa.b");
}

#[test]
fn later_subdirectories_supersede_earlier_ones() {
    let subdirs = vec![
        subdir("a.1", "a", &["b.1", "b.2"]),
        subdir("a.2", "a", &["b.2"]),
        subdir("z.3", "z", &["b.1"]),
    ];

    let mut catalog = Catalog { subdirs };
    let found = [("a", "b.1"), ("a", "b.2"), ("z", "b.1")]
        .map(|(server, file)| &catalog.find(server, file).unwrap().0.name);
    assert_eq!(found, ["a.1", "a.2", "z.3"]);
    assert_eq!(
        [("a", "b.2"), ("z", "b.1"), ("", "b.1")]
            .map(|(server, file)| catalog.n_files_before(server, file)),
        [1, 3, 0]
    );

    catalog.subdirs[1].meta.follows_reset = true;
    assert!(catalog.find("a", "b.1").is_none());
}

#[test]
fn a_truncated_meta_file_is_refused() {
    let meta = subdir("a.1", "a\"\n", &[]).meta;
    let text = meta.to_toml();
    assert_eq!(Meta::decode(text.as_bytes()), Some(meta));
    assert!((0..text.len() - 1).all(|len| Meta::decode(&text.as_bytes()[..len]).is_none()));
}

#[test]
fn files_are_found_and_kept_across_a_change_of_the_base_name() {
    let catalog = Catalog {
        subdirs: vec![subdir("a.1", "a", &["b.7", "b.8"]), subdir("a.2", "a", &["n.1", "n.2"])],
    };
    assert_eq!(["b.8", "n.1"].map(|file| &catalog.find("a", file).unwrap().0.name), ["a.1", "a.2"]);
    assert_eq!(
        ["b.8", "b.9", "n.1", "n.2", "x.9"].map(|file| catalog.n_files_before("a", file)),
        [1, 2, 2, 3, 0]
    );
}
