//! The error type of volume and backup jobs, which also determines whether they are retried.

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    annotation_record::RecordError,
    error_reason::{self, ErrorReason},
};
use tonic::{Code, Status};

/// Why a job attempt failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobError {
    /// Whether the job is retried.
    pub kind: JobErrorKind,
    /// The reason for programs, if one of them handles this error specially.
    pub reason: Option<ErrorReason>,
    message: String,
}

/// Whether a failed job is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobErrorKind {
    /// Something is unavailable or busy. The job is retried indefinitely.
    Wait,
    /// A failure that may be transient. The job is retried a few times.
    Retry,
    /// A permanent failure that needs user action.
    Fail,
}

/// The result of an attempt.
pub type JobResult<T> = Result<T, JobError>;

impl JobError {
    /// An error of the kind [`JobErrorKind::Wait`].
    #[must_use]
    pub fn wait(message: String) -> JobError {
        JobError { kind: JobErrorKind::Wait, reason: None, message }
    }

    /// An error of the kind [`JobErrorKind::Retry`].
    #[must_use]
    pub fn retry(message: String) -> JobError {
        JobError { kind: JobErrorKind::Retry, reason: None, message }
    }

    /// An error of the kind [`JobErrorKind::Fail`].
    #[must_use]
    pub fn fail(message: String) -> JobError {
        JobError { kind: JobErrorKind::Fail, reason: None, message }
    }

    /// The message for users.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Sets the reason, unless the error has a more specific one already.
    #[must_use]
    pub fn with_reason(mut self, reason: ErrorReason) -> JobError {
        self.reason.get_or_insert(reason);
        self
    }

    /// Turns a permanent failure into a retryable one with the same message.
    pub(crate) fn into_retryable(self) -> JobError {
        if self.kind == JobErrorKind::Fail { JobError { kind: JobErrorKind::Retry, ..self } } else { self }
    }

    /// Prefixes the message with `subject`.
    #[must_use]
    pub fn context(self, subject: &str) -> JobError {
        JobError { message: format!("{subject}: {}", self.message), ..self }
    }
}

impl From<Status> for JobError {
    fn from(status: Status) -> JobError {
        let reason = ErrorReason::of(&status);
        let kind = match status.code() {
            // A full disk has the same code.
            Code::ResourceExhausted if reason == Some(ErrorReason::TooManyStreams) => JobErrorKind::Wait,
            Code::Unavailable | Code::Cancelled | Code::Aborted | Code::DeadlineExceeded => JobErrorKind::Wait,
            Code::Internal | Code::Unknown => JobErrorKind::Retry,
            _ => JobErrorKind::Fail,
        };

        JobError { kind, reason, message: status.message().to_owned() }
    }
}

impl From<ApiError> for JobError {
    fn from(error: ApiError) -> JobError {
        match error {
            ApiError::Relayed(status) => JobError::from(*status),
            ApiError::Invalid(_)
            | ApiError::Forbidden(_)
            | ApiError::ForbiddenBecause { .. }
            | ApiError::Refused { code: 403, .. }
            | ApiError::Denied(_)
            | ApiError::NotFound { .. } => JobError::fail(error.to_string()),
            _ => JobError::wait(error.to_string()),
        }
    }
}

impl From<RecordError> for JobError {
    fn from(error: RecordError) -> JobError {
        JobError::fail(error.to_string())
    }
}

impl From<minipod_backup::Error> for JobError {
    fn from(error: minipod_backup::Error) -> JobError {
        let reason = error.is_wrong_password().then_some(ErrorReason::BackupPasswordInvalid);
        JobError { reason, ..JobError::retry(error.to_string()) }
    }
}

impl From<JobError> for Status {
    fn from(error: JobError) -> Status {
        let status = match error.kind {
            JobErrorKind::Wait => Status::unavailable(error.message),
            JobErrorKind::Retry | JobErrorKind::Fail => Status::failed_precondition(error.message),
        };

        error_reason::with_reason(status, error.reason)
    }
}

/// Formats a size in MiB for a message, rounded up.
pub fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_node_is_told_from_a_full_disk() {
        for (status, expected) in [
            (ErrorReason::TooManyStreams.attach(Status::resource_exhausted("any words")), JobErrorKind::Wait),
            (Status::resource_exhausted("no space left on device"), JobErrorKind::Fail),
        ] {
            assert_eq!(JobError::from(status).kind, expected);
        }
    }

    #[test]
    fn an_exceeded_pause_keeps_its_reason_under_a_context() {
        let status = ErrorReason::PauseExceeded.attach(Status::failed_precondition("any words"));

        assert_eq!(JobError::from(status).context("node a").reason, Some(ErrorReason::PauseExceeded));
    }
}
