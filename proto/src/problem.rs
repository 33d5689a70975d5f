//! Validation errors (*problems*) in an object or a manifest. Unrelated to the cluster problems that `minictl problems`
//! lists.

use std::fmt::{self, Write as _};

use serde::Serialize;

mod violation;

/// One problem: where it is, and what would be valid there. [`Problem::violation`] classifies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The 1-based manifest line; 0 if the object was not parsed from text.
    pub line: u32,
    /// Path of the field, such as `spec.containers[0].image`; empty for the whole object.
    pub path: String,
    /// The value that was found, and what would be valid.
    pub message: String,
}

/// A validation error as Kubernetes classifies it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The field error type.
    pub reason: Reason,
    /// The text that follows the reason's phrase in Kubernetes' message; may be empty.
    pub details: String,
    /// Set for the errors that a caller handles specially.
    pub subtype: Option<Subtype>,
}

/// A finer classification than [`Reason`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Subtype {
    /// The field is unknown, but resembles the field with this name.
    Misspelled(String),
    /// Go clients could not decode the value.
    Undecodable,
    /// This node port is taken.
    NodePortAllocated(i64),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.details.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.reason.phrase(), self.details)
    }
}

impl Problem {
    /// A problem without a line.
    pub fn new(path: impl Into<String>, message: impl Into<String>) -> Problem {
        Problem { line: 0, path: path.into(), message: message.into() }
    }

    /// A problem with a value. `wanted` describes a valid value. A long value is truncated.
    pub fn found(path: impl Into<String>, value: impl AsRef<str>, wanted: impl fmt::Display) -> Problem {
        Problem::found_unquoted(path, quoted(value.as_ref()), wanted)
    }

    /// Like [`Problem::found`], for a number or an already formatted value.
    pub fn found_unquoted(path: impl Into<String>, value: impl fmt::Display, wanted: impl fmt::Display) -> Problem {
        Problem::new(path, format!("found {value}: {wanted}"))
    }

    /// Like [`Problem::required`], in minipod's wording.
    pub fn missing(path: impl Into<String>, advice: &str) -> Problem {
        let separator = if advice.is_empty() { "" } else { ": " };
        Problem::new(path, format!("missing{separator}{advice}"))
    }

    /// A problem in Kubernetes' format: the reason's phrase, followed by any details.
    pub fn with_reason(path: impl Into<String>, reason: Reason, details: impl fmt::Display) -> Problem {
        let violation = Violation { reason, details: details.to_string(), subtype: None };
        Problem::new(path, violation.to_string())
    }

    /// A field is missing. `advice` may be empty.
    pub fn required(path: impl Into<String>, advice: impl fmt::Display) -> Problem {
        Problem::with_reason(path, Reason::Required, advice)
    }

    /// A field has an invalid value. `rule` begins with Kubernetes' wording where tools may match on it.
    pub fn invalid(path: impl Into<String>, value: impl Serialize, rule: impl fmt::Display) -> Problem {
        Problem::with_reason(path, Reason::Invalid, format!("{}: {rule}", shown(value)))
    }

    /// A field's value is not one of the allowed values.
    pub fn not_supported(path: impl Into<String>, value: impl Serialize, allowed: &[&str]) -> Problem {
        let allowed: Vec<String> = allowed.iter().map(|value| quoted(value)).collect();
        let details = format!("{}: supported values: {}", shown(value), allowed.join(", "));
        Problem::with_reason(path, Reason::NotSupported, details)
    }

    /// A value that must be unique appears twice.
    pub fn duplicate(path: impl Into<String>, value: impl Serialize) -> Problem {
        Problem::with_reason(path, Reason::Duplicate, shown(value))
    }

    /// A field must not be set, or must not change, in this situation.
    pub fn forbidden(path: impl Into<String>, rule: impl fmt::Display) -> Problem {
        Problem::with_reason(path, Reason::Forbidden, rule)
    }

    /// An update changes an immutable field. `value` is the new value.
    pub fn immutable(path: impl Into<String>, value: impl Serialize) -> Problem {
        Problem::invalid(path, value, "field is immutable: keep the value, or delete the object and create it again")
    }
}

/// Kubernetes' field error types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The field is missing.
    Required,
    /// The value is invalid.
    Invalid,
    /// The value is not one of the allowed values.
    NotSupported,
    /// The value appears twice.
    Duplicate,
    /// The field must not be set or changed in this situation.
    Forbidden,
    /// The value refers to something that does not exist.
    NotFound,
    /// The string is too long.
    TooLong,
    /// The list has too many elements.
    TooMany,
}

impl Reason {
    pub(crate) const ALL: [Reason; 8] = [
        Reason::Required,
        Reason::Invalid,
        Reason::NotSupported,
        Reason::Duplicate,
        Reason::Forbidden,
        Reason::NotFound,
        Reason::TooLong,
        Reason::TooMany,
    ];

    /// The message prefix that Kubernetes uses.
    pub fn phrase(self) -> &'static str {
        self.words().0
    }

    /// The value of `details.causes[].reason` in Kubernetes' `Status`.
    pub fn cause(self) -> &'static str {
        self.words().1
    }

    fn words(self) -> (&'static str, &'static str) {
        match self {
            Reason::Required => ("Required value", "FieldValueRequired"),
            Reason::Invalid => ("Invalid value", "FieldValueInvalid"),
            Reason::NotSupported => ("Unsupported value", "FieldValueNotSupported"),
            Reason::Duplicate => ("Duplicate value", "FieldValueDuplicate"),
            Reason::Forbidden => ("Forbidden", "FieldValueForbidden"),
            Reason::NotFound => ("Not found", "FieldValueNotFound"),
            Reason::TooLong => ("Too long", "FieldValueTooLong"),
            Reason::TooMany => ("Too many", "FieldValueTooMany"),
        }
    }
}

/// A value as JSON. A long value is truncated.
fn shown(value: impl Serialize) -> String {
    const MAX_CHARS: usize = 100;
    match serde_json::to_value(value).unwrap_or_default() {
        serde_json::Value::String(text) => quoted(&text),
        other => {
            let text = other.to_string();
            let end = text.char_indices().nth(MAX_CHARS).map(|(end, _)| end);
            end.and_then(|end| text.get(..end)).map_or_else(|| text.clone(), |start| format!("{start}…"))
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line > 0 {
            write!(f, "line {}: ", self.line)?;
        }
        if !self.path.is_empty() {
            write_escaped(f, &self.path)?;
            f.write_str(": ")?;
        }
        write_escaped(f, &self.message)
    }
}

/// Writes a string with its control characters escaped. Paths and messages contain names from the input. Such names
/// must not be able to begin a new line or to send commands to a terminal.
fn write_escaped(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    text.chars().try_for_each(|c| if c.is_control() { write!(f, "{}", c.escape_default()) } else { f.write_char(c) })
}

/// Maximum number of problems that are listed for one input. Nobody reads a longer list, and the response must fit into
/// a gRPC status.
pub const MAX_PROBLEMS: usize = 50;

/// The problems of one input, at most [`MAX_PROBLEMS`]. `Display` prints one problem per line.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Problems {
    /// The problems, in the order in which they were found.
    pub list: Vec<Problem>,
    /// Number of additional problems that are not in the list.
    pub more: usize,
}

impl Problems {
    /// Adds a problem. If the list is full, only counts it.
    pub fn push(&mut self, problem: Problem) {
        if self.list.len() < MAX_PROBLEMS {
            self.list.push(problem);
        } else {
            self.more += 1;
        }
    }

    /// Whether there are no problems.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// `Ok` if there are no problems.
    ///
    /// # Errors
    /// The problems, if there are any.
    pub fn into_result(self) -> Result<(), Problems> {
        if self.is_empty() { Ok(()) } else { Err(self) }
    }
}

impl From<Problem> for Problems {
    fn from(problem: Problem) -> Problems {
        Problems { list: vec![problem], more: 0 }
    }
}

impl From<Vec<Problem>> for Problems {
    fn from(list: Vec<Problem>) -> Problems {
        let mut problems = Problems::default();
        list.into_iter().for_each(|problem| problems.push(problem));
        problems
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.list.iter().enumerate() {
            write!(f, "{}{problem}", if index > 0 { "\n" } else { "" })?;
        }
        if self.more > 0 {
            write!(f, "\nand {} more", self.more)?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// Quotes a string, truncating it to 60 characters.
pub(crate) fn quoted(text: &str) -> String {
    const MAX_CHARS: usize = 60;
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{:?}…", text.get(..end).unwrap_or_default()),
        None => format!("{text:?}"),
    }
}

/// The candidate that the user probably meant. It differs only in case or in a few letters.
pub fn near<'a>(text: &str, candidates: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    // A string this long is not a misspelled name, and comparing it with every candidate would be slow.
    if text.len() > 64 {
        return None;
    }
    if let Some(same) = candidates.clone().find(|candidate| candidate.eq_ignore_ascii_case(text)) {
        return Some(same);
    }

    let max_distance = match text.len() {
        0..=2 => 0,
        3..=5 => 1,
        6..=9 => 2,
        _ => 3,
    };

    let distances = candidates.map(|candidate| (distance(text, candidate), candidate));
    distances
        .filter(|(distance, _)| *distance <= max_distance)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, best)| best)
}

/// Number of insertions, deletions, substitutions and adjacent transpositions that turn one string into the other
/// (optimal string alignment).
fn distance(one: &str, other: &str) -> usize {
    let (one, other): (Vec<char>, Vec<char>) = (one.chars().collect(), other.chars().collect());
    let (mut before, mut last): (Vec<usize>, Vec<usize>) = (Vec::new(), (0..=other.len()).collect());
    for (i, a) in one.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, b) in other.iter().enumerate() {
            let cost = usize::from(!a.eq_ignore_ascii_case(b));
            let mut best = (last[j] + cost).min(last[j + 1] + 1).min(row[j] + 1);
            if i > 0 && j > 0 && *a == other[j - 1] && one[i - 1] == *b {
                best = best.min(before[j - 1] + 1);
            }
            row.push(best);
        }
        before = std::mem::replace(&mut last, row);
    }

    last.last().copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_names() {
        let names = ["image", "imagePullPolicy", "name", "env", "envFrom", "tty"];
        for (text, expected) in [
            ("imagePulPolicy", Some("imagePullPolicy")),
            ("imagepullpolicy", Some("imagePullPolicy")),
            ("iamge", Some("image")),
            ("Name", Some("name")),
            ("evn", Some("env")),
            ("xyz", None),
            ("replicas", None),
            ("", None),
        ] {
            assert_eq!(near(text, names.into_iter()), expected, "{text}");
        }

        assert_eq!(distance("abcd", "acbd"), 1);
        assert_eq!(distance("", "abc"), 3);
    }

    #[test]
    fn messages_begin_with_the_phrase_of_their_reason() {
        let unsupported = r#"a: Unsupported value: "X": supported values: "Y", "Z""#;
        for (problem, text, cause) in [
            (Problem::required("a", ""), "a: Required value", "FieldValueRequired"),
            (Problem::invalid("a", -1, "want 0"), "a: Invalid value: -1: want 0", "FieldValueInvalid"),
            (Problem::not_supported("a", "X", &["Y", "Z"]), unsupported, "FieldValueNotSupported"),
            (Problem::duplicate("a", ["x"]), r#"a: Duplicate value: ["x"]"#, "FieldValueDuplicate"),
            (Problem::forbidden("a", "remove it"), "a: Forbidden: remove it", "FieldValueForbidden"),
        ] {
            assert_eq!(problem.to_string(), text);
            assert_eq!(problem.violation().reason.cause(), cause);
            assert_eq!(Reason::of_message(&problem.message).map(Reason::cause), Some(cause));
        }

        assert_eq!(Reason::of_message("Forbidden fruit"), None);
        assert_eq!(shown(vec!["é"; 100]).chars().count(), 101);
    }

    #[test]
    fn one_problem_is_one_line() {
        let problem = Problem::found("a.x\ny", "v\n", "want a\u{1b}[31m b\r");
        assert_eq!(problem.to_string(), r#"a.x\ny: found "v\n": want a\u{1b}[31m b\r"#);
    }

    #[test]
    fn many_problems_are_counted() {
        let mut problems = Problems::default();
        (0..MAX_PROBLEMS + 2).for_each(|n| problems.push(Problem::found(format!("a[{n}]"), "x", "want y")));
        assert!(problems.to_string().starts_with("a[0]: found \"x\": want y\na[1]: "));
        assert!(problems.to_string().ends_with("\nand 2 more"));
    }
}
