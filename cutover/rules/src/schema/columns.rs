//! Compares the columns of a source table and a target table.
//!
//! Corrections are taken from the translation. A `Shard` is a source table, merged or not.

use dm_ddl::{
    byte_string,
    table::{Column, DataType, DefaultValue, print},
};
use dm_model::quoting::quote_identifier;

use super::{SchemaDifference, Shard, ShownTable};
use crate::tokens::Dialects;

/// Whether the order of the columns counts. A merged table cannot have that of all its shards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Kept,
    Free,
}

/// The source's columns that the target lacks or defines differently.
pub(super) fn losses(shard: &Shard, target: &ShownTable, order: Order) -> Vec<SchemaDifference> {
    let source = &shard.table.def;

    // The target's order of the source's columns, after the corrections so far.
    let mut positions: Vec<usize> =
        target.def.columns.iter().filter_map(|it| Some(source.column(&it.name)?.0)).collect();
    let mut found = Vec::new();

    for (idx, column) in source.columns.iter().enumerate() {
        let name = quote_identifier(&column.name);
        let mut faults = faults(shard, column, target);

        // A correction helps unless the translation has all the same faults.
        let helps = |translation: &&ShownTable| {
            let left = self::faults(shard, column, translation);
            left != faults || left.is_some_and(|left| left.is_empty())
        };
        let sql =
            shard.translation.as_ref().filter(helps).and_then(|it| it.column_sql(&column.name));
        let mut position = String::new();

        if order == Order::Kept && positions.get(idx) != Some(&idx) {
            positions.retain(|it| *it != idx);
            positions.insert(idx, idx);
            let previous = source.columns[..idx].last();
            position = previous
                .map_or(" FIRST".to_owned(), |it| format!(" AFTER {}", quote_identifier(&it.name)));
            faults.iter_mut().for_each(|it| it.push("at another position".to_owned()));
        }

        let (text, verb) = match faults {
            None => (format!("lacks the column {name}"), "ADD"),
            Some(faults) if faults.is_empty() => continue,
            Some(faults) => (format!("has {name} {}", faults.join(" and ")), "MODIFY"),
        };

        found.push(SchemaDifference {
            text,
            correction: sql
                .map(|sql| format!("{verb} {sql}{position}"))
                .into_iter()
                .collect::<Vec<_>>(),
        });
    }

    found
}

/// The columns that only the target has, and for which an INSERT must give a value.
pub(super) fn additions(shard: &Shard, target: &ShownTable) -> Vec<SchemaDifference> {
    let is_required = |column: &&Column| {
        !column.nullable
            && column.default.is_none()
            && column.generated.is_none()
            && !target.numbers(column)
    };

    let added = target.def.columns.iter().filter(|it| shard.table.def.column(&it.name).is_none());
    let difference = |column: &Column| {
        let is_in_key =
            target.def.primary_key().is_some_and(|key| super::keys::uses(key, &column.name));
        let optional = print::column(&Column { nullable: true, ..column.clone() });

        SchemaDifference {
            text: format!(
                "has a column {} that is NOT NULL and has no default",
                quote_identifier(&column.name)
            ),
            correction: (!is_in_key)
                .then(|| format!("MODIFY {optional}"))
                .into_iter()
                .collect::<Vec<_>>(),
        }
    };

    added.filter(is_required).map(difference).collect()
}

/// How `other` defines the source's column differently. `None` if it lacks it.
fn faults(shard: &Shard, own: &Column, other: &ShownTable) -> Option<Vec<String>> {
    let (_, column) = other.def.column(&own.name)?;
    let translated = shard
        .translation
        .as_ref()
        .and_then(|it| it.def.column(&own.name))
        .map(|(_, column)| column);
    let mut faults = Vec::new();

    // A BLOB has the bytes of a geometry or vector, but none of its functions.
    let is_substitute =
        translated.is_some_and(|it| it.data_type == column.data_type && !it.data_type.is_blob());
    let is_substitute = is_substitute && own.unsigned == column.unsigned;
    if !(holds(own, column) || is_substitute) || own.zerofill != column.zerofill {
        faults.push(format!("as {} instead of {}", type_sql(column), type_sql(own)));
    }

    if let (Some(from), Some(to)) = (&own.collation, &column.collation) {
        let is_substitute = translated.is_some_and(|it| it.collation == column.collation);
        if from != to && !(is_substitute && from.ends_with("_ci") == to.ends_with("_ci")) {
            faults.push(format!("with the collation {to} instead of {from}"));
        }
    }

    let is_generated_alike = match (&own.generated, &column.generated) {
        (Some(one), Some(other)) => shard.dialects.agree(&one.expression, &other.expression),
        (one, other) => one.is_none() && other.is_none(),
    };
    let default = own.default.as_deref().unwrap_or("NULL");
    let others = [
        (!is_generated_alike, "with another generation expression"),
        // MariaDB has no NOT NULL for generated columns (MDEV-10178).
        (own.nullable && !column.nullable && own.generated.is_none(), "with NOT NULL"),
        (!own.nullable && column.nullable && own.generated.is_none(), "without NOT NULL"),
        (own.auto_increment && !other.numbers(column), "without AUTO_INCREMENT"),
        (!has_default_of(own, column, shard.dialects), &format!("without DEFAULT {default}")),
        (own.on_update.is_some() && column.on_update.is_none(), "without ON UPDATE"),
        (own.on_update.is_none() && column.on_update.is_some(), "with ON UPDATE"),
        (own.invisible && !column.invisible, "without INVISIBLE"),
        (!own.invisible && column.invisible, "with INVISIBLE"),
    ];

    faults.extend(others.into_iter().filter(|it| it.0).map(|it| it.1.to_owned()));
    Some(faults)
}

pub(super) fn type_sql(column: &Column) -> String {
    let attribute = |is_set, text| if is_set { text } else { "" };
    let unsigned = attribute(column.unsigned, " unsigned");
    let zerofill = attribute(column.zerofill, " zerofill");
    format!("{}{unsigned}{zerofill}", print::data_type(&column.data_type))
}

/// Whether the type of `other` takes all values of `own`, and returns them alike.
pub(super) fn holds(own: &Column, other: &Column) -> bool {
    use DataType::{Decimal, Enum, Json, LongText, Set};

    if let (Some(from), Some(to)) = (own.data_type.integer_bytes(), other.data_type.integer_bytes())
    {
        return if own.unsigned == other.unsigned { from <= to } else { own.unsigned && from < to };
    }

    let is_wider = match (&own.data_type, &other.data_type) {
        (Json, LongText) | (LongText, Json) => true,
        (Decimal { precision, scale }, Decimal { precision: wider, scale: same }) => {
            precision <= wider && scale == same
        }
        (Enum { members }, Enum { members: more }) | (Set { members }, Set { members: more }) => {
            more.starts_with(members)
        }
        (from, to) if from == to => true,
        (from, to) => {
            from.has_charset() == to.has_charset()
                && capacity(from).zip(capacity(to)).is_some_and(|(a, b)| a <= b)
        }
    };

    is_wider && (own.unsigned || !other.unsigned)
}

/// The longest value of a string type that does not pad.
fn capacity(data_type: &DataType) -> Option<u64> {
    match data_type {
        DataType::Binary { .. } => None,
        DataType::TinyBlob => DataType::TinyText.max_text_bytes(),
        DataType::Blob => DataType::Text.max_text_bytes(),
        DataType::MediumBlob => DataType::MediumText.max_text_bytes(),
        DataType::LongBlob => DataType::LongText.max_text_bytes(),
        other => other.declared_length().map(u64::from).or(other.max_text_bytes()),
    }
}

/// Whether an INSERT that omits the column, and succeeds in the source, stores the same value.
fn has_default_of(own: &Column, other: &Column, dialects: Dialects) -> bool {
    match (own.default_value(), other.default_value()) {
        (None, other) => other.is_none() || !own.nullable,
        (Some(DefaultValue::Constant(one)), Some(DefaultValue::Constant(other))) => {
            if own.data_type.is_binary_string() {
                one == other
            } else {
                is_same_constant(&one, &other)
            }
        }
        (Some(DefaultValue::Expression(one)), Some(DefaultValue::Expression(two))) => {
            let [own, other] = [own, other].map(|it| it.default.as_deref().unwrap_or_default());
            // Between dialects, strings that are not ASCII are not compared.
            let n_marks = |sql: &str| sql.matches('?').count();
            let is_mangled = !own.is_ascii() && n_marks(other) > n_marks(own);
            one == two
                || (one != "now" && two != "now" && !is_mangled && dialects.agree(own, other))
        }
        (Some(_), _) => false,
    }
}

fn is_same_constant(one: &str, other: &str) -> bool {
    match [one, other].map(constant_text) {
        [Some(text), Some(other_text)] => {
            // Servers differ in the notation of floating-point numbers.
            let is_same_number = text.parse::<f64>().is_ok_and(|it| other_text.parse() == Ok(it));
            let has_exponent = text.contains('e') || other_text.contains('e');
            text == other_text || (has_exponent && is_same_number)
        }
        // The bytes are in a charset such as UTF-16, and may stand for any text but one in which
        // characters were replaced.
        [Some(text), None] | [None, Some(text)] => !text.is_ascii(),
        [None, None] => true,
    }
}

/// The text of a literal, without the padding of BINARY. `None` for bytes that are not UTF-8.
fn constant_text(literal: &str) -> Option<String> {
    // MySQL prints what utf8mb3 cannot express in hexadecimal. See `wide_default_is_printed_in_hex`
    // in `tests/cases/servers/behaviour.txt`.
    let mut literal = literal;
    if literal.starts_with('_') {
        literal = &literal[literal.find('\'').or_else(|| literal.find("0x")).unwrap_or(0)..];
    }

    let bytes = byte_string::parse(literal).unwrap_or_else(|| literal.trim_matches('\'').into());
    Some(String::from_utf8(bytes).ok()?.trim_end_matches('\0').to_owned())
}
