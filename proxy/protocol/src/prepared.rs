//! The prepared statements of a session. The client's ids are the proxy's own, and stay valid on
//! another server.
//!
//! When a cutover moves the session, dm-proxy prepares them again on the other server, and supplies
//! the parameter types that the client sent only to the first one. This file also turns an
//! execution into SQL text with literals.

use std::collections::BTreeMap;
use std::sync::Arc;

use dm_model::quoting;

use crate::Violation;
use crate::packet::{Fields, code};
use crate::request::HEAD_BYTES;
use crate::settings::Settings;
use crate::sql::{self, Effects, Escapes};

/// The memory for the statements of a session. Beyond it, texts are dropped and the session cannot
/// move.
const MAX_KEPT_BYTES: usize = 32 << 20;
/// Code, statement id, flags and iteration count of `COM_STMT_EXECUTE`.
const PARAMETERS_OFFSET: usize = 10;
/// Code, statement id and flags of `COM_STMT_BULK_EXECUTE`.
const BULK_TYPES_OFFSET: usize = 7;
const BULK_FLAGS_IDX: usize = 5;
/// `STMT_BULK_FLAG_CLIENT_SEND_TYPES`.
const BULK_HAS_TYPES: u8 = 0x80;

/// What is needed to prepare a statement again.
#[derive(Default)]
pub(crate) struct Definition {
    /// Set for SQL's `PREPARE name FROM '…'`; `text` is then that whole statement.
    pub(crate) name: Option<Vec<u8>>,
    /// Empty if it was too large.
    pub(crate) text: Vec<u8>,
    pub(crate) escapes: Escapes,
    pub(crate) effects: Arc<Effects>,
    pub(crate) n_parameters: usize,
    /// The session has `CLIENT_QUERY_ATTRIBUTES`: an execution counts its values, and gives each
    /// type a name.
    pub(crate) has_attributes: bool,
}

#[derive(Default)]
pub(crate) struct Statement {
    pub(crate) definition: Arc<Definition>,
    /// The settings under which it was prepared. `None` while they are the session's current ones.
    pub(crate) context: Option<Arc<Settings>>,
    pub(crate) server_id: u32,
    /// The server's id of a copy that is prepared for one execution, with saved values in place of
    /// calls such as `ROW_COUNT()`; see `diagnostics`.
    pub(crate) substitute_id: Option<u32>,
    /// The parameter types as the client last sent them, with those of its query attributes. A
    /// client sends them only when they change.
    types: Vec<u8>,
    /// False while the server's statement has not been sent `types`, as after a move.
    pub(crate) server_has_types: bool,
    pub(crate) has_long_data: bool,
    pub(crate) has_cursor: bool,
}

#[derive(Default)]
pub(crate) struct Statements {
    pub(crate) by_id: BTreeMap<u32, Statement>,
    /// The id of the latest `COM_STMT_PREPARE`, even if it failed.
    pub(crate) last_id: u32,
    size_bytes: usize,
}

impl Statements {
    /// 0 is no statement, and MariaDB reads `u32::MAX` as the latest one (MariaDB
    /// documentation, "COM_STMT_EXECUTE").
    pub(crate) fn next_id(&mut self) -> u32 {
        loop {
            self.last_id = self.last_id % (u32::MAX - 1) + 1;
            if !self.by_id.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    pub(crate) fn add(
        &mut self,
        id: u32,
        server_id: u32,
        mut definition: Definition,
    ) -> Result<(), Violation> {
        if self.size_bytes + definition.size_bytes() > MAX_KEPT_BYTES {
            definition.text = Vec::new();
        }

        self.size_bytes += definition.size_bytes();
        self.by_id.insert(
            id,
            Statement { definition: Arc::new(definition), server_id, ..Statement::default() },
        );

        if self.size_bytes > 4 * MAX_KEPT_BYTES {
            Err(Violation("the client keeps too many prepared statements"))
        } else {
            Ok(())
        }
    }

    pub(crate) fn remove(&mut self, id: u32) {
        self.size_bytes -=
            self.by_id.remove(&id).map_or(0, |statement| statement.definition.size_bytes());
    }

    pub(crate) fn clear(&mut self) {
        *self = Self { last_id: self.last_id, ..Self::default() };
    }

    /// The id of the statement that SQL's `PREPARE` has named so, or 0.
    pub(crate) fn id_of(&self, name: &[u8]) -> u32 {
        let has_name = |statement: &Statement| {
            statement.definition.name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name))
        };
        self.by_id.iter().find(|(_, statement)| has_name(statement)).map_or(0, |(id, _)| *id)
    }

    /// Whether any statement was prepared under the session's current settings, which must then be
    /// saved before they change.
    pub(crate) fn use_current_context(&self) -> bool {
        self.by_id.values().any(|statement| statement.context.is_none())
    }
}

impl Definition {
    /// Whether it is `BEGIN` or `START TRANSACTION`, which MariaDB can prepare and MySQL cannot
    /// (error 1295; MySQL manual, "Prepared Statements"). The test is
    /// `a_prepared_begin_leaves_mariadb`.
    pub(crate) fn is_begin(&self) -> bool {
        self.effects.next_transaction == Some(false)
            && match &sql::tokens(&self.text, self.escapes)[..] {
                [verb] => verb.is("begin"),
                [verb, noun, ..] => {
                    (verb.is("begin") && noun.is("work"))
                        || (verb.is("start") && noun.is("transaction"))
                }
                [] => false,
            }
            && self.text.len() < HEAD_BYTES
    }

    /// The number of values in a `COM_STMT_EXECUTE`, and what follows from its NULL bitmap on.
    fn values<'a>(&self, execute: &'a [u8]) -> Option<(usize, Fields<'a>)> {
        let mut fields = Fields(execute.get(PARAMETERS_OFFSET..)?);
        let is_counted = self.has_attributes && self.n_parameters > 0;
        Some((
            if is_counted { usize::try_from(fields.length()?).ok()? } else { self.n_parameters },
            fields,
        ))
    }

    /// An estimate of the memory that the proxy needs for the statement.
    fn size_bytes(&self) -> usize {
        self.text.len() + 2 * self.n_parameters + 256 * (2 + self.effects.footprint.0.len())
    }
}

impl Statement {
    /// Remembers the parameter types in the head of an execution, or inserts them if the server
    /// lacks them.
    pub(crate) fn bind(&mut self, head: &mut Vec<u8>) {
        let Some(TypesField { n_values, flag_idx, flag, offset }) = self.types_field(head) else {
            return;
        };

        let has_names = self.definition.has_attributes;
        if head[flag_idx] & flag != 0 {
            let sent = read_types(&mut Fields(&head[offset..]), n_values, has_names);
            sent.unwrap_or_default().clone_into(&mut self.types);
        } else if !self.server_has_types
            && let Some(types) = read_types(&mut Fields(&self.types), n_values, has_names)
        {
            head[flag_idx] |= flag;
            head.splice(offset..offset, types.iter().copied());
        }
    }

    /// `None` if the statement has no parameters, or `head` ends too early.
    fn types_field(&self, head: &[u8]) -> Option<TypesField> {
        let n_parameters =
            Some(self.definition.n_parameters).filter(|n_parameters| *n_parameters > 0)?;
        if *head.first()? == code::BULK_EXECUTE {
            let flag_idx = BULK_FLAGS_IDX;
            let offset = BULK_TYPES_OFFSET;
            let field =
                TypesField { n_values: n_parameters, flag_idx, flag: BULK_HAS_TYPES, offset };
            return (head.len() >= offset).then_some(field);
        }

        let (n_values, mut fields) = self.definition.values(head)?;
        let _nulls = fields.bytes(n_values.div_ceil(8))?;
        let _flag = fields.bytes(1)?;
        let offset = head.len() - fields.0.len();
        Some(TypesField { n_values, flag_idx: offset - 1, flag: 1, offset })
    }

    /// The text with the parameters of a `COM_STMT_EXECUTE` as literals. The caller rules out long
    /// data.
    pub(crate) fn render(&self, execute: &[u8]) -> Option<Vec<u8>> {
        let Definition { text, escapes, n_parameters, has_attributes, .. } = &*self.definition;
        let text = Some(text).filter(|text| (1..HEAD_BYTES).contains(&text.len()))?;
        let (n_values, mut fields) = self.definition.values(execute)?;
        let nulls = fields.bytes(n_values.div_ceil(8))?;
        let has_types = fields.integer(1).unwrap_or(0) != 0;
        let types = if has_types {
            read_types(&mut fields, n_values, *has_attributes)?
        } else {
            &self.types[..]
        };

        let values =
            read_values(&mut fields, *n_parameters, nulls, types, *has_attributes, *escapes)?;
        let mut values = values.into_iter();
        let mut rendered = Vec::new();
        let mut offset = 0;
        for marker in sql::tokens(text, *escapes).iter().filter(|token| token.is("?")) {
            rendered.extend([&text[offset..marker.span.start], values.next()?.as_bytes()].concat());
            offset = marker.span.end;
        }

        rendered.extend_from_slice(&text[offset..]);
        Some(rendered)
    }
}

/// Where an execution has its types, or would have them.
struct TypesField {
    n_values: usize,
    /// The byte and the bit that say whether they are present.
    flag_idx: usize,
    flag: u8,
    offset: usize,
}

/// The length of the attributes with which the `body` of a `COM_QUERY` begins. `None` if they end
/// too early.
pub(crate) fn attribute_bytes(body: &[u8]) -> Option<usize> {
    let mut fields = Fields(body);
    let n_values = usize::try_from(fields.length()?).ok()?;
    let _n_sets = fields.length()?;

    if n_values > 0 {
        let nulls = fields.bytes(n_values.div_ceil(8))?;
        let _has_types = fields.bytes(1)?;
        let has_names = true;
        let types = read_types(&mut fields, n_values, has_names)?;
        read_values(&mut fields, n_values, nulls, types, has_names, Escapes::On)?;
    }

    Some(body.len() - fields.0.len())
}

/// Two bytes for each value, and its name if the session has query attributes.
fn read_types<'a>(fields: &mut Fields<'a>, n_values: usize, has_names: bool) -> Option<&'a [u8]> {
    let start = fields.0;
    for _ in 0..n_values {
        fields.bytes(2)?;
        if has_names {
            fields.string()?;
        }
    }

    Some(&start[..start.len() - fields.0.len()])
}

/// The first `n_values` values, as literals.
fn read_values(
    fields: &mut Fields<'_>,
    n_values: usize,
    nulls: &[u8],
    types: &[u8],
    has_names: bool,
    escapes: Escapes,
) -> Option<Vec<String>> {
    let mut types = Fields(types);
    let mut values = Vec::new();
    for value_idx in 0..n_values {
        let &[column_type, flags] = read_types(&mut types, 1, has_names)?.first_chunk::<2>()?;
        let is_null = nulls.get(value_idx / 8)? >> (value_idx % 8) & 1 != 0;
        values.push(if is_null {
            "NULL".to_owned()
        } else {
            let is_unsigned = flags & 0x80 != 0;
            literal(column_type, is_unsigned, fields, escapes)?
        });
    }

    Some(values)
}

/// Decodes a value of the binary protocol.
fn literal(
    column_type: u8,
    is_unsigned: bool,
    fields: &mut Fields<'_>,
    escapes: Escapes,
) -> Option<String> {
    use mysql_common::constants::ColumnType as Type;

    let mut integer = |n_bytes: usize| {
        let value = fields.integer(n_bytes)?;
        let n_unused_bits = 64 - 8 * n_bytes;
        Some(if is_unsigned {
            value.to_string()
        } else {
            ((value << n_unused_bits) as i64 >> n_unused_bits).to_string()
        })
    };

    Some(match Type::try_from(column_type).ok()? {
        Type::MYSQL_TYPE_NULL => "NULL".to_owned(),
        Type::MYSQL_TYPE_TINY => integer(1)?,
        Type::MYSQL_TYPE_SHORT | Type::MYSQL_TYPE_YEAR => integer(2)?,
        Type::MYSQL_TYPE_LONG | Type::MYSQL_TYPE_INT24 => integer(4)?,
        Type::MYSQL_TYPE_LONGLONG => integer(8)?,
        Type::MYSQL_TYPE_FLOAT => format!("{:e}", f32::from_bits(fields.integer(4)? as u32)),
        Type::MYSQL_TYPE_DOUBLE => format!("{:e}", f64::from_bits(fields.integer(8)?)),
        temporal @ (Type::MYSQL_TYPE_DATE
        | Type::MYSQL_TYPE_DATETIME
        | Type::MYSQL_TYPE_TIMESTAMP) => {
            let mut parts = Fields(fields.string()?);
            let [year, month, day, hour, minute, second, micros] =
                [2, 1, 1, 1, 1, 1, 4].map(|n_bytes| parts.integer(n_bytes).unwrap_or(0));
            let time = format!(" {hour:02}:{minute:02}:{second:02}.{micros:06}");

            format!(
                "'{year:04}-{month:02}-{day:02}{}'",
                if temporal == Type::MYSQL_TYPE_DATE { "" } else { &time }
            )
        }
        Type::MYSQL_TYPE_TIME => {
            let mut parts = Fields(fields.string()?);
            let [sign, days, hour, minute, second, micros] =
                [1, 4, 1, 1, 1, 4].map(|n_bytes| parts.integer(n_bytes).unwrap_or(0));

            format!(
                "'{}{:02}:{minute:02}:{second:02}.{micros:06}'",
                if sign == 0 { "" } else { "-" },
                days * 24 + hour
            )
        }
        _ => string_literal(fields.string()?, escapes),
    })
}

/// A hexadecimal literal is a binary string, which MySQL refuses as JSON (3144) and as a regular
/// expression (3995). So text with backslashes stays text, if they can be doubled: such a literal
/// ends at the same quote whatever `sql_mode` it is executed with. See the MySQL manual,
/// "Hexadecimal Literals" and "String Literals".
fn string_literal(bytes: &[u8], escapes: Escapes) -> String {
    if escapes == Escapes::On
        && !bytes.contains(&0)
        && let Some(literal) = quoting::client_literal(bytes, escapes)
        && let Ok(text) = String::from_utf8(literal)
    {
        return text;
    }

    quoting::portable_literal(bytes)
}
