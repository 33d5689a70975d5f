//! Estimates the cost of a CEL validation rule for the largest object that its schema allows. Only the loops over
//! fields of the object count, so the result never exceeds Kubernetes' estimate.

use kube_cel::cel::{
    IdedExpr,
    common::ast::{Expr, operators},
};
use serde_json::Value as Json;

use crate::{Expression, expression::children, json::field_schema};

/// The maximum request size. It bounds the lists and maps whose schemas set no limit.
const REQUEST_BYTES: u64 = 3 << 20;
/// The minimum cost of one loop iteration, in Kubernetes' units.
const ROUND_COST: u64 = 2;

/// The variables with their schemas, the innermost last. A computed value has the schema null.
type Scope<'a> = Vec<(&'a str, &'a Json)>;

impl Expression {
    /// A lower bound on the cost of a rule for all values of `schema` in one object. `count` is the maximum number of
    /// these values; `None` if no schema limits it.
    #[must_use]
    pub fn least_cost(&self, schema: &Json, count: Option<u64>) -> u64 {
        let count = count.unwrap_or_else(|| REQUEST_BYTES / (least_bytes(schema) + 1));
        cost(&self.tree, &mut vec![("self", schema), ("oldSelf", schema)]).saturating_mul(count)
    }
}

fn cost<'a>(node: &'a IdedExpr, scope: &mut Scope<'a>) -> u64 {
    match &node.expr {
        Expr::Comprehension(all) => {
            let range = schema_of(&all.iter_range, scope);
            scope.push((&all.iter_var, &range["items"]));
            let round = cost(&all.loop_step, scope).saturating_add(ROUND_COST);
            scope.pop();
            round.saturating_mul(most_elements(range)).saturating_add(cost(&all.iter_range, scope))
        }
        Expr::Call(call) if call.func_name == operators::CONDITIONAL => {
            call.args.iter().map(|operand| cost(operand, scope)).max().unwrap_or(0)
        }
        // The arguments of a method may be the body of a macro, whose variables shadow others.
        Expr::Call(call) if call.target.is_some() => call.target.as_deref().map_or(0, |target| cost(target, scope)),
        _ => children(node).into_iter().map(|child| cost(child, scope)).fold(0, u64::saturating_add),
    }
}

fn schema_of<'a>(node: &IdedExpr, scope: &Scope<'a>) -> &'a Json {
    let known = match &node.expr {
        Expr::Ident(name) => scope.iter().rfind(|(known, _)| known == name).map(|(_, schema)| *schema),
        Expr::Select(select) => field_schema(schema_of(&select.operand, scope), &select.field),
        _ => None,
    };
    known.unwrap_or(&Json::Null)
}

fn most_elements(schema: &Json) -> u64 {
    // Besides its value, an element of a list needs a comma, and an entry of a map also a key.
    let (element, limit, extra_bytes) = match schema.get("items") {
        Some(items) => (items, "maxItems", 1),
        None => (&schema["additionalProperties"], "maxProperties", 6),
    };
    match schema.get(limit).filter(|limit| !limit.is_null()) {
        _ if !element.is_object() => 0,
        Some(limit) => limit.as_u64().unwrap_or(0),
        None => (REQUEST_BYTES - 2) / (least_bytes(element) + extra_bytes),
    }
}

/// The size of the shortest JSON value that matches the schema.
fn least_bytes(schema: &Json) -> u64 {
    match (schema["type"].as_str(), schema["format"].as_str()) {
        (Some("string"), Some("date-time")) => 21,
        (Some("string"), Some("date")) => 12,
        (Some("string"), Some("duration")) => 3,
        (Some("string" | "array"), _) => 2,
        (Some("boolean"), _) => 4,
        (Some("object"), _) => {
            let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
            let fields = schema["properties"].as_object().into_iter().flatten();
            let needed =
                fields.filter(|(name, field)| field["default"].is_null() && required.iter().any(|it| it == *name));
            2 + needed.map(|(name, field)| name.len() as u64 + 4 + least_bytes(field)).sum::<u64>()
        }
        _ => 1,
    }
}
