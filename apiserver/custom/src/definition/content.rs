//! Validates the CEL rules and the defaults in a CustomResourceDefinition's structural schema.

use minipod_kube_schema::{ProblemCollector, elements, text};
use minipod_proto::problem::{Problem, Reason};
use serde_json::Value as Json;

use crate::{
    cel::{Declaration, Expression},
    check,
    compiled::Compiled,
    embedded::EMBEDDED,
    lists::LIST_TYPE,
    path::{self, Path},
    rules::{Node, REASONS, RULES},
    shape::{self, fields},
};

/// Kubernetes' limit for the estimated cost of one expression.
const COST_LIMIT: u64 = 10_000_000;

/// What a schema inherits from the schemas that enclose it.
#[derive(Clone, Copy)]
struct SchemaContext {
    is_root: bool,
    /// Whether the schema is within the metadata of a resource, which has more fields than a schema lists.
    is_in_metadata: bool,
    /// Whether the API server can find the stored value that a new value replaces.
    has_old_value: bool,
    /// Whether the schema is within the values of a map. Kubernetes does not check the defaults there.
    is_in_map: bool,
    /// The maximum number of values that one object can have here; `None` if there is no limit.
    count: Option<u64>,
}

/// Validates the schema of one version. Call it within `cel::on_large_stack`.
pub fn problems(at: Path, root: &Json) -> Vec<Problem> {
    let mut walk = Walk { compiled: Compiled::default(), problems: Vec::new() };
    let place =
        SchemaContext { is_root: true, is_in_metadata: false, has_old_value: true, is_in_map: false, count: Some(1) };
    walk.schema(at, root, place);
    walk.problems
}

struct Walk {
    compiled: Compiled,
    problems: Vec<Problem>,
}

impl Walk {
    fn schema(&mut self, at: Path, schema: &Json, place: SchemaContext) {
        let before = self.problems.len();
        for (index, rule) in elements(&schema[RULES]).iter().enumerate() {
            self.rule_texts(at.field(RULES).index(index), rule, schema);
            self.expressions(at.field(RULES).index(index), rule, schema, place);
        }

        let inner = SchemaContext { is_root: false, ..place };
        for (name, field) in fields(schema) {
            let is_metadata = name == "metadata" && (place.is_root || schema[EMBEDDED] == true);
            let place = SchemaContext { is_in_metadata: place.is_in_metadata || is_metadata, ..inner };
            self.schema(at.field("properties").key(name), field, place);
        }

        for (keyword, limit) in [("items", "maxItems"), ("additionalProperties", "maxProperties")] {
            if schema[keyword].is_object() {
                let count = place.count.zip(schema[limit].as_u64()).map(|(outer, own)| outer.saturating_mul(own));
                let has_old_value = place.has_old_value && (keyword != "items" || schema[LIST_TYPE] == "map");
                let is_in_map = place.is_in_map || keyword != "items";
                self.schema(
                    at.field(keyword),
                    &schema[keyword],
                    SchemaContext { has_old_value, is_in_map, count, ..inner },
                );
            }
        }

        if self.problems.len() == before && !place.is_in_map && !schema["default"].is_null() {
            self.default(at.field("default"), schema, place);
        }
    }

    /// As in Kubernetes, a default must be valid before the defaults of its fields are set.
    fn default(&mut self, at: Path, schema: &Json, place: SchemaContext) {
        let mut value = schema["default"].clone();
        let mut unknown = ProblemCollector::default();
        shape::remove_unknown(&mut unknown, schema, &mut value, place.is_root);
        shape::normalize_numbers(&mut value);
        match unknown.problems.first().filter(|_| !place.is_in_metadata) {
            Some(first) => {
                let rule = format!("must not have unknown fields, such as {}", first.path);
                self.problems.push(Problem::invalid(at, &schema["default"], rule));
            }
            None if place.is_in_metadata && value.is_object() => {}
            None => {
                self.problems.extend(check::problems(&self.compiled, at, Node { schema, value: &value, old: None }))
            }
        }
    }

    fn rule_texts(&mut self, at: Path, rule: &Json, schema: &Json) {
        let has_lines = |name: &str| text(&rule[name]).trim().contains(['\n', '\r']);
        let message = text(&rule["message"]);
        if has_lines("message") || !message.is_empty() && message.trim().is_empty() {
            self.problems.push(Problem::invalid(at.field("message"), message, "want one line that is not empty"));
        } else if has_lines("rule") && message.is_empty() {
            let why = "message must be specified if rule contains line breaks";
            self.problems.push(Problem::required(at.field("message"), why));
        }

        let reasons = REASONS.map(Reason::cause);
        if let Some(reason) = rule["reason"].as_str().filter(|reason| !reasons.contains(reason)) {
            self.problems.push(Problem::not_supported(at.field("reason"), reason, &reasons));
        }
        if path::resolve(schema, text(&rule["fieldPath"])).is_none() {
            let why = "must be a valid path: want a field below this schema, such as .a.b or ['a.b']";
            self.problems.push(Problem::invalid(at.field("fieldPath"), &rule["fieldPath"], why));
        }
    }

    fn expressions(&mut self, at: Path, rule: &Json, schema: &Json, place: SchemaContext) {
        let known = if place.is_in_metadata { &Json::Null } else { schema };
        let new = Declaration { name: "self", schema: known, is_resource: place.is_root, is_optional: false };
        let declarations = [new, Declaration { name: "oldSelf", is_optional: rule["optionalOldSelf"] == true, ..new }];
        if text(&rule["rule"]).trim().is_empty() {
            return self.problems.push(Problem::required(at.field("rule"), "rule is not specified"));
        }

        for (name, wanted) in [("rule", "bool"), ("messageExpression", "string")] {
            let source = text(&rule[name]);
            if source.is_empty() {
                continue;
            }

            let checked =
                self.compiled.rule(source).and_then(|compiled| Ok((compiled.check(&declarations)?, compiled)));
            let (result, expression) = match checked {
                Ok(checked) => checked,
                Err(why) => {
                    self.problems.push(Problem::invalid(at.field(name), source, format!("compilation failed: {why}")));
                    continue;
                }
            };

            if let Some(found) = result.filter(|found| *found != wanted) {
                let why = format!("must evaluate to a {wanted}, but its type is {found}");
                self.problems.push(Problem::invalid(at.field(name), source, why));
            }

            if expression.least_cost(known, if name == "rule" { place.count } else { Some(1) }) > COST_LIMIT {
                let why = format!(
                    "estimated {name} cost exceeds budget: set maxItems or maxProperties for the lists and maps that \
                     it loops over, and for those around it"
                );
                self.problems.push(Problem::forbidden(at.field(name), why));
            }

            if name == "rule" {
                self.use_of_old_value(at, rule, &expression, place);
            }
        }
    }

    fn use_of_old_value(&mut self, at: Path, rule: &Json, expression: &Expression, place: SchemaContext) {
        if expression.uses("oldSelf") && !place.has_old_value {
            let why = "oldSelf cannot be used on the uncorrelatable portion of the schema: want it only in lists with \
                x-kubernetes-list-type: map";
            self.problems.push(Problem::invalid(at.field("rule"), &rule["rule"], why));
        } else if !expression.uses("oldSelf") && rule["optionalOldSelf"] == true {
            let why = "may not be set if oldSelf is not used in rule";
            self.problems.push(Problem::invalid(at.field("optionalOldSelf"), true, why));
        }
    }
}
