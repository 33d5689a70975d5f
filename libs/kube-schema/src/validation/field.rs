//! A field of the object that is being validated, with the checks that many kinds share.

use std::{cell::RefCell, collections::HashSet, fmt::Display, hash::Hash, net::IpAddr, ops::RangeInclusive};

use minipod_proto::{
    names::{self, Check},
    problem::{MAX_PROBLEMS, Problem, Reason},
    quantity::Quantity,
    selector::LabelSelector,
    v1,
};
use serde_json::Value as Json;

use crate::{Message, elements, text};

/// A value, its path, and the list that collects its validation errors. The value is null or has the type that its
/// schema declares.
///
/// Format checks, such as [`Field::port`], accept an unset field.
pub(super) struct Field<'a> {
    pub json: &'a Json,
    path: String,
    /// The schema of the value, or of its elements. It lets the tests catch rules that misspell a field name.
    message: Option<&'static Message>,
    problems: &'a RefCell<Vec<Problem>>,
}

/// Runs `rules` on a whole object, and returns the errors that they record.
pub(super) fn collect(message: &'static Message, json: &Json, rules: impl FnOnce(&Field)) -> Vec<Problem> {
    let problems = RefCell::default();
    rules(&Field { json, path: String::new(), message: Some(message), problems: &problems });
    problems.into_inner()
}

impl<'a> Field<'a> {
    /// The field at a path such as `template.spec`.
    pub fn get(&self, path: &str) -> Field<'a> {
        let mut json = self.json;
        let mut message = self.message;
        for name in path.split('.') {
            let field = message.and_then(|message| message.field(name));
            #[cfg(test)]
            assert!(field.is_some(), "{} has no field {path}", self.path);
            json = &json[name];
            message = field.and_then(|field| field.message());
        }

        let path = if self.path.is_empty() { path.to_owned() } else { format!("{}.{path}", self.path) };
        Field { json, path, message, problems: self.problems }
    }

    /// Like [`Field::get`], but returns `None` if the field is unset.
    pub fn given(&self, path: &str) -> Option<Field<'a>> {
        Some(self.get(path)).filter(Field::is_set)
    }

    /// The elements of a list.
    pub fn items(&self) -> Vec<Field<'a>> {
        elements(self.json).iter().enumerate().map(|(index, json)| self.part(index, json)).collect()
    }

    /// The keys and values of a map.
    pub fn entries(&self) -> Vec<(&'a str, Field<'a>)> {
        self.json.as_object().into_iter().flatten().map(|(key, json)| (key.as_str(), self.part(key, json))).collect()
    }

    /// The value of a key in a map.
    pub fn entry(&self, key: &str) -> Field<'a> {
        self.part(key, &self.json[key])
    }

    fn part(&self, key: impl Display, json: &'a Json) -> Field<'a> {
        Field { json, path: format!("{}[{key:.320}]", self.path), message: self.message, problems: self.problems }
    }

    /// The same field in another version of the object. The field must not be within a list or a map.
    pub fn in_object<'o>(&self, object: &'o Json) -> &'o Json {
        self.path.split('.').fold(object, |json, name| &json[name])
    }

    pub fn is_set(&self) -> bool {
        !self.json.is_null()
    }

    pub fn is(&self, value: &str) -> bool {
        self.json == value
    }

    pub fn is_true(&self) -> bool {
        *self.json == true
    }

    pub fn text(&self) -> &'a str {
        text(self.json)
    }

    pub fn number(&self) -> Option<i64> {
        self.json.as_i64()
    }

    pub fn quantity(&self) -> Option<Quantity> {
        self.text().parse().ok()
    }

    /// The number of elements of a list.
    pub fn count(&self) -> usize {
        elements(self.json).len()
    }

    fn record(&self, problem: Problem) {
        let mut problems = self.problems.borrow_mut();
        if problems.len() < MAX_PROBLEMS {
            problems.push(problem);
        }
    }

    /// Records errors whose paths are relative to this field.
    pub fn record_below(&self, problems: Vec<Problem>) {
        for problem in problems {
            self.record(Problem { path: format!("{}.{}", self.path, problem.path), ..problem });
        }
    }

    pub fn with_reason(&self, reason: Reason, details: impl Display) {
        self.record(Problem::with_reason(&self.path, reason, details));
    }

    pub fn invalid(&self, rule: impl Display) {
        self.record(Problem::invalid(&self.path, self.json, rule));
    }

    pub fn immutable(&self) {
        self.record(Problem::immutable(&self.path, self.json));
    }

    /// Records an invalid value, unless `is_right` is true.
    pub fn check(&self, is_right: bool, rule: impl Display) {
        if !is_right {
            self.invalid(rule);
        }
    }

    /// The field must be set, and not to the empty string.
    pub fn require(&self, advice: impl Display) -> &Self {
        if !self.is_set() || self.is("") {
            self.with_reason(Reason::Required, advice);
        }
        self
    }

    /// The field must not be set.
    pub fn forbid(&self, rule: impl Display) {
        if self.is_set() {
            self.with_reason(Reason::Forbidden, rule);
        }
    }

    pub fn one_of(&self, allowed: &[&str]) {
        if self.is_set() && !allowed.contains(&self.text()) {
            self.record(Problem::not_supported(&self.path, self.json, allowed));
        }
    }

    /// Reports a duplicate if `seen` already contains the key.
    pub fn unique<K: Eq + Hash>(&self, seen: &mut HashSet<K>, key: K) {
        if !seen.insert(key) {
            self.record(Problem::duplicate(&self.path, self.json));
        }
    }

    pub fn at_most_items(&self, limit: usize) {
        if self.count() > limit {
            self.with_reason(Reason::TooMany, format_args!("{}: must have at most {limit} items", self.count()));
        }
    }

    pub fn at_most_bytes(&self, limit: usize) {
        if self.text().len() > limit {
            self.with_reason(Reason::TooLong, format_args!("may not be more than {limit} bytes"));
        }
    }

    pub fn form(&self, check: fn(&str) -> Check) {
        if let Some(Err(wanted)) = self.json.as_str().map(check) {
            self.invalid(wanted);
        }
    }

    pub fn at_least(&self, least: i64) {
        let is_right = self.number().is_none_or(|number| number >= least);
        self.check(is_right, format_args!("must be greater than or equal to {least}"));
    }

    pub fn positive(&self) {
        self.check(self.number().is_none_or(|number| number > 0), "must be greater than 0");
    }

    pub fn between(&self, range: RangeInclusive<i64>) {
        let is_right = self.number().is_none_or(|number| range.contains(&number));
        self.check(is_right, format_args!("must be between {} and {}, inclusive", range.start(), range.end()));
    }

    /// Checks a port number or a container port name.
    pub fn port(&self) {
        self.between(1..=65_535);
        self.form(names::port_name);
    }

    /// Checks an IP address, and returns it.
    pub fn ip(&self) -> Option<IpAddr> {
        let ip = self.json.as_str()?.parse::<IpAddr>().ok();
        self.check(ip.is_some(), "must be a valid IP address, such as 192.0.2.1");
        ip.map(|ip| ip.to_canonical())
    }

    /// Checks a label map.
    pub fn labels(&self) {
        for (key, value) in self.entries() {
            if let Err(wanted) = names::qualified_name(key) {
                self.record(Problem::invalid(&self.path, key, wanted));
            }
            if let Err(wanted) = names::label_value(value.text()) {
                self.record(Problem::invalid(&self.path, value.json, wanted));
            }
        }
    }

    /// Checks a label selector, and returns it.
    pub fn selector(&self) -> Option<LabelSelector> {
        let message: v1::LabelSelector = serde_json::from_value(self.json.clone()).ok().filter(|_| self.is_set())?;
        let before = self.problems.borrow().len();
        self.get("matchLabels").labels();
        for expression in self.get("matchExpressions").items() {
            expression.get("key").form(names::qualified_name);
            let operator = expression.get("operator");
            let values = expression.get("values");
            match operator.text() {
                "In" | "NotIn" => {
                    values.require("want at least one value for In and NotIn");
                }
                "Exists" | "DoesNotExist" => values.forbid("want no values for Exists and DoesNotExist"),
                _ => operator.invalid("not a valid selector operator: want In, NotIn, Exists or DoesNotExist"),
            }

            for value in values.items() {
                value.form(names::label_value);
            }
        }

        let selector = LabelSelector::from_message(&message);
        let is_reported = self.problems.borrow().len() > before;
        if let (Err(error), false) = (&selector, is_reported) {
            self.invalid(error);
        }
        selector.ok()
    }
}
