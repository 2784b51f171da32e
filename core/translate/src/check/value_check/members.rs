//! Finds the values that may become another member of an ENUM or SET in the target than in the source.
//!
//! A server that converts a value takes the first member that equals it in the column's collation; one that changes the
//! column in place keeps the numeric values. So servers disagree if two members are equal (`'a'` and `'ä'`, which only
//! a session without strict mode allows), and if the target's collation is a substitute that distinguishes `'A'` from
//! `'a'`.
//!
//! A *substitute* is the type, charset or collation that the target uses instead of one that it lacks. The conditions
//! built here go into a query that stops the ALTER if a row matches.

use dm_ddl::fold::Fold;
use dm_ddl::table::{Column, DataType, plain_words};
use dm_model::name::quote_identifier;

use super::ValueCheck;
use crate::check::doubt::{hex, utf8_hex};
use crate::check::type_class::TypeClass;
use crate::collation::{fold_of, folded};

/// The members of a column after the statement, and how the servers compare them.
struct Members<'a> {
    texts: &'a [String],
    /// The fold (comparison key function) of the source's collation and of its substitute, if any, each with the
    /// members' keys.
    folds: Vec<(Fold, Vec<Vec<u8>>)>,
    /// The source ran in strict mode, which rejects duplicate members.
    are_distinct: bool,
}

impl Members<'_> {
    fn has_substitute(&self) -> bool {
        self.folds.len() > 1
    }

    /// The positions of the members that one of the servers may consider equal to `text`.
    fn equal_to(&self, text: &str) -> Vec<usize> {
        let keys: Vec<Vec<u8>> = self.folds.iter().map(|(fold, _)| folded(*fold, text)).collect();
        let is_equal = |idx: &usize| self.folds.iter().zip(&keys).any(|((_, members), key)| members[*idx] == *key);
        (0..self.texts.len()).filter(is_equal).collect()
    }

    /// Whether all servers find the member that is spelled like `text`.
    fn is_found(&self, text: &str) -> bool {
        if self.are_distinct {
            return self.texts.iter().any(|member| member == text);
        }
        self.equal_to(text).first().is_some_and(|idx| self.texts[*idx] == text)
    }

    /// Whether the old member at `idx` becomes the same new one in both servers.
    fn agree_on(&self, idx: usize, text: &str) -> bool {
        match self.equal_to(text)[..] {
            [] => true,
            [_] => !self.has_substitute() || self.is_found(text),
            [first, ..] if !self.are_distinct => first == idx && self.is_found(text),
            [..] => !self.has_substitute() || self.is_found(text),
        }
    }
}

impl ValueCheck<'_> {
    /// The condition that finds values of a redefined column which may map to different members.
    pub(super) fn doubtful_members(&self, old: &Column, new: &Column) -> Option<String> {
        let collation = self.ddl.collation_before(old);
        if old.data_type == new.data_type && collation == self.ddl.collation_after(new) {
            return None;
        }
        let (members, name) = (self.members(new)?, quote_identifier(&old.name));
        let doubtful = |old: &[String]| -> Vec<usize> {
            (0..old.len()).filter(|idx| !members.agree_on(*idx, &old[*idx])).collect()
        };
        // From ENUM to ENUM and SET to SET, find the disputed members by their numeric values. For other strings under
        // a substitute collation, find values that are not spelled exactly like members (in hex; 2C is a comma).
        match (&old.data_type, &new.data_type) {
            (DataType::Enum { members: old }, DataType::Enum { .. }) => {
                let numbers: Vec<String> = doubtful(old).iter().map(|idx| (idx + 1).to_string()).collect();
                (!numbers.is_empty()).then(|| format!("{name} + 0 IN ({})", numbers.join(", ")))
            }
            (DataType::Set { members: old }, DataType::Set { .. }) => {
                let mask: u64 = doubtful(old).iter().filter(|idx| **idx < 64).map(|idx| 1 << idx).sum();
                (mask != 0).then(|| format!("CAST({name} AS UNSIGNED) & {mask} <> 0"))
            }
            (_, to)
                if members.has_substitute()
                    && matches!(TypeClass::of(old), TypeClass::Text | TypeClass::Enum | TypeClass::Set) =>
            {
                let found: Vec<String> =
                    members.texts.iter().filter(|it| members.is_found(it)).map(|it| hex(it)).collect();
                let member = found.join("|");
                let more = if matches!(to, DataType::Set { .. }) { format!("(2C({member}))*") } else { String::new() };
                Some(format!("{} NOT REGEXP '^(({member}){more})?$'", utf8_hex(&name)))
            }
            _ => None,
        }
    }

    /// Whether existing rows may get another member for the default of an added column.
    pub(super) fn is_doubtful_member(&self, added: &Column) -> bool {
        let (Some(default), Some(members)) = (&added.default, self.members(added)) else { return false };
        let words = plain_words(default, dm_ddl::SqlMode::default());
        let Some(text) = words.iter().find_map(|word| word.strip_prefix('\'')?.strip_suffix('\'')) else {
            return false;
        };
        let is_set = matches!(added.data_type, DataType::Set { .. });
        let mut parts = text.split(|character| is_set && character == ',').filter(|part| !part.is_empty());
        members.has_substitute() && parts.any(|part| !members.is_found(part))
    }

    fn members<'c>(&self, column: &'c Column) -> Option<Members<'c>> {
        let (DataType::Enum { members: texts } | DataType::Set { members: texts }) = &column.data_type else {
            return None;
        };
        let own = self.ddl.collation_after(column)?;
        let there = self
            .ddl
            .mapping
            .key_collation(self.ddl.after, column)
            .unwrap_or_else(|| self.ddl.mapping.in_target(&own, None));
        let with_members = |collation: &str, flavor| {
            let fold = fold_of(collation, flavor);
            (fold, texts.iter().map(|text| folded(fold, text)).collect())
        };
        let mut folds = vec![with_members(&own, self.ddl.servers.source.product.flavor())];
        folds.extend((there != own).then(|| with_members(&there, self.ddl.servers.target.product.flavor())));
        Some(Members { texts, folds, are_distinct: self.ddl.sql_mode().is_strict() })
    }
}
