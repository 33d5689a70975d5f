//! Converts an OpenAPI 3 document to OpenAPI 2, which kubectl before 1.27 needs for `explain`, `diff` and
//! `--dry-run=server`. kubectl reads it only as protobuf. The field numbers are those of gnostic's `OpenAPIv2.proto`.

use serde_json::{Map, Value as Json, json};

use super::KindDescription;
use crate::{elements, text};

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// Strips the parts of a custom resource's schema that OpenAPI 2 cannot express. Old clients check objects against the
/// result, so it must accept every object that the full schema accepts.
#[must_use]
pub fn simplified(kind: KindDescription<'_>) -> KindDescription<'_> {
    let simplified = |root: &Json| match root[PRESERVE] == true {
        true => json!({"type": "object", PRESERVE: true}),
        false => simplified_schema(root),
    };
    KindDescription { schema: kind.schema.as_ref().map(simplified), ..kind }
}

fn simplified_schema(new: &Json) -> Json {
    let is_kept = |name: &str| !matches!(name, "allOf" | "anyOf" | "default" | "not" | "nullable" | "oneOf");
    let mut old: Map<String, Json> = members(new)
        .filter(|(name, value)| is_kept(name) && !value.is_null())
        .map(|(a, b)| (a.clone(), b.clone()))
        .collect();

    // A schema without a type accepts any value.
    if new["nullable"] == true || new[PRESERVE] == true || new["type"] == "array" && !new["items"].is_object() {
        old.retain(|name, _| !matches!(name.as_str(), "type" | "properties" | "items" | "additionalProperties"));
    }

    // Old clients reject any field that is not in `properties`.
    if old.contains_key("additionalProperties") {
        old.shift_remove("properties");
    }

    for (name, value) in &mut old {
        match name.as_str() {
            "properties" => *value = map_values(value, simplified_schema),
            "items" | "additionalProperties" if value.is_object() => *value = simplified_schema(value),
            // The server fills in defaults before it looks for missing fields.
            "required" => {
                let is_needed = |name: &&Json| {
                    let field = &new["properties"][text(name)];
                    field["default"].is_null() && field["nullable"] != true
                };
                *value = elements(value).iter().filter(is_needed).cloned().collect();
            }
            _ => {}
        }
    }

    old.into()
}

/// Converts the OpenAPI 3 document `new` to OpenAPI 2.
#[must_use]
pub fn document(new: &Json) -> Json {
    let path = |item: &Json| {
        let parameter = |one: &Json| json!({"name": one["name"], "in": "query", "type": "string"});
        let operation = |new: &Json| {
            json!({
                "parameters": elements(&new["parameters"]).iter().map(parameter).collect::<Json>(),
                "responses": {"200": {"description": "OK"}},
                "x-kubernetes-group-version-kind": new["x-kubernetes-group-version-kind"],
            })
        };
        map_values(item, operation)
    };
    json!({
        "swagger": "2.0",
        "info": new["info"],
        "paths": map_values(&new["paths"], path),
        "definitions": map_values(&new["components"]["schemas"], schema),
    })
}

fn members(json: &Json) -> impl Iterator<Item = (&String, &Json)> {
    json.as_object().into_iter().flatten()
}

fn map_values(json: &Json, change: impl Fn(&Json) -> Json) -> Json {
    members(json).map(|(name, value)| (name, change(value))).collect()
}

fn schema(new: &Json) -> Json {
    let member = |(name, value): (&String, &Json)| match name.as_str() {
        "allOf" => ("$ref".into(), text(&value[0]["$ref"]).replace("components/schemas", "definitions").into()),
        // OpenAPI 2 has no `oneOf`. Old clients accept any scalar value where the type is `string`.
        "oneOf" => ("type".into(), "string".into()),
        "properties" => (name.clone(), map_values(value, schema)),
        "items" | "additionalProperties" if value.is_object() => (name.clone(), schema(value)),
        _ => (name.clone(), value.clone()),
    };

    // Old clients reject any field that is not in `properties`. As in Kubernetes, a kind that accepts any field is
    // shown as a plain object.
    let is_kind = new.get("x-kubernetes-group-version-kind").is_some();
    let is_kept = |(name, _): &(&String, &Json)| match name.as_str() {
        "properties" => new[PRESERVE] != true,
        PRESERVE => !is_kind,
        _ => true,
    };
    members(new).filter(is_kept).map(member).collect::<Map<_, _>>().into()
}

/// Encodes a result of [`document`] as protobuf.
#[must_use]
pub fn to_protobuf(document: &Json) -> Vec<u8> {
    let parameter = |one: &Json| {
        let query = [string(2, &one["in"]), string(4, &one["name"]), string(6, &one["type"])].concat();
        field(8, &field(1, &field(2, &field(3, &query))))
    };
    let path = |item: &Json| {
        let mut bytes = Vec::new();
        for (method, number) in [("get", 2), ("put", 3), ("post", 4), ("patch", 8)] {
            let Some(operation) = item.get(method) else { continue };
            let parameters: Vec<u8> = elements(&operation["parameters"]).iter().flat_map(parameter).collect();
            bytes.extend(field(number, &[parameters, extensions(13, operation)].concat()));
        }
        bytes
    };

    let info = [string(1, &document["info"]["title"]), string(2, &document["info"]["version"])].concat();
    let paths = named(2, &document["paths"], path);
    let definitions = named(1, &document["definitions"], encode_schema);
    [string(1, &document["swagger"]), field(2, &info), field(8, &paths), field(9, &definitions)].concat()
}

fn encode_schema(schema: &Json) -> Vec<u8> {
    let member = |(name, value): (&String, &Json)| match name.as_str() {
        "$ref" => string(1, value),
        "format" => string(2, value),
        "description" => string(4, value),
        "required" => elements(value).iter().flat_map(|name| string(19, name)).collect(),
        "additionalProperties" => field(21, &field(1, &encode_schema(value))),
        "type" => field(22, &string(1, value)),
        "items" => field(23, &field(1, &encode_schema(value))),
        "properties" => field(25, &named(1, value, encode_schema)),
        _ => Vec::new(),
    };
    members(schema).flat_map(member).chain(extensions(31, schema)).collect()
}

/// Encodes the members of `object` whose names begin with `x-` as the field `number`. gnostic expects each value as
/// YAML text, and JSON is valid YAML.
fn extensions(number: u32, object: &Json) -> Vec<u8> {
    let own: Json =
        members(object).filter(|(name, _)| name.starts_with("x-")).map(|(name, value)| (name, value.clone())).collect();
    named(number, &own, |value| field(2, value.to_string().as_bytes()))
}

/// Encodes a map as the repeated field `number`. Each entry is a message with a name and a value.
fn named(number: u32, map: &Json, encode: impl Fn(&Json) -> Vec<u8>) -> Vec<u8> {
    let pair = |(name, value): (&String, &Json)| {
        field(number, &[field(1, name.as_bytes()), field(2, &encode(value))].concat())
    };
    members(map).map(pair).collect::<Vec<_>>().concat()
}

fn string(number: u32, value: &Json) -> Vec<u8> {
    field(number, text(value).as_bytes())
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(content.len() + 6);
    prost::encoding::encode_key(number, prost::encoding::WireType::LengthDelimited, &mut bytes);
    prost::encoding::encode_varint(content.len() as u64, &mut bytes);
    bytes.extend_from_slice(content);
    bytes
}
