//! Reads the response of an admission webhook.

use std::collections::BTreeMap;

use minipod_apiserver_policies::Webhook;
use minipod_apiserver_storage::error::{ApiError, Denial};
use minipod_proto::base64;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::review::without_unset;

/// Kubernetes' `AdmissionResponse`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AdmissionResponse {
    allowed: Option<bool>,
    status: Option<Status>,
    /// A JSON patch, in base64.
    patch: Option<String>,
    patch_type: Option<String>,
    pub warnings: Option<Vec<String>>,
    pub audit_annotations: Option<BTreeMap<String, Json>>,
}

/// `code` and `details` are read as any value, so that a malformed one cannot turn a denial into a failure that is
/// ignored.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    code: Json,
    details: Json,
    message: Option<String>,
    reason: Option<String>,
}

/// Kubernetes' `StatusDetails`. Clients get only the details that have this form, because Go cannot decode others.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Details {
    name: Option<String>,
    group: Option<String>,
    kind: Option<String>,
    uid: Option<String>,
    causes: Option<Vec<BTreeMap<String, Option<String>>>>,
    retry_after_seconds: Option<i32>,
}

/// How a patch in a webhook's response is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Patches {
    Allowed,
    /// A validating webhook that speaks `v1`.
    Refused,
    /// A validating webhook that speaks `v1beta1`.
    Ignored,
}

impl Patches {
    pub fn of(webhook: &Webhook) -> Patches {
        match webhook.review_version {
            _ if webhook.is_mutating => Patches::Allowed,
            "v1beta1" => Patches::Ignored,
            _ => Patches::Refused,
        }
    }
}

impl AdmissionResponse {
    /// The HTTP code of a denial, or 200.
    pub fn code(&self) -> u16 {
        let given = self.status.as_ref().and_then(|status| u16::try_from(status.code.as_u64()?).ok());
        if self.allowed == Some(true) { 200 } else { given.filter(|code| (400..600).contains(code)).unwrap_or(400) }
    }

    /// The operations of the response's patch. A denial has none.
    ///
    /// # Errors
    /// When the patch cannot be read, or the webhook must not send one.
    pub fn operations(&self, patches: Patches) -> Result<Vec<Json>, String> {
        let patch = self.patch.as_deref().unwrap_or_default();
        if patch.is_empty() || patches == Patches::Ignored || self.allowed != Some(true) {
            return Ok(Vec::new());
        }
        if patches == Patches::Refused {
            return Err("validating webhook may not return response.patch: register it as a mutating one".into());
        }
        if let Some(other) = self.patch_type.as_deref().filter(|name| *name != "JSONPatch") {
            return Err(format!("response.patchType: found {other:.60}: want JSONPatch"));
        }

        let patch = base64::decode(patch).ok_or("response.patch is no base64")?;
        let operations: Option<Vec<Json>> =
            serde_json::from_slice(&patch).map_err(|error| format!("response.patch is no JSON patch: {error}"))?;
        Ok(operations.unwrap_or_default())
    }

    /// The error for the client, unless the webhook allows the request.
    pub fn denial(self, webhook: &str) -> Option<ApiError> {
        if self.allowed == Some(true) {
            return None;
        }

        let code = self.code();
        let Status { details, message, reason, .. } = self.status.unwrap_or_default();
        let reason = format!("{:.2000}", reason.unwrap_or_default());
        let ending = match message.as_deref().unwrap_or_default() {
            "" if reason.is_empty() => " without explanation".to_owned(),
            "" => format!(": {reason}"),
            message => format!(": {message:.20000}"),
        };

        let details = Details::deserialize(details).map(|details| without_unset(json!(details)).to_string());
        Some(ApiError::Denied(Box::new(Denial {
            code,
            reason,
            message: format!("admission webhook {webhook:?} denied the request{ending}"),
            details_json: details.unwrap_or_default(),
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_keeps_the_code_the_reason_and_the_details() {
        let details = json!({"name": "a", "causes": [{"field": "b"}]});
        for (status, want) in [
            (json!(null), json!([400, "", " without explanation", ""])),
            (json!({"code": 200, "reason": "Late"}), json!([400, "Late", ": Late", ""])),
            (json!({"code": "a", "message": "no", "details": {"name": 1}}), json!([400, "", ": no", ""])),
            (
                json!({"code": 422, "reason": "Invalid", "message": "no", "details": details}),
                json!([422, "Invalid", ": no", details.to_string()]),
            ),
        ] {
            let response = AdmissionResponse::deserialize(json!({"status": status})).expect("a response");
            let Some(ApiError::Denied(denial)) = response.denial("w") else { panic!("{status} is no denial") };
            let ending = denial.message.strip_prefix("admission webhook \"w\" denied the request");
            assert_eq!(json!([denial.code, denial.reason, ending, denial.details_json]), want);
        }
    }

    #[test]
    fn only_a_mutating_webhook_sends_a_patch() {
        for (patch, patch_type, patches, want) in [
            ("[{}]", "JSONPatch", Patches::Allowed, Some(1)),
            ("null", "JSONPatch", Patches::Allowed, Some(0)),
            ("", "JSONPatch", Patches::Refused, Some(0)),
            ("[{}]", "JSONPatch", Patches::Ignored, Some(0)),
            ("[{}]", "JSONPatch", Patches::Refused, None),
            ("[{}]", "Merge", Patches::Allowed, None),
            ("{}", "JSONPatch", Patches::Allowed, None),
        ] {
            let response = json!({"allowed": true, "patch": base64::encode(patch.as_bytes()), "patchType": patch_type});
            let operations = AdmissionResponse::deserialize(response).expect("a response").operations(patches);
            assert_eq!(operations.ok().map(|all| all.len()), want, "{patch} {patch_type}");
        }
    }
}
