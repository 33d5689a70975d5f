//! Validates a custom resource against its OpenAPI schema. The messages use Kubernetes' wording, because operators'
//! test suites match on it.

use std::{cmp::Ordering, fmt::Display};

use minipod_kube_schema::{elements, text};
use minipod_proto::problem::{MAX_PROBLEMS, Problem, Reason};
use serde_json::{Map, Value as Json};

use crate::{
    compiled::Compiled,
    embedded::{self, EMBEDDED},
    formats::has_format,
    lists,
    path::Path,
    rules::{Node, Rules},
    shape::{as_integer, member, normalize_numbers},
};

/// Returns the validation errors of a value. A part that has not changed is not checked again, so that an object stays
/// writable when its schema becomes stricter. Call it within `cel::on_large_stack` if the schema has CEL rules.
pub fn problems(compiled: &Compiled, at: Path, node: Node) -> Vec<Problem> {
    let rules = Rules::new(compiled);
    let mut checker = Checker::new(compiled, &rules);
    checker.value(at, node);
    let Checker { mut problems, has_wrong_shape, .. } = checker;
    let duplicates = |value| {
        let mut found = Vec::new();
        lists::find_duplicates(&mut found, at, node.schema, value);
        found
    };
    let found = duplicates(node.value);
    if !found.is_empty() && node.old.is_none_or(|old| duplicates(old).is_empty()) {
        problems.extend(found);
    }

    // The CEL rules rely on correct types, required fields and size limits.
    if !has_wrong_shape {
        rules.check(&mut problems, at, node, false);
    }
    problems
}

struct Checker<'a> {
    compiled: &'a Compiled,
    rules: &'a Rules<'a>,
    problems: Vec<Problem>,
    has_wrong_shape: bool,
}

impl<'a> Checker<'a> {
    fn new(compiled: &'a Compiled, rules: &'a Rules<'a>) -> Checker<'a> {
        Checker { compiled, rules, problems: Vec::new(), has_wrong_shape: false }
    }

    fn invalid(&mut self, at: Path, value: &Json, rule: impl Display) {
        self.problems.push(Problem::invalid(at, value, format_args!("{at} in body {rule}")));
    }

    fn wrong_shape(&mut self, problem: Problem) {
        self.has_wrong_shape = true;
        self.problems.push(problem);
    }

    fn wrong_type(&mut self, at: Path, found: &str, wanted: &str) {
        self.wrong_shape(Problem::invalid(at, found, format_args!("{at} in body must be of type {wanted}: {found:?}")));
    }

    fn value(&mut self, at: Path, node: Node) {
        let Node { schema, value, old } = node;
        if old == Some(value) || !schema.is_object() || self.problems.len() >= MAX_PROBLEMS {
            return;
        }
        if let Some(wanted) = missed_type(schema, value) {
            return self.wrong_type(at, type_name(value), wanted);
        }

        self.allowed_values(at, elements(&schema["enum"]), value);
        match value {
            Json::Null => return,
            Json::Bool(_) => {}
            Json::Number(_) => self.number(at, schema, value),
            Json::String(string) => self.string(at, node, string),
            Json::Array(list) => {
                self.count(at, schema, "Items", list.len());
                for (index, (value, old)) in list.iter().zip(lists::predecessors(schema, old, list)).enumerate() {
                    self.value(at.index(index), Node { schema: &schema["items"], value, old });
                }
            }
            Json::Object(members) => self.object(at, node, members),
        }

        self.combinations(at, schema, value);
    }

    fn allowed_values(&mut self, at: Path, allowed: &[Json], value: &Json) {
        // Whole numbers in the value are normalized to integers, but the schema may write them as `1.0`.
        let is_value = |allowed: &Json| {
            let mut normal = allowed.clone();
            normalize_numbers(&mut normal);
            normal == *value
        };

        if !allowed.is_empty() && !allowed.contains(value) && !allowed.iter().any(is_value) {
            let shown = |one: &Json| one.as_str().map_or_else(|| one.to_string(), str::to_owned);
            let allowed: Vec<String> = allowed.iter().take(MAX_PROBLEMS).map(shown).collect();
            let allowed: Vec<&str> = allowed.iter().map(String::as_str).collect();
            self.wrong_shape(Problem::not_supported(at, value, &allowed));
        }
    }

    fn object(&mut self, at: Path, node: Node, members: &Map<String, Json>) {
        let Node { schema, value, old } = node;
        self.count(at, schema, "Properties", members.len());
        for name in elements(&schema["required"]).iter().map(text).filter(|name| !members.contains_key(*name)) {
            self.wrong_shape(Problem::required(at.field(name), ""));
        }
        if schema[EMBEDDED] == true && !matches!(at, Path::Root) {
            let stored = old.map(|old| embedded::problems(at, old)).unwrap_or_default();
            self.problems.extend(embedded::problems(at, value).into_iter().filter(|found| !stored.contains(found)));
        }

        for (name, value) in members {
            match member(schema, name) {
                Some(schema) => {
                    self.value(at.field(name), Node { schema, value, old: old.and_then(|old| old.get(name)) })
                }
                None if schema["additionalProperties"] == false && !matches!(at, Path::Root) => {
                    let rule = format!("{} in body is a forbidden property", at.field(name));
                    self.problems.push(Problem::invalid(at, name, rule));
                }
                None => {}
            }
        }
    }

    fn string(&mut self, at: Path, node: Node, string: &str) {
        let Node { schema, value, .. } = node;
        let length = string.chars().count() as u64;
        if let Some(most) = schema["maxLength"].as_u64().filter(|most| length > *most) {
            self.wrong_shape(Problem::with_reason(at, Reason::TooLong, format!("may not be more than {most} bytes")));
        }
        if let Some(least) = schema["minLength"].as_u64().filter(|least| length < *least) {
            self.invalid(at, value, format_args!("should be at least {least} chars long"));
        }

        if let Some(source) = schema["pattern"].as_str() {
            match self.compiled.pattern(source) {
                Ok(pattern) if pattern.is_match(string) => {}
                Ok(_) => self.invalid(at, value, format_args!("should match '{source:.1000}'")),
                Err(why) => self.invalid(at, value, format_args!("cannot be compared with its pattern: {why}")),
            }
        }

        if let Some(format) = schema["format"].as_str().filter(|format| !has_format(format, string)) {
            self.wrong_type(at, &format!("{string:.60}"), format);
        }
    }

    fn number(&mut self, at: Path, schema: &Json, value: &Json) {
        let bounds = [
            ("minimum", "exclusiveMinimum", Ordering::Less, "greater"),
            ("maximum", "exclusiveMaximum", Ordering::Greater, "less"),
        ];
        for (name, exclusive, beyond, word) in bounds {
            let bound = &schema[name];
            let order = match (value.as_i64(), as_integer(bound)) {
                (Some(number), Some(bound)) => Some(number.cmp(&bound)),
                _ => value.as_f64().zip(bound.as_f64()).and_then(|(number, bound)| number.partial_cmp(&bound)),
            };

            let is_exclusive = schema[exclusive] == true;
            if order == Some(beyond) || is_exclusive && order == Some(Ordering::Equal) {
                let or_equal = if is_exclusive { "" } else { " or equal to" };
                let bound = as_integer(bound).map_or_else(|| bound.clone(), Json::from);
                self.invalid(at, value, format_args!("should be {word} than{or_equal} {bound}"));
            }
        }

        let times = value.as_f64().zip(schema["multipleOf"].as_f64()).map(|(number, factor)| number / factor);
        if times.is_some_and(|times| (times - times.round()).abs() > 1e-9) {
            self.invalid(at, value, format_args!("should be a multiple of {}", schema["multipleOf"]));
        }
    }

    /// Checks a size against keywords such as `minItems` and `maxItems`. `keyword` is the part after `min` or `max`.
    fn count(&mut self, at: Path, schema: &Json, keyword: &str, size: usize) {
        let limit = |side: &str| schema[format!("{side}{keyword}")].as_u64();
        if let Some(least) = limit("min").filter(|least| (size as u64) < *least) {
            self.invalid(at, &size.into(), format_args!("should have at least {least} {}", keyword.to_lowercase()));
        }
        if let Some(most) = limit("max").filter(|most| size as u64 > *most) {
            let plural = if most == 1 { "" } else { "s" };
            let details = format!("{size}: must have at most {most} item{plural}");
            self.wrong_shape(Problem::with_reason(at, Reason::TooMany, details));
        }
    }

    fn combinations(&mut self, at: Path, schema: &Json, value: &Json) {
        // Only previously stored CRDs can have CEL rules within these keywords.
        let problems_with = |schema| {
            let node = Node { schema, value, old: None };
            let mut inner = Checker::new(self.compiled, self.rules);
            inner.value(at, node);
            if inner.problems.is_empty() {
                self.rules.check(&mut inner.problems, at, node, false);
            }
            inner.problems
        };
        let mut problems: Vec<Problem> = elements(&schema["allOf"]).iter().flat_map(problems_with).collect();
        let mut refuse = |rule: String| {
            problems.push(Problem::with_reason(at, Reason::Invalid, format!("{:?} {rule}", at.to_string())));
        };

        for (name, words) in [("anyOf", "at least one schema"), ("oneOf", "one and only one schema")] {
            let choices: Vec<_> = elements(&schema[name]).iter().map(problems_with).collect();
            let count = choices.iter().filter(|problems| problems.is_empty()).count();
            if let Some(first) = choices.first().and_then(|problems| problems.first()).filter(|_| count == 0) {
                refuse(format!("must validate {words} ({name}). Found none valid; the first says: {first}"));
            } else if count > 1 && name == "oneOf" {
                refuse(format!("must validate {words} ({name}). Found {count} valid alternatives"));
            }
        }

        if schema["not"].is_object() && problems_with(&schema["not"]).is_empty() {
            refuse("must not validate the schema (not)".into());
        }
        self.problems.append(&mut problems);
    }
}

/// The type that the schema requires, if the value has a different one.
fn missed_type<'a>(schema: &'a Json, value: &Json) -> Option<&'a str> {
    let found = type_name(value);
    match text(&schema["type"]) {
        _ if value.is_null() && schema["nullable"] == true => None,
        _ if schema["x-kubernetes-int-or-string"] == true => {
            (!matches!(found, "integer" | "string")).then_some("integer,string")
        }
        "" => None,
        "number" if found == "integer" => None,
        wanted => (wanted != found).then_some(wanted),
    }
}

fn type_name(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) if as_integer(value).is_some() => "integer",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}
