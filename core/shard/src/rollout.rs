//! Computes the definition that the target needs during a rollout.
//!
//! The target must fit both the definition that a shard has announced through its DDL and the one
//! that it actually has. So a DDL that an event filter has hidden never drops or narrows anything
//! in the target.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;
use serde::{Deserialize, Serialize};

use crate::element::{Definition, ElementKey};
use crate::join::join_definitions;
use crate::operator::Shard;

/// The shards whose rows the target has to accept, each with the hash of its definition and that
/// definition.
pub(crate) type Writers<'a> = BTreeMap<&'a Shard, (&'a str, &'a Table)>;

/// Tracks one column or index in which the shards differ. For example, after shard 1 of two has run
/// `MODIFY c INT` on a BIGINT, `base` is BIGINT, one variant is INT, and the target needs BIGINT.
/// Once shard 2 has announced INT too, the target can be narrowed (*contracted*).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rollout {
    pub(crate) element: ElementKey,
    /// What the target had at the start. It counts for the shards that have announced nothing.
    base: Definition,
    variants: Vec<Variant>,
    /// Shards without the column whose rows still have old values in it.
    pub(crate) stale: BTreeSet<Shard>,
    /// Whether a DDL has asked for more than an expansion. Until then the target keeps what it has.
    pub(crate) may_contract: bool,
    /// The statements of the last DDL, and the definition that it gave the element, for `dmctl
    /// shard-ddl-lock`. `None` if the rollout is not listed there.
    pub(crate) shown: Option<(Vec<String>, Definition)>,
}

/// A definition of the element, and the shards whose DDL has announced it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Variant {
    definition: Definition,
    /// As the DDL has written it.
    text: Option<String>,
    shards: BTreeSet<Shard>,
}

/// Shards that are alike in one element. `announced` is the definition that their DDLs have told
/// the lock, and `actual` the one that they have. The two differ if an event filter has hidden a
/// DDL.
#[derive(Debug)]
pub(crate) struct ShardSubset<'a> {
    pub(crate) announced: Definition,
    pub(crate) actual: Definition,
    /// These shards lack the column, and their rows have its default. They may add it later.
    pub(crate) is_filled: bool,
    pub(crate) shards: Vec<&'a Shard>,
}

impl Rollout {
    pub(crate) fn new(element: ElementKey, base: Definition) -> Self {
        Self {
            element,
            base,
            variants: Vec::new(),
            stale: BTreeSet::new(),
            may_contract: false,
            shown: None,
        }
    }

    /// Records that the shard's DDL has given the element this definition. `text` is its SQL in
    /// that DDL.
    pub(crate) fn announce(
        &mut self,
        shard: &Shard,
        definition: &Definition,
        text: Option<&String>,
    ) {
        for variant in &mut self.variants {
            variant.shards.remove(shard);
        }

        let at =
            self.variants.iter().position(|it| it.definition == *definition).unwrap_or_else(|| {
                self.variants.push(Variant {
                    definition: definition.clone(),
                    text: None,
                    shards: BTreeSet::new(),
                });
                self.variants.len() - 1
            });

        let variant = &mut self.variants[at];
        variant.shards.insert(shard.clone());
        variant.text = variant.text.take().or_else(|| text.cloned());

        if !definition.is_absent() {
            self.stale.remove(shard);
        }
    }

    /// Treats the actual definition of a shard that has written rows as its announced one.
    pub(crate) fn announce_actual(&mut self, shard: &Shard, table: &Table) {
        // The shard may have written values to the column. `announce` clears the mark if it still
        // has the column.
        if !self.is_filled(shard) {
            self.stale.insert(shard.clone());
        }
        self.announce(shard, &self.element.of(table), None);
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(&Shard) -> bool) {
        self.stale.retain(&is_member);
        self.variants.iter_mut().for_each(|variant| variant.shards.retain(&is_member));
        self.variants.retain(|variant| !variant.shards.is_empty());
    }

    pub(crate) fn announced(&self, shard: &Shard) -> &Definition {
        self.variant_of(shard).map_or(&self.base, |at| &self.variants[at].definition)
    }

    /// Whether the shard lacks the column, and all its rows in the target have the column's
    /// default.
    pub(crate) fn is_filled(&self, shard: &Shard) -> bool {
        matches!(self.element, ElementKey::Column(_))
            && self.announced(shard).is_absent()
            && !self.stale.contains(shard)
    }

    pub(crate) fn text_of(&self, definition: &Definition) -> Option<&str> {
        self.variants
            .iter()
            .filter(|it| it.definition.is_same(definition))
            .find_map(|it| it.text.as_deref())
    }

    /// Groups the writers by announced definition, table definition and staleness, so each case is
    /// examined once.
    pub(crate) fn subsets<'a>(&self, writers: &Writers<'a>) -> Vec<ShardSubset<'a>> {
        let mut subsets = BTreeMap::new();
        for (&shard, &(id, table)) in writers {
            let variant = self.variant_of(shard);
            let subset =
                subsets.entry((variant, id, self.stale.contains(shard))).or_insert_with(|| {
                    let actual = self.element.of(table);
                    let announced = match variant {
                        Some(at) => &self.variants[at].definition,
                        // Joining shards do not announce non-unique indexes, because those do not
                        // restrict rows.
                        None if actual.is_plain_index() => &actual,
                        None => &self.base,
                    };

                    ShardSubset {
                        announced: announced.clone(),
                        actual,
                        is_filled: self.is_filled(shard),
                        shards: Vec::new(),
                    }
                });

            subset.shards.push(shard);
        }

        subsets.into_values().collect()
    }

    /// The definition that the target needs instead of `current`. `None` if none accepts the rows
    /// of all shards.
    pub(crate) fn needed(
        &self,
        current: &Definition,
        subsets: &[ShardSubset<'_>],
    ) -> Option<Definition> {
        let mut all: Vec<&Definition> =
            subsets.iter().flat_map(|it| [&it.announced, &it.actual]).collect();
        all.dedup();

        // The result is wide enough for everything in `all`, and takes its default and comment from
        // the first entry. While some shards have yet to add the column, their rows rely on the
        // current default, so it must stay. Putting `current` first also prevents a contraction.
        let is_awaited =
            subsets.iter().any(|it| it.is_filled) && all.iter().any(|it| !it.is_absent());
        if !self.may_contract || is_awaited || all.is_empty() {
            all.insert(0, current);
        } else if let Some(at) = all.iter().position(|it| it.has_same_attributes(current)) {
            // A default or a comment stays while a shard has it.
            all.swap(0, at);
        }

        let needed = join_definitions(&self.element, &all).ok()?;

        // The target keeps its collation while any of these definitions has it.
        let has_collation =
            all.iter().any(|it| !it.is_absent() && !it.differs_in_collation(current));

        Some(match (needed, current) {
            (Definition::Column(mut new), Definition::Column(old))
                if has_collation && new.charset == old.charset =>
            {
                new.collation.clone_from(&old.collation);
                Definition::Column(new)
            }
            (needed, _) => needed,
        })
    }

    fn variant_of(&self, shard: &Shard) -> Option<usize> {
        self.variants.iter().position(|it| it.shards.contains(shard))
    }
}

/// The shards of the subsets for which `is_wanted` holds, sorted.
pub(crate) fn shards_of(
    subsets: &[ShardSubset<'_>],
    is_wanted: impl Fn(&ShardSubset<'_>) -> bool,
) -> Vec<Shard> {
    let shards: BTreeSet<&Shard> =
        subsets.iter().filter(|it| is_wanted(it)).flat_map(|it| it.shards.clone()).collect();
    shards.into_iter().cloned().collect()
}
