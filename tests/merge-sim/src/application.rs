//! The application and its administrator. They know nothing of DM's state, and never wait for it.
//!
//! An *event*, such as a restore, is a series of changes. They are executed one by one, so DM also
//! meets the states in between. A tenant's level is the number of migrations that it has run.

use std::collections::VecDeque;

use dm_model::TableName;

use crate::{
    setup::{COUNTRIES, Kind, Plot},
    source::{Change, Row},
    world::{COUNTRY_KEYS, World},
};

const MAX_MIGRATIONS: usize = 3;
const MAX_TENANTS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Write,
    MoveRow,
    Truncate,
    /// The next tenant runs its next migration, or a new rollout begins.
    Upgrade,
    SignUp,
    Leave,
    /// A tenant that has left is loaded from its old dump.
    Return,
    /// One table, or all, are loaded from their own dump.
    Restore,
    /// A table is dropped, and created again without rows.
    Recreate,
    MoveTenant,
    DropEverywhere,
}

#[derive(Debug, Clone, Copy)]
enum Migration {
    Add(Kind),
    /// Each tenant's existing rows get another value, so the lock has to converge.
    AddWithOwnDefault(Kind),
    /// Both change the table's last column.
    Rename(Kind),
    Drop(Kind),
    DeleteCountry(u32),
}

#[derive(Debug, Clone)]
struct Tenant {
    number: usize,
    source_idx: usize,
    level: usize,
}

type Dump = Vec<(Kind, Vec<String>, Vec<Row>)>;

#[derive(Debug)]
struct Step {
    source_idx: usize,
    table: TableName,
    change: Change,
    is_logged: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Application {
    tenants: Vec<Tenant>,
    migrations: Vec<Migration>,
    steps: VecDeque<Step>,
    /// The tenants that may return.
    departed: Vec<(Tenant, Dump)>,
    /// The keys that may be used again, by this tenant or by any.
    free_keys: Vec<(Kind, Option<usize>, u32)>,
    last_key: u32,
    last_tenant: usize,
    /// A shard has the keys of rows that the task keeps, so it may wait for good.
    pub(crate) meets_kept_rows: bool,
}

impl Tenant {
    fn table(&self, name: &str) -> TableName {
        TableName::new(format!("t_{}", self.number), name)
    }
}

impl Application {
    /// Creates the first tenants.
    pub(crate) fn new(world: &mut World) -> Self {
        let mut application = Self::default();
        let is_lone = world.setup.plot == Plot::Archive && world.one_in(2);
        for idx in 0..if is_lone { 1 } else { 3 } {
            application.sign_up(world, idx % world.sources.len(), 0, false);
            while application.step(world) {}
        }

        if world.setup.plot == Plot::BusyRow {
            world.busy = Some((0, application.tenants[0].table(Kind::Visits.name())));
        }
        application
    }

    /// Executes the next change of the present event. Returns false if there is none.
    pub(crate) fn step(&mut self, world: &mut World) -> bool {
        let Some(step) = self.steps.pop_front() else { return false };
        let Step { source_idx, table, change, is_logged } = step;

        let number = world.sources[source_idx].end() + u64::from(is_logged);
        world.log(|| format!("s{source_idx} [{number}] {table} {change:?}"));
        if is_logged {
            world.sources[source_idx].execute_and_log(table, change);
        } else {
            world.sources[source_idx].execute(&table, &change);
        }
        true
    }

    /// Plans an event. It does nothing if the event is not possible now.
    pub(crate) fn begin(&mut self, world: &mut World, event: Event) {
        if event == Event::SignUp && self.tenants.len() < MAX_TENANTS {
            let source_idx = world.rng.usize(..world.sources.len());
            let level = if world.setup.plot == Plot::Canary { 0 } else { self.migrations.len() };
            let is_logged = !world.one_in(5);
            return self.sign_up(world, source_idx, level, is_logged);
        }
        if self.tenants.is_empty() {
            return;
        }

        let at = world.rng.usize(..self.tenants.len());
        let tenant = self.tenants[at].clone();
        let kind = world.setup.kinds[world.rng.usize(..world.setup.kinds.len())];
        // In these plots, the first tenant has a part to play until the end.
        let is_fixed = tenant.number == 1
            && matches!(world.setup.plot, Plot::BusyRow | Plot::Countries | Plot::SkippedDdl);

        match event {
            Event::Write => self.write(world, &tenant, kind),
            Event::MoveRow => self.move_row(world, &tenant),
            Event::Truncate if is_fixed && world.setup.plot != Plot::SkippedDdl => {}
            Event::Truncate => self.truncate(world, &tenant, kind),
            Event::Upgrade => self.upgrade(world, at, kind),
            Event::SignUp => {}
            Event::DropEverywhere => {
                for tenant in self.tenants.clone() {
                    self.drop_table(world, &tenant, kind);
                }
            }
            Event::Return => self.bring_back(world),
            _ if is_fixed => {}
            Event::Leave => self.leave(world, at),
            Event::Restore => {
                let mut dump = dump(world, &tenant);
                if world.one_in(2) {
                    dump.retain(|(own, ..)| *own == kind);
                }
                self.meets_kept_rows |= world.setup.plot.keeps_rows();
                self.load(world, &tenant, dump);
            }
            Event::Recreate => {
                let mut dump = dump(world, &tenant);
                dump.iter_mut().for_each(|(.., rows)| rows.clear());
                self.load(world, &tenant, dump);
            }
            Event::MoveTenant => self.move_tenant(world, at),
        }
    }

    pub(crate) fn has_migrated(&self) -> bool {
        !self.migrations.is_empty()
    }

    /// Plans the next migration that a tenant lacks. Returns false if the rollouts are complete.
    pub(crate) fn continue_rollout(&mut self, world: &mut World) -> bool {
        let behind = self.tenants.iter().position(|tenant| tenant.level < self.migrations.len());
        match behind {
            Some(at) if world.setup.plot != Plot::Canary => self.migrate(world, at),
            Some(_) | None => return false,
        }
        true
    }

    /// Renames a column of all tenants at once.
    pub(crate) fn rename_everywhere(&mut self, world: &mut World) {
        self.migrations.push(Migration::Rename(Kind::Orders));
        while self.continue_rollout(world) {}
        while self.step(world) {}
    }

    /// Plans that one tenant uses a key and truncates its table, and another then uses the key.
    pub(crate) fn hand_key_over(&mut self, world: &mut World) {
        let [first, .., last] = &self.tenants.clone()[..] else { return };
        let orders = Kind::Orders.name();
        self.last_key += 1;

        self.push(first, orders, Change::Insert(world.new_row(self.last_key, None)));
        self.push(first, orders, Change::Truncate);
        self.push(last, orders, Change::Insert(world.new_row(self.last_key, None)));
    }

    fn push(&mut self, tenant: &Tenant, table: &str, change: Change) {
        let Tenant { source_idx, .. } = *tenant;
        let table = tenant.table(table);
        self.steps.push_back(Step { source_idx, table, change, is_logged: true });
    }

    /// Creates the tables as the first release had them, and runs the migrations up to `level`.
    fn sign_up(&mut self, world: &mut World, source_idx: usize, level: usize, is_logged: bool) {
        self.last_tenant += 1;
        let tenant = Tenant { number: self.last_tenant, source_idx, level };
        if world.setup.plot == Plot::Operator && is_logged && world.one_in(2) {
            world.sources[source_idx].hidden.insert(tenant.table("").schema);
        }

        let mut orders = Vec::new();
        let mut rows = Vec::new();
        for kind in world.setup.kinds.clone().into_iter().rev() {
            let mut columns = vec!["v INT".to_owned()];
            self.push(&tenant, kind.name(), Change::Create(columns.clone()));
            for idx in 0..level {
                for change in self.changes(idx, &tenant, kind, &mut columns) {
                    self.push(&tenant, kind.name(), change);
                }
            }

            for _ in 0..world.rng.usize(1..=4) {
                let Some(row) = self.new_row(world, &tenant, kind, &orders) else { continue };
                orders.extend((kind == Kind::Orders).then_some(row));
                rows.push((kind, row));
            }
        }

        // Rows that are written without the binlog after the copy would be lost, so these tables
        // are complete at once.
        rows.into_iter()
            .for_each(|(kind, row)| self.push(&tenant, kind.name(), Change::Insert(row)));
        if !is_logged {
            self.steps.iter_mut().for_each(|step| step.is_logged = false);
            while self.step(world) {}
        }
        self.tenants.push(tenant);
    }

    /// `None` if it would have no parent.
    fn new_row(
        &mut self,
        world: &mut World,
        tenant: &Tenant,
        kind: Kind,
        orders: &[Row],
    ) -> Option<Row> {
        let parent = match kind {
            Kind::Items => Some(world.rng.choice(orders)?.key),
            Kind::Prices => Some(world.rng.choice(self.countries(tenant))?),
            Kind::Orders => None,
            Kind::Visits => {
                let key = world.rng.u32(1..=3);
                return Some(world.new_row(key, None));
            }
        };

        let is_usable = |(own, user, _): &(Kind, Option<usize>, u32)| {
            *own == kind && user.is_none_or(|number| number == tenant.number)
        };
        let key = match self.free_keys.iter().rposition(is_usable) {
            Some(at) if !world.setup.plot.keeps_rows() => self.free_keys.remove(at).2,
            Some(_) | None => {
                self.last_key += 1;
                self.last_key
            }
        };
        Some(world.new_row(key, parent))
    }

    fn countries(&self, tenant: &Tenant) -> Vec<u32> {
        let is_deleted = |key: &u32| {
            let mut done = self.migrations[..tenant.level].iter();
            done.any(|own| matches!(own, Migration::DeleteCountry(deleted) if deleted == key))
        };
        COUNTRY_KEYS.into_iter().filter(|key| !is_deleted(key)).collect()
    }

    fn write(&mut self, world: &mut World, tenant: &Tenant, kind: Kind) {
        let source = &world.sources[tenant.source_idx];
        let Some(table) = source.tables.get(&tenant.table(kind.name())) else { return };
        let orders = source.rows(&tenant.table(Kind::Orders.name())).to_vec();
        let items = source.rows(&tenant.table(Kind::Items.name())).to_vec();

        if let Some(row) = world.rng.choice(&table.rows).copied()
            && world.one_in(2)
        {
            let children = items.iter().filter(|item| item.parent == Some(row.key));
            if kind == Kind::Orders {
                self.free_keys
                    .extend(children.map(|it| (Kind::Items, Some(tenant.number), it.key)));
            }
            self.free_keys.push((kind, Some(tenant.number), row.key));
            self.push(tenant, kind.name(), Change::Delete(row));
        } else if let Some(row) = self.new_row(world, tenant, kind, &orders) {
            self.push(tenant, kind.name(), Change::Insert(row));
        }
    }

    /// Moves an order without items to another tenant.
    fn move_row(&mut self, world: &mut World, from: &Tenant) {
        let to = self.tenants[world.rng.usize(..self.tenants.len())].clone();
        let source = &world.sources[from.source_idx];
        let items = source.rows(&from.table(Kind::Items.name()));
        let mut orders = source.rows(&from.table(Kind::Orders.name())).iter();

        let row = orders.find(|order| items.iter().all(|item| item.parent != Some(order.key)));
        if let Some(row) = row.copied()
            && to.number != from.number
        {
            let moved = world.new_row(row.key, None);
            self.push(&to, Kind::Orders.name(), Change::Insert(moved));
            self.push(from, Kind::Orders.name(), Change::Delete(row));
        }
    }

    fn truncate(&mut self, world: &World, tenant: &Tenant, kind: Kind) {
        let has_children = kind == Kind::Orders && world.setup.kinds.contains(&Kind::Items);
        let table = world.sources[tenant.source_idx].tables.get(&tenant.table(kind.name()));
        if let Some(table) = table
            && !has_children
        {
            self.free_keys.extend(table.rows.iter().map(|row| (kind, None, row.key)));
            self.push(tenant, kind.name(), Change::Truncate);
        }
    }

    fn upgrade(&mut self, world: &mut World, at: usize, kind: Kind) {
        let n_migrations = self.migrations.len();
        let is_complete = self.tenants.iter().all(|tenant| tenant.level == n_migrations);
        if self.tenants[at].level == n_migrations {
            if n_migrations == MAX_MIGRATIONS || !(is_complete || world.one_in(3)) {
                self.continue_rollout(world);
                return;
            }

            self.migrations.push(match (world.setup.plot, world.rng.usize(..6)) {
                (Plot::Countries, _) => Migration::DeleteCountry(COUNTRY_KEYS[n_migrations]),
                (Plot::Canary, _) | (_, 0) => Migration::Add(kind),
                (_, 1 | 2) => Migration::AddWithOwnDefault(kind),
                (_, 3 | 4) => Migration::Rename(kind),
                _ => Migration::Drop(kind),
            });
        }

        self.migrate(world, at);
    }

    fn migrate(&mut self, world: &World, at: usize) {
        let tenant = self.tenants[at].clone();
        self.tenants[at].level += 1;

        if let Migration::DeleteCountry(key) = self.migrations[tenant.level] {
            let prices = world.sources[tenant.source_idx].rows(&tenant.table(Kind::Prices.name()));
            let children = prices.iter().filter(|price| price.parent == Some(key));
            self.free_keys.extend(children.map(|it| (Kind::Prices, Some(tenant.number), it.key)));

            let row = Row { serial: 0, key, parent: None };
            self.push(&tenant, COUNTRIES, Change::Delete(row));
        }
        for (kind, mut columns, _) in dump(world, &tenant) {
            for change in self.changes(tenant.level, &tenant, kind, &mut columns) {
                self.push(&tenant, kind.name(), change);
            }
        }
    }

    /// The DDLs of migration `idx` for one table, whose `columns` they change.
    fn changes(
        &self,
        idx: usize,
        tenant: &Tenant,
        kind: Kind,
        columns: &mut Vec<String>,
    ) -> Vec<Change> {
        let new = format!("c{idx}");
        let last = columns.last().and_then(|column| column.split_once(' '));
        let last = last.map(|(name, rest)| (name.to_owned(), rest.to_owned()));

        let mut changes = Vec::new();
        let mut alter = |clause: String, n_removed: usize, added: Option<String>| {
            columns.truncate(columns.len() - n_removed);
            columns.extend(added);
            changes.push(Change::Alter(clause, columns.clone()));
        };

        match (self.migrations[idx], last) {
            (Migration::Add(own), _) if own == kind => {
                alter(format!("ADD {new} INT"), 0, Some(format!("{new} INT")));
            }
            (Migration::AddWithOwnDefault(own), _) if own == kind => {
                let column = format!("{new} INT DEFAULT {}", tenant.number);
                alter(format!("ADD {column}"), 0, Some(column));
                alter(
                    format!("ALTER {new} SET DEFAULT 0"),
                    1,
                    Some(format!("{new} INT DEFAULT 0")),
                );
            }
            (Migration::Rename(own), Some((name, rest))) if own == kind => {
                alter(format!("RENAME COLUMN {name} TO {new}"), 1, Some(format!("{new} {rest}")));
            }
            (Migration::Drop(own), Some((name, _))) if own == kind => {
                alter(format!("DROP COLUMN {name}"), 1, None);
            }
            _ => {}
        }

        changes
    }

    fn leave(&mut self, world: &mut World, at: usize) {
        if self.tenants.len() == 1 && world.setup.plot != Plot::Archive {
            return;
        }

        let tenant = self.tenants.remove(at);
        let dump = dump(world, &tenant);
        dump.iter().for_each(|(kind, ..)| self.push(&tenant, kind.name(), Change::Drop));

        if world.one_in(2) {
            return self.departed.push((tenant, dump));
        }
        for (kind, _, rows) in dump {
            self.free_keys.extend(rows.iter().map(|row| (kind, None, row.key)));
        }
    }

    fn bring_back(&mut self, world: &mut World) {
        if let Some((tenant, dump)) = self.departed.pop() {
            self.load(world, &tenant, dump);
            self.tenants.push(tenant);
        }
    }

    fn move_tenant(&mut self, world: &mut World, at: usize) {
        let old = self.tenants[at].clone();
        let new = Tenant { source_idx: world.rng.usize(..world.sources.len()), ..old };
        if new.source_idx == old.source_idx {
            return;
        }

        self.load(world, &new, dump(world, &old));
        for kind in world.setup.kinds.clone() {
            self.drop_table(world, &old, kind);
        }
        self.tenants[at] = new;
    }

    fn drop_table(&mut self, world: &World, tenant: &Tenant, kind: Kind) {
        if world.sources[tenant.source_idx].tables.contains_key(&tenant.table(kind.name())) {
            self.push(tenant, kind.name(), Change::Drop);
        }
    }

    fn load(&mut self, world: &mut World, tenant: &Tenant, dump: Dump) {
        for (kind, columns, rows) in dump {
            self.drop_table(world, tenant, kind);
            self.push(tenant, kind.name(), Change::Create(columns));
            for row in rows {
                let loaded = world.new_row(row.key, row.parent);
                self.push(tenant, kind.name(), Change::Insert(loaded));
            }
        }
    }
}

fn dump(world: &World, tenant: &Tenant) -> Dump {
    let of_kind = |kind: &Kind| {
        let table = world.sources[tenant.source_idx].tables.get(&tenant.table(kind.name()))?;
        Some((*kind, table.columns.clone(), table.rows.clone()))
    };
    world.setup.kinds.iter().filter_map(of_kind).collect()
}
