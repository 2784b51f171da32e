//! Schemas for protobuf messages, as `dm_proto::json` reads and writes them. Descriptions are the
//! `.proto` comments.

use std::sync::LazyLock;

use dm_proto::json::UnknownFields;
use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};

use crate::schema::reference;

/// The schema of a request, in which every field is optional.
pub(super) fn request(message: &MessageDescriptor, unknown_fields: UnknownFields) -> Value {
    let property = |field: FieldDescriptor| {
        let element = match field.kind() {
            Kind::Message(nested) => request(&nested, unknown_fields),
            Kind::Enum(values) => {
                let numbers: Value = values.values().map(|value| value.number()).collect();
                json!({"oneOf": [scalar(&field.kind()), {"type": "integer", "enum": numbers}]})
            }
            Kind::Int64 => json!({"type": "integer", "format": "int64"}),
            Kind::Uint64 => json!({"type": "integer", "minimum": 0}),
            other => scalar(&other),
        };
        (field.name().to_owned(), of_field(&field, element))
    };

    json!({
        "type": "object",
        "properties": message.fields().map(property).collect::<Value>(),
        "additionalProperties": unknown_fields == UnknownFields::Ignore,
    })
}

/// A reference to the schema of a response, which is added to `schemas` with all that it needs.
pub(super) fn response(message: &MessageDescriptor, schemas: &mut Value) -> Value {
    let name = message.full_name();
    if schemas.get(name).is_none() {
        // An unset message is null, and OpenAPI 3.0 cannot say so beside a reference.
        schemas[name] = json!({"type": "object", "nullable": true, "properties": {}});
        for field in message.fields() {
            let kind = match field.kind() {
                Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
                kind => kind,
            };
            let element =
                kind.as_message().map_or_else(|| scalar(&kind), |nested| response(nested, schemas));
            schemas[name]["properties"][field.json_name()] = of_field(&field, element);
        }
    }

    reference(name)
}

/// The `.proto` comments before and after an element, on one line. `path` locates the element in
/// the file's descriptor.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    static COMMENTED: LazyLock<DescriptorPool> = LazyLock::new(|| {
        DescriptorPool::decode(dm_proto::COMMENTED_DESCRIPTORS)
            .expect("invariant: the build script wrote them")
    });

    let file = COMMENTED.get_file_by_name(file.name()).expect("invariant: the files are the same");
    let locations =
        file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let comments = locations
        .filter(|it| it.path == path)
        .flat_map(|it| [it.leading_comments(), it.trailing_comments()]);
    comments.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

fn of_field(field: &FieldDescriptor, element: Value) -> Value {
    let mut schema = match (field.is_map(), field.is_list()) {
        (true, _) => json!({"type": "object", "additionalProperties": element}),
        (false, true) => json!({"type": "array", "items": element}),
        (false, false) => element,
    };

    let description = comment(&field.parent_file(), field.path());
    // OpenAPI 3.0 ignores the keys beside a `$ref`.
    if !description.is_empty() && schema.get("$ref").is_none() {
        schema["description"] = description.into();
    }

    schema
}

fn scalar(kind: &Kind) -> Value {
    match kind {
        Kind::Bool => json!({"type": "boolean"}),
        Kind::Double | Kind::Float => json!({"type": "number"}),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Uint32 | Kind::Fixed32 => {
            json!({"type": "integer"})
        }
        // The JSON mapping of protobuf writes 64-bit integers as strings.
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64 => {
            json!({"type": "string", "pattern": "^-?[0-9]+$"})
        }
        Kind::String => json!({"type": "string"}),
        Kind::Bytes => json!({"type": "string", "format": "byte", "nullable": true}),
        Kind::Enum(values) => {
            json!({
                "type": "string",
                "enum": values.values().map(|it| it.name().to_owned()).collect::<Value>(),
            })
        }
        Kind::Message(_) => json!({"type": "object"}),
    }
}
