//! Finds columns that the target would convert differently because it stores them in a substitute type or charset. For
//! example, `MODIFY c BLOB` on a latin1 column yields UTF-8 bytes if the target uses utf8mb4. For some columns an
//! expression reproduces the source's result; ASCII values need none.
//!
//! The expressions are used in the `INSERT … SELECT` that the error suggests as a workaround.

use dm_ddl::table::{Column, DataType};
use dm_model::name::quote_identifier;

use super::doubt::{Doubt, StopsIf, hex, is_beyond_ascii};
use crate::advice::rebuild::Conversions;
use crate::mapping::is_bytes;
use crate::source_ddl::SourceDdl;

/// The characters of MySQL's latin1 from 0x80 to 0x9F. Every other byte equals its Unicode code point.
pub(super) const LATIN1_FROM_0X80: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// The columns that the target would convert differently, each before and after the ALTER.
pub(crate) struct ConvertedColumns<'a> {
    ddl: SourceDdl<'a>,
    columns: Vec<(&'a Column, &'a Column)>,
}

impl<'a> ConvertedColumns<'a> {
    pub(crate) fn new(ddl: SourceDdl<'a>) -> Self {
        Self { ddl, columns: ddl.kept_columns().filter(|(old, new)| ddl.converts_otherwise(old, new)).collect() }
    }

    pub(crate) fn conversions(&self) -> Conversions {
        self.columns.iter().map(|(old, new)| (new.name.clone(), self.converted(old, new))).collect()
    }

    /// Finds the values that are not ASCII, in the columns that change between text and bytes.
    pub(crate) fn conversion_check(&self) -> Option<Doubt> {
        let names: Vec<&str> = self.columns.iter().map(|(old, _)| old.name.as_str()).collect();
        let found = names.iter().map(|name| StopsIf::RowMatches(is_beyond_ascii(&quote_identifier(name))));
        Some(Doubt { stops_if: found.reduce(StopsIf::or)?, reason: self.ddl.cannot_convert(&names.join("` or `")) })
    }

    /// SQL that computes the source's new value from the target's old column. `None` if no such expression is known.
    fn converted(&self, old: &Column, new: &Column) -> Option<String> {
        let name = quote_identifier(&old.name);
        let is_uuid_bytes = |it: &DataType| matches!(it, DataType::Binary { .. }) && it.declared_length() == Some(16);
        let collation = self.ddl.collation_before(old).unwrap_or_default();
        match (&old.data_type, &new.data_type) {
            (DataType::Uuid, to) if is_uuid_bytes(to) => Some(format!("UNHEX(REPLACE({name}, '-', ''))")),
            (from, DataType::Uuid) if is_uuid_bytes(from) => Some(uuid_text(&format!("HEX({name})"))),
            (DataType::Char { .. } | DataType::VarChar { .. }, DataType::Uuid) if collation != "binary" => {
                let uuid = uuid_text(&format!("REPLACE({name}, '-', '')"));
                // Without strict mode, the source turns invalid UUID strings into NULL.
                Some(format!("IF({name} REGEXP '^[0-9a-fA-F](-*[0-9a-fA-F]){{31}}$', {uuid}, NULL)"))
            }
            _ if collation.starts_with("latin1_") && is_bytes(new) => Some(latin1_bytes(&name)),
            _ if is_bytes(old) && self.ddl.servers.is_to_tidb() => {
                self.ddl.collation_after(new).filter(|it| it.starts_with("latin1_")).map(|_| latin1_text(&name))
            }
            _ => None,
        }
    }
}

fn uuid_text(digits: &str) -> String {
    [9, 14, 19, 24].iter().fold(format!("LOWER({digits})"), |text, at| format!("INSERT({text}, {at}, 0, '-')"))
}

/// Replaces the UTF-8 of each character by its byte in latin1. The order makes sure that no result is replaced again: a
/// byte is written only after all sequences that begin with it are gone.
fn latin1_bytes(column: &str) -> String {
    let replace = |text: String, (byte, character): (u8, char)| {
        format!("REPLACE({text},x'{}',x'{byte:02X}')", hex(&character.to_string()))
    };
    let special = (0x80..).zip(LATIN1_FROM_0X80.chars()).filter(|(_, character)| !character.is_control());
    // TiDB's CAST to BINARY would truncate a VARCHAR(n) to n bytes here.
    let text = special.fold(format!("REPLACE(UNHEX(HEX({column})),x'C2','')"), replace);
    (0xC4..=0xFF).chain(0xC0..=0xC3).map(|byte: u8| (byte, char::from(byte))).fold(text, replace)
}

/// The expression that decodes latin1 bytes to utf8mb4 in TiDB. Each byte is written as `_E4` first, so that no result
/// is replaced again.
fn latin1_text(column: &str) -> String {
    let marked = format!("REGEXP_REPLACE(HEX({column}),'(..)',CONVERT(x'{}' USING utf8mb4))", hex(r"_\1"));
    let characters =
        (0x80..).zip(LATIN1_FROM_0X80.chars()).chain((0xA0..=0xFF).map(|byte: u8| (byte, char::from(byte))));
    let text = characters.fold(marked, |text, (byte, character)| {
        format!("REPLACE({text},'_{byte:02X}','{}')", hex(&character.to_string()))
    });
    format!("CONVERT(UNHEX(REPLACE({text},'_','')) USING utf8mb4)")
}
