//! Compiles a parsed expression for one definition of a table: finds its columns and checks all types.
//!
//! Replication evaluates the resulting `Predicate` on binlog rows to apply a task's `expression-filter`. Each syntax
//! node becomes a `Term`. `Folding` is the caller's function that maps a string to its comparison key in a
//! case-insensitive collation.

use dm_ddl::table::{DataType, Table};
use jiff::{Timestamp, tz::TimeZone};

use crate::{
    collation::{Collation, CollationRule, Folding},
    date_time::DateTime,
    decimal::Decimal,
    error::Error,
    function::{self, pattern},
    syntax::{self, SyntaxKind, SyntaxNode},
    term::{Row, SqlValue, Term, Type},
};

#[derive(Debug, Clone)]
pub struct Expression {
    text: String,
    root: SyntaxNode,
}

/// An expression for the rows of one table definition.
#[derive(Debug, Clone)]
pub struct Predicate {
    term: Term,
    /// The columns that the predicate reads, by their position in the table.
    pub columns: Vec<usize>,
    /// One of them has a collation that ignores case.
    pub ignores_case: bool,
}

impl Expression {
    pub fn parse(text: &str) -> Result<Self, Error> {
        Ok(Self { text: text.to_owned(), root: syntax::parse(text, |name| function::find(name).is_some())? })
    }

    /// The regular expressions that [`compile`](Self::compile) will compile, in the syntax of the `regex` crate.
    pub fn regexes(&self) -> Vec<String> {
        let (mut found, mut nodes) = (Vec::new(), vec![&self.root]);
        while let Some(node) = nodes.pop() {
            let SyntaxKind::Call(name, arguments) = &node.form else { continue };
            if pattern::REGEXP_NAMES.contains(&name.as_str())
                && let [_, SyntaxNode { form: SyntaxKind::Text(text), .. }] = arguments.as_slice()
            {
                found.extend(pattern::translate(text));
            }
            nodes.extend(arguments);
        }
        found
    }

    /// TIMESTAMP columns are read in `zone`, and refused without one.
    pub fn compile(&self, table: &Table, zone: Option<&TimeZone>) -> Result<Predicate, Error> {
        let mut compiler = Compiler { text: &self.text, table, zone, columns: Vec::new(), ignores_case: false };
        let term = compiler.term(&self.root)?;
        if !term.of_type.is_integer() {
            return Err(Error::at(&self.text, self.root.at, "expected a condition"));
        }
        Ok(Predicate { term, columns: compiler.columns, ignores_case: compiler.ignores_case })
    }
}

impl Predicate {
    /// True when the result is 1, as in the original DM. `values` are those of [`columns`](Self::columns), in this
    /// order; `None` is NULL.
    pub fn holds(&self, values: &[Option<SqlValue>], fold: Folding<'_>) -> bool {
        matches!((self.term.get)(&Row { values, fold }), Some(SqlValue::Exact(result)) if result.compare(&1.into()).is_eq())
    }
}

struct Compiler<'a> {
    text: &'a str,
    table: &'a Table,
    zone: Option<&'a TimeZone>,
    columns: Vec<usize>,
    ignores_case: bool,
}

impl Compiler<'_> {
    fn term(&mut self, node: &SyntaxNode) -> Result<Term, Error> {
        let term = match &node.form {
            SyntaxKind::Null => Ok(Term::new(Type::Null, |_| None)),
            SyntaxKind::Number(text) => number(text).ok_or("this form of a number is not supported"),
            SyntaxKind::Text(text) => {
                Ok(Term::constant(Type::String(Collation::CONSTANT), SqlValue::String(text.clone().into_bytes())))
            }
            SyntaxKind::Column(name) => {
                return self.column(name).ok_or_else(|| Error::UnknownColumn { name: name.clone() });
            }
            SyntaxKind::Call(name, arguments) => {
                let arguments = arguments.iter().map(|node| self.term(node)).collect::<Result<Vec<_>, _>>()?;
                function::find(name).ok_or("this operator is not supported").and_then(|compile| compile(&arguments))
            }
        };
        term.map_err(|reason| Error::at(self.text, node.at, reason))
    }

    fn column(&mut self, name: &str) -> Option<Term> {
        let idx = self.table.columns.iter().position(|column| column.name.to_lowercase() == name.to_lowercase())?;
        if !self.columns.contains(&idx) {
            self.columns.push(idx);
        }
        let slot = self.columns.iter().position(|known| *known == idx)?;
        let zone = self.zone.cloned();
        let term = Term::new(self.column_type(idx), move |row| match (row.values.get(slot)?.as_ref()?, &zone) {
            (SqlValue::Timestamp(0), _) => Some(SqlValue::DateTime(DateTime::default())),
            (SqlValue::Timestamp(micros), Some(zone)) => {
                DateTime::of_calendar(zone.to_datetime(Timestamp::from_microsecond(*micros).ok()?))
                    .map(SqlValue::DateTime)
            }
            (value, _) => Some(value.clone()),
        });
        self.ignores_case |= term.of_type.is_string() && matches!(term.collation().rule, CollationRule::Folded(_));
        Some(term)
    }

    fn column_type(&self, idx: usize) -> Type {
        use DataType as T;
        let column = &self.table.columns[idx];
        let collation =
            self.table.column_charset(idx).and_then(|name| Collation::of(name, self.table.column_collation(idx)));
        let unknown_charset = Type::Other("the column's charset is not supported");
        match column.data_type {
            T::TinyInt | T::SmallInt | T::MediumInt | T::Int | T::BigInt if !column.zerofill => Type::Integer,
            T::TinyInt | T::SmallInt | T::MediumInt | T::Int | T::BigInt | T::Bit { .. } => Type::Bits,
            T::Year => Type::Year,
            T::Decimal { .. } => Type::Decimal,
            T::Float | T::Double => Type::Double,
            T::Timestamp { .. } if self.zone.is_none() => {
                Type::Other("a TIMESTAMP column needs `timezone` in the task file")
            }
            T::Date | T::DateTime { .. } | T::Timestamp { .. } => Type::DateTime,
            T::Time { .. } => Type::Time,
            T::Char { .. } | T::VarChar { .. } | T::TinyText | T::Text | T::MediumText | T::LongText => {
                collation.map_or(unknown_charset, Type::String)
            }
            T::Enum { .. } | T::Set { .. } => collation.map_or(unknown_charset, Type::Members),
            T::Binary { .. } | T::VarBinary { .. } | T::TinyBlob | T::Blob | T::MediumBlob | T::LongBlob => {
                Type::String(Collation::BINARY)
            }
            T::Json | T::Geometry { .. } | T::Vector { .. } | T::Uuid | T::Inet4 | T::Inet6 | T::Other { .. } => {
                Type::Other("only IS NULL is supported for a column of this type")
            }
        }
    }
}

fn number(text: &str) -> Option<Term> {
    for (prefix, radix) in [("0x", 16), ("0b", 2), ("b'", 2)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            let number = u64::from_str_radix(digits.trim_end_matches('\''), radix).ok()?;
            return Some(Term::constant(Type::Bits, SqlValue::Exact(i128::from(number).into())));
        }
    }
    Some(match Decimal::parse(text) {
        Some(number) => {
            Term::constant(if text.contains('.') { Type::Decimal } else { Type::Integer }, SqlValue::Exact(number))
        }
        None => {
            Term::constant(Type::Double, SqlValue::Double(text.parse().ok().filter(|number: &f64| number.is_finite())?))
        }
    })
}
