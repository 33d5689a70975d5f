//! Collects an object's validation errors (`Problem`) with their field paths. Also has format checks for file paths and
//! IP addresses.

use std::{
    collections::HashSet,
    fmt::{self, Write as _},
};

use crate::{
    names::Check,
    problem::{MAX_PROBLEMS, Problem, Reason, quoted},
};

/// The problems found so far, and the path of the field that is being checked. The functions below take names of fields
/// relative to this path.
#[derive(Default)]
pub(super) struct Validator {
    path: String,
    pub problems: Vec<Problem>,
}

impl Validator {
    fn join(&self, field: &str) -> String {
        let mut path = self.path.clone();
        append(&mut path, field);
        path
    }

    fn push(&mut self, problem: Problem) {
        // Keep one problem more than is shown, so that the output can say that there are more.
        if self.problems.len() <= MAX_PROBLEMS {
            self.problems.push(problem);
        }
    }

    /// Reports the problems of another validator, whose paths are relative to the current path.
    pub fn include(&mut self, inner: Validator) {
        for problem in inner.problems {
            self.push(Problem { path: self.join(&problem.path), ..problem });
        }
    }

    /// Reports an invalid value. `wanted` describes what would be valid. An empty `field` means the current path.
    pub fn invalid(&mut self, field: &str, value: impl fmt::Display, wanted: impl fmt::Display) {
        self.push(Problem::invalid(self.join(field), value.to_string(), wanted));
    }

    /// Reports `value` as invalid if its check failed.
    pub fn invalid_unless(&mut self, field: &str, value: impl fmt::Display, check: Check) {
        if let Err(wanted) = check {
            self.invalid(field, value, wanted);
        }
    }

    /// Reports a valid value that is probably a mistake.
    pub fn doubtful(&mut self, field: &str, value: &str, why: impl fmt::Display) {
        self.push(Problem::found(self.join(field), value, why));
    }

    /// Reports a problem without quoting a value.
    pub fn report(&mut self, field: &str, message: impl Into<String>) {
        self.push(Problem::new(self.join(field), message));
    }

    /// Reports a missing field.
    pub fn missing(&mut self, field: &str, wanted: &str) {
        self.push(Problem::required(self.join(field), wanted));
    }

    /// Reports a field that must not be set, or must not change, in this situation.
    pub fn forbidden(&mut self, field: &str, rule: impl fmt::Display) {
        self.push(Problem::forbidden(self.join(field), rule));
    }

    /// Reports a value that must be unique but appears twice.
    pub fn duplicate(&mut self, field: &str, value: &str) {
        self.push(Problem::duplicate(self.join(field), value));
    }

    /// Reports a reference to something that does not exist.
    pub fn not_found(&mut self, field: &str, value: &str, wanted: impl fmt::Display) {
        self.push(Problem::with_reason(self.join(field), Reason::NotFound, format!("{}: {wanted}", quoted(value))));
    }

    /// Appends `field` to the current path, calls `run`, and restores the path.
    pub fn within<T>(&mut self, field: &str, run: impl FnOnce(&mut Validator) -> T) -> T {
        let length = self.path.len();
        append(&mut self.path, field);
        let result = run(self);
        self.path.truncate(length);
        result
    }

    /// Calls `run` with the value of a field and the field's path, if the field is set.
    pub fn if_set<T>(&mut self, field: &str, value: Option<T>, run: impl FnOnce(&mut Validator, T)) {
        if let Some(value) = value {
            self.within(field, |validator| run(validator, value));
        }
    }

    /// Calls `run` for each item of a list, with the item's path.
    pub fn each<'a, T: 'a>(
        &mut self,
        field: &str,
        items: impl IntoIterator<Item = &'a T>,
        mut run: impl FnMut(&mut Validator, &'a T),
    ) {
        for (index, item) in items.into_iter().enumerate() {
            self.within(field, |validator| {
                // Writing to a string cannot fail.
                let _ = write!(validator.path, "[{index}]");
                run(validator, item);
            });
        }
    }

    /// Checks the format of a string with `check`.
    pub fn check_format(&mut self, field: &str, value: &str, check: fn(&str) -> Check) {
        match check(value) {
            Ok(()) => {}
            Err(wanted) if value.is_empty() => self.missing(field, wanted),
            Err(wanted) => self.invalid(field, value, wanted),
        }
    }

    /// Like `check_format`, but accepts an empty string.
    pub fn check_format_if_set(&mut self, field: &str, value: &str, check: fn(&str) -> Check) {
        if !value.is_empty() {
            self.check_format(field, value, check);
        }
    }

    /// Checks that a string is one of the allowed values, or empty. An empty string means the field's default.
    pub fn word(&mut self, field: &str, value: &str, allowed: &[&str]) {
        if !value.is_empty() {
            self.must_be(field, value, allowed);
        }
    }

    /// Checks that a string is one of the allowed values and not empty.
    pub fn must_be(&mut self, field: &str, value: &str, allowed: &[&str]) {
        if !allowed.contains(&value) {
            self.push(Problem::not_supported(self.join(field), value, allowed));
        }
    }

    /// Checks that a number is between `min` and `max`, both inclusive.
    pub fn between(&mut self, field: &str, value: i64, min: i64, max: i64) {
        if !(min..=max).contains(&value) {
            self.push(Problem::invalid(self.join(field), value, format!("must be between {min} and {max}, inclusive")));
        }
    }

    /// Checks that no two names in the list `field` are equal. Empty names are skipped. `name_field` is the item's
    /// field that holds the name, and only appears in the problem's path. If `name_field` is empty, the path ends at
    /// the item.
    pub fn unique<'a>(&mut self, field: &str, name_field: &str, names: impl IntoIterator<Item = &'a str>) {
        let mut seen = HashSet::new();
        for (index, name) in names.into_iter().enumerate() {
            if !name.is_empty() && !seen.insert(name) {
                let suffix = if name_field.is_empty() { String::new() } else { format!(".{name_field}") };
                self.duplicate(&format!("{field}[{index}]{suffix}"), name);
            }
        }
    }
}

/// Appends a field's name or an index such as `[0]` to a field path.
fn append(path: &mut String, field: &str) {
    if !path.is_empty() && !field.is_empty() && !field.starts_with('[') {
        path.push('.');
    }
    path.push_str(field);
}

/// Checks that a path is absolute and has no `..`.
pub(super) fn absolute(path: &str) -> Check {
    let ok = path.starts_with('/') && !path.split('/').any(|part| part == "..") && !path.contains('\0');
    if ok { Ok(()) } else { Err("want an absolute path without \"..\"") }
}

/// Checks that a path is relative and has no `..`.
pub(super) fn relative(path: &str) -> Check {
    let ok =
        !path.is_empty() && !path.starts_with('/') && !path.split('/').any(|part| part == "..") && !path.contains('\0');
    if ok { Ok(()) } else { Err("want a relative path without \"..\"") }
}

/// Checks that a string is not empty, which is all that Kubernetes requires of a Secret or ConfigMap name in a volume.
pub(super) fn any_name(name: &str) -> Check {
    if name.is_empty() { Err("want a name") } else { Ok(()) }
}

/// Checks that a string is an IPv4 or IPv6 address.
pub(super) fn ip(text: &str) -> Check {
    text.parse::<std::net::IpAddr>().map(drop).map_err(|_| "want an IP address such as 10.0.0.1")
}
