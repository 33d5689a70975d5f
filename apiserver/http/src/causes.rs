//! Turns the validation errors of an object into the *causes* of Kubernetes' `Status`. Each cause has one of
//! Kubernetes' reasons, and its message begins with the phrase that clients search for. Our advice follows the phrase.

use minipod_proto::problem::{Problem, Problems};
use serde::Serialize;

/// One validation error of one field.
#[derive(Debug, Serialize)]
pub struct Cause {
    reason: &'static str,
    message: String,
    field: String,
}

impl Cause {
    fn of(problem: &Problem) -> Cause {
        let violation = problem.violation();
        Cause {
            reason: violation.reason.cause(),
            message: escaped(&violation.to_string()),
            field: escaped(&problem.path),
        }
    }

    fn text(&self) -> String {
        if self.field.is_empty() { self.message.clone() } else { format!("{}: {}", self.field, self.message) }
    }
}

/// One cause per validation error, and one that counts the omitted errors.
pub fn of(problems: &Problems) -> Vec<Cause> {
    let omitted = (problems.more > 0).then(|| Problem::new("", format!("and {} more", problems.more)));
    problems.list.iter().chain(&omitted).map(Cause::of).collect()
}

/// All causes in one string, as Kubernetes joins them.
pub fn joined(causes: &[Cause]) -> String {
    let texts: Vec<String> = causes.iter().map(Cause::text).collect();
    if texts.len() == 1 { texts.concat() } else { format!("[{}]", texts.join(", ")) }
}

/// Escapes control characters, because clients print names from the request on a terminal.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }

    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_problem_gets_a_reason_and_its_phrase() {
        let unlisted = Problem::found_unquoted("a", 1, "want one of X, Y");

        for (problem, reason, text) in [
            (Problem::forbidden("a.b", "remove it"), "Forbidden", "a.b: Forbidden: remove it"),
            (Problem::missing("a", "want a name"), "Required", "a: Required value: want a name"),
            (Problem::missing("a", ""), "Required", "a: Required value"),
            (Problem::found_unquoted("a", 0, "want at least 1"), "Invalid", "a: Invalid value: 0: want at least 1"),
            (unlisted, "NotSupported", r#"a: Unsupported value: 1: supported values: "X", "Y""#),
            (
                Problem::new("a", "does not change"),
                "Invalid",
                "a: Invalid value: field is immutable: it does not change",
            ),
            (Problem::duplicate("a[1]", 2), "Duplicate", "a[1]: Duplicate value: 2"),
            (Problem::new("", "the patch fails: why"), "Invalid", "Invalid value: the patch fails: why"),
        ] {
            let cause = Cause::of(&problem);
            assert_eq!((cause.reason, cause.text()), (&*format!("FieldValue{reason}"), text.to_owned()));
        }

        let problems = Problems { list: vec![Problem::missing("a", "")], more: 2 };
        assert_eq!(joined(&of(&problems)), "[a: Required value, Invalid value: and 2 more]");
    }

    #[test]
    fn a_key_from_the_request_changes_neither_the_field_nor_the_reason() {
        let cause = Cause::of(&Problem::found("data[a: Forbidden: \n]", "x", "want y"));

        assert_eq!((cause.field.as_str(), cause.reason), (r"data[a: Forbidden: \n]", "FieldValueInvalid"));
    }
}
