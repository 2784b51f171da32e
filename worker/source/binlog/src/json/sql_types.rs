//! Finds the values in a binary JSON document that its text does not preserve.
//!
//! `JSON_OBJECT('price', 19.90, 'at', NOW())` stores a DECIMAL and a DATETIME. A server that parses
//! the text of that document stores a double and a string (MySQL manual, "Converting between JSON
//! and non-JSON values").

use super::{
    MAX_DEPTH,
    node::{self, Budget, JsonNode, Scalar},
    text::write_scalar,
};
use crate::{Error, cursor::Cursor};

/// Whether the document has a DECIMAL, a temporal value or a binary string. A DECIMAL that is
/// printed as an integer of 64 bits does not count, because that integer behaves alike. An invalid
/// document has none.
pub fn has_sql_types(document: &[u8]) -> bool {
    let found = node::read(document).and_then(|root| search(root, &mut Budget::of(document), 0));
    found.unwrap_or(false)
}

/// The same for the values that the differences of a partial update put into a document.
pub(crate) fn differences_have_sql_types(differences: &[u8]) -> Result<bool, Error> {
    const REMOVE: u8 = 2;

    let what = "a JSON difference";
    let mut cursor = Cursor::new(differences);
    while !cursor.is_empty() {
        let operation = cursor.u8(what)?;
        let _path = cursor.packed_bytes(what)?;
        if operation != REMOVE && has_sql_types(cursor.packed_bytes(what)?) {
            return Ok(true);
        }
    }

    Ok(false)
}

fn search(node: JsonNode<'_>, budget: &mut Budget, depth: usize) -> Result<bool, Error> {
    budget.node()?;

    match node {
        JsonNode::Scalar(scalar @ Scalar::Opaque { .. }) => {
            budget.bytes(scalar.data_bytes())?;
            let mut text = String::new();
            write_scalar(scalar, &mut text)?;
            Ok(text.parse::<i64>().is_err())
        }
        JsonNode::Container(container) if depth < MAX_DEPTH => {
            for index in 0..container.len {
                if search(container.value(index)?, budget, depth + 1)? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        JsonNode::Scalar(_) | JsonNode::Container(_) => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `19.90`, `7` as a DECIMAL(1,0), a DATE, and the string `1.5`.
    const PRICE: &[u8] = &[15, 246, 4, 4, 2, 0x93, 90];
    const WHOLE: &[u8] = &[15, 246, 3, 1, 0, 0x87];
    const DATE: &[u8] = &[15, 10, 8, 0, 0, 0, 0, 0, 0x42, 0xb2, 0x19];
    const STRING: &[u8] = &[12, 3, b'1', b'.', b'5'];

    fn in_array(value: &[u8]) -> Vec<u8> {
        [&[2, 1, 0, 6 + value.len() as u8, 0, value[0], 7, 0], &value[1..]].concat()
    }

    #[test]
    fn sql_types_are_found_at_any_depth_and_in_differences() {
        for (value, is_typed) in [(PRICE, true), (DATE, true), (WHOLE, false), (STRING, false)] {
            assert_eq!(has_sql_types(value), is_typed);
            assert_eq!(has_sql_types(&in_array(&in_array(value))), is_typed);

            let removal_and_replacement = [&[2, 1, b'$', 0, 1, b'$', value.len() as u8], value];
            let found = differences_have_sql_types(&removal_and_replacement.concat());
            assert_eq!(found.unwrap(), is_typed);
        }
    }
}
