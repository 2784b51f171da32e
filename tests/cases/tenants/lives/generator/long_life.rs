//! Derives the life of a soak, which repeats one period: a sign-up, a rollout and a departure in
//! random order, a fault during one of them, and a check. The number of tenants and their schema
//! keep their size, so whatever grows belongs to DM.

use rand::{RngExt, seq::SliceRandom};

use super::{Application, Event, Generator, Script, Setup, Step};

const PERIOD_MS: u64 = 150_000;
/// A short life has shorter periods, because it needs this many for every kind of fault.
const MIN_PERIODS: u64 = 5;
/// Long enough for an election, and for a worker's lease to expire.
const FAULT_MS: u64 = 15_000;

const SIGN_UPS: [Event; 2] = [|life| life.sign_up_by_migrations(), |life| life.sign_up_from_dump()];

/// The first would throttle every later copy, and the second plants a difference.
const WITHOUT: [&str; 2] = ["during_copy", "archive"];

/// The life takes longer than `duration_ms` if its checks cannot keep to the schedule.
pub(in crate::tenants::lives) fn generate(
    app: &Application,
    seed: u64,
    duration_ms: u64,
) -> Script {
    let setup = Setup {
        seed,
        has_shard_column: false,
        n_masters: 3,
        reference_tables: Vec::new(),
        has_narrow_grants: false,
    };
    let mut life = Generator::new(setup, &WITHOUT);
    life.choose_features(app);
    life.start(&[0, 0, 0, 0, 1, 1, 1, 1]);

    let n_periods = MIN_PERIODS.max(duration_ms / PERIOD_MS);
    let period_ms = duration_ms / n_periods;
    let n_base_migrations = life.migrations.len();

    for period_idx in 0..n_periods {
        let sign_up = SIGN_UPS[(period_idx / 2 % 2) as usize];
        let adds_column = life.migrations.len() == n_base_migrations;
        let rollout: Event = if adds_column { add_column } else { drop_column };
        let mut events: [Event; 3] = [sign_up, rollout, |life| life.depart()];
        events.shuffle(&mut life.rng);

        // Each event has a quarter of the period, and so has the check.
        let faulty_quarter = life.rng.random_range(0..3_u64);
        let begin_of = |quarter: u64| period_idx * period_ms + quarter * period_ms / 4;
        for (quarter, event) in (0..).zip(events) {
            measure_at(&mut life, begin_of(quarter));
            if quarter == faulty_quarter {
                life.script.steps.extend(fault(period_idx, n_periods));
            }

            event(&mut life);
            life.continue_rollouts();
            if quarter == faulty_quarter {
                life.script.steps.extend([Step::SleepMs(FAULT_MS), Step::Heal]);
            }
        }

        measure_at(&mut life, begin_of(3));
        life.check();

        // The last two rollouts cancel each other, so new tenants need not run them.
        if !adds_column {
            life.migrations.truncate(n_base_migrations);
            for tenant in &mut life.tenants {
                tenant.n_migrations = n_base_migrations;
            }
        }
    }

    measure_at(&mut life, duration_ms);
    life.finish();
    life.script
}

/// A restart would hide a leak, so only the first quarter of the periods kills processes.
fn fault(period_idx: u64, n_periods: u64) -> [Step; 2] {
    let kills = period_idx < (n_periods / 4).max(2);
    let server_idx = usize::from(period_idx % 3 == 2);
    let hits_leader = period_idx % 3 == 1;

    let (name, fault) = match (kills, hits_leader) {
        (true, true) => ("kill_leader", Step::KillLeader),
        (true, false) => ("kill_worker", Step::KillWorker(server_idx)),
        (false, true) => ("freeze_leader", Step::FreezeLeader),
        (false, false) => ("freeze_worker", Step::FreezeWorker(server_idx)),
    };
    [Step::Event(name.to_owned()), fault]
}

/// Each column has a new name, which reveals whatever DM keeps by name.
fn add_column(life: &mut Generator<'_>) {
    life.last_column += 1;
    let column = format!("c{}", life.last_column);
    let sql = format!(
        "ALTER TABLE users ADD {column} INT NOT NULL DEFAULT 7; \
         UPDATE users SET {column} = id % 9 WHERE id % 2"
    );
    life.roll_out("add_column", sql);
}

fn drop_column(life: &mut Generator<'_>) {
    let sql = format!("ALTER TABLE users DROP c{}", life.last_column);
    life.roll_out("drop_column", sql);
}

fn measure_at(life: &mut Generator<'_>, time_ms: u64) {
    life.script.steps.extend([Step::SleepUntilMs(time_ms), Step::Measure]);
}
