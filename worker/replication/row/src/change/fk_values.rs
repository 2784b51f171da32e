//! The foreign key values of a row change: those by which its row references its parents, and those
//! by which its children reference it. `sqlgen/stages.rs` uses them to decide whether the change
//! and a cascade may swap places in a batch.
//!
//! For example, the INSERT of an order with `customer_id = 3` is independent of the cascade that
//! deletes the orders of customer 1.
//!
//! If anything is uncertain, the change gets no [`FkValues`], and keeps its position in the batch.

use std::sync::Arc;

use dm_binlog::Value;
use smallvec::SmallVec;

use crate::{
    cascade::{Cascades, Link},
    keys::RowKeys,
    literal::LiteralPlan,
    mapping_spec::Spec,
};

/// The values of one change.
#[derive(Debug, Clone)]
pub struct FkValues {
    /// The foreign keys for which it was computed.
    pub(crate) cascades: Arc<Cascades>,
    /// One for each link to a parent table.
    pub(crate) parents: Vec<Reference>,
    /// One for each link to a child table, if the change adds, removes or alters its value, or any
    /// other foreign key value of the row.
    pub(crate) children: Vec<Reference>,
}

/// The value of one link in both row images. `None` without that image, or if a part is NULL.
#[derive(Debug, Clone)]
pub(crate) struct Reference {
    pub(crate) link: Arc<Link>,
    pub(crate) old: Option<LinkValue>,
    pub(crate) new: Option<LinkValue>,
}

/// The value of a link's columns in one row image. Different hashes prove that two values differ,
/// and equal literals prove that they are equal. If only the hashes are equal, as for `'a'` and
/// `'A'`, neither is proven.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LinkValue {
    pub(crate) hash: u64,
    literals: SmallVec<u8, 16>,
}

/// Computes the [`FkValues`] of one table's changes.
#[derive(Debug)]
pub struct FkValuesPlan {
    cascades: Arc<Cascades>,
    parents: Vec<ReferencePlan>,
    children: Vec<ReferencePlan>,
}

#[derive(Debug)]
struct ReferencePlan {
    link: Arc<Link>,
    key: RowKeys,
    columns: Vec<(usize, LiteralPlan)>,
}

impl FkValuesPlan {
    /// `None` if the source table of `spec` has no links, or its row images may lack their columns.
    pub fn new(spec: &Spec<'_>, cascades: &Arc<Cascades>) -> Option<Self> {
        let mut parents = Vec::new();
        if spec.source_table_def.has_cascades() {
            for link in cascades.all().filter(|link| link.child == *spec.source) {
                parents.push(ReferencePlan::new(spec, link, &link.key.columns)?);
            }
        }

        let mut children = Vec::new();
        for link in cascades.links(spec.source) {
            children.push(ReferencePlan::new(spec, link, &link.key.parent_columns)?);
        }

        let has_links = !parents.is_empty() || !children.is_empty();
        has_links.then(|| Self { cascades: Arc::clone(cascades), parents, children })
    }

    /// The values in a change's before image `old` and after image `new`. `None` if a value does
    /// not fit the child's column.
    pub fn of(&self, old: Option<&[Value<'_>]>, new: Option<&[Value<'_>]>) -> Option<FkValues> {
        let mut scratch = Vec::new();
        let mut references = |plans: &[ReferencePlan]| -> Option<Vec<Reference>> {
            let mut references = Vec::with_capacity(plans.len());
            for plan in plans {
                references.push(Reference {
                    link: Arc::clone(&plan.link),
                    old: plan.value(old, &mut scratch).ok()?,
                    new: plan.value(new, &mut scratch).ok()?,
                });
            }
            Some(references)
        };

        let parents = references(&self.parents)?;
        let mut children = references(&self.children)?;
        // An UPDATE that changes no foreign key value neither gives the row other ancestors nor
        // other children, so the changes of its children do not depend on it.
        if parents.iter().chain(&children).all(|reference| reference.old == reference.new) {
            children = Vec::new();
        }

        Some(FkValues { cascades: Arc::clone(&self.cascades), parents, children })
    }
}

impl ReferencePlan {
    /// `names` are the link's columns in the table of `spec`. Both ends of a link interpret their
    /// values by the child's definition, so that they agree.
    fn new(spec: &Spec<'_>, link: &Arc<Link>, names: &[String]) -> Option<Self> {
        let mut columns = Vec::new();
        for (name, in_child) in names.iter().zip(&link.key.columns) {
            let (at, own) = spec.source_table_def.column(name)?;
            let (_, column) = link.table_def.column(in_child)?;
            if own.generated.is_some() || own.left_out {
                return None;
            }
            columns.push((at, LiteralPlan::new(&link.table_def, column, column, spec.dialect)));
        }

        let key = RowKeys::of_reference(spec, link, &columns)?;
        Some(Self { link: Arc::clone(link), key, columns })
    }

    fn value(
        &self,
        row: Option<&[Value<'_>]>,
        scratch: &mut Vec<u8>,
    ) -> Result<Option<LinkValue>, crate::literal::Error> {
        let Some(row) = row else { return Ok(None) };
        let mut hashes = Vec::new();
        self.key.hash(row, false, scratch, &mut hashes).map_err(|(_, error)| error)?;
        let Some(hash) = hashes.pop() else { return Ok(None) };

        scratch.clear();
        for (at, plan) in &self.columns {
            plan.write(row.get(*at).unwrap_or(&Value::Null), scratch)?;
            scratch.push(b',');
        }

        Ok(Some(LinkValue { hash, literals: SmallVec::from(&scratch[..]) }))
    }
}

impl Reference {
    pub(crate) fn values(&self) -> impl Iterator<Item = &LinkValue> {
        self.old.iter().chain(&self.new)
    }
}

impl FkValues {
    /// Approximate memory use in bytes.
    pub(crate) fn n_bytes(&self) -> usize {
        let references = || self.parents.iter().chain(&self.children);
        let literals = references().flat_map(Reference::values).map(|value| value.literals.len());
        size_of::<Self>() + references().count() * size_of::<Reference>() + literals.sum::<usize>()
    }
}
