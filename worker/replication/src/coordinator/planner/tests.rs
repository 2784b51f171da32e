//! Single decisions about candidates. `t_1` is a member, and the other databases are new.

use std::sync::Arc;

use dm_ddl::table::Table;
use dm_fence::{
    Existence, ReadPoint, StreamId, TableProgress,
    departure::{Cause, Delay, EndedBy, State, StoredDeparture, provenance::Reason},
    roster::Phase,
};
use dm_rules::{CaseSensitivity, route};
use dm_shard::{LockAnswer, MemberState, Verdict};

use super::*;
use crate::{
    apply::batch::Metadata,
    engine::{
        Config,
        testbed::{Shape, config, table_def},
    },
    table_copy::Error,
    table_stream::Arrival,
};

const PLAIN: &str = "CREATE TABLE t (id INT PRIMARY KEY)";
const WIDE: &str = "CREATE TABLE t (id INT PRIMARY KEY, note TEXT)";
const CHILD: &str = "CREATE TABLE t (id INT PRIMARY KEY, \
                     FOREIGN KEY (id) REFERENCES orders (id) ON DELETE CASCADE)";
const MEMBERS: [(&str, &str); 3] = [("orders", PLAIN), ("items", CHILD), ("logs", PLAIN)];

fn name(text: &str) -> TableName {
    let (schema, table) = text.split_once('.').unwrap();
    TableName::new(schema, table)
}

fn row(table: &str, state: TableState) -> TableStream {
    TableStream::new(name(table), TableProgress::at(ReadPoint::default()), state, UnixMillis(0))
}

struct Source {
    core: Coordinator,
    candidates: Candidates,
    tables: BTreeMap<TableName, Table>,
    unreadable: BTreeMap<TableName, (Report, String)>,
    departures: Vec<StoredDeparture>,
    former: Vec<(TableName, Table)>,
    now_ms: u64,
    lags: bool,
}

impl Source {
    fn new(candidates: &[(&str, &str)]) -> Self {
        let rule = route::Rule {
            schema_pattern: "t_*".into(),
            target_schema: "app".into(),
            ..route::Rule::default()
        };
        let mut config = Config { cascades: true, ..config(Shape::MariaDb) };
        config.router = route::Router::compile(&[rule], CaseSensitivity::Sensitive).unwrap();
        config.merges.targets = MEMBERS.map(|(table, _)| TableName::new("app", table)).into();
        config.merges.is_sharded = true;
        config.merges.is_reconciled = true;
        config.merges.can_converge = true;
        config.merges.is_listed = true;

        let table_defs = MEMBERS.map(|(table, sql)| {
            let table = TableName::new("t_1", table);
            StoredTableDef::new(table, SequenceNumber(0), Some(table_def(sql).into()))
        });
        let mut suspended: Vec<_> =
            candidates.iter().map(|(table, _)| row(table, TableState::Ready)).collect();
        suspended.iter_mut().for_each(|row| row.nominate(Arrival::New));

        let stored = Metadata { table_defs: table_defs.into(), suspended };
        Self {
            core: Coordinator::new(Arc::new(config), stored, Vec::new()),
            candidates: Candidates::default(),
            tables: candidates.iter().map(|(table, sql)| (name(table), table_def(sql))).collect(),
            unreadable: BTreeMap::new(),
            departures: Vec::new(),
            former: Vec::new(),
            now_ms: 0,
            lags: false,
        }
    }

    /// Returns the unlogged tables.
    fn inspect(&mut self) -> Vec<TableName> {
        let readable = self.core.candidates().filter(|it| !self.unreadable.contains_key(it));
        let present = readable.map(|it| (it.clone(), self.tables.get(it).cloned()));
        let mut inspection = Inspection {
            tables: self.tables.keys().cloned().collect(),
            candidates: present.collect(),
            unreadable: self.unreadable.clone(),
            former: self.former.clone(),
            ..Inspection::default()
        };

        let config = &self.core.config;
        for (table, sql) in MEMBERS {
            let table = TableName::new("t_1", table);
            let vote = Vote::of(config, (config.source.as_str(), &table), Phase::Member, None);
            inspection.add_member(config, &table, vote.unwrap(), &table_def(sql));
        }

        self.candidates.on_inspection(
            &mut self.core,
            inspection,
            &Leftovers::new(self.departures.clone()),
            (self.now_ms, UnixMillis(self.now_ms as i64)),
        );
        self.candidates.on_progress(&self.core, |_| !self.lags, SequenceNumber(9))
    }

    /// The candidates that the lock knows after the source has not changed for this long.
    fn reported_after(&mut self, n_seconds: u64) -> Vec<String> {
        self.inspect();
        self.now_ms += 1_000 * n_seconds;
        self.inspect();

        let tables = self.core.report().members.into_iter().map(|member| member.table);
        tables.filter(|it| self.core.is_candidate(it)).map(|it| it.table).collect()
    }

    /// The departures of a member's rejoin.
    fn rejoin(&self, table: &str) -> Option<Vec<Departure>> {
        Rejoin::plan(&self.core, name(table), RejoinCause::Leftover)?.permitted([None, None, None])
    }

    /// Adds a pending departure of `shard` from `app.logs`.
    fn depart(&mut self, shard: &str) {
        let departure =
            Departure { shard: name(shard), ..self.rejoin("t_1.logs").unwrap().remove(0) };
        let source = "other".to_owned();
        let stored = StoredDeparture { id: 1, source, departure, has_consent: false, delay: None };
        self.departures.push(stored);
    }

    fn admit(&mut self) -> Option<Join> {
        let mut answer = LockAnswer::default();
        for member in self.core.report().members {
            if let MemberState::Waiting(asked) = member.state {
                answer.verdicts.push((member.table, Verdict::Skip { number: asked.number }));
            }
        }

        self.core.on_answer(answer);
        self.candidates.take_admitted(&self.core, UnixMillis(0))
    }
}

#[test]
fn the_lock_knows_a_candidate_only_while_it_fits_and_its_database_is_quiet() {
    let mut source = Source::new(&[("t_4.orders", PLAIN), ("t_4.logs", WIDE)]);
    assert!(source.reported_after(10).is_empty());

    source.tables.insert(name("t_4.logs"), table_def(PLAIN));
    assert!(source.reported_after(4).is_empty());
    assert_eq!(source.reported_after(1), ["logs", "orders"]);

    source.tables.insert(name("t_4.logs"), table_def(WIDE));
    assert!(source.reported_after(0).is_empty());
    assert_eq!(source.core.copy_planner().copy_step(None, UnixMillis(0)), None);
}

#[test]
fn a_mismatch_holds_back_only_its_group_and_tables_without_members_for_good() {
    let mut source = Source::new(&[
        ("t_4.orders", WIDE),
        ("t_4.items", CHILD),
        ("t_4.logs", PLAIN),
        ("t_4.scratch", PLAIN),
    ]);
    assert_eq!(source.reported_after(60), ["logs"]);

    source.tables.insert(name("t_4.orders"), table_def(PLAIN));
    assert_eq!(source.reported_after(5), ["items", "logs", "orders", "scratch"]);
    assert_eq!(source.admit().unwrap().candidates.len(), 4);
}

#[test]
fn a_failed_copy_is_repeated_for_each_group_alone() {
    let mut source = Source::new(&[("t_4.logs", PLAIN), ("t_4.orders", PLAIN)]);
    let error = Error::NotEmpty { table: name("t_4.logs"), target: name("app.logs") }.into();

    for n_copied in [2, 1] {
        assert_eq!(source.reported_after(60), ["logs", "orders"]);
        let copied = source.admit().unwrap().candidates;
        assert_eq!(copied.len(), n_copied);
        source.core.copy_failed(&copied, &error, UnixMillis(0));
    }
    assert_eq!(source.reported_after(60), ["orders"]);
}

#[test]
fn a_candidate_waits_for_replication_and_for_the_sweep() {
    let mut source = Source::new(&[("t_4.logs", PLAIN)]);
    source.lags = true;
    assert!(source.reported_after(99).is_empty());

    source.lags = false;
    source.depart("t_2.logs");
    assert!(source.reported_after(99).is_empty());

    source.departures[0].departure.state = State::Swept;
    assert_eq!(source.reported_after(0), ["logs"]);
}

#[test]
fn only_a_returning_shard_waits_for_a_delayed_sweep_and_nobody_for_a_busy_one() {
    for (departed, ended_by, joins) in [
        ("t_2.logs", EndedBy::Dm, true),
        ("t_4.logs", EndedBy::Dm, false),
        ("t_4.logs", EndedBy::Operator, false),
        ("t_4.logs", EndedBy::Application, true),
    ] {
        let mut source = Source::new(&[("t_4.logs", PLAIN)]);
        source.depart(departed);
        source.departures[0].delay = Some(Delay { ended_by, reason: "a clause".to_owned() });
        assert_eq!(!source.reported_after(5).is_empty(), joins, "{departed} {ended_by:?}");
    }
}

#[test]
fn a_shard_fits_with_the_definition_with_which_it_has_left() {
    let mut source = Source::new(&[("t_4.logs", WIDE)]);
    source.former.push((name("t_2.logs"), table_def(WIDE)));
    assert!(source.reported_after(99).is_empty());

    source.former.push((name("t_4.logs"), table_def(WIDE)));
    assert_eq!(source.reported_after(0), ["logs"]);
}

#[test]
fn a_member_never_waits_for_its_candidate_parent_and_is_compared_when_that_joins() {
    let mut source = Source::new(&[("t_1.orders", PLAIN)]);
    let mut child = row("t_1.items", TableState::Ready);
    child.reason.partners.push(name("t_1.orders"));
    source.core.committed(Metadata { table_defs: Vec::new(), suspended: vec![child] });
    assert!(source.core.catch_up_planner().held_back(UnixMillis(0)).is_empty());
    assert!(source.reported_after(5).is_empty());

    let returned = row("t_1.items", TableState::Applied(StreamId::MAIN));
    source.core.committed(Metadata { table_defs: Vec::new(), suspended: vec![returned] });
    assert_eq!(source.reported_after(0), ["orders"]);
    assert_eq!(source.admit().unwrap().descendants, [name("t_1.items")]);
}

#[test]
fn the_catalog_counts_only_when_replication_has_passed_it() {
    let mut source = Source::new(&[("t_4.logs", PLAIN)]);
    source.tables = ["t_1.logs", "t_5.logs"].map(|it| (name(it), table_def(PLAIN))).into();
    source.lags = true;
    assert!(source.inspect().is_empty());
    assert!(source.candidates.gone(&source.core, SequenceNumber(9)).is_empty());

    source.lags = false;
    assert_eq!(source.inspect(), [name("t_5.logs")]);
    assert!(source.candidates.gone(&source.core, SequenceNumber(8)).is_empty());
    assert_eq!(source.candidates.gone(&source.core, SequenceNumber(9)), [name("t_4.logs")]);
}

#[test]
fn an_unreadable_candidate_is_not_gone_and_holds_back_its_children() {
    let mut source = Source::new(&[("t_4.orders", PLAIN), ("t_4.items", CHILD)]);
    let orders = name("t_4.orders");
    let table_def = source.tables.remove(&orders).unwrap();
    source.inspect();
    assert_eq!(source.candidates.gone(&source.core, SequenceNumber(9)), [name("t_4.orders")]);

    let error: Report = Error::NotNow("denied".to_owned()).into();
    source.unreadable.insert(orders.clone(), (error.clone(), "GRANT".to_owned()));
    assert!(source.reported_after(99).is_empty());
    assert!(source.candidates.gone(&source.core, SequenceNumber(9)).is_empty());
    let wait = Wait::Unreadable { error: Box::new(error), grant: "GRANT".to_owned() };
    assert_eq!(source.candidates.wait_of(&orders), Some(&wait));

    source.unreadable.clear();
    source.tables.insert(orders, table_def);
    assert_eq!(source.reported_after(5), ["items", "orders"]);
}

#[test]
fn children_rejoin_with_their_parent_but_not_the_reverse() {
    let source = Source::new(&[]);
    let leaving = |table| -> Vec<_> {
        let departures = source.rejoin(table).unwrap();
        assert!(
            departures
                .iter()
                .all(|departure| departure.cause == Cause::Rejoin && departure.mark.is_empty())
        );
        departures.into_iter().map(|departure| departure.shard.table).collect()
    };

    assert_eq!(leaving("t_1.orders"), ["items", "orders"]);
    assert_eq!(leaving("t_1.items"), ["items"]);
    assert_eq!(source.rejoin("other.own"), None);
}

/// The repair of these rows waits for the child, so only a sweep can judge them again.
#[test]
fn a_child_that_may_have_met_its_orphan_rejoins_despite_extra_rows() {
    let source = Source::new(&[]);
    let rejoins = |cause, refusal| {
        let rejoin = Rejoin::plan(&source.core, name("t_1.items"), cause).unwrap();
        rejoin.permitted([Some(refusal)]).is_some()
    };

    assert!(rejoins(RejoinCause::Orphan, Reason::UnexplainedRows));
    assert!(!rejoins(RejoinCause::Orphan, Reason::OtherWriter));
    assert!(!rejoins(RejoinCause::DdlInBacklog, Reason::UnexplainedRows));
}

#[test]
fn a_candidate_that_was_listed_at_the_start_is_recorded_as_gone() {
    let Source { mut core, .. } = Source::new(&[("t_4.logs", WIDE), ("t_5.logs", WIDE)]);
    Arc::make_mut(&mut core.config).merges.unseen = vec![name("t_4.logs")];

    let end_of = |table| Planner::end_of(&core, &name(table), SequenceNumber(9));
    assert_eq!(end_of("t_4.logs").map(|it| it.existence), Some(Existence::Gone));
    assert!(end_of("t_5.logs").is_none());
}
