//! Relates source columns to their possible forms in the target, in both directions.
//!
//! The target may have substitutes for types and collations. So a difference between two columns
//! proves a schema change only if neither DDL translation nor a dump explains it. When in doubt,
//! these rules assume that the target's column may have been created from the source's.
//!
//! Throughout, `there` is the target's column or type, `own` is the source's, and `server` is the
//! target server.

use dm_binlog::table_map::ColumnType;
use dm_ddl::table::{Column, DataType, Table, of_collation, standard_name};
use dm_translate::{Capabilities, Collations, Feature, Product, Servers};

use super::{TableFacts, from_target::is_same, has_members, is_integer};

/// The TEXT types, ordered by the size of their length prefix: 1 to 4 bytes.
pub(super) const TEXTS: [DataType; 4] =
    [DataType::TinyText, DataType::Text, DataType::MediumText, DataType::LongText];

/// The source's type if `logged`, the column's type in the binlog's table map event, shows that
/// `there` is a substitute; otherwise `None`. The length of a VARCHAR is in bytes, until its
/// charset is known.
pub(super) fn type_behind(
    there: &DataType,
    logged: ColumnType,
    servers: &Servers,
) -> Option<DataType> {
    use ColumnType::{Blob, CompressedBlob, CompressedVarchar, Varchar};

    match (there, logged) {
        (DataType::LongText, ColumnType::Json { .. }) => Some(DataType::Json),
        (DataType::LongBlob, ColumnType::Geometry { .. }) => {
            Some(DataType::Geometry { kind: "geometry".to_owned() })
        }
        (DataType::MediumBlob | DataType::VarBinary { .. }, ColumnType::Vector { .. }) => {
            Some(DataType::Vector { dimensions: None })
        }
        // MariaDB logs a VECTOR as a VARBINARY.
        (DataType::MediumBlob, Varchar { max_bytes, .. }) => {
            Some(DataType::VarBinary { n_bytes: max_bytes.into() })
        }
        // MariaDB logs INET4 as BINARY(4), and UUID and INET6 as BINARY(16). See
        // `tests/cases/differential/regressions/substitutes_redefined.sql`.
        (_, ColumnType::String { max_bytes, .. }) => {
            let address = address_behind(there, servers)?;
            (max_bytes == if address == DataType::Inet4 { 4 } else { 16 }).then_some(address)
        }
        // A smaller TEXT type or, in the next arm, a VARCHAR was widened to hold the text in
        // another charset.
        (_, Blob { prefix } | CompressedBlob { prefix }) => {
            TEXTS[..text_rank(there)?].get(usize::from(prefix).checked_sub(1)?).cloned()
        }
        (_, Varchar { max_bytes, .. } | CompressedVarchar { max_bytes, .. }) => {
            text_rank(there).map(|_| DataType::VarChar { n_chars: max_bytes.into() })
        }
        _ => None,
    }
}

/// The MariaDB type (UUID, INET4 or INET6) for which the target may use this string type as a
/// substitute.
pub(super) fn address_behind(there: &DataType, servers: &Servers) -> Option<DataType> {
    let (address, feature) = match there {
        DataType::Char { n_chars: 36 } => (DataType::Uuid, Feature::Uuid),
        DataType::VarChar { n_chars: 39 } => (DataType::Inet6, Feature::Inet6),
        DataType::VarChar { n_chars: 15 } => (DataType::Inet4, Feature::Inet4),
        _ => return None,
    };
    (servers.source.product == Product::MariaDb && servers.target_lacks(feature)).then_some(address)
}

fn text_rank(data_type: &DataType) -> Option<usize> {
    TEXTS.iter().position(|text| text == data_type)
}

/// Used while deriving a table's definition at an earlier binlog position, to test whether the
/// target table already includes DDL that was logged after it. `table_history` holds that DDL, and
/// `table_history.kept` returns the source's definition of a column that it leaves unchanged.
impl TableFacts<'_> {
    /// Whether column `there` of `target` may have been created from the source column `own`. Both
    /// must have explicit charsets.
    pub(super) fn may_be_copy(&self, target: &Table, there: &Column, own: &Column) -> bool {
        let Servers { source, target: server } = self.servers;

        // Servers and DDL translation may change the nullability of these columns implicitly.
        let is_implicit = own.generated.is_some()
            || own.auto_increment
            || matches!(own.data_type, DataType::Timestamp { .. });
        let comment = |column: &Column| {
            Some(column.comment.clone().unwrap_or_default())
                .filter(|text| is_plain(text, " .,:-()"))
        };

        self.may_have_type(there, own)
            && (there.unsigned || there.zerofill) == (own.unsigned || own.zerofill)
            && (there.nullable == own.nullable || is_implicit)
            && (there.auto_increment == own.auto_increment || source.product != server.product)
            && plain_default(there).zip(plain_default(own)).is_none_or(|(there, own)| there == own)
            && comment(there).zip(comment(own)).is_none_or(|(there, own)| there == own)
            && (self.may_have_collation(target, there, own)
                || self.is_converted_by_hand(target, there, own))
    }

    fn may_have_type(&self, there: &Column, own: &Column) -> bool {
        // Text may need more bytes in another charset, so translation may have widened the type.
        // TiDB stores every charset as UTF-8. See `tidb_stores_latin1_as_utf8` in
        // `tests/cases/servers/behaviour.txt`.
        let is_recoded = !is_same(there.charset.as_deref(), own.charset.as_deref())
            || (self.servers.target.product == Product::TiDb
                && own.charset.as_deref().is_some_and(|charset| !charset.starts_with("utf8")));

        match (&there.data_type, &own.data_type) {
            (a, b) if a == b => true,
            (DataType::Enum { members }, DataType::Enum { members: own })
            | (DataType::Set { members }, DataType::Set { members: own }) => {
                // SHOW CREATE TABLE has a `?` for a character of four bytes. See
                // `show_create_table_hides_a_member_of_four_bytes` in
                // `tests/cases/servers/behaviour.txt`.
                members.len() == own.len()
                    && members.iter().zip(own).all(|(a, b)| a == b || a.contains('?'))
            }
            (DataType::LongText, DataType::Json)
            | (DataType::LongBlob, DataType::Geometry { .. })
            | (
                DataType::MediumBlob | DataType::VarBinary { .. } | DataType::Vector { .. },
                DataType::Vector { .. },
            )
            | (DataType::Other { .. }, _)
            | (_, DataType::Other { .. }) => true,
            // At four bytes per character, this VARCHAR would exceed the limit of 65,535 bytes.
            (DataType::MediumText, DataType::VarChar { n_chars }) => {
                is_recoded && *n_chars > u32::from(u16::MAX) / 4
            }
            (a, b) => {
                address_behind(a, self.servers).as_ref() == Some(b)
                    || (is_recoded
                        && text_rank(a).zip(text_rank(b)).is_some_and(|(there, own)| there > own))
            }
        }
    }

    /// Whether DDL translation or a dump may have turned the collation of `own` into that of
    /// `there`. True if either has no known collation.
    fn may_have_collation(&self, target: &Table, there: &Column, own: &Column) -> bool {
        let Servers { source, target: server } = self.servers;
        let Some((name, own_name)) = collation(server, there).zip(collation(source, own)) else {
            return true;
        };

        // TiDB changes a charset only to utf8mb4, so `latin1_bin` may have become `utf8mb4_bin`.
        // See `tidb_changes_a_charset_only_to_utf8mb4` in `tests/cases/servers/behaviour.txt`.
        let rules = if server.product == Product::TiDb { own_name.split_once('_') } else { None };
        let changed = rules.map(|(_, rules)| format!("utf8mb4_{rules}"));

        // Whether `there` has the collation `original`, the nearest one that the target supports,
        // or a binary collation of that one's charset.
        let leads_there = |original: &String| {
            let nearest = server.nearest_collation(original);

            // Keys, and ENUM or SET members that would compare as equal, may need a binary
            // collation.
            let needs_binary = nearest.as_ref() != Some(original) || has_members(own);
            let binary = if needs_binary && name.ends_with("_bin") {
                nearest.as_deref().and_then(of_collation)
            } else {
                None
            };

            *original == name
                || nearest.as_ref() == Some(&name)
                || binary.is_some_and(|charset| of_collation(&name) == Some(charset))
        };

        // A dump may name only the charset. Then each server takes its own default.
        let is_unnamed = of_collation(&own_name).is_some_and(|charset| {
            (source.charsets.get(charset), server.charsets.get(charset))
                == (Some(&own_name), Some(&name))
        }) && !is_same(target.collation.as_deref(), Some(&own_name));

        is_unnamed || leads_there(&own_name) || changed.as_ref().is_some_and(leads_there)
    }

    /// Whether an operator evidently converted the target to `there`'s collation: a column or table
    /// default that no later DDL changes has it too, and translation does not explain that. The
    /// collation is then no evidence about `own`.
    fn is_converted_by_hand(&self, target: &Table, there: &Column, own: &Column) -> bool {
        let with_default = |table: &Table| Column {
            charset: table.default_charset().map(str::to_owned),
            collation: table.collation.clone(),
            ..own.clone()
        };

        // Build (target, source) pairs of what no later DDL changes. The table defaults are wrapped
        // in columns, so that the same comparison applies to them.
        let default = self
            .table_history
            .with_same_default()
            .map(|last| (with_default(target), with_default(last)));
        let kept = |idx| {
            self.table_history
                .kept(&target.columns[idx])
                .map(|kept| (target.written_out(idx), kept))
        };
        let mut untouched = (0..target.columns.len()).filter_map(kept).chain(default);
        let server = &self.servers.target;

        untouched.any(|(other, own)| {
            collation(server, &other) == collation(server, there)
                && !self.may_have_collation(target, &other, &own)
        })
    }
}

/// The full name of the column's collation, or the default of its charset on `server`. `None`
/// without a charset.
fn collation(server: &Capabilities, column: &Column) -> Option<String> {
    let charset = standard_name(column.charset.as_deref()?);
    match column.collation.as_deref() {
        Some(name) if of_collation(name).is_some() => Some(standard_name(name)),
        // A MariaDB collation such as `uca1400_ai_ci` has no charset prefix; the column's charset
        // applies.
        Some(name) if name != "default" => Some(format!("{charset}_{name}")),
        Some(_) | None => server.charsets.get(&charset).cloned(),
    }
}

/// The column's DEFAULT, if all servers print it identically and DDL translation never omits it.
fn plain_default(column: &Column) -> Option<String> {
    let is_text = matches!(
        column.data_type,
        DataType::Char { .. } | DataType::VarChar { .. } | DataType::Enum { .. }
    );
    let text = column.default.as_deref().unwrap_or("null").to_lowercase();
    match text.trim_matches('\'') {
        _ if !is_text && !is_integer(&column.data_type) => None,
        _ if text == "null" => Some(text),
        word if is_text => (text.starts_with('\'') && is_plain(word, "")).then_some(text),
        number => number.parse::<i128>().ok().map(|number| number.to_string()),
    }
}

/// Whether the string is short and has only ASCII letters, digits, `_` and `marks`, so that no
/// server alters it.
fn is_plain(text: &str, marks: &str) -> bool {
    text.len() < 256
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || marks.contains(c))
}
