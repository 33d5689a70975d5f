//! Why an attempt has not succeeded, and whether another one follows.

use minipod_apiserver_storage::error::ApiError;
use tonic::{Code, Status};

/// A failed attempt, with the reason for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Setback {
    /// Something is away or busy. Attempts go on for any time.
    Wait(String),
    /// Something has failed that may work the next time. A few more attempts follow.
    Retry(String),
    /// Only a user can help.
    Fail(String),
}

/// The result of an attempt.
pub type Attempt<T> = Result<T, Setback>;

impl Setback {
    /// The reason.
    pub fn message(&self) -> &str {
        let (Setback::Wait(message) | Setback::Retry(message) | Setback::Fail(message)) = self;
        message
    }

    /// The same reason, as one that another attempt may get past.
    pub(crate) fn passing(self) -> Setback {
        if let Setback::Fail(message) = self { Setback::Retry(message) } else { self }
    }

    /// Puts the subject before the reason.
    #[must_use]
    pub fn about(mut self, subject: &str) -> Setback {
        let (Setback::Wait(message) | Setback::Retry(message) | Setback::Fail(message)) = &mut self;
        *message = format!("{subject}: {message}");
        self
    }
}

impl From<Status> for Setback {
    fn from(status: Status) -> Setback {
        let message = status.message().to_owned();
        match status.code() {
            Code::Unavailable | Code::Cancelled | Code::Aborted | Code::DeadlineExceeded => Setback::Wait(message),
            Code::Internal | Code::Unknown => Setback::Retry(message),
            _ => Setback::Fail(message),
        }
    }
}

impl From<ApiError> for Setback {
    fn from(error: ApiError) -> Setback {
        match error {
            ApiError::Relayed(status) => Setback::from(*status),
            ApiError::Invalid(_) | ApiError::Forbidden(_) | ApiError::Denied(_) | ApiError::NotFound { .. } => {
                Setback::Fail(error.to_string())
            }
            _ => Setback::Wait(error.to_string()),
        }
    }
}

impl From<minipod_backup::Error> for Setback {
    fn from(error: minipod_backup::Error) -> Setback {
        Setback::Retry(error.to_string())
    }
}

impl From<Setback> for Status {
    fn from(setback: Setback) -> Status {
        match setback {
            Setback::Wait(message) => Status::unavailable(message),
            Setback::Retry(message) | Setback::Fail(message) => Status::failed_precondition(message),
        }
    }
}

/// An amount of data in a message, rounded up.
pub fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}
