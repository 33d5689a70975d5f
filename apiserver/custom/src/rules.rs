//! Runs the CEL validation rules (`x-kubernetes-validations`) of a custom resource's schema.

use std::cell::OnceCell;

use minipod_kube_schema::{elements, text};
use minipod_proto::problem::{MAX_PROBLEMS, Problem, Reason};
use serde_json::Value as Json;

use crate::{
    cel::{Expression, Run, Variable},
    compiled::Compiled,
    lists,
    path::{self, Path},
};

/// The keyword under which a schema lists its CEL rules.
pub const RULES: &str = "x-kubernetes-validations";
/// The values of a rule's field `reason`.
pub const REASONS: [Reason; 4] = [Reason::Duplicate, Reason::Forbidden, Reason::Invalid, Reason::Required];

/// A value with its schema.
#[derive(Clone, Copy)]
pub struct Node<'a> {
    pub schema: &'a Json,
    pub value: &'a Json,
    /// The value at the same path in the stored object.
    pub old: Option<&'a Json>,
}

/// Runs the rules for one object. They share one time limit.
pub struct Rules<'a> {
    compiled: &'a Compiled,
    run: OnceCell<Run<'static>>,
}

impl<'a> Rules<'a> {
    pub fn new(compiled: &'a Compiled) -> Rules<'a> {
        Rules { compiled, run: OnceCell::new() }
    }

    /// Runs the rules of a value and of all values within it. For a value that has not changed, only the rules that
    /// read `oldSelf` run. `is_unchanged` is true within such a value.
    pub fn check(&self, problems: &mut Vec<Problem>, at: Path, node: Node, is_unchanged: bool) {
        let Node { schema, value, old } = node;
        if value.is_null() || !schema.is_object() || problems.len() >= MAX_PROBLEMS {
            return;
        }

        let is_unchanged = is_unchanged || old == Some(value);
        for rule in elements(&schema[RULES]) {
            if !is_unchanged || text(&rule["rule"]).contains("oldSelf") {
                problems.extend(self.failure(at, rule, node));
            }
        }

        match value {
            Json::Object(members) => {
                for (name, value) in members {
                    let old = old.and_then(|old| old.get(name));
                    let (at, schema) = match schema["properties"].get(name) {
                        Some(field) => (at.field(name), field),
                        None => (at.key(name), &schema["additionalProperties"]),
                    };
                    self.check(problems, at, Node { schema, value, old }, is_unchanged);
                }
            }
            Json::Array(list) => {
                for (index, (value, old)) in list.iter().zip(lists::predecessors(schema, old, list)).enumerate() {
                    self.check(problems, at.index(index), Node { schema: &schema["items"], value, old }, is_unchanged);
                }
            }
            _ => {}
        }
    }

    fn failure(&self, at: Path, rule: &Json, node: Node) -> Option<Problem> {
        let Node { schema, value, old } = node;
        let old = old.filter(|old| !old.is_null());
        let source = text(&rule["rule"]).trim();
        let is_old_optional = rule["optionalOldSelf"] == true;
        let run = self.run.get_or_init(Run::new);
        let variables = |expression: &Expression| {
            let old = Variable { name: "oldSelf", schema, value: old, is_optional: is_old_optional };
            let new = Variable { name: "self", schema, value: Some(value), is_optional: false };
            [new, old].into_iter().filter(|variable| expression.uses(variable.name)).collect::<Vec<_>>()
        };
        let holds = self.compiled.rule(source).and_then(|expression| {
            // A rule that uses `oldSelf` checks a change, so it does not apply if there is no old value.
            if expression.uses("oldSelf") && old.is_none() && !is_old_optional {
                return Ok(true);
            }
            run.is_true(&expression, &variables(&expression))
        });

        match holds {
            Ok(true) => return None,
            Ok(false) => {}
            Err(why) => {
                return Some(Problem::invalid(at, &schema["type"], format!("{why} evaluating rule: {source:.200}")));
            }
        }

        let computed = rule["messageExpression"].as_str().and_then(|source| self.compiled.rule(source).ok());
        let computed = computed.and_then(|expression| run.text(&expression, &variables(&expression)));
        let messages = [computed.as_deref().filter(|message| !message.contains('\n')), rule["message"].as_str()];
        let message = messages.into_iter().flatten().map(str::trim).find(|message| !message.is_empty());
        let message = message.map_or_else(|| format!("failed rule: {source}"), str::to_owned);
        let field = match path::resolve(schema, text(&rule["fieldPath"])).filter(|found| !found.shown.is_empty()) {
            Some(found) if found.shown.starts_with('[') => format!("{at}{}", found.shown),
            Some(found) => at.field(&found.shown).into(),
            None => at.into(),
        };
        Some(match REASONS.into_iter().find(|reason| rule["reason"] == reason.cause()).unwrap_or(Reason::Invalid) {
            Reason::Invalid if !value.is_object() && !value.is_array() => Problem::invalid(field, value, message),
            reason => Problem::with_reason(field, reason, message),
        })
    }
}
