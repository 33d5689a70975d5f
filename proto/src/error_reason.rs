//! Machine-readable reasons for errors that share a gRPC code. A status carries its reason as a `google.rpc.ErrorInfo`
//! detail, so that no program has to parse the message.

use std::collections::HashMap;

use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt};

use crate::Kind;

/// The `domain` of minipod's `ErrorInfo` details.
pub const DOMAIN: &str = "minipod.dev";
/// Annotation on the Event about a controller's rejected write: the [`ErrorReason::name`], or an empty string.
pub const EVENT_REASON: &str = "minipod.dev/error-reason";
/// Annotation on the same Event: the error message alone.
pub const EVENT_MESSAGE: &str = "minipod.dev/error-message";
/// The details repeat the message, and clients reject a response with more than 8 or 16 KiB of headers.
const MAX_REPEATED_BYTES: usize = 2048;

/// Why a request or a job failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorReason {
    /// An API object does not exist, as opposed to a file or a log.
    ObjectNotFound {
        /// The object's kind.
        kind: Kind,
        /// `namespace/name` or `name`.
        key: String,
    },
    /// The API server cannot reach a node's agent.
    NodeUnreachable {
        /// The node's name.
        node: String,
    },
    /// A pod or workload needs the image.
    ImageInUse {
        /// The image reference in the request.
        image: String,
    },
    /// The requested node port is taken.
    NodePortAllocated {
        /// The port number.
        port: i64,
    },
    /// An admission webhook or policy has denied the request.
    AdmissionDenied,
    /// A backup destination cannot be opened.
    BackupDestinationUnusable,
    /// The password of a backup destination is missing or wrong.
    BackupPasswordInvalid,
    /// A PodDisruptionBudget blocks the eviction.
    DisruptionBudget,
    /// Another machine is connected as this node.
    DuplicateNode,
    /// Another node has this WireGuard key.
    DuplicateKey,
    /// A server-side apply would change fields that other field managers own.
    FieldManagerConflict,
    /// No node can take the volumes of a move.
    NoNodeFits,
    /// The pod or container has not started, or has stopped.
    NotRunning,
    /// A backup would pause the pods for longer than allowed.
    PauseExceeded,
    /// The Pod object exists, but its node does not have the pod.
    PodNotOnNode,
    /// The object does not fit into a ResourceQuota.
    QuotaExceeded,
    /// The pod's ServiceAccount does not exist.
    ServiceAccountMissing,
    /// The tenant has reached its stream limit on the node.
    TooManyStreams,
}

impl ErrorReason {
    const WITHOUT_METADATA: [ErrorReason; 14] = [
        ErrorReason::AdmissionDenied,
        ErrorReason::BackupDestinationUnusable,
        ErrorReason::BackupPasswordInvalid,
        ErrorReason::DisruptionBudget,
        ErrorReason::DuplicateKey,
        ErrorReason::DuplicateNode,
        ErrorReason::FieldManagerConflict,
        ErrorReason::NoNodeFits,
        ErrorReason::NotRunning,
        ErrorReason::PauseExceeded,
        ErrorReason::PodNotOnNode,
        ErrorReason::QuotaExceeded,
        ErrorReason::ServiceAccountMissing,
        ErrorReason::TooManyStreams,
    ];

    /// The `reason` of the `ErrorInfo`. It never changes.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            ErrorReason::ObjectNotFound { .. } => "OBJECT_NOT_FOUND",
            ErrorReason::NodeUnreachable { .. } => "NODE_UNREACHABLE",
            ErrorReason::ImageInUse { .. } => "IMAGE_IN_USE",
            ErrorReason::NodePortAllocated { .. } => "NODE_PORT_ALLOCATED",
            ErrorReason::AdmissionDenied => "ADMISSION_DENIED",
            ErrorReason::BackupDestinationUnusable => "BACKUP_DESTINATION_UNUSABLE",
            ErrorReason::BackupPasswordInvalid => "BACKUP_PASSWORD_INVALID",
            ErrorReason::DisruptionBudget => "DISRUPTION_BUDGET",
            ErrorReason::DuplicateKey => "DUPLICATE_KEY",
            ErrorReason::DuplicateNode => "DUPLICATE_NODE",
            ErrorReason::FieldManagerConflict => "FIELD_MANAGER_CONFLICT",
            ErrorReason::NoNodeFits => "NO_NODE_FITS",
            ErrorReason::NotRunning => "NOT_RUNNING",
            ErrorReason::PauseExceeded => "PAUSE_EXCEEDED",
            ErrorReason::PodNotOnNode => "POD_NOT_ON_NODE",
            ErrorReason::QuotaExceeded => "QUOTA_EXCEEDED",
            ErrorReason::ServiceAccountMissing => "SERVICE_ACCOUNT_MISSING",
            ErrorReason::TooManyStreams => "TOO_MANY_STREAMS",
        }
    }

    /// A status with the code and message of `status`, and with this reason as its detail. A status with a very long
    /// message gets no detail.
    #[must_use]
    pub fn attach(&self, status: Status) -> Status {
        if status.message().len() > MAX_REPEATED_BYTES {
            return status;
        }

        let details = ErrorDetails::with_error_info(self.name(), DOMAIN, self.metadata());
        Status::with_error_details(status.code(), status.message(), details)
    }

    /// The reason in the details of a status. `None` if there is none, or if this release does not know it.
    #[must_use]
    pub fn of(status: &Status) -> Option<ErrorReason> {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN)?;
        let value = |key: &str| info.metadata.get(key).cloned();

        Some(match info.reason.as_str() {
            "OBJECT_NOT_FOUND" => {
                ErrorReason::ObjectNotFound { kind: Kind::from_name(&value("kind")?)?, key: value("key")? }
            }
            "NODE_UNREACHABLE" => ErrorReason::NodeUnreachable { node: value("node")? },
            "IMAGE_IN_USE" => ErrorReason::ImageInUse { image: value("image")? },
            "NODE_PORT_ALLOCATED" => ErrorReason::NodePortAllocated { port: value("port")?.parse().ok()? },
            name => ErrorReason::WITHOUT_METADATA.into_iter().find(|reason| reason.name() == name)?,
        })
    }

    fn metadata(&self) -> HashMap<String, String> {
        let entries = match self {
            ErrorReason::ObjectNotFound { kind, key } => vec![("kind", kind.name().to_owned()), ("key", key.clone())],
            ErrorReason::NodeUnreachable { node } => vec![("node", node.clone())],
            ErrorReason::ImageInUse { image } => vec![("image", image.clone())],
            ErrorReason::NodePortAllocated { port } => vec![("port", port.to_string())],
            _ => Vec::new(),
        };

        entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

/// Attaches a reason to a status, if there is one.
#[must_use]
pub fn with_reason(status: Status, reason: Option<ErrorReason>) -> Status {
    match reason {
        Some(reason) => reason.attach(status),
        None => status,
    }
}

/// A status with the same code and reason, but another message.
#[must_use]
pub fn with_message(status: &Status, message: String) -> Status {
    with_reason(Status::new(status.code(), message), ErrorReason::of(status))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn every_reason_survives_headers_and_a_new_message() {
        let with_metadata = [
            ErrorReason::ObjectNotFound { kind: Kind::Pod, key: "shop/web".into() },
            ErrorReason::NodeUnreachable { node: "a".into() },
            ErrorReason::ImageInUse { image: "web:1".into() },
            ErrorReason::NodePortAllocated { port: 30_080 },
        ];

        for reason in with_metadata.into_iter().chain(ErrorReason::WITHOUT_METADATA) {
            let sent = with_message(&reason.attach(Status::aborted("first")), "second".into());
            let received = Status::from_header_map(sent.into_http::<()>().headers()).expect("a status");

            assert_eq!((received.code(), received.message()), (Code::Aborted, "second"));
            assert_eq!(ErrorReason::of(&received), Some(reason));
        }
    }

    #[test]
    fn a_long_message_is_sent_only_once() {
        let message = "a".repeat(10_000);
        let status = ErrorReason::AdmissionDenied.attach(Status::aborted(message.clone()));

        assert_eq!(status.message(), message);
        assert!(status.details().is_empty());
    }

    #[test]
    fn foreign_unknown_and_malformed_details_give_no_reason() {
        for (name, domain) in [("NOT_RUNNING", "example.com"), ("NEWER", DOMAIN), ("NODE_UNREACHABLE", DOMAIN)] {
            let details = ErrorDetails::with_error_info(name, domain, HashMap::<String, String>::new());
            assert_eq!(ErrorReason::of(&Status::with_error_details(Code::Aborted, "", details)), None, "{name}");
        }

        assert_eq!(ErrorReason::of(&Status::with_details(Code::Aborted, "", vec![0xff_u8].into())), None);
    }
}
