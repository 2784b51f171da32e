//! Columns whose values the target would convert in another way than the source, because it holds them in a substitute
//! type or charset. For some of them, an expression gives the source's result.

use std::collections::BTreeMap;

use dm_model::name::quote_identifier;

use super::refusal::{Refusal, Unsupported};
use super::rewrite::Rewrite;
use crate::table::{Column, DataType};

/// The characters of MySQL's latin1 from 0x80 to 0x9F. All others have their number in Unicode.
const LATIN1_FROM_0X80: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// By the new name of each such column: the expression over the old table, if there is one.
pub(super) type Conversions = BTreeMap<String, Option<String>>;

impl Rewrite<'_> {
    pub(super) fn conversions(&self) -> Conversions {
        let conversion = |old: &Column| {
            let (_, new) = self.after?.column(self.piece.column_name_after(&old.name)?)?;
            self.converts_otherwise(old, new).then(|| (new.name.clone(), self.converted(old, new)))
        };
        self.before.iter().flat_map(|table| &table.columns).filter_map(conversion).collect()
    }

    pub(super) fn cannot_convert(&self, column: &str) -> Refusal {
        let what =
            format!("convert the values of column `{column}` as the source does: it lacks their type or charset");
        let page = "mysql-compatibility/#unsupported-features";
        Refusal::Unsupported(Unsupported::cannot(self.servers.target.product, &what, page))
    }

    fn converted(&self, old: &Column, new: &Column) -> Option<String> {
        let name = quote_identifier(&old.name);
        let is_uuid_bytes = |it: &DataType| matches!(it, DataType::Binary { .. }) && it.declared_length() == Some(16);
        let collation = self.column_collation(self.before, old).unwrap_or_default();
        match (&old.data_type, &new.data_type) {
            (DataType::Uuid, to) if is_uuid_bytes(to) => Some(format!("UNHEX(REPLACE({name}, '-', ''))")),
            (from, DataType::Uuid) if is_uuid_bytes(from) => Some(uuid_text(&format!("HEX({name})"))),
            (DataType::Char { .. } | DataType::VarChar { .. }, DataType::Uuid) if collation != "binary" => {
                let uuid = uuid_text(&format!("REPLACE({name}, '-', '')"));
                // Without strict mode, the source turns other texts into NULL.
                Some(format!("IF({name} REGEXP '^[0-9a-fA-F](-*[0-9a-fA-F]){{31}}$', {uuid}, NULL)"))
            }
            (
                DataType::VarChar { .. }
                | DataType::TinyText
                | DataType::Text
                | DataType::MediumText
                | DataType::LongText,
                to,
            ) if collation.starts_with("latin1_") && (to.is_blob() || matches!(to, DataType::VarBinary { .. })) => {
                Some(latin1_bytes(&name))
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
        let utf8: String = character.to_string().bytes().map(|it| format!("{it:02X}")).collect();
        format!("REPLACE({text},x'{utf8}',x'{byte:02X}')")
    };
    let special = (0x80..).zip(LATIN1_FROM_0X80.chars()).filter(|(_, character)| !character.is_control());
    let text = special.fold(format!("REPLACE(CAST({column} AS BINARY),x'C2','')"), replace);
    (0xC4..=0xFF).chain(0xC0..=0xC3).map(|byte: u8| (byte, char::from(byte))).fold(text, replace)
}
