//! Checks a CustomResourceDefinition, and computes its status.

use std::collections::HashSet;

use minipod_kube_schema::{Trail, elements, review, rules::client_config, text};
use minipod_proto::{Kind, names, problem::Problem};
use serde_json::{Value as Json, json};

use crate::{
    cel::{self, Expression},
    check::{self, Checker, Compiled},
};

/// The keywords that a schema may have, besides those that begin with `x-kubernetes-`.
const KEYWORDS: &str = "additionalProperties allOf anyOf default description enum example exclusiveMaximum \
    exclusiveMinimum externalDocs format items maxItems maxLength maxProperties maximum minItems minLength \
    minProperties minimum multipleOf not nullable oneOf pattern properties required title type uniqueItems";
const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// Finds the problems of a CustomResourceDefinition. Its defaults must already be applied, and its fields must have the
/// right types. The call compiles all CEL rules, which can take some time.
#[must_use]
pub fn problems(definition: &Json) -> Vec<Problem> {
    let check = || {
        let (mut trail, spec) = (Trail::default(), &definition["spec"]);
        let name = format!("{}.{}", text(&spec["names"]["plural"]), text(&spec["group"]));
        trail.expect(definition["metadata"]["name"] == name, "metadata.name", &definition["metadata"]["name"], name);
        trail.field("spec", |trail| check_spec(trail, spec));
        for stored in elements(&definition["status"]["storedVersions"]) {
            let is_kept = elements(&spec["versions"]).iter().any(|version| version["name"] == *stored);
            trail.expect(
                is_kept,
                "status.storedVersions",
                stored,
                "only versions of spec.versions: objects may have it",
            );
        }
        trail.problems
    };
    cel::on_large_stack(check).unwrap_or_else(|why| vec![Problem::new("", why)])
}

fn check_spec(trail: &mut Trail, spec: &Json) {
    let (group, scope, versions) = (&spec["group"], &spec["scope"], elements(&spec["versions"]));
    trail.expect(Kind::is_custom_group(text(group)), "group", group, "a domain of your own, such as example.com");
    trail.expect(scope == "Namespaced" || scope == "Cluster", "scope", scope, "Namespaced or Cluster");
    trail.expect(spec["preserveUnknownFields"] != true, "preserveUnknownFields", &true.into(), "false");
    for field in ["plural", "singular", "kind", "listKind"] {
        let name = &spec["names"][field];
        let lower = if field.ends_with("ind") { text(name).to_ascii_lowercase() } else { text(name).to_owned() };
        trail.expect(names::dns_label(&lower).is_ok(), &format!("names.{field}"), name, "letters, digits and '-'");
    }
    let stored = versions.iter().filter(|version| version["storage"] == true).count();
    trail.expect(stored == 1, "versions", &spec["versions"], "exactly one version with storage: true");
    let mut seen = HashSet::new();
    for (index, version) in versions.iter().enumerate() {
        trail.field(&format!("versions[{index}]"), |trail| {
            let (name, mut schema) = (&version["name"], version["schema"]["openAPIV3Schema"].clone());
            trail.expect(
                names::dns_label(text(name)).is_ok() && seen.insert(name),
                "name",
                name,
                "a name such as v1, once",
            );
            trail.expect(schema["type"] == "object", "schema.openAPIV3Schema.type", &schema["type"], "object");
            trail.field("schema.openAPIV3Schema", |trail| each_schema(trail, &mut schema, true, &mut check_schema));
        });
    }
    let (strategy, webhook) = (&spec["conversion"]["strategy"], &spec["conversion"]["webhook"]);
    trail.expect(strategy == "None" || strategy == "Webhook", "conversion.strategy", strategy, "None or Webhook");
    if strategy == "Webhook" {
        trail.field("conversion.webhook.clientConfig", |trail| client_config(trail, &webhook["clientConfig"]));
        let versions = &webhook["conversionReviewVersions"];
        review::check_versions(trail, "conversion.webhook.conversionReviewVersions", versions);
    }
}

/// Calls `visit` for `schema` and for all schemas nested in it. The last argument of `visit` is `is_structural`. It is
/// false within `allOf`, `anyOf`, `oneOf` and `not`, whose schemas only add conditions.
pub(crate) fn each_schema(
    trail: &mut Trail,
    schema: &mut Json,
    is_structural: bool,
    visit: &mut impl FnMut(&mut Trail, &mut Json, bool),
) {
    visit(trail, schema, is_structural);
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        trail.field(keyword, |trail| match (keyword.as_str(), value) {
            ("properties", Json::Object(members)) => {
                members
                    .iter_mut()
                    .for_each(|(name, one)| trail.field(name, |trail| each_schema(trail, one, is_structural, visit)));
            }
            ("allOf" | "anyOf" | "oneOf", Json::Array(list)) => {
                list.iter_mut()
                    .enumerate()
                    .for_each(|(index, one)| trail.element(index, |trail| each_schema(trail, one, false, visit)));
            }
            ("additionalProperties", Json::Bool(_)) => {}
            ("items" | "additionalProperties" | "not", one) => {
                each_schema(trail, one, is_structural && keyword != "not", visit)
            }
            _ => {}
        });
    }
}

fn check_schema(trail: &mut Trail, schema: &mut Json, is_structural: bool) {
    let schema = &*schema;
    let Json::Object(keywords) = schema else { return trail.found(schema, "a schema") };
    for name in keywords
        .keys()
        .filter(|name| !name.starts_with("x-kubernetes-") && KEYWORDS.split(' ').all(|known| known != *name))
    {
        trail.field(name, |trail| trail.unknown(name, KEYWORDS.split(' ')));
    }
    for (name, value) in keywords.iter().filter(|(_, value)| !value.is_null()) {
        if let Err(wanted) = keyword_type(name, value) {
            trail.field(name, |trail| trail.found(value, wanted));
        }
    }
    let (kind, items, keys) = (&schema["type"], &schema["items"], &schema["x-kubernetes-list-map-keys"]);
    let needs_type = is_structural
        && schema["x-kubernetes-int-or-string"] != true
        && schema["x-kubernetes-preserve-unknown-fields"] != true;
    trail.expect(TYPES.contains(&text(kind)) || (kind.is_null() && !needs_type), "type", kind, TYPES.join(", "));
    trail.expect(!is_structural || kind != "array" || items.is_object(), "items", items, "the schema of the elements");
    trail.expect(
        schema["uniqueItems"] != true,
        "uniqueItems",
        &true.into(),
        "x-kubernetes-list-type: set in its place",
    );
    let has_keys = schema["x-kubernetes-list-type"] != "map" || !elements(keys).is_empty();
    trail.expect(has_keys, "x-kubernetes-list-map-keys", keys, "the fields that identify an element");
    if let Some(Err(why)) = schema["pattern"].as_str().map(cel::pattern::compile) {
        trail.field("pattern", |trail| trail.problem(why));
    }
    for (index, rule) in elements(&schema[check::RULES]).iter().enumerate() {
        for name in ["rule", "messageExpression"].into_iter().filter(|name| *name == "rule" || !rule[name].is_null()) {
            if let Err(why) = Expression::compile(text(&rule[name])) {
                trail.field(&format!("{}[{index}].{name}", check::RULES), |trail| trail.problem(why));
            }
        }
    }
    if let Some(mut default) = schema.get("default").filter(|default| !default.is_null()).cloned() {
        crate::shape::set_defaults(schema, &mut default);
        trail.field("default", |trail| Checker::new(&Compiled::default()).value(trail, schema, None, &default));
    }
}

/// Checks the type of a keyword's value. Go clients cannot list definitions if one has a wrong type. The error
/// describes the expected type.
fn keyword_type(keyword: &str, value: &Json) -> Result<(), &'static str> {
    let is_list_of = |is_element: fn(&Json) -> bool| value.as_array().is_some_and(|list| list.iter().all(is_element));
    let (is_right, wanted) = match keyword {
        "description" | "format" | "pattern" | "title" | "x-kubernetes-list-type" | "x-kubernetes-map-type" => {
            (value.is_string(), "text")
        }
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
        check::RULES => (is_list_of(is_rule), "a list of rules whose fields are text, except for optionalOldSelf"),
        _ => return Ok(()),
    };
    is_right.then_some(()).ok_or(wanted)
}

fn is_rule(rule: &Json) -> bool {
    let texts = ["rule", "message", "messageExpression", "reason", "fieldPath"];
    rule.is_object()
        && texts.iter().all(|name| matches!(rule[name], Json::Null | Json::String(_)))
        && matches!(rule["optionalOldSelf"], Json::Null | Json::Bool(_))
}

/// Sets the status of a definition. The API server serves the kind at once, so the conditions are true from the
/// beginning.
pub fn set_status(definition: &mut Json) {
    let (spec, since) = (&definition["spec"], &definition["metadata"]["creationTimestamp"]);
    let condition = |kind: &str, reason: &str, message: &str| json!({"type": kind, "status": "True", "lastTransitionTime": since, "reason": reason, "message": message});
    let conditions = [
        condition("NamesAccepted", "NoConflicts", "no conflicts found"),
        condition("Established", "InitialNamesAccepted", "the initial names have been accepted"),
    ];
    let mut stored = elements(&definition["status"]["storedVersions"]).to_vec();
    let present = elements(&spec["versions"]).iter().find(|version| version["storage"] == true);
    stored.extend(present.map(|version| version["name"].clone()).filter(|name| !stored.contains(name)));
    definition["status"] = json!({"conditions": conditions, "acceptedNames": spec["names"], "storedVersions": stored});
}
