//! Reads the messages that earlier releases stored without a typed field beside them.

use crate::{claim_data::StandbyProblem, node_loss::REJECTION_SEPARATOR, problem::Reason};

impl Reason {
    /// The reason whose phrase starts this message. For programs written against release 05f262cb; others read
    /// [`Problem::violation`](crate::problem::Problem::violation).
    pub fn of_message(message: &str) -> Option<Reason> {
        let phrase = message.split_once(": ").map_or(message, |(phrase, _)| phrase);
        Reason::ALL.into_iter().find(|reason| reason.phrase() == phrase)
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        claim_data::DataRecord,
        data_kinds::Progress,
        node_loss,
        v1::{Node, Time},
    };

    fn record(json: &str) -> DataRecord {
        serde_json::from_str(json).expect("a record")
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
