//! Finds the values that Go's types cannot decode. Kubernetes rejects a request with such a value before it validates
//! the object.

use minipod_proto::{base64, problem::Problem, v1::Time};
use serde_json::Value as Json;

use crate::{
    ProblemCollector,
    check::each_value,
    table::{Field, Message, OBJECT_META, Type},
    text,
};

/// Finds the decoding errors in an object of a built-in kind. Messages never include string values other than
/// timestamps and quantities, because the object may be a Secret.
#[must_use]
pub fn problems(message: &'static Message, json: &Json) -> Vec<Problem> {
    let mut collector = ProblemCollector::default();
    object(&mut collector, message, json);
    collector.problems
}

/// As [`problems`], for the metadata of any object.
#[must_use]
pub fn metadata_problems(json: &Json) -> Vec<Problem> {
    let mut collector = ProblemCollector::default();
    if let Some(message) = Message::named(OBJECT_META) {
        collector.field("metadata", |collector| object(collector, message, &json["metadata"]));
    }
    collector.problems
}

/// Finds nulls in the server-side apply of a custom resource where its OpenAPI schema expects a string, a number or a
/// boolean. Other writes drop such a field, but an apply would own it.
#[must_use]
pub fn null_scalars(schema: &Json, json: &Json) -> Vec<Problem> {
    let mut collector = ProblemCollector::default();
    find_nulls(&mut collector, schema, json);
    collector.problems
}

fn find_nulls(collector: &mut ProblemCollector, schema: &Json, json: &Json) {
    match (json, text(&schema["type"])) {
        (Json::Object(fields), _) => {
            for (name, value) in fields {
                let member = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
                collector.field(name, |collector| find_nulls(collector, member, value));
            }
        }
        (Json::Array(list), _) => {
            for (index, value) in list.iter().enumerate() {
                collector.element(index, |collector| find_nulls(collector, &schema["items"], value));
            }
        }
        (Json::Null, wanted @ ("string" | "integer" | "number" | "boolean"))
            if schema["nullable"] != true && schema["default"].is_null() =>
        {
            collector.record(|path| {
                Problem::invalid(path, "null", format!("must be of type {wanted}: leave the field out"))
            });
        }
        _ => {}
    }
}

fn object(collector: &mut ProblemCollector, message: &'static Message, json: &Json) {
    let Json::Object(fields) = json else { return wrong_type(collector, json, "a map") };
    for (name, json) in fields {
        let Some(field) = message.field(name) else { continue };
        collector.field(name, |collector| {
            if let Err(wanted) = each_value(collector, field, json, value) {
                wrong_type(collector, json, wanted);
            }
        });
    }
}

fn value(collector: &mut ProblemCollector, field: &Field, json: &Json) {
    if let Some(message) = field.message() {
        return object(collector, message, json);
    }

    let is_int32 = json.as_i64().is_some_and(|number| i32::try_from(number).is_ok());
    let wanted = match (field.value, json) {
        (Type::Message(name), _) => {
            // In a CustomResourceDefinition, a field such as `items` has a schema, or else a list or a boolean.
            let (name, has_other_types) = match name.split_once("JSONSchemaPropsOr") {
                Some((package, _)) => (Message::named(&format!("{package}JSONSchemaProps")), true),
                None => (Message::named(name), false),
            };
            if let Some(message) = name.filter(|_| json.is_object() || !has_other_types) {
                object(collector, message, json);
            }
            return;
        }
        (Type::Time, Json::String(text)) if !is_time(text) => {
            return collector.found(json, "a time such as 2026-01-31T12:00:00Z");
        }
        (Type::MicroTime, Json::String(text)) if !is_time(text) || decimals(text) != 6 => {
            return collector.found(json, "a time with six decimals, such as 2026-01-31T12:00:00.000000Z");
        }
        (Type::Quantity, Json::String(text)) if !is_quantity(text) => {
            return collector.found(json, "a quantity such as 100m, 1.5 or 64Mi");
        }
        (Type::Bytes, Json::String(text)) if base64::decode(text).is_none() => {
            return collector.problem("illegal base64 data: want base64 with padding");
        }
        (Type::String, Json::Bool(_) | Json::Number(_)) => "text: put it in quotes",
        (Type::String | Type::Bytes | Type::Time | Type::MicroTime, _) if !json.is_string() => "text",
        (Type::Bool, _) if !json.is_boolean() => "true or false, without quotes",
        (Type::Int32, _) if !is_int32 => "a 32 bit integer, without quotes",
        (Type::Int64, _) if !json.is_i64() => "a 64 bit integer, without quotes",
        (Type::Double, _) if !json.is_number() => "a number, without quotes",
        (Type::Quantity, _) if !json.is_string() && !json.is_number() => "a quantity such as 100m, 1.5 or 64Mi",
        (Type::IntOrString, _) if !is_int32 && !json.is_string() => "a 32 bit integer or text",
        (Type::Strings, _) if !json.is_array() => "a list of texts",
        _ => return,
    };
    wrong_type(collector, json, wanted);
}

fn wrong_type(collector: &mut ProblemCollector, json: &Json, wanted: &str) {
    let found = match json {
        // Go reads null into any type.
        Json::Null => return,
        Json::Bool(_) => "bool",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    };
    collector.problem(format!("cannot unmarshal {found}: want {wanted}"));
}

/// Go rejects timestamps with lowercase letters, a space or a leap second.
fn is_time(text: &str) -> bool {
    text.parse::<Time>().is_ok() && !text.contains(['t', 'z', ' ']) && text.get(17..19) != Some("60")
}

fn decimals(time: &str) -> usize {
    time.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count())
}

/// Whether a string has the syntax of a quantity. Its magnitude is validated later.
fn is_quantity(text: &str) -> bool {
    const SUFFIXES: [&str; 16] = ["", "n", "u", "m", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    let text = text.trim();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let suffix = unsigned.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let is_exponent = suffix.strip_prefix(['e', 'E']).is_some_and(|exponent| exponent.parse::<i64>().is_ok());
    suffix.len() < unsigned.len() && unsigned.matches('.').count() < 2 && (SUFFIXES.contains(&suffix) || is_exponent)
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, manifest::parse_value};

    use super::*;

    #[test]
    fn an_apply_has_null_only_where_the_schema_allows_it() {
        let members = "a: {type: string}, b: {type: string, nullable: true}, c: {type: object}";
        let schema = parse_value(&format!("items: {{properties: {{{members}}}}}")).expect("YAML");
        let found = null_scalars(&schema, &parse_value("[{a: null, b: null, c: null, d: null}]").expect("YAML"));
        assert_eq!(found.iter().map(|problem| &*problem.path).collect::<Vec<_>>(), ["[0].a"]);
    }

    #[test]
    fn only_values_that_go_cannot_decode_are_found() {
        let schema = |text: &str| format!("spec: {{versions: [{{schema: {{openAPIV3Schema: {text}}}}}]}}");
        for (kind, object, want) in [
            (Kind::Secret, "{stringData: {a: 1234}, data: null, other: 1}", "stringData.a: cannot unmarshal number"),
            (Kind::Secret, "data: {a: abc}", "data.a: illegal base64"),
            (Kind::Service, "spec: {ports: [{targetPort: 3000000000}]}", "spec.ports[0].targetPort: cannot"),
            (Kind::Service, "spec: {ports: {}}", "spec.ports: cannot unmarshal object"),
            (Kind::ResourceQuota, "spec: {hard: {a: 1.5, b: 100u, c: -1e3, d: 1Ei}}", ""),
            (Kind::ResourceQuota, "spec: {hard: {a: 1GB}}", "spec.hard.a: found"),
            (Kind::Lease, "spec: {renewTime: '2030-01-01T00:00:00.000001+01:00'}", ""),
            (Kind::Lease, "spec: {renewTime: '2030-01-01T00:00:00.123Z'}", "six decimals"),
            (Kind::Lease, "metadata: {creationTimestamp: '2030-01-01t00:00:00z'}", "want a time"),
            (Kind::Lease, "metadata: {creationTimestamp: '2030-01-01T23:59:60Z'}", "want a time"),
            (Kind::CustomResourceDefinition, &schema("{additionalProperties: true, enum: [1], default: {}}"), ""),
            (Kind::CustomResourceDefinition, &schema("{items: {maximum: '5'}}"), "items.maximum: cannot"),
        ] {
            let found = problems(Message::of(kind).expect("a kind"), &parse_value(object).expect("YAML"));
            assert_eq!(found.len(), usize::from(!want.is_empty()), "{object}: {found:?}");
            assert!(
                found.iter().all(|one| one.to_string().contains(want) && !one.message.contains("1234")),
                "{found:?}"
            );
        }
    }
}
