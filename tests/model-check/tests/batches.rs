//! A batch leaves the rows that InnoDB has left. `DM_BOUND=full` selects the larger bounds.

use dm_innodb_model::{
    FirstRows,
    Role::{self, Nested, Plain, Primary, Tenant},
};
use dm_model_check::cascades::batches::{Bound, Report, enumerate, sample};

const TWO_KEYS: Bound = Bound {
    n_tables: 1..=3,
    n_keys: 2,
    roles: &[Plain, Primary],
    first_rows: FirstRows::One,
    max_plain: 2,
};

#[test]
fn one_foreign_key() {
    let first_rows = FirstRows::Two;
    check(Bound { n_keys: 1, roles: &Role::ALL, first_rows, max_plain: 3, ..TWO_KEYS });
}

#[test]
fn two_foreign_keys() {
    if is_full() {
        let roles = &[Plain, Primary, Nested, Tenant];
        check(Bound { roles, first_rows: FirstRows::Two, ..TWO_KEYS });
        check(Bound { roles: &Role::ALL, ..TWO_KEYS });
    } else {
        check(Bound { max_plain: 1, ..TWO_KEYS });
    }
}

#[test]
fn three_foreign_keys() {
    if is_full() {
        check(Bound { n_keys: 3, n_tables: 4..=4, ..TWO_KEYS });
        check(Bound { n_keys: 3, max_plain: 0, ..TWO_KEYS });
    } else {
        check(Bound { n_keys: 3, n_tables: 4..=4, max_plain: 0, ..TWO_KEYS });
    }
}

#[test]
fn long_random_histories() {
    let seeds = if is_full() { 0..20_000 } else { 0..500 };
    judge(&format!("seeds {seeds:?}"), sample(seeds));
}

fn is_full() -> bool {
    std::env::var("DM_BOUND").is_ok_and(|bound| bound == "full")
}

fn check(bound: Bound) {
    judge(&format!("{bound:?}"), enumerate(&bound));
}

fn judge(title: &str, report: Report) {
    if let Some((_, script)) = &report.shortest {
        panic!("{title}: {} of {} are wrong, such as\n{script}", report.n_wrong, report.n_batches);
    }

    println!("{title}: {report:?}");
    assert!(report.n_by_attempt[0] > report.n_batches / 2, "most batches were refused");
}
