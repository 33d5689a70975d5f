//! The error of a failed attempt to get a certificate through ACME.

use std::fmt::Display;

use crate::text::printable;

/// The maximum length of a reason. Most of its text comes from the CA.
const REASON_LENGTH: usize = 500;

/// Why an attempt produced no certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeError {
    pub(crate) reason: String,
    /// The CA's `Retry-After` header, in seconds.
    pub(crate) retry_after: i64,
    /// Whether the order may still succeed.
    pub(crate) keeps_order: bool,
}

impl AcmeError {
    /// A failure after which the order cannot succeed.
    pub(crate) fn permanent(reason: impl Display) -> AcmeError {
        AcmeError { reason: printable(&reason.to_string(), REASON_LENGTH), retry_after: 0, keeps_order: false }
    }

    /// A failure after which the next attempt resumes the same order.
    pub fn transient(reason: impl Display) -> AcmeError {
        AcmeError { keeps_order: true, ..AcmeError::permanent(reason) }
    }
}

impl From<rcgen::Error> for AcmeError {
    fn from(error: rcgen::Error) -> AcmeError {
        AcmeError::permanent(format!("minipod cannot make a key or a request for the host: {error}"))
    }
}
