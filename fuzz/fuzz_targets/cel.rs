//! Fuzzes CEL. No expression may make the parser or the evaluator panic, or exceed the time and memory limits.
//!
//! Each line is an expression, so that the unit tests' table can serve as the seed.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use minipod_apiserver_cel::{Expression, Run, Variable, on_large_stack};
use serde_json::Value as Json;

static OBJECT: LazyLock<Json> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../apiserver/cel/testdata/object.json")).expect("JSON"));

fuzz_target!(|text: &str| {
    let variables = [Variable { schema: &OBJECT["schema"], ..Variable::json("self", &OBJECT["value"]) }];
    let evaluate = || {
        let run = Run::new();
        for line in text.lines() {
            let source = line.split_once(" => ").map_or(line, |(source, _)| source);
            if let Ok(expression) = Expression::compile(source) {
                let _ = run.json(&expression, &variables);
            }
        }
    };
    on_large_stack(evaluate).expect("no crash");
});
