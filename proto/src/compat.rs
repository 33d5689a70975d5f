//! Reads the messages that earlier releases stored without a typed field beside them, and those of
//! [`Problem`], whose fields were fixed by release 892139e. Also encodes and decodes the stored sleep conditions,
//! because Kubernetes' conditions have no field for a client or a duration.

use crate::{
    volume_data::StandbyProblem,
    node_loss::REJECTION_SEPARATOR,
    problem::{Problem, Reason, Subtype, Violation},
    sleep::{Hold, MAX_HOLD_S, WOKEN_BY},
    v1::Time,
};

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

/// Classifies the `standbyProblem` of releases bd4dcf0b and 05f262cb.
pub(crate) fn standby_problem(message: &str) -> StandbyProblem {
    match message {
        "its renewal is slow, or waits for other copies" => StandbyProblem::Slow,
        _ if message.starts_with("no automatic failover") => StandbyProblem::FailoverHeld,
        _ => StandbyProblem::SyncFailed,
    }
}

/// The destination with a damaged backup, from the `backupProblem` of release 05f262cb.
pub(crate) fn damaged_destination(message: &str) -> Option<&str> {
    let rest = message.strip_prefix("its newest backup is damaged in destination ")?;
    rest.split_once(':').map(|(destination, _)| destination)
}

/// Splits off the rejection that release 05f262cb appends to the message of a node's Ready condition.
pub(crate) fn split_rejection(message: &str) -> Option<(&str, &str)> {
    message.split_once(REJECTION_SEPARATOR)
}

/// Whether a move of release bd4dcf0b or 05f262cb failed for lack of a target node.
pub(crate) fn no_node_fits(message: &str) -> bool {
    message.starts_with("no node fits")
}

/// The message of a condition that says who woke a pod or workload, in the format of release bd4dcf0b.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WakeMessage<'a> {
    /// The client, user or operation.
    pub by: &'a str,
}

impl<'a> WakeMessage<'a> {
    const BEFORE_FAILURE: &'static str = ", but ";

    /// The stored message.
    #[must_use]
    pub fn encode(self) -> String {
        format!("{WOKEN_BY}{}", self.by)
    }

    /// The stored message of a wake that has failed.
    #[must_use]
    pub fn encode_failed(self, failure: &str) -> String {
        format!("{}{}{failure}", self.encode(), Self::BEFORE_FAILURE)
    }

    /// Reverses [`Self::encode`]. `None` for any other message.
    #[must_use]
    pub fn decode(message: &'a str) -> Option<Self> {
        message.strip_prefix(WOKEN_BY).map(|by| Self { by })
    }

    /// Reverses [`Self::encode_failed`]. `None` for any other message.
    #[must_use]
    pub fn decode_failed(message: &'a str) -> Option<Self> {
        let (wake, _) = message.rsplit_once(Self::BEFORE_FAILURE)?;
        Self::decode(wake)
    }
}

impl Hold {
    const BY: &str = "kept awake by ";

    /// The reason of the condition, such as `For60Seconds`.
    #[must_use]
    pub fn reason(&self) -> String {
        format!("For{}Seconds", self.seconds)
    }

    /// The message of the condition.
    #[must_use]
    pub fn message(&self) -> String {
        format!("{}{}", Hold::BY, self.by)
    }

    /// Reverses [`Self::reason`] and [`Self::message`].
    pub(crate) fn decode(reason: &str, message: &str, since: Time) -> Option<Hold> {
        let seconds: u32 = reason.strip_prefix("For")?.strip_suffix("Seconds")?.parse().ok()?;
        let by = message.strip_prefix(Hold::BY).unwrap_or(message).to_owned();
        Some(Hold { since, seconds: seconds.min(MAX_HOLD_S), by })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{volume_data::DataRecord, data_kinds::Progress, node_loss, v1::Node};

    fn record(json: &str) -> DataRecord {
        serde_json::from_str(json).expect("a record")
    }

    #[test]
    fn a_wake_keeps_its_released_format() {
        let wake = WakeMessage { by: "Ann, but late" };

        assert_eq!(wake.encode_failed("no pod"), "woken by Ann, but late, but no pod");
        assert_eq!(WakeMessage::decode(&wake.encode()), Some(wake));
        assert_eq!(WakeMessage::decode_failed(&wake.encode_failed("no pod")), Some(wake));
        assert_eq!(WakeMessage::decode("it sleeps"), None);
    }

    #[test]
    fn a_hold_keeps_its_released_format() {
        let hold = Hold { since: Time::default(), seconds: 60, by: "Ann".into() };

        assert_eq!([hold.reason(), hold.message()], ["For60Seconds", "kept awake by Ann"]);
        assert_eq!(Hold::decode(&hold.reason(), &hold.message(), hold.since), Some(hold));
    }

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

    #[test]
    fn a_stored_code_wins_over_the_message() {
        let held = Some(StandbyProblem::FailoverHeld);
        let failed = Some(StandbyProblem::SyncFailed);

        for (json, expected) in [
            (r#"{"standbyProblem": "no automatic failover: why"}"#, held),
            (r#"{"standbyProblem": "reworded", "standbyProblemCode": "FailoverHeld"}"#, held),
            (r#"{"standbyProblem": "no automatic failover", "standbyProblemCode": "Newer"}"#, failed),
            (r#"{"standbyProblem": "disk full"}"#, failed),
            ("{}", None),
        ] {
            assert_eq!(record(json).standby_problem_kind(), expected, "{json}");
        }
    }

    #[test]
    fn a_damaged_backup_is_read_from_either_form() {
        for (json, expected) in [
            (r#"{"backupProblem": "its newest backup is damaged in destination nas: b1: why"}"#, Some("nas")),
            (r#"{"backupProblem": "reworded", "backupDamagedIn": "nas"}"#, Some("nas")),
            (r#"{"backupProblem": "disk full"}"#, None),
        ] {
            assert_eq!(record(json).damaged_destination(), expected, "{json}");
        }
    }

    #[test]
    fn a_move_without_a_target_is_read_from_either_form() {
        for (reason, message, expected) in
            [("", "no node fits: why", true), ("NO_NODE_FITS", "", true), ("", "disk full", false)]
        {
            let progress = Progress { reason: reason.into(), message: message.into(), ..Progress::default() };
            assert_eq!(progress.no_node_fits(), expected, "{progress:?}");
        }
    }

    #[test]
    fn a_new_rejection_replaces_that_of_an_earlier_release() {
        let message = |why: &str| format!("silent; the API server has refused its agent: {why}");
        let mut node = Node::default();
        node.status_mut().set_condition("Ready", "Unknown", "NodeSilent", &message("expired"), Time::default());
        assert_eq!(node_loss::agent_rejection(&node).expect("a rejection").reason, "expired");

        for why in ["revoked", "unknown"] {
            node_loss::set_agent_rejection(&mut node, why);

            assert_eq!(node.condition("Ready").expect("a condition").message, message(why));
            assert_eq!(node.status().agent_rejection.as_ref().expect("the field").reason, why);
        }
    }
}
