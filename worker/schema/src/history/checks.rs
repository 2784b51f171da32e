//! The checks that a table may have had at an earlier position. The target cannot show them, because it may lack them
//! all.

use dm_ddl::{alter::Change, table::Checks};

use super::lineage::Lineage;

impl Lineage {
    /// Today's, unless an ALTER IGNORE comes before a clause that may have taken one away.
    pub(super) fn checks(&self) -> Checks {
        let may_drop_check = |change: &Change| {
            matches!(
                change,
                Change::Check
                    | Change::DropConstraint { .. }
                    | Change::DropColumn { .. }
                    | Change::ModifyColumn { .. }
                    | Change::ChangeColumn { .. }
            )
        };
        let mut behind_ignore = self.pieces.iter().skip_while(|piece| !piece.is_alter_ignore()).skip(1);
        match &self.last {
            Some(_) if behind_ignore.any(|piece| piece.alter_changes().any(may_drop_check)) => Checks::Any,
            Some(last) => last.checks,
            None if !self.is_dropped && self.pieces.iter().any(dm_ddl::Piece::is_alter_ignore) => Checks::Any,
            None => Checks::None,
        }
    }
}
