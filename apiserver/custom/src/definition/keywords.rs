//! The keywords that a CustomResourceDefinition's schema may use, and the types of their values.

use minipod_kube_schema::ProblemCollector;
use serde_json::Value as Json;

use crate::rules::RULES;

/// The keywords that a schema may have, besides those that begin with `x-kubernetes-`.
const KEYWORDS: &str = "$schema additionalProperties allOf anyOf default description enum example exclusiveMaximum \
    exclusiveMinimum externalDocs format items maxItems maxLength maxProperties maximum minItems minLength \
    minProperties minimum multipleOf not nullable oneOf pattern properties required title type uniqueItems";
/// The keywords that change the meaning of a schema, and that Kubernetes rejects.
pub const UNSUPPORTED: [&str; 6] =
    ["$ref", "additionalItems", "definitions", "dependencies", "id", "patternProperties"];
const RULE_TEXTS: [&str; 5] = ["rule", "message", "messageExpression", "reason", "fieldPath"];

pub fn is_known(keyword: &str) -> bool {
    keyword.starts_with("x-kubernetes-") || KEYWORDS.split(' ').chain(UNSUPPORTED).any(|known| known == keyword)
}

/// Whether a schema has a keyword. Go's types do not distinguish an empty value from a missing one.
pub fn has(schema: &Json, keyword: &str) -> bool {
    match &schema[keyword] {
        Json::Null => false,
        _ if matches!(keyword, "additionalProperties" | "default" | "items" | "not") => true,
        Json::Bool(is_set) => *is_set,
        Json::Number(_) => true,
        Json::String(text) => !text.is_empty(),
        Json::Array(list) => !list.is_empty(),
        Json::Object(map) => !map.is_empty(),
    }
}

/// The keywords that a schema [`has`].
pub fn all_of(schema: &Json) -> impl Iterator<Item = &str> {
    let names = schema.as_object().into_iter().flat_map(|keywords| keywords.keys());
    names.map(String::as_str).filter(|name| has(schema, name))
}

/// Removes the unknown keywords from the schemas of a CustomResourceDefinition, and records them in `trail`.
pub fn remove_unknown_keywords(trail: &mut ProblemCollector, definition: &mut Json) {
    let versions = definition.pointer_mut("/spec/versions").and_then(Json::as_array_mut);
    for (index, version) in versions.into_iter().flatten().enumerate() {
        if let Some(schema) = version.pointer_mut("/schema/openAPIV3Schema") {
            let path = format!("spec.versions[{index}].schema.openAPIV3Schema");
            trail.field(&path, |trail| each_schema(trail, schema, &mut remove_unknown));
        }
    }
}

fn remove_unknown(trail: &mut ProblemCollector, schema: &mut Json) {
    let Json::Object(keywords) = schema else { return };
    keywords.retain(|name, _| {
        if !is_known(name) {
            trail.field(name, |trail| trail.unknown(name, KEYWORDS.split(' ')));
        }
        is_known(name)
    });
}

/// Calls `visit` for `schema` and for all schemas within it.
pub fn each_schema(
    trail: &mut ProblemCollector,
    schema: &mut Json,
    visit: &mut impl FnMut(&mut ProblemCollector, &mut Json),
) {
    visit(trail, schema);
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        trail.field(keyword, |trail| match (keyword.as_str(), value) {
            ("properties", Json::Object(members)) => {
                for (name, one) in members {
                    trail.field(name, |trail| each_schema(trail, one, visit));
                }
            }
            ("allOf" | "anyOf" | "oneOf", Json::Array(list)) => {
                for (index, one) in list.iter_mut().enumerate() {
                    trail.element(index, |trail| each_schema(trail, one, visit));
                }
            }
            ("items" | "additionalProperties" | "not", one) => each_schema(trail, one, visit),
            _ => {}
        });
    }
}

/// Checks the type of a keyword's value. Go clients cannot list CRDs if one has the wrong type. The error describes the
/// expected type.
pub fn check_type(keyword: &str, value: &Json) -> Result<(), &'static str> {
    let is_list_of = |is_element: fn(&Json) -> bool| value.as_array().is_some_and(|list| list.iter().all(is_element));
    let (is_right, wanted) = match keyword {
        _ if value.is_null() => return Ok(()),
        "description"
        | "format"
        | "pattern"
        | "title"
        | "type"
        | "x-kubernetes-list-type"
        | "x-kubernetes-map-type" => (value.is_string(), "text"),
        "exclusiveMaximum"
        | "exclusiveMinimum"
        | "nullable"
        | "uniqueItems"
        | "x-kubernetes-embedded-resource"
        | "x-kubernetes-int-or-string"
        | "x-kubernetes-preserve-unknown-fields" => (value.is_boolean(), "true or false"),
        "maximum" | "minimum" | "multipleOf" => (value.is_number(), "a number"),
        "maxItems" | "maxLength" | "maxProperties" | "minItems" | "minLength" | "minProperties" => {
            (value.is_i64(), "an integer")
        }
        "required" | "x-kubernetes-list-map-keys" => (is_list_of(Json::is_string), "a list of field names"),
        "allOf" | "anyOf" | "enum" | "oneOf" => (value.is_array(), "a list"),
        "externalDocs" | "properties" => (value.is_object(), "a map"),
        "items" | "not" => (value.is_object(), "one schema"),
        "additionalProperties" => (value.is_object() || value.is_boolean(), "a schema, true or false"),
        RULES => (is_list_of(is_rule), "a list of rules whose fields are text, except for optionalOldSelf"),
        _ => return Ok(()),
    };
    is_right.then_some(()).ok_or(wanted)
}

fn is_rule(rule: &Json) -> bool {
    rule.is_object()
        && RULE_TEXTS.iter().all(|name| matches!(rule[name], Json::Null | Json::String(_)))
        && matches!(rule["optionalOldSelf"], Json::Null | Json::Bool(_))
}
