//! Stories of one gate. `tests/sim` runs several against the real replicated state.

use crate::{
    Action, Directive, Gate, Hold, Order, Phase, Policy,
    Side::{self, Source, Target},
};

fn at(revision: u64, side: Side, order: Order) -> Directive {
    Directive { incarnation: 1, revision, side, order }
}

fn hold(attempt: u32) -> Hold {
    Hold { cutover: 1, attempt, policy: Policy::default(), max_wait_ms: 9 }
}

fn holding() -> Gate {
    let mut gate = Gate::default();
    gate.on_directive(at(1, Source, Order::Prepare(Policy::default())));
    assert_eq!(gate.on_directive(at(2, Source, Order::Hold(hold(1)))), [Action::Hold(hold(1))]);
    gate
}

#[test]
fn only_a_newer_directive_ends_a_complete_hold() {
    let mut gate = holding();
    gate.on_held(hold(1));
    assert!(gate.status().has_stopped_for(&at(2, Source, Order::Hold(hold(1)))));
    assert!(!gate.status().has_stopped_for(&at(2, Source, Order::Hold(hold(2)))));
    assert_eq!(gate.on_hold_failed(hold(1)), []);
    assert_eq!(gate.on_directive(at(1, Source, Order::Forward)), []);
    assert_eq!(gate.on_directive(at(3, Target, Order::Wait)), []);
    assert_eq!(gate.on_directive(at(4, Target, Order::Forward)), [Action::Forward(Target)]);
}

#[test]
fn a_failed_hold_is_neither_repeated_nor_reported() {
    let mut gate = holding();
    assert_eq!(gate.on_hold_failed(hold(1))[0], Action::Forward(Source));

    gate.on_held(hold(1));
    assert_eq!(gate.on_directive(at(3, Source, Order::Hold(hold(1)))), []);
    assert_eq!(gate.status().phase, Phase::Forwarding);

    gate.on_directive(at(5, Source, Order::Hold(hold(2))));
    gate.on_held(hold(1));
    assert_eq!(gate.status().phase, Phase::Holding);
}

#[test]
fn a_proxy_that_starts_during_a_hold_serves_nobody() {
    let mut gate = Gate::default();
    let directive = at(2, Source, Order::Hold(hold(1)));
    assert_eq!(gate.on_directive(directive), []);
    assert!(gate.status().has_stopped_for(&directive));
}

#[test]
fn sessions_that_have_missed_the_hold_are_closed() {
    assert_eq!(holding().on_directive(at(3, Source, Order::Wait)), [Action::Close]);
    assert_eq!(
        holding().on_directive(at(3, Target, Order::Forward)),
        [Action::Close, Action::Forward(Target)]
    );
}

#[test]
fn a_restored_cluster_neither_changes_the_side_nor_ends_a_hold() {
    let restored = |side| Directive { incarnation: 2, ..at(1, side, Order::Forward) };
    let mut moved = Gate::default();
    let mut held = holding();
    moved.on_directive(at(9, Target, Order::Forward));
    held.on_held(hold(1));

    for gate in [&mut moved, &mut held] {
        assert_eq!(gate.on_directive(restored(Source)), []);
        assert_eq!(gate.status().as_str(), "contradicted");
    }

    moved.on_directive(restored(Target));
    assert_eq!(moved.status().as_str(), "forwarding");
}

#[test]
fn a_successor_resumes_only_while_no_hold_can_have_been_counted() {
    assert_eq!(Gate::default().status().resumable(), None);

    let mut gate = holding();
    let mut successor = Gate::default();
    assert_eq!(
        successor.on_directive(gate.status().resumable().unwrap()),
        [Action::Forward(Source)]
    );
    assert_eq!(
        successor.on_directive(at(3, Source, Order::Hold(hold(1)))).last(),
        Some(&Action::Hold(hold(1)))
    );

    gate.on_held(hold(1));
    assert_eq!(gate.status().resumable(), None);

    gate.on_directive(at(3, Target, Order::Wait));
    assert_eq!(gate.status().resumable(), None);

    gate.on_directive(at(4, Target, Order::Forward));
    assert_eq!(gate.status().resumable().map(|directive| directive.side), Some(Target));

    gate.on_directive(at(5, Source, Order::Close));
    assert_eq!(gate.status().resumable(), None);
}

#[test]
fn a_new_cluster_is_obeyed_once_it_confirms_the_side() {
    let mut gate = Gate::default();
    gate.on_directive(at(900, Source, Order::Forward));
    assert_eq!(gate.on_foreign_directive(at(950, Target, Order::Forward)), []);
    assert!(gate.status().is_contradicted);

    gate.on_foreign_directive(at(4, Source, Order::Forward));
    assert!(!gate.status().is_contradicted);
    assert_eq!(
        gate.on_directive(at(5, Source, Order::Hold(hold(1)))).last(),
        Some(&Action::Hold(hold(1)))
    );
}
