//! The API server's error type, and its mapping to gRPC status codes.

use minipod_apiserver_pki::{FilesError, PkiError};
use minipod_kube_schema::RuleError;
use minipod_proto::{
    Kind,
    annotation_record::RecordError,
    error_reason::{self, ErrorReason},
    problem::{Problem, Problems, Subtype},
};
use tonic::{Code, Status};

use crate::StoreError;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The object or a parameter is invalid. The message lists one validation error per line.
    #[error("{0}")]
    Invalid(Problems),
    /// The object does not exist.
    #[error("{kind} {key} does not exist")]
    NotFound {
        /// The object's kind.
        kind: Kind,
        /// `namespace/name` or `name`.
        key: String,
    },
    /// An object with this name already exists.
    #[error("{kind} {key} exists already")]
    Exists {
        /// The object's kind.
        kind: Kind,
        /// `namespace/name` or `name`.
        key: String,
    },
    /// The state of the object, or the uid in the request, does not allow the request.
    #[error("{0}")]
    Precondition(String),
    /// The namespace of a new object is being deleted.
    #[error("namespace {namespace} is being deleted: nothing new is made in it")]
    NamespaceTerminating {
        /// The name of the namespace.
        namespace: String,
    },
    /// The cluster needs this namespace, so it cannot be deleted.
    #[error("namespace {namespace} cannot be deleted")]
    NamespaceProtected {
        /// The name of the namespace.
        namespace: String,
    },
    /// The caller may not do this. For example, the pod violates the policy of its namespace, or a role would grant
    /// permissions that the caller lacks.
    #[error("{0}")]
    Forbidden(String),
    /// Like `Forbidden`, for a reason that callers handle specially.
    #[error("{message}")]
    ForbiddenBecause {
        /// The reason for programs.
        reason: ErrorReason,
        /// The user-facing message.
        message: String,
    },
    /// An admission webhook or policy has denied the request.
    #[error("{}", .0.message)]
    Denied(Box<Denial>),
    /// A webhook has failed, the request is malformed, or a rejection has its final wording for Kubernetes' clients.
    #[error("{message}")]
    Refused {
        /// The HTTP status code.
        code: u16,
        /// The user-facing message.
        message: String,
    },
    /// A server-side apply would change fields that other field managers own.
    #[error("the apply would change fields that others own")]
    Conflicts(Vec<minipod_kube_schema::managed_fields::Conflict>),
    /// A PodDisruptionBudget currently blocks the pod's eviction.
    #[error("cannot evict pod {pod} as it would violate the pod's disruption budget: {detail}")]
    Budget {
        /// `namespace/name` or `name`.
        pod: String,
        /// The budgets and their counts.
        detail: String,
    },
    /// The resourceVersion in the request is outdated, or other writers have changed the object repeatedly.
    #[error("{kind} {key} has changed: {detail}; read it again and retry")]
    Stale {
        /// The object's kind.
        kind: Kind,
        /// `namespace/name` or `name`.
        key: String,
        /// The reason.
        detail: String,
    },
    /// The writer has been superseded, for example by a newer connection from the same node agent.
    #[error("{0}")]
    Overtaken(String),
    /// An error that already has a gRPC status, such as one forwarded from another API server.
    #[error("{}", .0.message())]
    Relayed(Box<Status>),
    /// The revision is too old to be watched or read.
    #[error("{0}")]
    Expired(String),
    /// The server has terminated a watch that was too slow. All events up to this revision were delivered.
    #[error("the watch was too slow and was ended; resume from revision {0}")]
    Stalled(i64),
    /// The pod's node has too few free resources for a resize.
    #[error("node {node} has no room: {short}")]
    NoRoom {
        /// The name of the node.
        node: String,
        /// The shortfall of each resource.
        short: String,
        /// Whether the pod would be too large even if it were alone on the node.
        never: bool,
    },
    /// The request exceeds a size or count limit.
    #[error("{0}")]
    TooLarge(String),
    /// The datastore has no space for new objects.
    #[error("{0}")]
    StoreFull(String),
    /// A dependency of the request is currently unreachable.
    #[error("{0}")]
    Unavailable(String),
    /// An object in the datastore cannot be decoded.
    #[error("{kind} {key} in the datastore cannot be decoded: {source}")]
    Corrupt {
        /// The object's kind.
        kind: &'static str,
        /// `namespace/name` or `name`.
        key: String,
        /// The decoder's error.
        source: prost::DecodeError,
    },
    /// A datastore error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A denial by an admission webhook or policy, which sets the fields of the Kubernetes `Status` itself.
#[derive(Debug)]
pub struct Denial {
    /// The HTTP status code.
    pub code: u16,
    /// The machine-readable `reason`; may be empty.
    pub reason: String,
    /// The user-facing message.
    pub message: String,
    /// The field `details` as JSON; empty if there are none.
    pub details_json: String,
}

impl ApiError {
    /// Combines an object's validation errors (`problems`) into one error, with a line for each.
    pub fn invalid(problems: impl IntoIterator<Item = Problem>) -> ApiError {
        ApiError::Invalid(Problems { list: problems.into_iter().collect(), more: 0 })
    }

    /// One field or parameter is invalid.
    pub fn invalid_field(path: impl Into<String>, message: impl Into<String>) -> ApiError {
        ApiError::invalid([Problem::new(path, message)])
    }

    /// The request is invalid as a whole.
    pub fn invalid_request(message: impl Into<String>) -> ApiError {
        ApiError::invalid_field("", message)
    }

    /// `Ok` if there are no problems.
    ///
    /// # Errors
    /// [`ApiError::invalid`] with the problems.
    pub fn unless_valid(problems: Vec<Problem>) -> Result<(), ApiError> {
        if problems.is_empty() { Ok(()) } else { Err(ApiError::invalid(problems)) }
    }

    /// The machine-readable reason, which clients receive in the details of the gRPC status.
    #[must_use]
    pub fn reason(&self) -> Option<ErrorReason> {
        match self {
            ApiError::NotFound { kind, key } => Some(ErrorReason::ObjectNotFound { kind: *kind, key: key.clone() }),
            ApiError::ForbiddenBecause { reason, .. } => Some(reason.clone()),
            ApiError::Denied(_) => Some(ErrorReason::AdmissionDenied),
            ApiError::Conflicts(_) => Some(ErrorReason::FieldManagerConflict),
            ApiError::Budget { .. } => Some(ErrorReason::DisruptionBudget),
            ApiError::Relayed(status) => ErrorReason::of(status),
            ApiError::Invalid(problems) => problems.list.iter().find_map(|problem| match problem.violation().subtype {
                Some(Subtype::NodePortAllocated(port)) => Some(ErrorReason::NodePortAllocated { port }),
                _ => None,
            }),
            _ => None,
        }
    }

    /// The same gRPC code and message, with a machine-readable reason.
    #[must_use]
    pub fn with_reason(self, reason: &ErrorReason) -> ApiError {
        ApiError::Relayed(Box::new(reason.attach(self.into())))
    }

    fn code(&self) -> Code {
        match self {
            ApiError::Invalid(_) => Code::InvalidArgument,
            ApiError::NotFound { .. } => Code::NotFound,
            ApiError::Exists { .. } => Code::AlreadyExists,
            ApiError::Forbidden(_) | ApiError::ForbiddenBecause { .. } | ApiError::Refused { code: 401 | 403, .. } => {
                Code::PermissionDenied
            }
            ApiError::Denied(denial) if matches!(denial.code, 401 | 403) => Code::PermissionDenied,
            // Not UNAVAILABLE, because a client would then retry the request on other servers.
            ApiError::Denied(_) | ApiError::Refused { .. } | ApiError::Conflicts(_) => Code::FailedPrecondition,
            ApiError::Precondition(_)
            | ApiError::NamespaceTerminating { .. }
            | ApiError::NamespaceProtected { .. }
            | ApiError::NoRoom { .. } => Code::FailedPrecondition,
            ApiError::Stale { .. } | ApiError::Stalled(_) | ApiError::Overtaken(_) => Code::Aborted,
            ApiError::Relayed(status) => status.code(),
            ApiError::Expired(_) | ApiError::Store(StoreError::Compacted { .. }) => Code::OutOfRange,
            ApiError::TooLarge(_)
            | ApiError::StoreFull(_)
            | ApiError::Store(StoreError::TooLarge { .. } | StoreError::Full { .. }) => Code::ResourceExhausted,
            // The equivalent of HTTP 429, which Kubernetes returns for a blocked eviction.
            ApiError::Budget { .. } => Code::ResourceExhausted,
            ApiError::Unavailable(_)
            | ApiError::Store(
                StoreError::Unavailable { .. }
                | StoreError::Uncertain { .. }
                | StoreError::Replaced { .. }
                | StoreError::Level(_)
                | StoreError::NoKey { .. },
            ) => Code::Unavailable,
            ApiError::Corrupt { .. } => Code::DataLoss,
            ApiError::Store(StoreError::Refused { .. }) => Code::Internal,
        }
    }
}

/// Treats a write to a deleted object as a success.
///
/// # Errors
/// Any write error except [`ApiError::NotFound`].
pub fn ignore_not_found<T>(written: Result<T, ApiError>) -> Result<(), ApiError> {
    match written {
        Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

impl From<RuleError> for ApiError {
    fn from(error: RuleError) -> ApiError {
        match error {
            RuleError::Invalid(problems) => ApiError::invalid(problems),
            RuleError::Precondition(message) => ApiError::Precondition(message),
            RuleError::Forbidden(message) => ApiError::Forbidden(message),
            RuleError::NamespaceProtected(namespace) => ApiError::NamespaceProtected { namespace },
        }
    }
}

impl From<RecordError> for ApiError {
    fn from(error: RecordError) -> ApiError {
        ApiError::Precondition(error.to_string())
    }
}

impl From<FilesError> for ApiError {
    fn from(error: FilesError) -> ApiError {
        ApiError::Precondition(error.to_string())
    }
}

impl From<PkiError> for ApiError {
    fn from(error: PkiError) -> ApiError {
        ApiError::Precondition(error.to_string())
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Status {
        error_reason::with_reason(Status::new(error.code(), error.to_string()), error.reason())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_the_reason_also_through_a_relay() {
        let taken = Problem::invalid("port", 30_080, "provided port is already allocated");
        let missing = ErrorReason::ObjectNotFound { kind: Kind::Node, key: "a".into() };

        for (error, expected) in [
            (ApiError::NotFound { kind: Kind::Node, key: "a".into() }, Some(missing)),
            (ApiError::Budget { pod: "a/b".into(), detail: String::new() }, Some(ErrorReason::DisruptionBudget)),
            (ApiError::invalid([Problem::new("a", "b"), taken]), Some(ErrorReason::NodePortAllocated { port: 30_080 })),
            (ApiError::StoreFull("disruption budget".into()), None),
        ] {
            let relayed = ApiError::Relayed(Box::new(Status::from(error)));

            assert_eq!(ErrorReason::of(&Status::from(relayed)), expected);
        }
    }
}
