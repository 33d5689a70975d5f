//! Recognises JSON that the module `check` would neither reject nor change. Programs nearly always send such JSON, so
//! serde can read it at once, without the two copies that the checker needs.

use serde_json::Value as Json;

use crate::{
    base64,
    quantity::Quantity,
    schema::{Cardinality, Field, Message, Value},
    unsupported::REFUSED,
    v1::Time,
};

/// Whether `json` has only supported fields of `message`, each with exactly the type that the server would print. False
/// does not mean invalid: the checker also accepts a number as a quantity, for example.
pub(super) fn matches(message: &Message, json: &Json) -> bool {
    let Json::Object(members) = json else { return false };

    members.iter().all(|(name, member)| {
        let is_refused = REFUSED.iter().any(|row| row.message == message.name && row.field == name);
        !is_refused && message.field(name).is_some_and(|field| matches_field(field, member))
    })
}

fn matches_field(field: &Field, json: &Json) -> bool {
    match (field.cardinality, json) {
        // Go clients send an unset `creationTimestamp` as null.
        (Cardinality::One, Json::Null) => matches!(field.value, Value::Time | Value::MicroTime),
        (Cardinality::One, _) => matches_value(field.value, json),
        (Cardinality::List, Json::Array(items)) => items.iter().all(|item| matches_value(field.value, item)),
        (Cardinality::Map, Json::Object(items)) => items.values().all(|item| matches_value(field.value, item)),
        (Cardinality::List | Cardinality::Map, _) => false,
    }
}

fn matches_value(value: Value, json: &Json) -> bool {
    match (value, json) {
        (Value::Message(message), _) => matches(message, json),
        (Value::String | Value::IntOrString, Json::String(_)) | (Value::Bool, Json::Bool(_)) => true,
        (Value::Int32 | Value::IntOrString, _) => json.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        (Value::Int64, _) => json.is_i64(),
        (Value::Bytes, Json::String(text)) => base64::decode(text).is_some(),
        (Value::Quantity, Json::String(text)) => text.parse::<Quantity>().is_ok(),
        (Value::Time | Value::MicroTime, Json::String(text)) => text.parse::<Time>().is_ok(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        Kind,
        manifest::{check_request, from_request},
        schema,
    };

    /// Values that are right for some fields, and slightly wrong for the others.
    fn samples() -> Vec<Json> {
        let scalars =
            json!([null, true, "", "a", "1000m", "YQ==", "2026-01-31T12:00:00Z", -1, 1.0, 1_u64 << 31, u64::MAX]);

        let mut samples = vec![json!([]), json!({}), json!({"unknown": 1})];
        for scalar in scalars.as_array().expect("a list") {
            samples.extend([scalar.clone(), json!([scalar]), json!({"key": scalar})]);
        }
        samples
    }

    /// One object for each sample in each field below `message`.
    fn objects(message: &Message, samples: &[Json]) -> Vec<Json> {
        let mut all = Vec::new();
        for field in message.fields {
            let mut values = samples.to_vec();
            match (field.value, field.cardinality) {
                (Value::Message(inner), Cardinality::One) => values.extend(objects(inner, samples)),
                (Value::Message(inner), _) => values.extend(objects(inner, samples).iter().map(|item| json!([item]))),
                _ => {}
            }
            all.extend(values.iter().map(|value| json!({field.name: value})));
        }
        all
    }

    #[test]
    fn skipping_the_checker_changes_no_result() {
        let samples = samples();
        for kind in Kind::ALL.into_iter().filter(|kind| !kind.is_document()) {
            let message = schema::message(kind.name()).expect("a message");
            let mut normal = objects(message, &samples);
            normal.retain(|json| matches(message, json));

            assert!(normal.len() > 50, "{kind}");
            for json in normal {
                let checked = check_request(kind, json.clone()).unwrap_or_else(|problems| panic!("{json}: {problems}"));
                assert_eq!(from_request(kind, json.clone()).ok(), Some(checked), "{json}");
            }
        }
    }

    #[test]
    fn the_pod_of_a_go_client_is_in_normal_form() {
        let container = json!({"name": "a", "resources": {"requests": {"cpu": "1"}}, "ports": [{"containerPort": 80}]});
        let pod = json!({"metadata": {"creationTimestamp": null}, "spec": {"containers": [container]}, "status": {}});

        assert!(matches(schema::message("Pod").expect("a message"), &pod));
    }
}
