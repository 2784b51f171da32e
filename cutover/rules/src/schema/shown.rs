//! A table definition with the text of its parts. A [`Table`] alone has neither CHECK conditions
//! nor display widths, and an ALTER that corrects the target must keep `tinyint(1)`, which drivers
//! read as a boolean.

use dm_ddl::{
    Capabilities, SqlMode,
    table::{
        Column, DataType, Index, IndexKind, IndexOn, Table, of_collation, parse_create,
        standard_name,
    },
};
use dm_model::TableName;

use crate::tokens::Tokens;

/// The parsed result of SHOW CREATE TABLE.
#[derive(Clone)]
pub struct ShownTable {
    /// Every text column has its collation, and every foreign key the database of its parent.
    pub(super) def: Table,
    pub(super) checks: Vec<Check>,
    /// The columns in order, and then the keys and constraints.
    elements: Vec<String>,
    /// The column with `AUTO_RANDOM`.
    random_idx: Option<usize>,
}

/// An enforced CHECK constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Check {
    /// Quoted. `None` for one that MariaDB keeps in a column.
    pub(super) name: Option<String>,
    pub(super) condition: String,
}

impl ShownTable {
    /// `server` knows the default collations. `parent` gives the target's name for the parent of a
    /// foreign key.
    ///
    /// # Errors
    /// The text is not a CREATE TABLE that DM understands.
    pub fn parse(
        sql: &str,
        name: &TableName,
        server: &Capabilities,
        parent: impl Fn(TableName) -> TableName,
    ) -> Result<Self, dm_ddl::Error> {
        let (.., mut def) = parse_create(sql, SqlMode::default())?;
        for idx in 0..def.columns.len() {
            let charset = def.column_charset(idx).map(standard_name);
            def.columns[idx].collation = match (def.column_collation(idx), &charset) {
                (Some(name), Some(charset)) if of_collation(name).is_none() => {
                    Some(format!("{charset}_{name}"))
                }
                (Some(name), _) => Some(standard_name(name)),
                (None, _) => charset.and_then(|charset| server.charsets.get(&charset).cloned()),
            };
        }

        for key in &mut def.foreign_keys {
            let TableName { schema, table } = parent(key.parent(name));
            (key.parent_schema, key.parent_table) = (Some(schema), table);
        }

        let text = dm_ddl::lexer::without_comments(sql, &dm_ddl::ParseContext::default())?;
        let tokens = Tokens::new(&text);
        let elements: Vec<String> =
            element_runs(&tokens).into_iter().map(|run| tokens.slice(run).to_owned()).collect();
        let checks = elements
            .iter()
            .filter(|it| it.contains("CHECK"))
            .filter_map(|it| Check::parse(it))
            .collect();

        // TiDB prints it in a comment of its own, which `text` lacks.
        let shown = Tokens::new(if sql.contains("AUTO_RANDOM") { sql } else { "" });
        let random_idx = element_runs(&shown)
            .into_iter()
            .position(|mut run| run.any(|idx| shown.is(idx, &["AUTO_RANDOM"])));

        Ok(Self { def, checks, elements, random_idx })
    }

    /// The parents of its foreign keys.
    pub fn parents(&self) -> impl Iterator<Item = TableName> {
        self.def.foreign_keys.iter().map(|key| key.parent(&TableName::new("", "")))
    }

    /// Each text column that `target` has, too, with its collation here and there.
    pub fn collations<'a>(
        &'a self,
        target: &'a Self,
    ) -> impl Iterator<Item = (&'a str, (String, String))> + 'a {
        let pair = |own: &Column| {
            own.collation.clone().zip(target.def.column(&own.name)?.1.collation.clone())
        };
        self.def.columns.iter().filter_map(move |own| Some((own.name.as_str(), pair(own)?)))
    }

    /// The JSON columns of a MariaDB table that are LONGTEXT in `target`.
    pub fn json_texts<'a>(&'a self, target: &'a Self) -> impl Iterator<Item = &'a str> + 'a {
        let is_text = move |name: &str| {
            target
                .def
                .column(name)
                .is_some_and(|(_, column)| column.data_type == DataType::LongText)
        };

        let is_json = |element: &str| {
            Tokens::new(element).find(0, &["CHECK", "(", "json_valid", "("]).is_some()
        };
        let columns = self.def.columns.iter().zip(&self.elements);

        columns
            .filter(move |(column, element)| is_text(&column.name) && is_json(element))
            .map(|(column, _)| column.name.as_str())
    }

    /// The column as in ADD or MODIFY. It names the collation, because the target's table may have
    /// another default.
    pub(super) fn column_sql(&self, name: &str) -> Option<String> {
        let (idx, column) = self.def.column(name)?;
        let tokens = Tokens::new(self.elements.get(idx)?);
        let type_end = if tokens.is(2, &["("]) { tokens.group_end(3) + 1 } else { 2 };
        let is_named = tokens.is(type_end, &["CHARACTER"]) || tokens.is(type_end, &["COLLATE"]);
        let collation = if is_named { None } else { column.collation.as_ref() };

        // Older servers know utf8mb3 only as utf8.
        let collate = collation
            .map(|it| format!("COLLATE {}", it.replace("utf8mb3", "utf8")))
            .unwrap_or_default();
        let parts = [tokens.slice(0..type_end), &collate, tokens.slice(type_end..tokens.len())];

        Some(parts.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" "))
    }

    /// The index as in ADD.
    pub(super) fn index_sql(&self, index: &Index) -> Option<&str> {
        let defines = |sql: &&String| {
            let tokens = Tokens::new(sql);
            let is_named = |idx| tokens.is(idx, &["KEY"]) && tokens.unquoted(idx + 1) == index.name;
            if index.kind == IndexKind::Primary {
                tokens.is(0, &["PRIMARY"])
            } else {
                is_named(0) || is_named(1)
            }
        };
        self.elements.iter().skip(self.def.columns.len()).find(defines).map(String::as_str)
    }

    /// Whether the server numbers new rows in this column, by AUTO_INCREMENT or TiDB's AUTO_RANDOM.
    pub(super) fn numbers(&self, column: &Column) -> bool {
        column.auto_increment
            || self.def.column(&column.name).is_some_and(|(idx, _)| Some(idx) == self.random_idx)
    }

    /// The AUTO_INCREMENT column, and in lower case the columns within whose values it counts.
    /// MyISAM and Aria count per group if no index begins with that column (MySQL manual, "Using
    /// AUTO_INCREMENT", "MyISAM Notes").
    pub(super) fn counted_groups(&self) -> Option<(&str, Vec<String>)> {
        let column = self.def.columns.iter().find(|column| self.numbers(column))?;
        let engine = self.def.engine.as_deref().unwrap_or_default().to_lowercase();
        if !["myisam", "aria", "mrg_myisam"].contains(&engine.as_str()) {
            return Some((&column.name, Vec::new()));
        }

        let preceding = |index: &Index| {
            let names = index.parts.iter().filter_map(|part| match &part.on {
                IndexOn::Column(name) => Some(name.to_lowercase()),
                IndexOn::Expression(_) => None,
            });
            let mut names: Vec<_> = names.collect();
            names.truncate(names.iter().position(|name| *name == column.name.to_lowercase())?);
            Some(names)
        };

        let groups = self.def.indexes.iter().filter_map(preceding);
        Some((&column.name, groups.min_by_key(|names| !names.is_empty()).unwrap_or_default()))
    }

    pub(super) fn is_partitioned(&self) -> bool {
        Tokens::new(&self.def.tail).find(0, &["PARTITION", "BY"]).is_some()
    }
}

/// The tokens of each column, key and constraint.
fn element_runs(tokens: &Tokens<'_>) -> Vec<std::ops::Range<usize>> {
    tokens.list(tokens.find(0, &["("]).map_or(0, |idx| idx + 1)..tokens.len())
}

impl Check {
    fn parse(element: &str) -> Option<Self> {
        let tokens = Tokens::new(element);
        let start = tokens.find(0, &["CHECK", "("])? + 2;
        let end = tokens.group_end(start);

        // That is how MariaDB spells the type JSON.
        let is_json = tokens.is(start, &["json_valid", "("]) && end == start + 4;
        let name = (tokens.is(0, &["CONSTRAINT"]) && start == 4).then(|| tokens.text(1).to_owned());
        let is_enforced = !tokens.is(end + 1, &["NOT", "ENFORCED"]);
        (is_enforced && !is_json)
            .then(|| Self { name, condition: tokens.slice(start..end).to_owned() })
    }
}
