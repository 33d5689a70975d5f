//! Checks that JSON in annotations is read through `AnnotationRecord`, which tells an absent record from an unreadable
//! one. The scan is lexical: it finds the functions that both use `annotations` and call the JSON parser.

use std::collections::BTreeSet;

use super::message_parsing::{product_sources, tokens};

/// The files that may parse an annotation themselves, because it is not a record of minipod's state.
const EXCEPTIONS: &[&str] = &[
    // The reader itself.
    "proto/src/annotation_record.rs",
    // Kubernetes defines these, and what an invalid value means.
    "libs/kube-schema/src/managed_fields/mod.rs",
    "minictl/compose/src/closing.rs",
    "minictl/compose/src/publishing.rs",
    "minictl/compose/src/up/planner.rs",
    "minictl/core/src/commands/apply/prepared.rs",
    "proto/src/autoscaler_v1.rs",
    // Users write these, and admission validates them.
    "apiserver/controllers/src/deployment/guarded/unhealthy.rs",
    "apiserver/kinds/src/shared/container_exits.rs",
    "nodeagent/src/devices/annotations.rs",
    "proto/src/container_exits.rs",
    "proto/src/fill.rs",
    // These parse an object's content, in a function that also uses its annotations.
    "proto/src/templates.rs",
    "proto/src/validate/simple_kinds.rs",
    // This one exists only in the scheduler's memory.
    "scheduler/src/plan/requirements.rs",
];

#[test]
fn records_are_read_by_one_reader() {
    let sources = product_sources();
    let parsers: BTreeSet<&str> =
        sources.iter().filter(|(_, text)| parses_an_annotation(text)).map(|(path, _)| path.as_str()).collect();
    let exceptions = BTreeSet::from_iter(EXCEPTIONS.iter().copied());

    let violations = &parsers - &exceptions;
    assert!(violations.is_empty(), "implement AnnotationRecord instead of parsing JSON in {violations:#?}");

    let unused = &exceptions - &parsers;
    assert!(unused.is_empty(), "remove these exceptions: {unused:#?}");
}

#[test]
fn the_scan_finds_a_parser_in_the_function_that_reads_the_annotation() {
    for (code, expected) in [
        ("fn a() { serde_json::from_str(meta.annotations.get(KEY)?).ok() }", true),
        ("fn a() { let text = &meta.annotations[KEY]; serde_json::from_slice::<T>(text.as_bytes()) }", true),
        (r#"fn a() { serde_json::from_str(object["annotations"][KEY].as_str()?) }"#, true),
        ("fn a() { Record::read(meta)?; meta.annotations.len() } fn b() { serde_json::from_str(file) }", false),
        ("fn a() { Time::from_str(meta.annotations.get(KEY)?) }", false),
    ] {
        assert_eq!(parses_an_annotation(code), expected, "{code}");
    }
}

fn parses_an_annotation(source: &str) -> bool {
    tokens(source).split(|token| *token == "fn").any(|function| {
        function.iter().any(|token| token.trim_matches('"') == "annotations")
            && function.windows(4).any(|call| matches!(call, ["serde_json", ":", ":", "from_str" | "from_slice"]))
    })
}
