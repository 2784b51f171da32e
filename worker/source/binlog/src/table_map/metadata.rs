//! The optional part of a table map: signedness, collations, names, members, keys, visibility.
//!
//! Servers append it according to `binlog_row_metadata`. It is a sequence of fields, each with a
//! type number, a length and a value. Many fields list only the columns to which they apply;
//! signedness, collations and ENUM or SET members are mapped back to column indexes here.
//!
//! `worker/source/binlog/tests/recorded.rs` decodes binlogs that were recorded from real servers.

use dm_model::Flavor;

use super::ColumnType;
use crate::{
    Error,
    cursor::{Cursor, text},
};

/// Properties by column index. What the server did not log is `None`; a column to which a property
/// does not apply has an entry `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OptionalMetadata {
    /// `Some(true)`: UNSIGNED.
    pub unsigned: Option<Vec<Option<bool>>>,
    /// The source's collation ids of CHAR, VARCHAR and TEXT columns and their binary counterparts.
    /// Columns after a VECTOR column get `None`, because we have not verified whether MySQL
    /// includes that type in its list.
    pub collations: Option<Vec<Option<u64>>>,
    pub names: Option<Vec<String>>,
    /// Member texts of ENUM and SET columns, in the column's character set.
    pub members: Option<Vec<Option<Vec<Vec<u8>>>>>,
    /// In key order.
    pub primary_key: Option<Vec<PrimaryKeyPart>>,
    pub visible: Option<Vec<bool>>,
    pub geometry_types: Option<Vec<u64>>,
    pub vector_dimensions: Option<Vec<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrimaryKeyPart {
    pub column: u64,
    /// Characters; 0 = the whole column.
    pub prefix: u64,
}

const WHAT: &str = "the optional metadata of a table map event";

// The type numbers of the fields.
const SIGNEDNESS: u8 = 1;
const DEFAULT_COLLATION: u8 = 2;
const COLUMN_COLLATIONS: u8 = 3;
const NAMES: u8 = 4;
const SET_MEMBERS: u8 = 5;
const ENUM_MEMBERS: u8 = 6;
const GEOMETRY_TYPES: u8 = 7;
const PRIMARY_KEY: u8 = 8;
const PRIMARY_KEY_WITH_PREFIXES: u8 = 9;
const VISIBILITY: u8 = 12;
const VECTOR_DIMENSIONS: u8 = 13;

impl OptionalMetadata {
    pub(crate) fn read(
        optional: &[u8],
        columns: &[ColumnType],
        flavor: Flavor,
    ) -> Result<Self, Error> {
        let mut metadata = Self::default();
        let mut cursor = Cursor::new(optional);
        while !cursor.is_empty() {
            let field = cursor.u8(WHAT)?;
            let mut value = Cursor::new(cursor.packed_bytes(WHAT)?);
            match field {
                SIGNEDNESS => {
                    let mut bits = Bits { bytes: value.rest(), at: 0 };
                    let entry = |column: &ColumnType| {
                        let bit = column.has_sign_bit().then(|| bits.next()).transpose()?;
                        // a year has no sign, whatever its bit is
                        Ok(if *column == ColumnType::Year { None } else { bit })
                    };
                    metadata.unsigned = Some(columns.iter().map(entry).collect::<Result<_, _>>()?);
                }
                DEFAULT_COLLATION => {
                    // The most common collation comes first. Each exception follows as a pair of
                    // the column's position among those with a collation, and its collation.
                    let list = read_list(&mut value)?;
                    let (common, others) =
                        list.split_first().ok_or(Error::Truncated { what: WHAT })?;
                    let other = |at: usize| {
                        let (pairs, _) = others.as_chunks();
                        pairs.iter().find(|[column, _]| *column == at as u64).map(|[_, id]| *id)
                    };
                    metadata.collations =
                        Some(by_column(columns, flavor, |at| other(at).or(Some(*common))));
                }
                COLUMN_COLLATIONS => {
                    let list = read_list(&mut value)?;
                    metadata.collations =
                        Some(by_column(columns, flavor, |at| list.get(at).copied()));
                }
                NAMES => metadata.names = Some(read_names(&mut value)?),
                SET_MEMBERS => read_members(
                    &mut value,
                    columns,
                    |c| matches!(c, ColumnType::Set { .. }),
                    &mut metadata.members,
                )?,
                ENUM_MEMBERS => read_members(
                    &mut value,
                    columns,
                    |c| matches!(c, ColumnType::Enum { .. }),
                    &mut metadata.members,
                )?,
                GEOMETRY_TYPES => metadata.geometry_types = Some(read_list(&mut value)?),
                PRIMARY_KEY => {
                    let list = read_list(&mut value)?;
                    metadata.primary_key = Some(
                        list.into_iter()
                            .map(|column| PrimaryKeyPart { column, prefix: 0 })
                            .collect(),
                    );
                }
                PRIMARY_KEY_WITH_PREFIXES => {
                    let mut parts = Vec::new();
                    while !value.is_empty() {
                        parts.push(PrimaryKeyPart {
                            column: value.packed(WHAT)?,
                            prefix: value.packed(WHAT)?,
                        });
                    }

                    metadata.primary_key = Some(parts);
                }
                VISIBILITY => {
                    let mut bits = Bits { bytes: value.rest(), at: 0 };
                    metadata.visible =
                        Some(columns.iter().map(|_| bits.next()).collect::<Result<_, _>>()?);
                }
                VECTOR_DIMENSIONS => metadata.vector_dimensions = Some(read_list(&mut value)?),
                // The collations of ENUM and SET members, and fields of newer servers, are skipped.
                _ => {}
            }
        }

        Ok(metadata)
    }
}

/// The names alone, for messages about columns that cannot be read.
pub(super) fn names(optional: &[u8]) -> Result<Option<Vec<String>>, Error> {
    let mut cursor = Cursor::new(optional);
    while !cursor.is_empty() {
        let field = cursor.u8(WHAT)?;
        let mut value = Cursor::new(cursor.packed_bytes(WHAT)?);
        if field == NAMES {
            return read_names(&mut value).map(Some);
        }
    }

    Ok(None)
}

/// Returns the collation of each column. The event lists only the columns that have a collation,
/// and `listed(n)` is that of the n-th such column. MariaDB includes GEOMETRY columns in this list,
/// and MySQL does not. See `own_types` in `tests/cases/sync/types.rs` and
/// `tests/cases/differential/regressions/charset_in_the_binlog.sql`.
fn by_column(
    columns: &[ColumnType],
    flavor: Flavor,
    listed: impl Fn(usize) -> Option<u64>,
) -> Vec<Option<u64>> {
    use ColumnType::{Blob, CompressedBlob, CompressedVarchar, Geometry, String, Varchar, Vector};

    let mut collations = vec![None; columns.len()];
    let certain = columns.iter().take_while(|column| !matches!(column, Vector { .. }));
    let texts = collations.iter_mut().zip(certain).filter(|(_, column)| {
        matches!(
            column,
            String { .. }
                | Varchar { .. }
                | Blob { .. }
                | CompressedVarchar { .. }
                | CompressedBlob { .. }
        ) || (matches!(column, Geometry { .. }) && flavor == Flavor::MariaDb)
    });

    for (at, (collation, _)) in texts.enumerate() {
        *collation = listed(at);
    }

    collations
}

/// Bits from the highest of each byte on.
struct Bits<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Bits<'_> {
    fn next(&mut self) -> Result<bool, Error> {
        let byte = *self.bytes.get(self.at / 8).ok_or(Error::Truncated { what: WHAT })?;
        let bit = byte & (0x80 >> (self.at % 8)) != 0;
        self.at += 1;
        Ok(bit)
    }
}

fn read_names(value: &mut Cursor<'_>) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    while !value.is_empty() {
        names.push(text(value.packed_bytes(WHAT)?, "a column name is not text")?.to_owned());
    }
    Ok(names)
}

fn read_list(value: &mut Cursor<'_>) -> Result<Vec<u64>, Error> {
    let mut list = Vec::new();
    while !value.is_empty() {
        list.push(value.packed(WHAT)?);
    }
    Ok(list)
}

fn read_members(
    value: &mut Cursor<'_>,
    columns: &[ColumnType],
    concerns: fn(&ColumnType) -> bool,
    members: &mut Option<Vec<Option<Vec<Vec<u8>>>>>,
) -> Result<(), Error> {
    let members = members.get_or_insert_with(|| vec![None; columns.len()]);
    for (entry, _) in members.iter_mut().zip(columns).filter(|(_, column)| concerns(column)) {
        let n = value.packed_len(WHAT)?;
        let mut texts = Vec::new();
        for _ in 0..n {
            texts.push(value.packed_bytes(WHAT)?.to_vec());
        }
        *entry = Some(texts);
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that MySQL 9.7 and MariaDB 10.11 write for `(YEAR, INT)` and `(BIT(1), INT)`. If
    /// one bit were missed, every later column would get the sign of its neighbour.
    #[test]
    fn a_year_has_a_sign_bit_and_a_bit_column_has_none() {
        let int = ColumnType::Int { width: 4 };
        let signs = |bits: u8, first| {
            OptionalMetadata::read(&[1, 1, bits], &[first, int], Flavor::MySql)
                .unwrap()
                .unsigned
                .unwrap()
        };
        assert_eq!(signs(0x80, ColumnType::Year), [None, Some(false)]);
        assert_eq!(signs(0x00, ColumnType::Bit { bits: 1 }), [None, Some(false)]);
        assert_eq!(signs(0x40, int), [Some(false), Some(true)]);
    }

    #[test]
    fn both_lists_of_collations_count_only_strings() {
        let text = ColumnType::Varchar { max_bytes: 36, prefix: 1 };
        let columns =
            [text, ColumnType::Enum { width: 1 }, ColumnType::Json { prefix: 4 }, text, text];
        for list in [[2, 3, 45, 1, 8], [3, 3, 45, 8, 45]] {
            let found =
                OptionalMetadata::read(&list, &columns, Flavor::MySql).unwrap().collations.unwrap();
            assert_eq!(found, [Some(45), None, None, Some(8), Some(45)]);
        }
    }

    /// For `p (id INT PRIMARY KEY, pos POINT, a VARCHAR(9), b VARCHAR(9), c VARCHAR(9), d
    /// VARCHAR(9), raw BLOB)`, as MariaDB 10.11 writes it with MINIMAL and FULL. It counts the
    /// point among the columns with a character set, so `raw` is the sixth.
    #[test]
    fn only_mariadb_counts_a_geometry_among_the_strings() {
        const MINIMAL: &[u8] = b"\x01\x01\x00\x02\x05\x2d\x00\x3f\x05\x3f\x07\x01\x01";
        const MORE: &[u8] = b"\x04\x13\x02id\x03pos\x01a\x01b\x01c\x01d\x03raw\x08\x01\x00";

        let text = ColumnType::Varchar { max_bytes: 36, prefix: 1 };
        let int = ColumnType::Int { width: 4 };
        let point = ColumnType::Geometry { prefix: 4 };
        let blob = ColumnType::Blob { prefix: 2 };
        let columns = [int, point, text, text, text, text, blob];

        let minimal = OptionalMetadata::read(MINIMAL, &columns, Flavor::MariaDb).unwrap();
        assert_eq!(
            minimal.collations.unwrap(),
            [None, Some(63), Some(45), Some(45), Some(45), Some(45), Some(63)]
        );

        let of_mysql =
            OptionalMetadata::read(b"\x02\x03\x2d\x04\x3f", &columns, Flavor::MySql).unwrap();
        assert_eq!(
            of_mysql.collations.unwrap(),
            [None, None, Some(45), Some(45), Some(45), Some(45), Some(63)]
        );
        assert_eq!(
            (minimal.unsigned.unwrap()[0], minimal.geometry_types),
            (Some(false), Some(vec![1]))
        );

        let full =
            OptionalMetadata::read(&[MINIMAL, MORE].concat(), &columns, Flavor::MariaDb).unwrap();
        assert_eq!(full.names.unwrap(), ["id", "pos", "a", "b", "c", "d", "raw"]);
    }
}
