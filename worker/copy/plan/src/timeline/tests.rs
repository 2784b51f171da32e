use std::collections::BTreeSet;

use dm_model::Flavor;

use super::*;

const N: usize = 6;

/// Two servers with the same transactions but different positions. The second has some independent neighbours in
/// another order, like a replica that applies in parallel.
struct World {
    flavor: Option<Flavor>,
    /// Where the second server's log begins; the first one's begins at 1000.
    begin: u64,
}

/// A server's log up to some position.
#[derive(Clone, Copy)]
struct View {
    on_second: bool,
    n: usize,
}

impl World {
    fn order(on_second: bool) -> [usize; N] {
        if on_second { [1, 0, 3, 2, 5, 4] } else { [0, 1, 2, 3, 4, 5] }
    }

    fn server(on_second: bool) -> &'static str {
        if on_second { "second" } else { "first" }
    }

    fn position(&self, view: View) -> BinlogPosition {
        let begin = if view.on_second { self.begin } else { 1000 };
        BinlogPosition::new("bin.000001", begin + 10 * view.n as u64)
    }

    /// Neighbours have different domains or servers.
    fn gtid(&self, transaction: usize) -> Option<Gtid> {
        let (of, number) = (transaction % 2, transaction / 2 + 1);
        Some(match self.flavor? {
            Flavor::MariaDb => {
                Gtid::MariaDb(dm_model::gtid::mariadb::Gtid { domain: of as u32, server: 1, sequence: number as u64 })
            }
            Flavor::MySql => Gtid::MySql(dm_model::gtid::mysql::Gtid::new(format!("{of}"), "", number as u64)),
        })
    }

    fn location(&self, view: View, seen: &BTreeSet<usize>) -> Location {
        let set = self.flavor.map(|flavor| {
            let mut set = GtidSet::empty(flavor);
            assert!(seen.iter().all(|transaction| set.insert(&self.gtid(*transaction).expect("a flavor"))));
            set
        });
        Location::new(self.position(view), set)
    }

    fn snapshot_position(&self, view: View) -> SnapshotPosition {
        SnapshotPosition { server: Self::server(view.on_second).into(), location: self.location(view, &view.seen()) }
    }

    /// Streams from `begin` on, by either server, and compares each answer with the correct one. Returns the number of
    /// answers.
    fn check(&self, copied: [View; 2], begin: View) -> usize {
        let mut seen = copied.map(View::seen);
        seen.sort_by_key(BTreeSet::len);
        let is_nested = seen[0].is_subset(&seen[1]);
        let has_order = is_nested && (self.flavor.is_some() || copied[0].on_second == copied[1].on_second);
        let timeline = match Timeline::new(copied.map(|view| self.snapshot_position(view))) {
            Ok(timeline) => timeline,
            Err(Unordered) => {
                assert!(!has_order);
                return 0;
            }
        };
        assert!(has_order, "an order of what has none");
        let distinct: BTreeSet<&BTreeSet<usize>> = seen.iter().collect();
        assert_eq!(timeline.snapshot_positions.len(), distinct.len());
        let mut n_answers = 0;
        for on_second in [false, true] {
            let mut read = begin.seen();
            let mut is_passed = false;
            for (n, transaction) in Self::order(on_second).into_iter().enumerate() {
                if read.contains(&transaction) {
                    continue;
                }
                let end = View { on_second, n: n + 1 };
                let (before, gtid) = (self.location(View { on_second, n }, &read), self.gtid(transaction));
                let change = ChangePosition {
                    server: Self::server(on_second),
                    read: &before,
                    end: &self.position(end),
                    gtid: gtid.as_ref(),
                };
                let truth = seen.iter().filter(|seen| !seen.contains(&transaction)).count();
                let truth = if distinct.len() == 1 { truth / 2 } else { truth };
                match timeline.rank(&change) {
                    Ok(rank) => assert_eq!(rank, Rank(truth)),
                    Err(Unordered) => assert!(self.flavor.is_none() && on_second != copied[0].on_second),
                }
                is_passed |= timeline.is_passed(&change);
                assert!(
                    !is_passed || !seen[1].contains(&transaction),
                    "a change that the copy holds came after its end"
                );
                n_answers += 1;
                read.insert(transaction);
            }
        }
        n_answers
    }
}

impl View {
    fn all() -> impl Iterator<Item = Self> {
        [false, true].into_iter().flat_map(|on_second| (0..=N).map(move |n| Self { on_second, n }))
    }

    fn seen(self) -> BTreeSet<usize> {
        World::order(self.on_second).into_iter().take(self.n).collect()
    }
}

#[test]
fn every_change_has_its_place_whichever_server_brings_it() {
    let mut n_answers = 0;
    for flavor in [None, Some(Flavor::MariaDb), Some(Flavor::MySql)] {
        for begin in [4, 1000, 5000] {
            let world = World { flavor, begin };
            for (first, second) in View::all().flat_map(|first| View::all().map(move |second| (first, second))) {
                let begins = View::all().filter(|begin| {
                    // replication begins where the copy did, and continues from there
                    let (seen, read) = (first.seen(), begin.seen());
                    seen.is_subset(&read) && first.seen().len() <= second.seen().len()
                });
                n_answers += begins.map(|begin| world.check([first, second], begin)).sum::<usize>();
            }
        }
    }
    assert!(n_answers > 10_000, "{n_answers}");
}

#[test]
fn a_copy_is_passed_in_the_end() {
    for flavor in [Flavor::MariaDb, Flavor::MySql] {
        let world = World { flavor: Some(flavor), begin: 4 };
        for on_second in [false, true] {
            let timeline = Timeline::new([world.snapshot_position(View { on_second: false, n: 4 })]).unwrap();
            let view = View { on_second, n: 5 };
            let read = world.location(view, &view.seen());
            let position =
                ChangePosition { server: World::server(on_second), read: &read, end: &read.position, gtid: None };
            assert!(timeline.is_passed(&position));
        }
    }
}

#[test]
fn a_copy_goes_on_only_where_everything_copied_was_seen() {
    let at = |server: &str, offset, gtid: &str| SnapshotPosition {
        server: server.into(),
        location: Location::new(
            BinlogPosition::new("bin.000001", offset),
            (!gtid.is_empty()).then(|| {
                let (of, numbers) = gtid.split_once(':').unwrap();
                let uuid = of.repeat(8) + "-71ca-11e1-9e33-c80aa9429562";
                GtidSet::parse(Flavor::MySql, &format!("{uuid}:{numbers}")).unwrap()
            }),
        ),
    };
    let copied = at("a", 500, "a:1-5");
    for (later, may_go_on) in [
        (at("a", 500, "a:1-5"), true),
        (at("a", 900, "a:1-9"), true),
        (at("b", 90, "a:1-9"), true),
        (at("b", 900, "a:1-4"), false),
        (at("b", 900, "b:1-4"), false),
        (at("b", 900, ""), false),
        // the binlogs were reset
        (at("a", 200, "a:1-9"), false),
        (at("a", 900, "a:1-3"), false),
    ] {
        assert_eq!(copied.is_seen_from(&later), may_go_on, "{later:?}");
    }
    assert!(at("a", 500, "").is_seen_from(&at("a", 500, "")) && !at("a", 500, "").is_seen_from(&at("a", 499, "")));
}

/// Server 1 numbers its transactions from 11 on. Server 2 writes in between, with lower or higher numbers. The copy was read
/// at two positions of this order, on one server or on two. Another server sends the changes after the first position,
/// and the subtask starts again before each.
#[test]
fn mariadb_gtids_of_another_server_are_found_whatever_their_numbers() {
    const N: usize = 6;
    for (writers, first_of_2) in (0..1_u32 << N).flat_map(|writers| [1, 11, 12, 50].map(|first| (writers, first))) {
        let mut next = [11, first_of_2];
        let gtid_at = |at: usize| {
            let writer = (writers >> at & 1) as usize;
            next[writer] += 1;
            mariadb::Gtid { domain: 0, server: writer as u32 + 1, sequence: next[writer] - 1 }
        };
        let log: Vec<mariadb::Gtid> = (0..N).map(gtid_at).collect();
        let after = |at: usize| {
            let set = GtidSet::MariaDb(mariadb::Set::parse(&log[at].to_string()).unwrap());
            Location::new(BinlogPosition::new("b.000001", at as u64), Some(set))
        };
        for (old, new) in (0..N).flat_map(|old| (old + 1..N).map(move |new| (old, new))) {
            for second_server in ["a", "b"] {
                let snapshot = |server: &str, at| SnapshotPosition { server: server.to_owned(), location: after(at) };
                let (first, mut second) = (snapshot("a", old), snapshot(second_server, new));
                let has_one_id = log[old].server == log[new].server;
                assert_eq!(second.clone().go_on_from(&first, None), second_server == "a" || has_one_id);
                assert!(second.go_on_from(&first, Some(second_server)));
                let (timeline, mut read) = (Timeline::new([second, first]).unwrap(), after(old));
                timeline.prepare_start(&mut read);
                for (at, gtid) in log.iter().enumerate().skip(old + 1) {
                    let gtid = Gtid::MariaDb(*gtid);
                    let change = ChangePosition { server: "c", read: &read, end: &read.position, gtid: Some(&gtid) };
                    let case = format!("{log:?}, copied at {old} and {new}, change {at}");
                    let rank = Ok(Rank(1 + usize::from(at > new)));
                    assert_eq!(timeline.rank(&change), rank, "{case}");
                    assert_eq!(timeline.is_passed(&change), at > new, "{case}");
                    let of_older_version = timeline.rank(&ChangePosition { read: &after(at - 1), ..change });
                    assert!([rank, Err(Unordered)].contains(&of_older_version), "{case}");
                    let mut set = read.gtid.take().unwrap();
                    assert!(set.follow(&gtid));
                    read.gtid = GtidSet::parse(Flavor::MariaDb, &set.to_stored()).ok();
                }
            }
        }
    }
}

#[test]
fn binlog_positions_of_different_servers_are_not_compared() {
    let location = Location::new(BinlogPosition::new("bin.000001", 4), None);
    let on = |server: &str| SnapshotPosition { server: server.into(), location: location.clone() };
    assert_eq!(Timeline::new([on("a"), on("b")]).err(), Some(Unordered));
    let timeline = Timeline::new([on("a")]).unwrap();
    let end = BinlogPosition::new("bin.000001", 9);
    let rank = |server| timeline.rank(&ChangePosition { server, read: &location, end: &end, gtid: None });
    assert_eq!((rank("a"), rank("b")), (Ok(Rank(1)), Err(Unordered)));
}

#[test]
fn a_lower_file_number_does_not_bring_the_copy_back() {
    let gtids =
        |last: u32| GtidSet::parse(Flavor::MySql, &format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).ok();
    for (file, copied, read, is_passed) in [
        ("another.000001", gtids(5), gtids(5), true),
        ("another.000001", None, None, true),
        ("bin.000001", gtids(5), gtids(6), true),
        ("bin.000001", gtids(5), gtids(4), false),
        ("former.000009", gtids(5), gtids(4), false),
    ] {
        let location = Location::new(BinlogPosition::new("bin.000003", 900), copied);
        let timeline = Timeline::new([SnapshotPosition { server: "a".into(), location }]).unwrap();
        let read = Location::new(BinlogPosition::new(file, 200), read);
        let change = ChangePosition { server: "a", read: &read, end: &read.position, gtid: None };
        assert_eq!(timeline.is_passed(&change), is_passed, "{read}");
    }
}
