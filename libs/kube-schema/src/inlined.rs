//! Describes a Kubernetes type as a single OpenAPI schema without references, for type-checking CEL expressions.

use serde_json::{Map, Value as Json, json};

use crate::table::{Field, Message, OBJECT_META, Shape, Type};

/// The schema of a whole object of a built-in kind.
#[must_use]
pub fn of_built_in(message: &'static Message) -> Json {
    with_common_fields(of_message(message))
}

/// Adds `apiVersion`, `kind` and all of `metadata` to the schema of a whole object.
#[must_use]
pub fn with_common_fields(mut schema: Json) -> Json {
    if let Some(Json::Object(properties)) = schema.get_mut("properties") {
        properties.insert("apiVersion".into(), json!({"type": "string"}));
        properties.insert("kind".into(), json!({"type": "string"}));
        properties.extend(Message::named(OBJECT_META).map(|meta| ("metadata".to_owned(), of_message(meta))));
    }
    schema
}

fn of_message(message: &'static Message) -> Json {
    let properties: Map<_, _> = message.members.iter().map(|field| (field.name.to_owned(), of_field(field))).collect();
    json!({"type": "object", "properties": properties})
}

/// A value with several forms, such as a quantity, gets no type.
fn of_field(field: &Field) -> Json {
    let value = match (field.message(), field.value) {
        (Some(inner), _) => of_message(inner),
        (_, Type::String) => json!({"type": "string"}),
        (_, Type::Bool) => json!({"type": "boolean"}),
        (_, Type::Int32 | Type::Int64) => json!({"type": "integer"}),
        _ => json!({}),
    };
    match field.shape {
        Shape::One => value,
        Shape::List => json!({"type": "array", "items": value}),
        Shape::Map => json!({"type": "object", "additionalProperties": value}),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::Kind;

    use super::*;

    #[test]
    fn every_kind_has_a_schema_with_its_labels() {
        for kind in Kind::ALL {
            let schema = of_built_in(Message::of(kind).expect("a message"));
            let label = schema.pointer("/properties/metadata/properties/labels/additionalProperties/type");
            assert_eq!(label, Some(&json!("string")), "{kind}");
        }
    }
}
