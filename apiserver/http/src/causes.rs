//! Turns the validation errors of an object into the *causes* of Kubernetes' `Status`. Each cause has one of
//! Kubernetes' reasons, and its message begins with the phrase that clients search for. Our advice follows the phrase.

use minipod_proto::problem::Reason;
use serde::Serialize;

/// One validation error of one field.
#[derive(Debug, Serialize)]
pub struct Cause<'a> {
    reason: &'static str,
    message: String,
    field: &'a str,
}

impl<'a> Cause<'a> {
    /// Parses a line of the form `FIELD: MESSAGE`, or a message without a field.
    pub fn of_line(line: &'a str) -> Cause<'a> {
        // Only a key in brackets, such as `data["a b"]`, can bring a space into a path.
        let is_path = |path: &str| !path.split('[').next().unwrap_or_default().contains(' ');
        let split = line.split_once(": ").filter(|(path, _)| is_path(path) && Reason::of_message(line).is_none());
        let (field, problem) = split.unwrap_or(("", line));
        let (reason, message) = match Reason::of_message(problem) {
            Some(reason) => (reason, problem.to_owned()),
            None => {
                let (reason, details) = classify(problem);
                (reason, format!("{}: {details}", reason.phrase()).trim_end_matches([':', ' ']).to_owned())
            }
        };
        Cause { reason: reason.cause(), message, field }
    }

    fn text(&self) -> String {
        if self.field.is_empty() { self.message.clone() } else { format!("{}: {}", self.field, self.message) }
    }
}

/// All causes in one string, as Kubernetes joins them.
pub fn joined(causes: &[Cause]) -> String {
    let texts: Vec<String> = causes.iter().map(Cause::text).collect();
    if texts.len() == 1 { texts.concat() } else { format!("[{}]", texts.join(", ")) }
}

/// Infers the reason of an error that does not state one. Also returns the text that follows the reason's phrase.
fn classify(problem: &str) -> (Reason, String) {
    let after = |start: &str| problem.strip_prefix(start).map(|rest| rest.trim_start_matches([':', ';', ',', ' ']));
    if let Some(advice) = after("missing").or_else(|| after("is missing")) {
        return (Reason::Required, advice.to_owned());
    }

    if let Some(rest) = problem.strip_prefix("found ") {
        let Some((value, allowed)) = rest.split_once(": want one of ") else {
            return (Reason::Invalid, rest.to_owned());
        };
        let allowed: Vec<String> = allowed.split(", ").map(|one| format!("\"{}\"", one.trim_matches('"'))).collect();
        return (Reason::NotSupported, format!("{value}: supported values: {}", allowed.join(", ")));
    }

    if problem.starts_with("does not change") {
        return (Reason::Invalid, format!("field is immutable: it {problem}"));
    }

    let is_duplicate = problem.starts_with("is in") && problem.contains(" twice");
    (if is_duplicate { Reason::Duplicate } else { Reason::Invalid }, problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_problem_gets_a_reason_and_its_phrase() {
        for (line, reason, text) in [
            ("a.b: Forbidden: remove it", "Forbidden", "a.b: Forbidden: remove it"),
            ("a: missing: want a name", "Required", "a: Required value: want a name"),
            ("a: missing", "Required", "a: Required value"),
            ("a[\"b c\"]: found 0: want at least 1", "Invalid", "a[\"b c\"]: Invalid value: 0: want at least 1"),
            ("a: found 1: want one of X, Y", "NotSupported", r#"a: Unsupported value: 1: supported values: "X", "Y""#),
            ("a: does not change", "Invalid", "a: Invalid value: field is immutable: it does not change"),
            ("a[1]: is in the list twice", "Duplicate", "a[1]: Duplicate value: is in the list twice"),
            ("the patch fails: why", "Invalid", "Invalid value: the patch fails: why"),
        ] {
            let cause = Cause::of_line(line);
            assert_eq!((cause.reason, cause.text()), (&*format!("FieldValue{reason}"), text.to_owned()));
        }

        assert_eq!(joined(&["a: missing", "b: missing"].map(Cause::of_line)), "[a: Required value, b: Required value]");
    }
}
