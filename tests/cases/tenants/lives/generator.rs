//! Derives a life from a seed. Events do not wait for DM, and overlap with rollouts. At each check,
//! the shards' definitions agree and their keys do not collide.

pub(super) mod long_life;

use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};

use super::{
    application::{Application, Section},
    script::{Script, Setup, Shard, Step},
};

type Event = fn(&mut Generator<'_>);

/// A name that is listed twice is twice as likely.
const EVENTS: [(&str, Event); 13] = [
    ("sign_up", |life| life.sign_up_by_migrations()),
    ("sign_up", |life| life.sign_up_by_migrations()),
    ("sign_up_from_dump", |life| life.sign_up_from_dump()),
    ("rollout", |life| life.begin_rollout()),
    ("rollout", |life| life.begin_rollout()),
    ("rollout", |life| life.begin_rollout()),
    ("rollout", |life| life.begin_rollout()),
    ("move", |life| life.move_tenant()),
    ("move_row", |life| life.move_row()),
    ("restore", |life| life.restore_database()),
    ("restore_table", |life| life.restore_table()),
    ("truncate", |life| life.truncate()),
    ("depart", |life| life.depart()),
];

/// Mostly shorter than DM's reaction, and sometimes longer than a new shard must be quiet.
const PAUSES_MS: [u64; 10] = [0, 0, 0, 0, 50, 100, 300, 700, 1_500, 6_000];

/// DM looks at a new shard twice a second, so it meets the shard before its GRANT.
const GRANT_DELAY_MS: u64 = 2_000;

struct Generator<'a> {
    rng: StdRng,
    without: &'a [&'a str],
    script: Script,
    /// What a new tenant runs.
    migrations: Vec<String>,
    unused_rollouts: Vec<&'a Section>,
    tenants: Vec<Tenant>,
    last_tenant: u32,
    /// The number of the newest column that a long life has added.
    last_column: u32,
}

#[derive(Clone, Copy)]
struct Tenant {
    shard: Shard,
    n_migrations: usize,
}

/// `without` names events, sections of the application, and the words that `chance` gets.
pub(super) fn generate(app: &Application, seed: u64, n_events: usize, without: &[&str]) -> Script {
    // These follow from the seed's number, so that every three lives have both.
    let has_narrow_grants = seed % 2 == 1 && !without.contains(&"narrow_grants");
    let adds_server = seed.is_multiple_of(3) && !without.contains(&"add_server");

    let setup = Setup {
        seed,
        has_shard_column: false,
        n_masters: 1,
        reference_tables: Vec::new(),
        has_narrow_grants,
    };
    let mut life = Generator::new(setup, without);
    life.choose_features(app);
    life.start(&[0, 0, 1]);

    let events: Vec<_> = EVENTS.iter().filter(|(name, _)| !without.contains(name)).collect();
    for event_idx in 0..n_events {
        if adds_server && event_idx == n_events / 3 {
            life.add_server();
        }

        let (_, event) = life.pick(&events);
        life.fail_over();
        event(&mut life);
        life.pause();
        life.fail_over();
        life.continue_rollouts();
        life.push(Step::Heal);

        if !life.chance("overlap", 0.85) {
            life.check();
        }
    }

    life.finish();
    life.script
}

impl<'a> Generator<'a> {
    fn new(setup: Setup, without: &'a [&'a str]) -> Self {
        Self {
            rng: StdRng::seed_from_u64(setup.seed),
            without,
            script: Script { setup, steps: Vec::new() },
            migrations: Vec::new(),
            unused_rollouts: Vec::new(),
            tenants: Vec::new(),
            last_tenant: 0,
            last_column: 0,
        }
    }

    fn choose_features(&mut self, app: &'a Application) {
        let mut features = app.sections("feature");
        features.retain(|feature| self.chance(&feature.name, 0.6));
        let has = |name: &str| features.iter().any(|feature| feature.name == name);
        let base = app.sections("base");
        self.migrations = base.iter().chain(&features).map(|it| it.sql.clone()).collect();

        self.unused_rollouts = app.sections("rollout");
        self.unused_rollouts.shuffle(&mut self.rng);
        self.unused_rollouts.retain(|rollout| {
            rollout.needs.as_deref().is_none_or(has) && !self.without.contains(&&*rollout.name)
        });

        if has("reference") {
            self.script.setup.reference_tables.push("countries".to_owned());
        }
        if self.chance("three_masters", 0.15) {
            self.script.setup.n_masters = 3;
        }
        self.script.setup.has_shard_column =
            self.chance("shard_column", 0.5) || self.without.contains(&"global_ids");
    }

    /// `homes` has the server of each of the first tenants.
    fn start(&mut self, homes: &[usize]) {
        for &server_idx in homes {
            let shard = self.add_tenant(server_idx);
            self.push(Step::Create(shard, self.migrations.join("; ")));
            self.push(Step::Open(shard));
            self.grant(shard);
        }

        if self.chance("during_copy", 0.25) {
            self.push(Step::Migrate("--copy-rows-per-second 10".to_owned()));
            self.pause();
        } else {
            self.push(Step::Migrate(String::new()));
            self.check();
        }
    }

    /// The second check shows that every shard is still replicated.
    fn finish(&mut self) {
        self.check();
        self.script.steps.extend(self.tenants.iter().map(|tenant| Step::Open(tenant.shard)));
        self.push(Step::Check);

        if !self.without.contains(&"checklist") {
            self.push(Step::Checklist);
        }
    }

    /// The check before it ends the rollouts, and the one after it the server's full copy.
    fn add_server(&mut self) {
        self.check();
        let shard = self.add_tenant(2);
        self.announce("add_server", shard);

        self.push(Step::Create(shard, self.migrations.join("; ")));
        self.push(Step::Open(shard));
        self.grant(shard);
        self.script.steps.extend([Step::AddServer, Step::Check]);
    }

    fn sign_up_by_migrations(&mut self) {
        let server_idx = self.pick(&[0, 1]);
        let shard = self.add_tenant(server_idx);
        self.announce("sign_up", shard);

        let history = self.migrations.join("; ");
        let statements: Vec<&str> = history.split(';').collect();
        let (first, rest) = statements.split_at(self.rng.random_range(0..statements.len()));
        self.push(Step::Create(shard, first.join(";")));
        self.pause();
        self.push(Step::Sql(shard, rest.join(";")));
        self.push(Step::Open(shard));
        self.grant_late(shard);
    }

    fn sign_up_from_dump(&mut self) {
        let server_idx = self.pick(&[0, 1]);
        let shard = self.add_tenant(server_idx);
        self.announce("sign_up_from_dump", shard);

        self.push(Step::Template(shard, self.migrations.join("; ")));
        self.load_new(shard);
        self.push(Step::Open(shard));
        self.grant_late(shard);
    }

    fn begin_rollout(&mut self) {
        let Some(rollout) = self.unused_rollouts.pop() else { return };
        let orders = self.name_of_orders(self.migrations.len());
        self.roll_out(&rollout.name, rollout.sql.replace("orders", orders));

        if rollout.name == "rename_column" && self.chance("move_row", 0.5) {
            self.move_row();
        }
    }

    /// Adds a migration, and upgrades the first tenant.
    fn roll_out(&mut self, name: &str, sql: String) {
        self.push(Step::Event(name.to_owned()));
        self.migrations.push(sql);
        let tenant_idx = self.any_tenant();
        self.upgrade(tenant_idx);
    }

    fn move_tenant(&mut self) {
        let tenant_idx = self.any_tenant();
        let old = self.tenants[tenant_idx].shard;
        let new = Shard { server_idx: usize::from(old.server_idx == 0), ..old };
        self.tenants[tenant_idx].shard = new;
        self.announce("move", old);

        self.push(Step::Close(old));
        self.push(Step::Dump(old, None));
        self.load_new(new);
        self.push(Step::Open(new));
        self.pause();
        self.drop_database(old);
        self.grant_late(new);
    }

    fn move_row(&mut self) {
        let from_idx = self.any_tenant();
        let from = self.tenants[from_idx].shard;
        let to = self.tenants[(from_idx + 1) % self.tenants.len()].shard;
        self.announce("move_row", from);

        let token = format!("'moved {}'", self.script.steps.len());
        let insert = format!("INSERT INTO sessions (token, n) VALUES ({token}, {{t}})");
        self.push(Step::Sql(from, insert.clone()));
        self.push(Step::Sql(to, insert));
        self.pause();
        self.continue_rollouts();
        self.push(Step::Sql(from, format!("DELETE FROM sessions WHERE token = {token}")));
    }

    /// The tenant loses its writes since the backup. After a DROP DATABASE, it also loses the
    /// migrations since then, and runs them again later.
    fn restore_database(&mut self) {
        let tenant_idx = self.any_tenant();
        let backup = self.tenants[tenant_idx];
        self.announce("restore", backup.shard);

        self.push(Step::Dump(backup.shard, None));
        self.push(Step::Open(backup.shard));
        self.pause();
        self.push(Step::Close(backup.shard));

        if self.rng.random() {
            self.continue_rollouts();
            self.drop_database(backup.shard);
            self.tenants[tenant_idx] = backup;
        }
        self.push(Step::Load(backup.shard));
        self.push(Step::Open(backup.shard));
    }

    fn restore_table(&mut self) {
        let tenant_idx = self.any_tenant();
        let Tenant { shard, n_migrations } = self.tenants[tenant_idx];
        let mut tables = self.childless_tables();
        tables.extend(["users", self.name_of_orders(n_migrations)]);
        let table = self.pick(&tables);
        self.announce(&format!("restore_table {table}"), shard);

        self.push(Step::Close(shard));
        self.push(Step::Dump(shard, Some(table.to_owned())));
        self.push(Step::Load(shard));
        self.push(Step::Open(shard));
    }

    fn truncate(&mut self) {
        let table = self.pick(&self.childless_tables());
        let mut tenants = self.tenants.clone();
        if self.rng.random() {
            tenants = vec![self.pick(&tenants)];
        }

        for Tenant { shard, .. } in tenants {
            self.announce(&format!("truncate {table}"), shard);
            self.push(Step::Sql(shard, format!("TRUNCATE {table}")));
        }
    }

    fn depart(&mut self) {
        if self.tenants.len() > 2 {
            let tenant_idx = self.any_tenant();
            let shard = self.tenants.remove(tenant_idx).shard;
            self.announce("depart", shard);

            self.push(Step::Close(shard));
            self.drop_database(shard);
        }
    }

    fn fail_over(&mut self) {
        let is_due = self.chance("failover", 0.15);
        let server_idx = self.pick(&[0, 1]);
        let (name, fault) = match self.rng.random_range(0..4) {
            0 => ("kill_leader", Step::KillLeader),
            1 => ("freeze_worker", Step::FreezeWorker(server_idx)),
            _ => ("kill_worker", Step::KillWorker(server_idx)),
        };

        if is_due {
            self.script.steps.extend([Step::Heal, Step::Event(name.to_owned()), fault]);
        }
    }

    fn continue_rollouts(&mut self) {
        for tenant_idx in 0..self.tenants.len() {
            if self.rng.random() {
                self.upgrade(tenant_idx);
            }
        }
    }

    fn check(&mut self) {
        for tenant_idx in 0..self.tenants.len() {
            self.upgrade(tenant_idx);
        }
        self.push(Step::Check);

        let has_archive = self.script.steps.iter().any(|step| matches!(step, Step::Archive(_)));
        if !has_archive && !self.without.contains(&"archive") {
            self.push(Step::Archive(self.tenants[0].shard));
        }
    }

    fn upgrade(&mut self, tenant_idx: usize) {
        let Tenant { shard, n_migrations } = self.tenants[tenant_idx];
        if n_migrations < self.migrations.len() {
            self.push(Step::Sql(shard, self.migrations[n_migrations..].join("; ")));
            self.tenants[tenant_idx].n_migrations = self.migrations.len();
            self.pause();
        }
    }

    fn add_tenant(&mut self, server_idx: usize) -> Shard {
        self.last_tenant += 1;
        let shard = Shard { server_idx, tenant: self.last_tenant };
        self.tenants.push(Tenant { shard, n_migrations: self.migrations.len() });
        shard
    }

    fn load_new(&mut self, shard: Shard) {
        let is_unlogged = self.chance("unlogged", 0.3);
        if is_unlogged {
            self.announce("unlogged", shard);
        }
        self.push(if is_unlogged { Step::LoadUnlogged(shard) } else { Step::Load(shard) });
    }

    fn grant(&mut self, shard: Shard) {
        if self.script.setup.has_narrow_grants {
            self.push(Step::Grant(shard));
        }
    }

    fn grant_late(&mut self, shard: Shard) {
        if self.script.setup.has_narrow_grants {
            self.announce("late_grant", shard);
            self.script.steps.extend([Step::SleepMs(GRANT_DELAY_MS), Step::Grant(shard)]);
        }
    }

    fn drop_database(&mut self, shard: Shard) {
        self.push(Step::Sql(shard, "DROP DATABASE t_{t}".to_owned()));
    }

    fn name_of_orders(&self, n_migrations: usize) -> &'static str {
        let is_renamed = self.migrations[..n_migrations].iter().any(|it| it.contains("purchases"));
        if is_renamed { "purchases" } else { "orders" }
    }

    /// Tables that every tenant has, and to which no foreign key refers.
    fn childless_tables(&self) -> Vec<&'static str> {
        let has_run = |sql: &str| self.migrations.iter().any(|migration| migration.contains(sql));
        let mut tables = vec!["sessions", "items"];
        if has_run("CREATE TABLE log") && !has_run("DROP TABLE log") {
            tables.push("log");
        }
        tables
    }

    fn announce(&mut self, event: &str, shard: Shard) {
        self.push(Step::Event(format!("{event} t_{}", shard.tenant)));
    }

    fn pause(&mut self) {
        let pause_ms = self.pick(&PAUSES_MS);
        if pause_ms > 0 {
            self.push(Step::SleepMs(pause_ms));
        }
    }

    fn push(&mut self, step: Step) {
        self.script.steps.push(step);
    }

    fn any_tenant(&mut self) -> usize {
        self.rng.random_range(0..self.tenants.len())
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).unwrap()
    }

    fn chance(&mut self, name: &str, probability: f64) -> bool {
        self.rng.random_bool(probability) && !self.without.contains(&name)
    }
}
