//! Infers an error's reason from its message, because API servers and agents up to release 05f262cb send no details.

use minipod_proto::Kind;
use minipod_proto::error_reason::ErrorReason;

use crate::ClientError;

const NOT_RUNNING_ENDINGS: [&str; 3] = ["not bound to a node yet", "has not started yet", "is not running"];

/// Whole phrases, because the name or path of a backup destination may contain the word "password" too.
const PASSWORD_PHRASES: [&str; 5] = [
    "the password is wrong",
    "their password is missing",
    "lacks the cluster's password",
    "lacks the password of namespace",
    "want the key password",
];

/// The reason of an error without details.
pub(crate) fn reason(error: &ClientError) -> Option<ErrorReason> {
    let message = error.description();

    match error {
        ClientError::NotFound { .. } if message.contains("the pod is not on its node") => {
            Some(ErrorReason::PodNotOnNode)
        }
        ClientError::NotFound { .. } => missing_object(&message),
        ClientError::Invalid { .. } => allocated_port(&message),
        ClientError::TooLarge { .. } | ClientError::Budget { .. } if message.contains("disruption budget") => {
            Some(ErrorReason::DisruptionBudget)
        }
        ClientError::Refused { .. } if NOT_RUNNING_ENDINGS.iter().any(|ending| message.ends_with(ending)) => {
            Some(ErrorReason::NotRunning)
        }
        ClientError::Refused { .. } if message.starts_with("Apply failed") => Some(ErrorReason::FieldManagerConflict),
        _ if message.contains("has no ServiceAccount") => Some(ErrorReason::ServiceAccountMissing),
        _ if PASSWORD_PHRASES.iter().any(|phrase| message.contains(phrase)) => Some(ErrorReason::BackupPasswordInvalid),
        _ if is_about_destination(&message) => Some(ErrorReason::BackupDestinationUnusable),
        ClientError::Unavailable { .. } => unreachable_node(&message),
        _ => None,
    }
}

/// Whether a denial is about a call that the server lacks. Releases up to bd4dcf0b deny those.
pub(crate) fn is_unknown_call(message: &str) -> bool {
    message.contains(" cannot call /")
}

fn missing_object(message: &str) -> Option<ErrorReason> {
    let mut words = message.split_whitespace();
    let kind = Kind::from_name(words.next()?)?;

    Some(ErrorReason::ObjectNotFound { kind, key: words.next()?.to_owned() })
}

fn allocated_port(message: &str) -> Option<ErrorReason> {
    let (before, _) = message.split_once("already allocated")?;
    if before.ends_with("provided IP is ") {
        return None;
    }

    let port = before.rsplit(|letter: char| !letter.is_ascii_digit()).find_map(|word| word.parse().ok())?;
    Some(ErrorReason::NodePortAllocated { port })
}

fn is_about_destination(message: &str) -> bool {
    let name = message.split_once("backupdestination ").and_then(|(_, rest)| rest.split(' ').next());
    name.is_some_and(|name| name.ends_with(':'))
}

fn unreachable_node(message: &str) -> Option<ErrorReason> {
    let rest = message.strip_prefix("the stream from ").unwrap_or(message).strip_prefix("node ")?;
    let node = rest.split([' ', ':']).next().filter(|name| !name.is_empty())?;

    Some(ErrorReason::NodeUnreachable { node: node.to_owned() })
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};

    use super::*;
    use crate::Operation;

    fn reason_of(status: &Status) -> Option<ErrorReason> {
        ClientError::from_status(Operation::new("get", "it"), status).reason()
    }

    #[test]
    fn the_messages_of_earlier_releases_have_reasons() {
        let namespace = ErrorReason::ObjectNotFound { kind: Kind::Namespace, key: "shop".into() };
        let node = ErrorReason::NodeUnreachable { node: "a".into() };
        let port = ErrorReason::NodePortAllocated { port: 30_080 };

        for (code, message, expected) in [
            (Code::NotFound, "Namespace shop does not exist", Some(namespace)),
            (Code::NotFound, "the pod is not on its node (any more)", Some(ErrorReason::PodNotOnNode)),
            (Code::NotFound, "open /tmp/a: no such file", None),
            (Code::Unavailable, "the stream from node a has ended early", Some(node)),
            (Code::InvalidArgument, "a[0]: Invalid value: 30080: provided port is already allocated", Some(port)),
            (Code::InvalidArgument, "a: Invalid value: \"10.0.0.1\": provided IP is already allocated", None),
            (
                Code::ResourceExhausted,
                "it would violate the pod's disruption budget",
                Some(ErrorReason::DisruptionBudget),
            ),
            (Code::ResourceExhausted, "the store is full", None),
            (Code::FailedPrecondition, "pod a/b is not bound to a node yet", Some(ErrorReason::NotRunning)),
            (Code::FailedPrecondition, "Apply failed with 1 conflict", Some(ErrorReason::FieldManagerConflict)),
            (Code::PermissionDenied, "namespace a has no ServiceAccount", Some(ErrorReason::ServiceAccountMissing)),
        ] {
            assert_eq!(reason_of(&Status::new(code, message)), expected, "{message}");
        }
    }

    #[test]
    fn an_unreachable_destination_is_not_reported_as_a_wrong_password() {
        for (message, expected) in [
            ("backupdestination nas: open the repository: the password is wrong", ErrorReason::BackupPasswordInvalid),
            ("backupdestination passwords: open /mnt/password: No such file", ErrorReason::BackupDestinationUnusable),
        ] {
            assert_eq!(reason_of(&Status::failed_precondition(message)), Some(expected), "{message}");
        }
    }

    #[test]
    fn details_win_over_the_message() {
        let status = ErrorReason::NoNodeFits.attach(Status::failed_precondition("it is not running"));

        assert_eq!(reason_of(&status), Some(ErrorReason::NoNodeFits));
    }
}
