//! Errors from API server calls, with one variant for each case that a caller must handle differently.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use minipod_proto::error_reason::ErrorReason;
use tonic::{Code, ConnectError, Status};

/// A call's verb and object, for messages: `get Pod default/web`.
#[derive(Debug, Clone, Eq)]
pub struct Operation {
    verb: &'static str,
    object: String,
    /// Why the call failed. It is kept here, because every variant of [`ClientError`] would need the field.
    failure: Option<Box<ErrorReason>>,
}

impl PartialEq for Operation {
    fn eq(&self, other: &Operation) -> bool {
        self.verb == other.verb && self.object == other.object
    }
}

impl Operation {
    /// Creates an operation. `verb` is user-facing, such as `get`. `object` has the kind and the name.
    pub fn new(verb: &'static str, object: impl Into<String>) -> Operation {
        Operation { verb, object: object.into(), failure: None }
    }

    /// The verb, such as `get`.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        self.verb
    }

    /// Kind and name of the object.
    #[must_use]
    pub fn object(&self) -> &str {
        &self.object
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.object)
    }
}

/// Why a call failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// There is no such object.
    #[error("{operation}: {message}")]
    NotFound {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// An object with this name exists already.
    #[error("{operation}: {message}")]
    AlreadyExists {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// Another client has changed the object meanwhile. Read the object again and retry.
    #[error("{operation}: {message}")]
    Conflict {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// The object's state forbids the call, or the object's uid differs from the uid in the request.
    #[error("{operation}: {message}")]
    Refused {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// The object or a parameter is invalid.
    #[error("{operation}: {}", self.description())]
    Invalid {
        /// The call.
        operation: Operation,
        /// Every validation error, with its path, value and expected format.
        problems: Vec<String>,
    },
    /// The requested revision is too old: the datastore has dropped that part of its history (compaction). List again.
    #[error("{operation}: {message}")]
    Expired {
        /// The call.
        operation: Operation,
        /// The server's message. It includes the oldest revision from which a watch can resume.
        message: String,
    },
    /// The request or the response exceeds a limit, or the datastore is full. The message says which.
    #[error("{operation}: {message}")]
    TooLarge {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// Disruption budgets forbid the eviction now. They may allow it later.
    #[error("{operation}: {message}")]
    Budget {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// The server does not allow this client to make the call.
    #[error("{operation}: {message}")]
    Denied {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// The client could not reach any API server, and sent nothing.
    #[error("{operation}: {}", self.description())]
    Unreachable {
        /// The call.
        operation: Operation,
        /// The servers' addresses.
        servers: String,
        /// The reason why the last server did not respond.
        reason: String,
    },
    /// The server or its datastore is unavailable. A write may or may not have happened.
    #[error("{operation}: {message}")]
    Unavailable {
        /// The call.
        operation: Operation,
        /// The server's message.
        message: String,
    },
    /// The server did not respond in time. A write may or may not have happened.
    #[error("{operation}: {}", self.description())]
    Timeout {
        /// The call.
        operation: Operation,
        /// The timeout.
        seconds: u64,
    },
    /// Any other server or transport error.
    #[error("{operation}: {message}")]
    Server {
        /// The call.
        operation: Operation,
        /// The gRPC code.
        code: Code,
        /// The server's message.
        message: String,
    },
    /// The response breaks the API's contract.
    #[error("{operation}: {}", self.description())]
    Answer {
        /// The call.
        operation: Operation,
        /// The reason.
        message: String,
    },
    /// The client could not read the data to send.
    #[error("{operation}: {}", self.description())]
    Input {
        /// The call.
        operation: Operation,
        /// The reason.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// An API server's address is invalid.
    #[error("server address {address:?}: {message}: want http://HOST:PORT, several separated by commas")]
    Address {
        /// The address that the caller gave.
        address: String,
        /// The reason.
        message: String,
    },
}

impl ClientError {
    /// Converts a gRPC status to an error.
    #[must_use]
    pub fn from_status(mut operation: Operation, status: &Status) -> ClientError {
        operation.failure = ErrorReason::of(status).map(Box::new);

        if connection_broke(status) {
            return ClientError::Unavailable {
                operation,
                message: format!("the connection broke: {}", causes(status)),
            };
        }

        let message = match status.message() {
            "" => status.code().description().to_owned(),
            text => text.to_owned(),
        };
        match status.code() {
            Code::NotFound => ClientError::NotFound { operation, message },
            Code::AlreadyExists => ClientError::AlreadyExists { operation, message },
            Code::Aborted => ClientError::Conflict { operation, message },
            Code::FailedPrecondition => ClientError::Refused { operation, message },
            Code::InvalidArgument => {
                let problems = message.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned);
                ClientError::Invalid { operation, problems: problems.collect() }
            }
            // tonic uses this code for a message above its size limit. minipod itself uses it for an expired revision.
            Code::OutOfRange if message.contains("message length too large") => {
                let mut sizes = message
                    .split(' ')
                    .filter_map(|word| word.parse::<f64>().ok())
                    .map(|bytes| bytes / f64::from(1 << 20));
                let sizes = sizes
                    .next()
                    .zip(sizes.next())
                    .map(|(found, limit)| format!(" ({found:.1} MiB, but at most {limit:.0} MiB)"));
                ClientError::TooLarge { operation, message: message + &sizes.unwrap_or_default() }
            }
            Code::OutOfRange => ClientError::Expired { operation, message },
            Code::ResourceExhausted => ClientError::TooLarge { operation, message },
            Code::PermissionDenied | Code::Unauthenticated => ClientError::Denied { operation, message },
            Code::Unavailable => ClientError::Unavailable { operation, message },
            code => ClientError::Server { operation, code, message },
        }
    }

    /// Like [`ClientError::from_status`], for an error in the middle of a response stream. A status sent by the server
    /// has no source.
    pub(crate) fn of_stream(operation: Operation, status: &Status) -> ClientError {
        if status.source().is_none() {
            return ClientError::from_status(operation, status);
        }
        let message = "the connection broke: the API server has stopped, or the network has failed".to_owned();
        ClientError::Unavailable { operation, message }
    }

    /// The call that failed. `None` for an invalid server address.
    #[must_use]
    pub fn operation(&self) -> Option<&Operation> {
        match self {
            ClientError::NotFound { operation, .. }
            | ClientError::AlreadyExists { operation, .. }
            | ClientError::Conflict { operation, .. }
            | ClientError::Refused { operation, .. }
            | ClientError::Invalid { operation, .. }
            | ClientError::Expired { operation, .. }
            | ClientError::TooLarge { operation, .. }
            | ClientError::Budget { operation, .. }
            | ClientError::Denied { operation, .. }
            | ClientError::Unreachable { operation, .. }
            | ClientError::Unavailable { operation, .. }
            | ClientError::Timeout { operation, .. }
            | ClientError::Server { operation, .. }
            | ClientError::Answer { operation, .. }
            | ClientError::Input { operation, .. } => Some(operation),
            ClientError::Address { .. } => None,
        }
    }

    /// The error message without the operation.
    #[must_use]
    pub fn description(&self) -> String {
        match self {
            ClientError::NotFound { message, .. }
            | ClientError::AlreadyExists { message, .. }
            | ClientError::Conflict { message, .. }
            | ClientError::Refused { message, .. }
            | ClientError::Expired { message, .. }
            | ClientError::TooLarge { message, .. }
            | ClientError::Budget { message, .. }
            | ClientError::Denied { message, .. }
            | ClientError::Unavailable { message, .. }
            | ClientError::Server { message, .. } => message.clone(),
            ClientError::Invalid { problems, .. } => problems.join("\n  "),
            ClientError::Unreachable { servers, reason, .. } => {
                format!("no API server responds at {servers}: {reason}")
            }
            ClientError::Timeout { seconds, .. } => format!("no response within {seconds} s"),
            ClientError::Answer { message, .. } => format!("the server's response makes no sense: {message}"),
            ClientError::Input { .. } => "read the data to send".to_owned(),
            ClientError::Address { .. } => self.to_string(),
        }
    }

    /// The machine-readable reason, if the error has one.
    #[must_use]
    pub fn reason(&self) -> Option<ErrorReason> {
        self.operation()?.failure.as_deref().cloned()
    }

    /// Whether the object does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, ClientError::NotFound { .. })
    }

    /// Whether another client has changed the object meanwhile. Read the object again and retry.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        matches!(self, ClientError::Conflict { .. })
    }

    /// Whether an object with this name exists already.
    #[must_use]
    pub fn is_already_exists(&self) -> bool {
        matches!(self, ClientError::AlreadyExists { .. })
    }

    /// Whether the datastore has compacted the revision.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        matches!(self, ClientError::Expired { .. })
    }

    /// Whether the same call may succeed a little later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::Timeout { .. })
    }

    /// A hint for command-line users.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            ClientError::Unreachable { reason, .. }
                if reason.contains("certificate not valid yet") || reason.contains("certificate expired") =>
            {
                Some("the API server's certificate is not valid at this time: compare the clocks of both machines")
            }
            ClientError::Unreachable { .. } => Some(
                "is the API server running? its address comes from --server, MINIPOD_SERVER or `minictl config view`",
            ),
            ClientError::Unavailable { .. } | ClientError::Timeout { .. } => Some(
                "try again in a moment, but first check whether a write has happened. If it lasts: `minictl problems`",
            ),
            ClientError::Budget { .. } => Some(
                "try again when more of its pods are ready: `minictl get pdb`; `minictl delete pod` asks no budget",
            ),
            ClientError::Conflict { .. } => Some("somebody else changed it meanwhile: read it again and retry"),
            ClientError::Expired { .. } => Some("start again with a fresh list"),
            ClientError::Server { code: Code::Unimplemented, .. } => {
                Some("use the minictl of the cluster's release: `minictl version` shows both")
            }
            _ => None,
        }
    }
}

/// Whether the client never sent the request. If so, retrying on another server cannot execute it twice.
pub(crate) fn never_sent(status: &Status) -> bool {
    sources(status).any(|error| error.is::<ConnectError>())
}

/// Whether the peer speaks something other than HTTP/2, such as HTTP/1 or SSH. Its first bytes, read as an HTTP/2 frame
/// header, announce a frame that is far too long.
pub(crate) fn is_protocol_mismatch(status: &Status) -> bool {
    sources(status).any(|error| error.to_string().contains("frame with invalid size"))
}

/// The OS error behind a failed connection: the last error in the chain of causes.
pub(crate) fn reason(status: &Status) -> String {
    sources(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Whether the error comes from a failed connection, and not from a server response.
pub(crate) fn connection_broke(status: &Status) -> bool {
    sources(status).any(|error| error.is::<tonic::transport::Error>())
}

fn sources(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |error: &&(dyn Error + 'static)| Error::source(*error))
}

/// Formats the chain of causes, without repetitions.
fn causes(status: &Status) -> String {
    let mut words: Vec<String> = sources(status).map(ToString::to_string).collect();
    words.dedup();
    words.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_response_gives_a_clear_error() {
        let said = |status| ClientError::of_stream(Operation::new("read", "a log"), &status).to_string();
        let broken = said(Status::from_error(std::io::Error::other("h2 protocol error").into()));
        assert!(broken.contains("the API server has stopped") && !broken.contains("h2"), "{broken}");
        assert!(said(Status::unavailable("the node is gone")).contains("the node is gone"));
    }

    #[test]
    fn a_peer_with_another_protocol_is_reported_as_not_an_api_server() {
        let of = |cause: &str| Status::from_error(std::io::Error::other(cause.to_owned()).into());
        assert!(is_protocol_mismatch(&of("connection error detected: frame with invalid size")));
        assert!(!is_protocol_mismatch(&of("connection reset by peer")));
        assert!(!is_protocol_mismatch(&Status::internal("frame with invalid size")));
    }
}
