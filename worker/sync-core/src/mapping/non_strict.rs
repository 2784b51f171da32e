//! Statements without strict mode, for values that a strict server would refuse.
//!
//! A source may contain what its own strict mode refuses: the number 0 of an ENUM, or a row from which a generated
//! column is computed with a warning. Servers replicate such rows unchanged. Strict mode protects from one important
//! problem: a value that is too large for the target's type would be truncated silently. So it is only switched off
//! where every written column can store all values of its source column.

use std::borrow::Cow;

use dm_ddl::table::{Column, DataType, Table};

use super::Spec;
use crate::literal::{
    Dialect,
    charset::{Charset, name_of},
    same_members,
};

/// The target's `sql_mode` for such a statement: that of its session without the strict modes.
const SQL_MODE: &str = "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES";

/// How statements that write rows begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strictness {
    Strict,
    Lenient(Dialect),
}

impl Strictness {
    pub(super) fn of(spec: &Spec<'_>) -> Self {
        let sources = spec.source_structure.columns.iter();
        let written: Vec<(&Column, &Column)> =
            sources.filter_map(|source| Some((source, spec.target_structure.column(&source.name)?.1))).collect();
        let may_be_judged = spec.target_structure.columns.iter().any(|column| column.generated.is_some())
            || written.iter().any(|(_, target)| matches!(target.data_type, DataType::Enum { .. }));
        let holds =
            |(source, target): &(&Column, &Column)| target.generated.is_some() || holds_all(spec, source, target);
        let extracted_fit = || spec.extracted.iter().all(|(name, text)| fits(spec, name, text));
        match may_be_judged
            && written.iter().all(holds)
            && extracted_fit()
            && !dm_model::KnownFault::AlwaysStrict.is_back()
        {
            true => Self::Lenient(spec.dialect),
            false => Self::Strict,
        }
    }

    /// The beginning of a statement, such as `INSERT`, with the option that switches strict mode off.
    pub(crate) fn verb(self, verb: &'static str) -> Cow<'static, str> {
        match self {
            Self::Strict => Cow::Borrowed(verb),
            Self::Lenient(Dialect::MariaDb) => format!("SET STATEMENT sql_mode='{SQL_MODE}' FOR {verb}").into(),
            Self::Lenient(Dialect::MySql | Dialect::TiDb) => {
                format!("{verb} /*+ SET_VAR(sql_mode='{SQL_MODE}') */").into()
            }
        }
    }
}

/// True when the target's column can store every value of the source's column unchanged.
pub(super) fn holds_all(spec: &Spec<'_>, source: &Column, target: &Column) -> bool {
    let charset = |table: &Table, column: &Column| Charset::of_column(table, column, spec.dialect);
    // utf8mb4 has all characters, but they may take more of a TEXT's bytes.
    let is_widened = name_of(spec.target_structure, target) == Some("utf8mb4")
        && (source.data_type != target.data_type || text_size(&source.data_type).is_none_or(|size| size == 4));
    let has_charset = || {
        !source.data_type.has_charset()
            || is_widened
            || charset(spec.source_structure, source) == charset(spec.target_structure, target)
    };
    let has_sign = source.unsigned == target.unsigned && source.zerofill == target.zerofill;
    let is_wide = match (&source.data_type, &target.data_type) {
        (source, target) if source == target => true,
        (
            DataType::Char { n_chars: from } | DataType::VarChar { n_chars: from },
            DataType::Char { n_chars: to } | DataType::VarChar { n_chars: to },
        ) => from <= to,
        (DataType::Enum { members: from }, DataType::Enum { members: to }) => {
            from.iter().all(|member| to.contains(member)) || same_members(from, to)
        }
        (DataType::Set { members: from }, DataType::Set { members: to }) => same_members(from, to),
        // The substitutes for types that the target lacks.
        (DataType::Uuid, DataType::Char { n_chars: 36.. })
        | (DataType::Inet4, DataType::VarChar { n_chars: 15.. })
        | (DataType::Inet6, DataType::VarChar { n_chars: 39.. })
        | (DataType::Geometry { .. }, DataType::LongBlob)
        | (DataType::VarChar { .. }, DataType::MediumText) => true,
        (DataType::Json, DataType::LongText) => is_widened,
        (from, to) if text_size(from).is_some() => text_size(from) < text_size(to),
        (from, to) => integer_width(from).zip(integer_width(to)).is_some_and(|(from, to)| from <= to),
    };
    is_wide && has_sign && has_charset() && (target.nullable || !source.nullable)
}

fn text_size(data_type: &DataType) -> Option<u8> {
    let sizes = [DataType::TinyText, DataType::Text, DataType::MediumText, DataType::LongText];
    (1..).zip(sizes).find(|(_, known)| known == data_type).map(|(size, _)| size)
}

fn integer_width(data_type: &DataType) -> Option<u8> {
    let widths = [DataType::TinyInt, DataType::SmallInt, DataType::MediumInt, DataType::Int, DataType::BigInt];
    (1..).zip(widths).find(|(_, known)| known == data_type).map(|(width, _)| width)
}

/// True when a text that a route adds is not truncated either.
fn fits(spec: &Spec<'_>, name: &str, text: &str) -> bool {
    let n_chars = match spec.target_structure.column(name).map(|(_, column)| &column.data_type) {
        Some(DataType::Char { n_chars } | DataType::VarChar { n_chars }) => *n_chars as usize,
        Some(DataType::Text | DataType::MediumText | DataType::LongText) => usize::from(u16::MAX) / 4,
        Some(_) | None => 0,
    };
    text.is_ascii() && text.len() <= n_chars
}

#[cfg(test)]
mod tests {
    use dm_ddl::{SqlMode, table::parse_create};
    use dm_model::TableName;

    use super::*;

    fn strictness(source: &str, target: &str) -> Strictness {
        let table = |columns: &str| {
            parse_create(&format!("CREATE TABLE t ({columns}) DEFAULT CHARSET=utf8mb4"), SqlMode::default())
                .expect("a table")
                .2
        };
        let name = TableName::new("s", "t");
        Strictness::of(&Spec {
            source: &name,
            source_structure: &table(source),
            target: &name,
            target_structure: &table(target),
            extracted: &[],
            dialect: Dialect::MariaDb,
            parent_keys: false,
            logs_generated: true,
            rewrites_json_doubles: false,
            ends_in_2038: true,
        })
    }

    #[test]
    fn strict_mode_stays_wherever_a_value_could_be_cut() {
        let source = "id INT NOT NULL, v VARCHAR(20), e ENUM('a','b')";
        for target in [
            source,
            "id BIGINT NOT NULL, v VARCHAR(30), e ENUM('b','c','a')",
            "id INT NOT NULL, v VARCHAR(20), e ENUM('a','b'), more INT",
        ] {
            assert_eq!(strictness(source, target), Strictness::Lenient(Dialect::MariaDb), "{target}");
        }
        for target in [
            "id INT NOT NULL, v VARCHAR(19), e ENUM('a','b')",
            "id SMALLINT NOT NULL, v VARCHAR(20), e ENUM('a','b')",
            "id INT UNSIGNED NOT NULL, v VARCHAR(20), e ENUM('a','b')",
            "id INT NOT NULL, v VARCHAR(20) NOT NULL, e ENUM('a','b')",
            "id INT NOT NULL, v VARCHAR(20) CHARACTER SET latin1, e ENUM('a','b')",
            "id INT NOT NULL, v VARCHAR(20), e ENUM('a')",
        ] {
            assert_eq!(strictness(source, target), Strictness::Strict, "{target}");
        }
    }

    #[test]
    fn most_tables_hold_nothing_that_is_judged() {
        assert_eq!(strictness("id INT, d DATE", "id INT, d DATE"), Strictness::Strict);
        let generated = "id INT, v VARCHAR(9), g INT AS (CAST(v AS SIGNED))";
        assert_eq!(strictness(generated, generated), Strictness::Lenient(Dialect::MariaDb));
    }

    #[test]
    fn each_server_has_its_own_way_to_be_lenient() {
        let mode = "sql_mode='NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'";
        assert_eq!(Strictness::Strict.verb("INSERT"), "INSERT");
        assert_eq!(Strictness::Lenient(Dialect::MariaDb).verb("UPDATE"), format!("SET STATEMENT {mode} FOR UPDATE"));
        assert_eq!(Strictness::Lenient(Dialect::MySql).verb("INSERT"), format!("INSERT /*+ SET_VAR({mode}) */"));
    }
}
