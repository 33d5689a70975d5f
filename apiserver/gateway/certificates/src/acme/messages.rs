//! The parts of ACME's messages (RFC 8555, section 7.1, and RFC 9773) that the client needs.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize, de::IgnoredAny};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Directory {
    pub new_nonce: String,
    pub new_account: String,
    pub new_order: String,
    pub renewal_info: Option<String>,
    pub meta: Option<Meta>,
}

#[derive(Deserialize)]
pub(super) struct Meta {
    pub profiles: Option<BTreeMap<String, IgnoredAny>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewAccount<'a> {
    pub terms_of_service_agreed: bool,
    pub contact: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_account_binding: Option<serde_json::Value>,
}

#[derive(Serialize)]
pub(super) struct NewOrder<'a> {
    pub identifiers: serde_json::Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RenewalInfo {
    pub suggested_window: SuggestedWindow,
}

#[derive(Deserialize)]
pub(super) struct SuggestedWindow {
    pub start: String,
    pub end: String,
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
    pub challenges: Vec<OfferedChallenge>,
}

/// A challenge that the CA offers.
#[derive(Deserialize)]
pub(super) struct OfferedChallenge {
    pub r#type: String,
    pub url: String,
    pub status: Status,
    #[serde(default)]
    pub token: String,
    pub error: Option<Problem>,
}

/// An error from the CA (a problem document).
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Problem {
    r#type: String,
    detail: String,
}

impl Problem {
    /// The type without its URN prefix, such as `badNonce`.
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
