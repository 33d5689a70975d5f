//! Classifies a [`Problem`] as Kubernetes would.

use super::{Problem, Reason, Subtype, Violation};

impl Reason {
    /// The reason whose phrase starts this message.
    pub fn of_message(message: &str) -> Option<Reason> {
        let phrase = message.split_once(": ").map_or(message, |(phrase, _)| phrase);
        Reason::ALL.into_iter().find(|reason| reason.phrase() == phrase)
    }
}

impl Problem {
    /// The end of the message, after all quoted values.
    #[must_use]
    pub fn rule(&self) -> &str {
        self.message.rsplit('"').next().unwrap_or_default().trim_start_matches([':', ',', ' ', '…'])
    }

    /// The error as Kubernetes classifies it.
    #[must_use]
    pub fn violation(&self) -> Violation {
        let (reason, details) = reason_and_details(&self.message);
        Violation { reason, subtype: subtype(&details), details }
    }
}

/// The reason of a validation error, and the text that follows the reason's phrase in Kubernetes' format.
fn reason_and_details(message: &str) -> (Reason, String) {
    if let Some(reason) = Reason::of_message(message) {
        return (reason, message.split_once(": ").map_or("", |(_, details)| details).to_owned());
    }

    if let Some(advice) = message.strip_prefix("missing").or_else(|| message.strip_prefix("is missing")) {
        return (Reason::Required, advice.trim_start_matches([':', ';', ',', ' ']).to_owned());
    }

    if let Some(rest) = message.strip_prefix("found ") {
        let Some((value, allowed)) = rest.split_once(": want one of ") else {
            return (Reason::Invalid, rest.to_owned());
        };
        let allowed: Vec<String> = allowed.split(", ").map(|one| format!("\"{}\"", one.trim_matches('"'))).collect();
        return (Reason::NotSupported, format!("{value}: supported values: {}", allowed.join(", ")));
    }

    if message.starts_with("does not change") {
        return (Reason::Invalid, format!("field is immutable: it {message}"));
    }

    let is_duplicate = message.starts_with("is in") && message.contains(" twice");
    (if is_duplicate { Reason::Duplicate } else { Reason::Invalid }, message.to_owned())
}

fn subtype(details: &str) -> Option<Subtype> {
    if let Some(meant) = details.strip_prefix("unknown field, did you mean ") {
        return Some(Subtype::Misspelled(meant.strip_suffix('?')?.to_owned()));
    }
    if details.contains(": cannot unmarshal the metadata") {
        return Some(Subtype::Undecodable);
    }

    let (port, _) = details.split_once(": provided port is already allocated")?;
    port.parse().ok().map(Subtype::NodePortAllocated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_from_a_struct_literal_has_a_violation() {
        let misspelled = Some(Subtype::Misspelled("image".into()));
        let taken = Some(Subtype::NodePortAllocated(30_080));

        for (message, reason, subtype) in [
            ("Required value", Reason::Required, None),
            ("missing: want a name", Reason::Required, None),
            ("found 1: want one of X, Y", Reason::NotSupported, None),
            ("is in the list twice", Reason::Duplicate, None),
            ("unknown field, did you mean image?", Reason::Invalid, misspelled),
            ("Invalid value: 1: cannot unmarshal the metadata", Reason::Invalid, Some(Subtype::Undecodable)),
            ("Invalid value: 30080: provided port is already allocated", Reason::Invalid, taken),
        ] {
            let violation = Problem { line: 1, path: "a".into(), message: message.into() }.violation();
            assert_eq!((violation.reason, violation.subtype), (reason, subtype), "{message}");
        }
    }
}
