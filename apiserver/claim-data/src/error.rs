//! The error type of volume and backup jobs, which also determines whether they are retried.

use minipod_apiserver_storage::error::ApiError;
use tonic::{Code, Status};

/// Why a job attempt failed, with a message for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobError {
    /// Something is unavailable or busy. The job is retried indefinitely.
    Wait(String),
    /// A failure that may be transient. The job is retried a few times.
    Retry(String),
    /// A permanent failure that needs user action.
    Fail(String),
}

/// The result of an attempt.
pub type JobResult<T> = Result<T, JobError>;

impl JobError {
    /// The message for users.
    pub fn message(&self) -> &str {
        let (JobError::Wait(message) | JobError::Retry(message) | JobError::Fail(message)) = self;
        message
    }

    /// Turns a permanent failure into a retryable one with the same message.
    pub(crate) fn into_retryable(self) -> JobError {
        if let JobError::Fail(message) = self { JobError::Retry(message) } else { self }
    }

    /// Prefixes the message with `subject`.
    #[must_use]
    pub fn context(mut self, subject: &str) -> JobError {
        let (JobError::Wait(message) | JobError::Retry(message) | JobError::Fail(message)) = &mut self;
        *message = format!("{subject}: {message}");
        self
    }
}

impl From<Status> for JobError {
    fn from(status: Status) -> JobError {
        let message = status.message().to_owned();
        match status.code() {
            Code::Unavailable | Code::Cancelled | Code::Aborted | Code::DeadlineExceeded => JobError::Wait(message),
            Code::Internal | Code::Unknown => JobError::Retry(message),
            _ => JobError::Fail(message),
        }
    }
}

impl From<ApiError> for JobError {
    fn from(error: ApiError) -> JobError {
        match error {
            ApiError::Relayed(status) => JobError::from(*status),
            ApiError::Invalid(_) | ApiError::Forbidden(_) | ApiError::Denied(_) | ApiError::NotFound { .. } => {
                JobError::Fail(error.to_string())
            }
            _ => JobError::Wait(error.to_string()),
        }
    }
}

impl From<minipod_backup::Error> for JobError {
    fn from(error: minipod_backup::Error) -> JobError {
        JobError::Retry(error.to_string())
    }
}

impl From<JobError> for Status {
    fn from(error: JobError) -> Status {
        match error {
            JobError::Wait(message) => Status::unavailable(message),
            JobError::Retry(message) | JobError::Fail(message) => Status::failed_precondition(message),
        }
    }
}

/// Formats a size in MiB for a message, rounded up.
pub fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}
