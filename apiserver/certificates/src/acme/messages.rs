//! The parts of a CA's answers (RFC 8555, section 7.1) that the client reads.

use std::fmt;

use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Directory {
    pub new_nonce: String,
    pub new_account: String,
    pub new_order: String,
}

#[derive(Deserialize)]
pub(super) struct Account {
    #[serde(default)]
    pub contact: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Status {
    Pending,
    Processing,
    Ready,
    Valid,
    /// Also expired, revoked and deactivated.
    #[serde(other)]
    Invalid,
}

#[derive(Deserialize)]
pub(super) struct OrderState {
    pub status: Status,
    #[serde(default)]
    pub authorizations: Vec<String>,
    #[serde(default)]
    pub finalize: String,
    pub certificate: Option<String>,
    pub error: Option<Problem>,
}

#[derive(Deserialize)]
pub(super) struct Authorization {
    pub status: Status,
    #[serde(default)]
    pub challenges: Vec<Offer>,
}

/// A challenge that the CA offers.
#[derive(Deserialize)]
pub(super) struct Offer {
    pub r#type: String,
    pub url: String,
    pub status: Status,
    #[serde(default)]
    pub token: String,
    pub error: Option<Problem>,
}

/// An error of the CA.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Problem {
    r#type: String,
    detail: String,
}

impl Problem {
    /// The type without its usual start, such as `badNonce`.
    pub fn kind(&self) -> &str {
        self.r#type.trim_start_matches("urn:ietf:params:acme:error:")
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind() {
            "" if self.detail.is_empty() => f.write_str("it names no reason"),
            "" => f.write_str(&self.detail),
            kind => write!(f, "{} ({kind})", self.detail),
        }
    }
}
