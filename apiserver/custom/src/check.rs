//! Compares a custom resource with its OpenAPI schema, and runs the schema's CEL rules.

use std::{
    cell::OnceCell,
    collections::{HashMap, HashSet},
    net::{Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex, PoisonError},
};

use minipod_kube_schema::{Trail, elements, text};
use minipod_proto::{base64, v1::Time};
use regex::Regex;
use serde_json::Value as Json;

use crate::{
    cel::{Expression, Run, Variable, pattern},
    shape::{as_integer, member},
};

/// The keyword under which a schema lists its CEL rules.
pub const RULES: &str = "x-kubernetes-validations";

/// A cache of the compiled patterns and CEL rules of a schema, by their source text. Each is compiled at its first use.
#[derive(Debug, Default)]
pub struct Compiled {
    patterns: Memo<Regex>,
    rules: Memo<Expression>,
}

type Memo<T> = Mutex<HashMap<String, Result<Arc<T>, String>>>;

fn remembered<T>(memo: &Memo<T>, source: &str, compile: impl Fn(&str) -> Result<T, String>) -> Result<Arc<T>, String> {
    let mut known = memo.lock().unwrap_or_else(PoisonError::into_inner);
    known.entry(source.to_owned()).or_insert_with(|| compile(source).map(Arc::new)).clone()
}

/// The state for checking one object against its schema.
pub struct Checker<'a> {
    compiled: &'a Compiled,
    /// All rules of the object share one time limit.
    run: OnceCell<Run<'static>>,
}

impl<'a> Checker<'a> {
    pub fn new(compiled: &'a Compiled) -> Checker<'a> {
        Checker { compiled, run: OnceCell::new() }
    }

    /// Checks a value. `old` is the value at the same path in the stored object. An unchanged value is not checked
    /// again.
    pub fn value(&self, trail: &mut Trail, schema: &Json, old: Option<&Json>, value: &Json) {
        if old == Some(value) || !schema.is_object() || (value.is_null() && schema["nullable"] == true) {
            return;
        }
        if let Err(wanted) = has_type(schema, value) {
            return trail.found(value, wanted);
        }
        let problems_before = trail.problems.len();
        let is_value = |allowed: &Json| {
            // The value has its whole numbers as integers, and the schema may have them as `1.0`.
            let mut normal = allowed.clone();
            crate::shape::set_defaults(&Json::Null, &mut normal);
            normal == *value
        };
        let lacks_value = |allowed: &&Vec<Json>| !allowed.contains(value) && !allowed.iter().any(is_value);
        if let Some(allowed) = schema["enum"].as_array().filter(lacks_value) {
            trail.found(value, format_args!("one of {:.200}", Json::from(allowed.clone()).to_string()));
        }
        match value {
            Json::Number(number) => check_number(trail, schema, value, number.as_f64().unwrap_or_default()),
            Json::String(string) => self.string(trail, schema, value, string),
            Json::Array(list) => self.list(trail, schema, old, value, list),
            Json::Object(members) => {
                check_size(trail, schema, value, ("Properties", members.len(), "fields"));
                for name in elements(&schema["required"]).iter().map(text).filter(|name| !members.contains_key(*name)) {
                    trail.field(name, |trail| trail.problem("missing: the field is required"));
                }
                for (name, inner, value) in
                    members.iter().filter_map(|(name, value)| Some((name, member(schema, name)?, value)))
                {
                    trail.field(name, |trail| self.value(trail, inner, old.and_then(|old| old.get(name)), value));
                }
            }
            Json::Null | Json::Bool(_) => {}
        }
        self.combinations(trail, schema, value);
        // The CEL rules run only if the value has no other problem, because they rely on right types and required
        // fields.
        if trail.problems.len() == problems_before {
            elements(&schema[RULES]).iter().for_each(|rule| self.rule(trail, schema, rule, old, value));
        }
    }

    fn string(&self, trail: &mut Trail, schema: &Json, value: &Json, string: &str) {
        check_size(trail, schema, value, ("Length", string.chars().count(), "characters"));
        if let Some(source) = schema["pattern"].as_str()
            && !remembered(&self.compiled.patterns, source, pattern::compile)
                .is_ok_and(|pattern| pattern.is_match(string))
        {
            trail.found(value, format_args!("text that matches {source:.200}"));
        }
        let format = text(&schema["format"]);
        let has_format = match format {
            "date-time" => string.parse::<Time>().is_ok(),
            "date" => format!("{string}T00:00:00Z").parse::<Time>().is_ok(),
            "byte" => base64::decode(string).is_some(),
            "ipv4" => string.parse::<Ipv4Addr>().is_ok(),
            "ipv6" => string.parse::<Ipv6Addr>().is_ok(),
            _ => true,
        };
        if !has_format {
            trail.found(value, format_args!("text in the format {format}"));
        }
    }

    fn list(&self, trail: &mut Trail, schema: &Json, old: Option<&Json>, value: &Json, list: &[Json]) {
        check_size(trail, schema, value, ("Items", list.len(), "elements"));
        let keys = elements(&schema["x-kubernetes-list-map-keys"]);
        let identity = |element| match text(&schema["x-kubernetes-list-type"]) {
            "set" => Some(vec![element]),
            "map" => Some(keys.iter().map(|key| Json::get(element, text(key)).unwrap_or(&Json::Null)).collect()),
            _ => None,
        };
        let old: HashMap<Vec<&Json>, &Json> =
            old.map_or(&[][..], elements).iter().filter_map(|old| Some((identity(old)?, old))).collect();
        let mut seen = HashSet::new();
        for (index, element) in list.iter().enumerate() {
            trail.element(index, |trail| {
                let identity = identity(element);
                self.value(
                    trail,
                    &schema["items"],
                    identity.as_ref().and_then(|identity| old.get(identity).copied()),
                    element,
                );
                if identity.is_some_and(|identity| !seen.insert(identity)) {
                    trail.problem("is in the list twice: want each element once");
                }
            });
        }
    }

    fn combinations(&self, trail: &mut Trail, schema: &Json, value: &Json) {
        let fits = |schema: &&Json| {
            let mut trail = Trail::default();
            self.value(&mut trail, schema, None, value);
            trail.problems.is_empty()
        };
        elements(&schema["allOf"]).iter().for_each(|one| self.value(trail, one, None, value));
        let count = |name: &str| schema[name].as_array().map(|choices| choices.iter().filter(fits).count());
        if count("anyOf") == Some(0) {
            trail.found(value, "a value that fits a schema of anyOf");
        }
        if count("oneOf").is_some_and(|count| count != 1) {
            trail.found(value, "a value that fits exactly one schema of oneOf");
        }
        if schema.get("not").is_some_and(|not| fits(&not)) {
            trail.found(value, "a value that does not fit the schema of not");
        }
    }

    fn rule(&self, trail: &mut Trail, schema: &Json, rule: &Json, old: Option<&Json>, value: &Json) {
        let (source, is_old_optional) = (text(&rule["rule"]), rule["optionalOldSelf"] == true);
        let compile = |source: &str| remembered(&self.compiled.rules, source, Expression::compile);
        let run = self.run.get_or_init(Run::new);
        let variables = |expression: &Expression| {
            let old = Variable { name: "oldSelf", schema, value: old, is_optional: is_old_optional };
            let new = Variable { name: "self", schema, value: Some(value), is_optional: false };
            [new, old].into_iter().filter(|variable| expression.uses(variable.name)).collect::<Vec<_>>()
        };
        let holds = compile(source).and_then(|expression| {
            match expression.uses("oldSelf") && old.is_none() && !is_old_optional {
                // A rule that uses `oldSelf` checks a change, so it does not apply if there is no old value.
                true => Ok(true),
                false => run.is_true(&expression, &variables(&expression)),
            }
        });
        let message = match holds {
            Ok(true) => return,
            Ok(false) => {
                let computed = rule["messageExpression"].as_str().and_then(|source| compile(source).ok());
                let computed = computed.and_then(|expression| run.text(&expression, &variables(&expression)));
                computed
                    .or(rule["message"].as_str().map(str::to_owned))
                    .unwrap_or_else(|| format!("failed rule: {source}"))
            }
            Err(why) => format!("the rule {source:.200} cannot be evaluated: {why}"),
        };
        match text(&rule["fieldPath"]).trim_start_matches('.') {
            "" => trail.problem(message),
            path => trail.field(path, |trail| trail.problem(message)),
        }
    }
}

/// Checks the type of a value. The error describes the expected type.
fn has_type(schema: &Json, value: &Json) -> Result<(), &'static str> {
    let is_integer = as_integer(value).is_some();
    let (is_right, wanted) = match text(&schema["type"]) {
        _ if schema["x-kubernetes-int-or-string"] == true => (is_integer || value.is_string(), "an integer or text"),
        "object" => (value.is_object(), "a map"),
        "array" => (value.is_array(), "a list"),
        "string" => (value.is_string(), "text"),
        "boolean" => (value.is_boolean(), "true or false"),
        "integer" => (is_integer, "an integer"),
        "number" => (value.is_number(), "a number"),
        _ => return Ok(()),
    };
    is_right.then_some(()).ok_or(wanted)
}

fn check_number(trail: &mut Trail, schema: &Json, value: &Json, number: f64) {
    let bounds = [
        ("minimum", "exclusiveMinimum", 1.0, "at least", "more than"),
        ("maximum", "exclusiveMaximum", -1.0, "at most", "less than"),
    ];
    for (name, exclusive, sign, inclusive_words, exclusive_words) in bounds {
        let Some(distance) = schema[name].as_f64().map(|bound| (number - bound) * sign) else { continue };
        match schema[exclusive] == true {
            true if distance <= 0.0 => trail.found(value, format_args!("{exclusive_words} {}", schema[name])),
            false if distance < 0.0 => trail.found(value, format_args!("{inclusive_words} {}", schema[name])),
            _ => {}
        }
    }
    let times = schema["multipleOf"].as_f64().map(|factor| number / factor);
    if times.is_some_and(|times| (times - times.round()).abs() > 1e-9) {
        trail.found(value, format_args!("a multiple of {}", schema["multipleOf"]));
    }
}

/// Checks a size against keywords such as `minItems` and `maxItems`. `keyword` is the part after `min` or `max`, such
/// as `Items`.
fn check_size(trail: &mut Trail, schema: &Json, value: &Json, (keyword, size, unit): (&str, usize, &str)) {
    let limit = |side: &str| schema[format!("{side}{keyword}")].as_u64();
    if let Some(least) = limit("min").filter(|least| (size as u64) < *least) {
        trail.found(value, format_args!("at least {least} {unit}"));
    }
    if let Some(most) = limit("max").filter(|most| size as u64 > *most) {
        trail.found(value, format_args!("at most {most} {unit}"));
    }
}
