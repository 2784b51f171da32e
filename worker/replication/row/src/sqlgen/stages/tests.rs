//! Examples of groups, and random histories whose groups run on tables in memory.

use dm_ddl::table::Table;

use super::*;
use crate::{
    cascade::{CascadeAction, Literal, Walk},
    change::{Children, lineage::LineagePlan},
    literal::Dialect,
    mapping::{
        Spec,
        sample::{int, table},
    },
};

const COLUMNS: [&str; 4] = ["id", "p", "q", "r"];

/// The values of `COLUMNS`. 0 is NULL.
type Row = [u8; 4];
type Rows = [Vec<Row>; 4];
/// The table, and the images before and after.
type Event = (usize, Option<Row>, Option<Row>);

/// The tables `a` to `d`.
struct Schema {
    cascades: Arc<Cascades>,
    tables: Vec<(Arc<Mapping>, Option<LineagePlan>)>,
}

#[test]
fn only_dependent_changes_separate_cascades() {
    for (history, expected) in [
        ("-a10 +a10 +b11 +c11 -a20 +a20", "-a10 -a20 | +a10 +b11 +c11 +a20"),
        ("+a10 +b11 -a10 +a20 +b22 -a20", "+a10 +b11 +a20 +b22 | -a10 -a20"),
        // The parents of the rows 7 and 8 of `b` are unknown.
        ("+c17 -a10 +c28 -a20", "+c17 +c28 | -a10 -a20"),
        ("-a10 -a20 ?c17 -a30", "-a10 -a20 | ?c17 | -a30"),
        ("+c17 -a10 +c28 -c28", "+c17 +c28 | -a10 | -c28"),
    ] {
        assert_eq!(grouped(history, KeyReuse::Unlikely), expected);
    }
    assert_eq!(grouped("+c17 -a10 +c28", KeyReuse::Expected), "+c17 | -a10 | +c28");
}

#[test]
fn groups_have_the_effect_of_their_history_or_meet_a_duplicate_key() {
    let n_seeds = std::env::var("DM_SEEDS").map_or(300, |text| text.parse().unwrap());
    let mut n_applied = 0;

    for seed in 0..n_seeds {
        let mut state: u64 = seed;
        let mut dice = |n_sides: u8| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0] % n_sides
        };
        let keys = random_keys(&mut dice);
        let schema = Schema::new(&keys);
        let mut source = Rows::default();

        for _ in 0..20 {
            let before = source.clone();
            let steps = (0..30).filter_map(|_| schema.random_step(&mut source, &mut dice));
            let (events, mut changes): (Vec<_>, Vec<_>) = steps.unzip();
            changes.iter_mut().zip(0..).for_each(|(change, idx)| change.transaction = idx);

            let groups = groups(&changes, WriteMode::NORMAL, KeyReuse::Unlikely);
            let context = || {
                let order = Vec::from_iter(groups.iter().flatten().map(|change| index(change)));
                format!("seed {seed}: {keys:#?} {before:?} {events:?} in the order {order:?}")
            };

            let mut target = before.clone();
            let applied = groups.iter().all(|group| {
                let write = |change: &&RowChange| {
                    let (at, mut old, new) = events[index(change)];
                    if let (Some(old), None, Some(_)) = (&mut old, new, change.children()) {
                        // It is found by its key, so a cascade of its group may still be pending.
                        let n_columns = change.mapping().unique_keys()[0].columns.len();
                        let has_key = |row: &&Row| row[..n_columns] == old[..n_columns];
                        *old = target[at].iter().find(has_key).copied().unwrap_or_default();
                    }

                    assert!(write(&mut target, (at, old, new)), "{old:?}, {}", context());
                    schema.has_unique_keys(&target)
                };
                group.iter().all(write)
                    && group.iter().rev().all(|change| schema.cascade(&mut target, change))
            });

            target.iter_mut().chain(&mut source).for_each(|rows| rows.sort_unstable());
            assert!(!applied || target == source, "{} {target:?} {source:?}", context());
            n_applied += u64::from(applied);
        }
    }

    assert!(n_applied > n_seeds * 10, "most batches were refused");
}

/// `+b21` inserts the row 2 of `b` with the parent 1, and `-` deletes it. `?` inserts without a
/// lineage.
fn grouped(history: &str, reuse: KeyReuse) -> String {
    let keys = |parent| {
        format!("PRIMARY KEY (id), FOREIGN KEY (p) REFERENCES {parent} (id) ON DELETE CASCADE")
    };
    let schema = Schema::new(&["d", "a", "b"].map(keys));

    let words = Vec::from_iter(history.split(' '));
    let changes = Vec::from_iter(words.iter().zip(0..).map(|(word, idx)| {
        let &[verb, table, id, parent] = word.as_bytes() else { panic!("{word}") };
        let row = Some([id - b'0', parent - b'0', 0, 0]);
        let old = row.filter(|_| verb == b'-');

        let mut change = schema.change((usize::from(table - b'a'), old, row.xor(old)));
        change.transaction = idx;
        change.lineage.take_if(|_| verb == b'?');
        change
    }));

    let text = |group: Vec<_>| {
        Vec::from_iter(group.into_iter().map(|change| words[index(change)])).join(" ")
    };
    Vec::from_iter(groups(&changes, WriteMode::NORMAL, reuse).into_iter().map(text)).join(" | ")
}

/// The keys of each table. Two foreign keys may share a column.
fn random_keys(dice: &mut impl FnMut(u8) -> u8) -> [String; 4] {
    let is_composite = [0, 1, 2, 3].map(|at| at > 0 && dice(3) == 0);
    let primary = |at: u8| if is_composite[usize::from(at)] { "p, id" } else { "id" };

    [0, 1, 2, 3].map(|at| {
        let mut keys = vec![format!("PRIMARY KEY ({})", primary(at))];
        for (column, parent) in [("p", at.checked_sub(1)), ("r", (dice(2) == 0).then(|| dice(4)))] {
            let Some(parent) = parent else { continue };
            let second = if primary(parent) == "id" { "" } else { ", q" };
            let n_rules = if primary(at).starts_with(column) { 3 } else { 4 };
            let mut rule =
                || ["CASCADE", "CASCADE", "RESTRICT", "SET NULL"][usize::from(dice(n_rules))];
            keys.push(format!(
                "FOREIGN KEY ({column}{second}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}",
                char::from(b'a' + parent),
                primary(parent),
                rule(),
                rule()
            ));
        }
        keys.join(", ")
    })
}

impl Schema {
    fn new(keys: &[String]) -> Self {
        let create = |keys| table(&format!("CREATE TABLE t (id INT, p INT, q INT, r INT, {keys})"));
        let names = ["a", "b", "c", "d"].map(|name| TableName::new("s", name));
        let table_defs: Vec<(_, Table)> = names.iter().zip(keys.iter().map(create)).collect();
        let links = table_defs.iter().flat_map(|(name, table_def)| Link::all(name, table_def));
        let cascades = Arc::new(Cascades::new(links));

        let tables = Vec::from_iter(table_defs.iter().map(|(name, table_def)| {
            let spec = Spec {
                source: name,
                source_table_def: table_def,
                target: name,
                target_table_def: table_def,
                extracted: &[],
                ignored_columns: &dm_projection::IgnoredColumns::default(),
                dialect: Dialect::MySql,
                parent_keys: false,
                logs_generated: true,
                rewrites_json_doubles: false,
                ends_in_2038: true,
            };
            (Mapping::build(&spec).unwrap(), LineagePlan::new(&spec, &cascades))
        }));

        Self { cascades, tables }
    }

    fn change(&self, (at, old, new): Event) -> RowChange {
        let (mapping, plan) = &self.tables[at];
        let children = old.and_then(|old| {
            let named = |row: Row| COLUMNS.map(String::from).into_iter().zip(row.map(literal));
            let old = Vec::from_iter(named(old));
            let set =
                |new| CascadeAction::Set(named(new).filter(|value| !old.contains(value)).collect());
            let action = new.map_or(CascadeAction::Delete, set);

            let walk =
                Walk::new(Arc::clone(&self.cascades), [].into(), mapping.source(), &action, old);
            (walk.steps().count() > 0).then(|| Box::new(Children { walk, only: false }))
        });

        let value =
            |number| if number == 0 { dm_binlog::Value::Null } else { int(i64::from(number)) };
        let images = [old, new].map(|row| row.map(|row| row.map(value).to_vec()));
        let [old, new] = images.each_ref().map(Option::as_deref);
        let lineage = plan.as_ref().and_then(|plan| plan.of(old, new)).map(Box::new);
        mapping.change(old, new).unwrap().with_children(children).with_lineage(lineage)
    }

    /// Changes a row of the source, unless that violates a key.
    fn random_step(
        &self,
        source: &mut Rows,
        dice: &mut impl FnMut(u8) -> u8,
    ) -> Option<(Event, RowChange)> {
        let at = usize::from(dice(4));
        let pick =
            |rows: &[Row], number| rows.get(usize::from(number) % rows.len().max(1)).copied();
        let old = pick(&source[at], dice(64)).filter(|_| dice(2) == 0);

        let mut new = old.unwrap_or([1, 0, 0, 0]);
        if old.is_none() || dice(2) == 0 {
            new[0] = 1 + dice(7);
        }
        for link in self.cascades.all().filter(|link| number(&link.child) == at) {
            let parent = pick(&source[number(&link.parent)], dice(64));
            let Some(parent) = parent.filter(|_| old.is_none() || dice(3) == 0) else { continue };
            for (own, referenced) in link.key.columns.iter().zip(&link.key.parent_columns) {
                new[column(own)] = parent[column(referenced)];
            }
        }

        let event = (at, old, (old.is_none() || dice(5) > 1).then_some(new));
        let mut rows = source.clone();
        (write(&mut rows, event) && self.has_unique_keys(&rows)).then_some(())?;

        let change = self.change(event);
        (self.cascade(&mut rows, &change) && self.has_all_parents(&rows)).then(|| {
            *source = rows;
            (event, change)
        })
    }

    /// False for a duplicate key.
    fn cascade(&self, rows: &mut Rows, change: &RowChange) -> bool {
        let Some(Children { mut walk, .. }) = change.children().cloned() else { return true };
        while let Some(step) = walk.take_step() {
            let mut found = Vec::new();
            rows[number(&step.link.child)].retain_mut(|row| {
                let key = Vec::from_iter(values(*row, &step.link.key.columns).filter_map(literal));
                if !step.parents.contains(&key) {
                    return true;
                }

                found.push(values(*row, &step.reads).map(literal).collect());
                for (name, value) in assignments(&step.action) {
                    row[column(name)] = value.as_ref().map_or(0, |value| value[0]);
                }
                step.action != CascadeAction::Delete
            });

            if !found.is_empty() && !self.has_unique_keys(rows) {
                return false;
            }
            walk.found(&step, &found);
        }
        true
    }

    fn has_unique_keys(&self, rows: &Rows) -> bool {
        self.tables.iter().zip(rows).all(|((mapping, _), rows)| {
            let is_composite = mapping.unique_keys()[0].columns.len() > 1;
            let mut seen = [false; 64];
            rows.iter().all(|row| {
                let first = if is_composite { row[1] } else { 1 };
                first > 0 && !std::mem::replace(&mut seen[usize::from(first * 8 + row[0])], true)
            })
        })
    }

    fn has_all_parents(&self, rows: &Rows) -> bool {
        self.cascades.all().all(|link| {
            rows[number(&link.child)].iter().all(|row| {
                let key = || values(*row, &link.key.columns);
                let is_parent = |parent: &Row| key().eq(values(*parent, &link.key.parent_columns));
                key().any(|value| value == 0) || rows[number(&link.parent)].iter().any(is_parent)
            })
        })
    }
}

/// False if the table lacks the before image.
fn write(rows: &mut Rows, (at, old, new): Event) -> bool {
    let is_found = old.is_none_or(|old| rows[at].contains(&old));
    rows[at].retain(|row| Some(*row) != old);
    rows[at].extend(new);
    is_found
}

fn index(change: &RowChange) -> usize {
    usize::try_from(change.transaction).unwrap()
}

fn number(table: &TableName) -> usize {
    usize::from(table.table.as_bytes()[0] - b'a')
}

fn column(name: &str) -> usize {
    usize::from(name.as_bytes()[0].saturating_sub(b'p' - 1))
}

fn values(row: Row, columns: &[String]) -> impl Iterator<Item = u8> {
    columns.iter().map(move |name| row[column(name)])
}

fn literal(value: u8) -> Literal {
    (value > 0).then(|| vec![value])
}
