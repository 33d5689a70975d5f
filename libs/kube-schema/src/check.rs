//! Validates an object against its schema. Finds unknown fields, wrong types, values that are not allowed, and required
//! fields that are missing.
//!
//! The object is JSON and the schema is the full Kubernetes schema, in which a field's `facts` say whether it is
//! required and which values it allows. Manifests have their own checker in `minipod-proto`.

use minipod_proto::{
    base64,
    problem::Problem,
    quantity::Quantity,
    v1::{MicroTime, Time},
};
use serde_json::Value as Json;

use crate::{
    ProblemCollector,
    table::{Field, Message, OBJECT_META, Shape, Type},
};

/// Required fields whose value may be the empty string.
const MAY_BE_EMPTY: [&str; 5] = ["apiGroup", "audience", "message", "reason", "value"];

/// Returns an object's schema violations. Its defaults must already be applied.
#[must_use]
pub fn problems(message: &'static Message, json: &Json) -> Vec<Problem> {
    let mut collector = ProblemCollector::default();
    object(&mut collector, message, json);
    collector.problems
}

/// Removes the fields that `message` does not define, and records each of them as an error in `collector`.
pub fn remove_unknown(collector: &mut ProblemCollector, message: &'static Message, json: &mut Json) {
    let Json::Object(fields) = json else { return };
    fields.retain(|name, value| {
        let Some(field) = message.field(name) else {
            return is_tolerated(message, name) || {
                collector.field(name, |collector| unknown(collector, message, name));
                false
            };
        };

        match (field.message(), field.shape, value) {
            (Some(inner), Shape::One, value) => {
                collector.field(name, |collector| remove_unknown(collector, inner, value))
            }
            (Some(inner), Shape::List, Json::Array(list)) => collector.field(name, |collector| {
                for (index, value) in list.iter_mut().enumerate() {
                    collector.element(index, |collector| remove_unknown(collector, inner, value));
                }
            }),
            _ => {}
        }
        true
    });
}

/// As [`remove_unknown`], for the metadata of any object.
pub fn remove_unknown_metadata(collector: &mut ProblemCollector, metadata: &mut Json) {
    Message::named(OBJECT_META).into_iter().for_each(|message| remove_unknown(collector, message, metadata));
}

/// Whether a field is valid although the .proto files lack it. This is true of `apiVersion` and `kind`, and of the
/// fields from newer Kubernetes versions that minipod supports.
fn is_tolerated(message: &'static Message, name: &str) -> bool {
    (matches!(name, "apiVersion" | "kind") && message.field("metadata").is_some())
        || minipod_proto::schema::message(message.short_name()).is_some_and(|ours| ours.field(name).is_some())
}

fn unknown(collector: &mut ProblemCollector, message: &Message, name: &str) {
    collector.unknown(name, message.members.iter().map(|field| field.name));
}

fn object(collector: &mut ProblemCollector, message: &'static Message, json: &Json) {
    let Json::Object(fields) = json else { return collector.found(json, "a map") };
    for (name, json) in fields {
        collector.field(name, |collector| match message.field(name) {
            Some(field) => {
                if let Err(wanted) = each_value(collector, field, json, value) {
                    collector.found(json, wanted);
                }
            }
            None if is_tolerated(message, name) => {}
            None => unknown(collector, message, name),
        });
    }

    // Fields in a status are never required, because controllers write a status incrementally. Lists and maps are never
    // required, because protobuf cannot tell an empty one from a missing one.
    for field in message.members.iter().filter(|field| field.facts.is_required && field.shape == Shape::One) {
        let is_set = fields.get(field.name).is_some_and(|value| value != "" || MAY_BE_EMPTY.contains(&field.name));
        collector.field(field.name, |collector| {
            if !is_set && !collector.is_in_status() {
                collector.record(|path| Problem::missing(path, "the field is required"));
            }
        });
    }
}

/// Calls `visit` with the value of a field, or with each value of its list or map. The error describes the shape that
/// `json` should have.
pub(crate) fn each_value(
    collector: &mut ProblemCollector,
    field: &Field,
    json: &Json,
    visit: fn(&mut ProblemCollector, &Field, &Json),
) -> Result<(), &'static str> {
    match field.shape {
        Shape::One => visit(collector, field, json),
        Shape::List => {
            for (index, item) in json.as_array().ok_or("a list")?.iter().enumerate() {
                collector.element(index, |collector| visit(collector, field, item));
            }
        }
        Shape::Map => {
            for (key, item) in json.as_object().ok_or("a map")? {
                collector.field(key, |collector| visit(collector, field, item));
            }
        }
    }

    Ok(())
}

fn value(collector: &mut ProblemCollector, field: &Field, json: &Json) {
    if let Some(message) = field.message() {
        return object(collector, message, json);
    }

    let is_text = |is_right: fn(&str) -> bool| json.as_str().is_some_and(is_right);
    let is_int32 = json.as_i64().is_some_and(|number| i32::try_from(number).is_ok());
    let (is_right, wanted) = match field.value {
        Type::String => (json.is_string(), "text"),
        Type::Bytes => (is_text(|text| base64::decode(text).is_some()), "base64 with padding"),
        Type::Bool => (json.is_boolean(), "true or false"),
        Type::Int32 => (is_int32, "a 32 bit integer"),
        Type::Int64 => (json.is_i64(), "a 64 bit integer"),
        Type::Double => (json.is_number(), "a number"),
        Type::Time => (is_text(|text| text.parse::<Time>().is_ok()), "a time such as 2026-01-31T12:00:00Z"),
        Type::MicroTime => (is_text(|text| text.parse::<MicroTime>().is_ok()), "a time with microseconds"),
        Type::Quantity => (is_text(|text| text.parse::<Quantity>().is_ok()), "a quantity such as 100m, 1.5 or 64Mi"),
        Type::IntOrString => (is_int32 || json.is_string(), "a 32 bit integer or text"),
        Type::Strings => (json.as_array().is_some_and(|list| list.iter().all(Json::is_string)), "a list of texts"),
        Type::Json | Type::Message(_) => return,
    };

    let allowed = field.facts.allowed;
    if !is_right {
        collector.found(json, wanted);
    } else if !allowed.is_empty()
        && json != ""
        && !collector.is_in_status()
        && allowed.split(',').all(|one| json != one)
    {
        collector.found(json, format_args!("one of {}", allowed.trim_start_matches(',').replace(',', ", ")));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_problem_names_its_field() {
        let service = Message::of_kind("v1", "Service").expect("a kind");
        let mut json =
            json!({"kind": "Service", "spec": {"tipe": 1, "type": "Nope", "ports": [{"port": "80"}, {"x": 1}]}});
        let shown = |problems: Vec<Problem>| problems.iter().map(ToString::to_string).collect::<Vec<_>>();
        let unknown = ["spec.tipe: unknown field, did you mean type?", "spec.ports[1].x: unknown field"];
        assert!(unknown.iter().all(|one| shown(problems(service, &json)).contains(&(*one).to_owned())));

        let mut collector = ProblemCollector::default();
        remove_unknown(&mut collector, service, &mut json);
        assert_eq!(shown(collector.problems), unknown);

        let others = [
            "spec.type: found \"Nope\": want one of ClusterIP, ExternalName, LoadBalancer, NodePort",
            "spec.ports[0].port: found \"80\": want a 32 bit integer",
            "spec.ports[1].port: missing: the field is required",
        ];
        assert_eq!(shown(problems(service, &json)), others);
    }
}
