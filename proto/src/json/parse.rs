//! Reads a request from JSON. Numbers and booleans may be strings, as in a URL; enum values are
//! names or numbers.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};
use serde_json::Value as Json;

/// What to do with a field that the message does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownFields {
    Ignore,
    Refuse,
}

/// Converts a JSON object to a message. A null field counts as missing. No request has maps or
/// bytes, so they are refused.
///
/// # Errors
/// A sentence that names the invalid field, but not its value.
pub fn parse(
    descriptor: &MessageDescriptor,
    json: &Json,
    unknown: UnknownFields,
) -> Result<DynamicMessage, String> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, given) in
        json.as_object().ok_or("expected a JSON object")?.iter().filter(|(_, it)| !it.is_null())
    {
        let Some(field) = descriptor.get_field_by_name(name) else {
            if unknown == UnknownFields::Ignore {
                continue;
            }

            let known: Vec<_> = descriptor.fields().map(|field| field.name().to_owned()).collect();
            return Err(format!(
                "unknown field {name:?}; {} has {}",
                descriptor.name(),
                known.join(", ")
            ));
        };

        let kind = field.kind();
        let value = match given {
            Json::Array(all) => all
                .iter()
                .map(|it| element(&kind, it, unknown))
                .collect::<Option<_>>()
                .map(Value::List),
            one => element(&kind, one, unknown),
        };
        if value.is_none_or(|value| message.try_set_field(&field, value).is_err()) {
            return Err(format!(
                "{name} must be {} {kind:?}",
                if field.is_list() { "an array of" } else { "a valid" }
            ));
        }
    }

    Ok(message)
}

/// The spellings that DM accepts in a URL. Python clients send `True`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

fn element(kind: &Kind, json: &Json, unknown: UnknownFields) -> Option<Value> {
    let text = json.as_str().map_or_else(|| json.to_string(), str::to_owned);
    match kind {
        Kind::String => json.is_string().then_some(Value::String(text)),
        Kind::Bool => parse_bool(&text).map(Value::Bool),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => text.parse().ok().map(Value::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => text.parse().ok().map(Value::I64),
        Kind::Uint32 | Kind::Fixed32 => text.parse().ok().map(Value::U32),
        Kind::Uint64 | Kind::Fixed64 => text.parse().ok().map(Value::U64),
        Kind::Float => text.parse().ok().map(Value::F32),
        Kind::Double => text.parse().ok().map(Value::F64),
        Kind::Enum(values) => {
            let value =
                values.get_value_by_name(&text).or_else(|| values.get_value(text.parse().ok()?))?;
            Some(Value::EnumNumber(value.number()))
        }
        Kind::Message(nested) => parse(nested, json, unknown).ok().map(Value::Message),
        Kind::Bytes => None,
    }
}
