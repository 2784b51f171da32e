//! The SQL that an application is known to run, as evidence that it depends on a setting.
//!
//! Statements contain row values, so nothing here implements `Debug`.

use dm_ddl::{
    ParseContext, SqlMode,
    table::{DataType, parse_create},
};
use dm_model::TableName;

use crate::tokens::Tokens;

/// Whether the application depends on a difference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Use {
    /// Any of its statements may.
    Always,
    /// This table, stored program or statement does.
    By(String),
    /// None of the known SQL does for certain.
    Undetermined,
}

/// Table definitions, views, stored programs and recorded statements.
#[derive(Default)]
pub struct ApplicationSql<'a> {
    pub(super) texts: Vec<Text<'a>>,
    /// The columns of type TIMESTAMP NOT NULL.
    pub(super) timestamps: Vec<Column>,
    pub(super) is_complete: bool,
}

pub(super) struct Text<'a> {
    pub(super) subject: String,
    pub(super) tokens: Tokens<'a>,
}

pub(super) struct Column {
    pub(super) table: TableName,
    pub(super) name: String,
    /// Among the values of an INSERT that names no columns.
    pub(super) value_idx: usize,
}

impl<'a> ApplicationSql<'a> {
    /// `is_complete`: the application's statements were recorded, and the recording has no gaps.
    pub fn new(statements: &[&'a str], is_complete: bool) -> Self {
        let mut application = Self { is_complete, ..Self::default() };
        for sql in statements {
            application.add("a recorded statement".to_owned(), sql, &ParseContext::default());
        }
        application
    }

    /// Adds a definition. `subject` names it in a finding.
    pub fn add(&mut self, subject: String, sql: &'a str, context: &ParseContext) {
        let tokens = Tokens::in_context(sql, context);
        self.is_complete &= tokens.len() > 0;
        self.texts.push(Text { subject, tokens });
    }

    /// Adds a source table with its SHOW CREATE TABLE.
    pub fn add_table(&mut self, table: &TableName, sql: &'a str) {
        self.add(format!("table {table}"), sql, &ParseContext::default());
        let parsed = sql.contains(" timestamp").then(|| parse_create(sql, SqlMode::default()));
        let Some(Ok((.., definition))) = parsed else { return };

        let mut value_idx = 0;
        for column in &definition.columns {
            if matches!(column.data_type, DataType::Timestamp { .. }) && !column.nullable {
                let name = column.name.clone();
                self.timestamps.push(Column { table: table.clone(), name, value_idx });
            }
            value_idx += usize::from(!column.invisible);
        }
    }

    /// False only if all SQL is known, and none of it contains the table's unqualified `name`, not
    /// even in a string of dynamic SQL.
    pub fn may_use_table(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let mentions = |text: &Text<'_>| {
            text.tokens.slice(0..text.tokens.len()).to_lowercase().contains(&name)
        };
        self.find(mentions).is_some()
    }

    /// `None` if all SQL is known, and none of it `depends`. Prefers a definition to a statement.
    pub(super) fn find(&self, depends: impl Fn(&Text<'_>) -> bool) -> Option<Use> {
        let found = self.texts.iter().rfind(|text| depends(text));
        found
            .map(|text| Use::By(text.subject.clone()))
            .or((!self.is_complete).then_some(Use::Undetermined))
    }
}

impl Text<'_> {
    /// Whether it contains these tokens, which are separated by spaces.
    pub(super) fn has(&self, phrase: &str) -> bool {
        self.after(phrase).next().is_some()
    }

    /// The index of the token that follows each occurrence of `phrase`.
    pub(super) fn after(&self, phrase: &str) -> impl Iterator<Item = usize> {
        let words: Vec<_> = phrase.split(' ').collect();
        (0..self.tokens.len()).filter_map(move |start| {
            let matches = words.iter().zip(start..).all(|(word, idx)| self.is(idx, word));
            matches.then_some(start + words.len())
        })
    }

    /// Ignores backticks, which a digest also puts around the names of functions.
    pub(super) fn is(&self, idx: usize, word: &str) -> bool {
        self.tokens.text(idx).trim_matches('`').eq_ignore_ascii_case(word)
    }
}
