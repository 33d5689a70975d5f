//! Merges the apply configuration of a MutatingAdmissionPolicy into an object. A policy owns no fields.

use serde_json::Value as Json;

use super::merge::{duplicate, merge};
use crate::{ProblemCollector, Schema, schema::Elements};

/// Returns `object` with all fields that `configuration` sets.
///
/// # Errors
/// When the configuration has a list element twice, or sets a part that can only be replaced as a whole. A policy
/// would then delete the client's values by accident.
pub fn overlay(schema: Schema, object: &Json, configuration: &Json) -> Result<Json, String> {
    let mut collector = ProblemCollector::default();
    find_atomic_parts(&mut collector, schema, configuration);
    if !collector.problems.is_empty() {
        let paths: Vec<String> = collector.problems.iter().map(|problem| format!(".{}", problem.path)).collect();
        return Err(format!("may not mutate atomic arrays, maps or structs: {}: use a JSONPatch", paths.join(", ")));
    }
    match duplicate(schema, configuration) {
        Some(path) => Err(format!("duplicate entries for {path}: want each element once")),
        None => Ok(merge(schema, object, configuration)),
    }
}

/// As in Kubernetes, map entries and fields without a schema may have any value.
fn find_atomic_parts(collector: &mut ProblemCollector, schema: Schema, value: &Json) {
    match value {
        Json::Object(_) if schema.is_atomic() => collector.problem(""),
        Json::Object(members) => {
            for (name, value) in members {
                if let (inner, true) = schema.member(name)
                    && !matches!(inner, Schema::Any)
                {
                    collector.field(name, |collector| find_atomic_parts(collector, inner, value));
                }
            }
        }
        Json::Array(list) => match schema.elements() {
            (Elements::Atomic, _) => collector.problem(""),
            (_, inner) => {
                for (index, value) in list.iter().enumerate() {
                    collector.element(index, |collector| find_atomic_parts(collector, inner, value));
                }
            }
        },
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, manifest::parse_value};

    use super::*;
    use crate::Message;

    fn yaml(text: &str) -> Json {
        parse_value(&format!("{{spec: {{{text}}}}}")).expect("YAML")
    }

    fn check(schema: Schema, object: &str, cases: &[(&str, Result<&str, &str>)]) {
        for (configuration, want) in cases {
            match (overlay(schema, &yaml(object), &yaml(configuration)), want) {
                (Ok(found), Ok(want)) => assert_eq!(found, yaml(want), "{configuration}"),
                (Err(why), Err(want)) => assert!(why.contains(want), "{configuration}: {why}"),
                (found, _) => panic!("{configuration}: {found:?}"),
            }
        }
    }

    #[test]
    fn the_lists_of_a_pod_are_merged_by_their_keys() {
        let cases = [
            ("containers: [{name: b}]", Ok("containers: [{name: a, image: a}, {name: b}]")),
            ("containers: [{name: a, tty: true}]", Ok("containers: [{name: a, image: a, tty: true}]")),
            ("containers: [{name: a, image: b}]", Ok("containers: [{name: a, image: b}]")),
            ("containers: [{name: b}, {name: b}]", Err("duplicate entries for .spec.containers[name=\"b\"]")),
            ("containers: [{name: a, args: [b]}]", Err("structs: .spec.containers[0].args: use")),
            ("tolerations: [], nodeSelector: {a: b}", Err("structs: .spec.tolerations, .spec.nodeSelector: use")),
        ];
        check(Schema::Message(Message::of(Kind::Pod).expect("a message")), "containers: [{name: a, image: a}]", &cases);
    }

    #[test]
    fn the_schema_of_a_custom_kind_decides_what_is_atomic() {
        let properties = "properties: {set: {x-kubernetes-list-type: set}, list: {type: array}, \
            whole: {x-kubernetes-map-type: atomic}, open: {x-kubernetes-preserve-unknown-fields: true}}";
        let schema = serde_json::json!({"properties": yaml(properties)});
        let cases = [
            ("set: [2, 1]", Ok("set: [2, 1]")),
            ("set: [2]", Ok("set: [1, 2]")),
            ("open: {a: [1]}", Ok("set: [1], open: {a: [1]}")),
            ("list: [1]", Err(".spec.list")),
            ("whole: {a: 1}", Err(".spec.whole")),
        ];
        check(Schema::Resource(&schema), "set: [1]", &cases);
    }
}
