//! Expression filters: rows that are left out because of their values.
//!
//! Checks the keys of a filter and the syntax of its expressions. Their types are checked when the
//! table is known.

use dm_expression::{Expression, Filter, FilteredChange};
use dm_model::TableName;
use serde::{Deserialize, Serialize};

use super::raw;
use crate::Error;

/// One entry of `expression-filter`, for exactly one table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpressionFilter {
    pub name: String,
    pub schema: String,
    pub table: String,
    pub condition: Condition,
}

/// Which rows are left out. For updates both sides must hold; a missing side holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Insert(String),
    Update { old: Option<String>, new: Option<String> },
    Delete(String),
}

impl ExpressionFilter {
    pub(crate) fn check(name: &str, raw: raw::ExpressionFilter) -> Result<Self, Error> {
        let set = |text: Option<String>| text.filter(|text| !text.is_empty());
        let required = |key, text| {
            set(text).ok_or_else(|| Error::ExpressionEmpty { name: name.to_owned(), key })
        };

        let schema = required("schema", raw.schema)?;
        let table = required("table", raw.table)?;
        let insert = set(raw.insert_value_expr);
        let delete = set(raw.delete_value_expr);
        let old = set(raw.update_old_value_expr);
        let new = set(raw.update_new_value_expr);

        let keys: Vec<&str> = [
            ("insert-value-expr", insert.is_some()),
            ("update-old-value-expr/update-new-value-expr", old.is_some() || new.is_some()),
            ("delete-value-expr", delete.is_some()),
        ]
        .into_iter()
        .filter_map(|(key, given)| given.then_some(key))
        .collect();
        let condition = match (insert, old, new, delete) {
            (Some(insert), None, None, None) => Condition::Insert(insert),
            (None, None, None, Some(delete)) => Condition::Delete(delete),
            (None, None, None, None) => {
                return Err(Error::ExpressionEmpty { name: name.to_owned(), key: "expression" });
            }
            (None, old, new, None) => Condition::Update { old, new },
            (Some(_), _, _, _) | (None, _, _, Some(_)) => {
                return Err(Error::ExpressionKinds {
                    name: name.to_owned(),
                    keys: keys.join(", "),
                });
            }
        };

        let filter = Self { name: name.to_owned(), schema, table, condition };
        filter.parse()?;

        Ok(filter)
    }

    pub(crate) fn parse(&self) -> Result<Filter, Error> {
        let (change, old, new) = match &self.condition {
            Condition::Insert(new) => (FilteredChange::Insert, None, Some(new)),
            Condition::Update { old, new } => (FilteredChange::Update, old.as_ref(), new.as_ref()),
            Condition::Delete(old) => (FilteredChange::Delete, Some(old), None),
        };

        let parse = |sql: &String| {
            Expression::parse(sql).map_err(|error| Error::ExpressionGrammar {
                name: self.name.clone(),
                sql: sql.clone(),
                reason: error.to_string(),
            })
        };
        let old = old.map(parse).transpose()?;
        let new = new.map(parse).transpose()?;

        Ok(Filter {
            name: self.name.clone(),
            table: TableName::new(&self.schema, &self.table),
            change,
            old,
            new,
        })
    }
}
