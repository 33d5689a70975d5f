//! The fields of a CertificateSigningRequest that approvers and signers decide by.

use minipod_proto::v1::Object;
use serde::Deserialize;

/// The only signer for which minipod issues certificates.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The other signers that are built into Kubernetes. No other program answers their requests.
const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving"];

/// A CertificateSigningRequest.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CertificateRequest {
    /// The certificate that the author wants.
    pub spec: Spec,
    status: Status,
}

/// The spec of a [`CertificateRequest`].
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// The request in PEM, and that in base64.
    pub request: String,
    /// A domain and a path, such as [`CLIENT_SIGNER`].
    pub signer_name: String,
    /// The lifetime of the certificate.
    pub expiration_seconds: Option<i64>,
    /// The uses of the key, such as `client auth`.
    pub usages: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    certificate: String,
    conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl CertificateRequest {
    /// Reads an object. One with a value of a wrong type has no signer and no approval.
    #[must_use]
    pub fn of(object: &Object) -> CertificateRequest {
        object.as_document().and_then(|document| document.read().ok()).unwrap_or_default()
    }

    /// Whether the request is approved for a signer of Kubernetes, and has no answer yet.
    #[must_use]
    pub fn awaits_built_in_signer(&self) -> bool {
        let signer = self.spec.signer_name.as_str();
        let conditions = &self.status.conditions;
        (signer == CLIENT_SIGNER || KUBELET_SIGNERS.contains(&signer))
            && self.status.certificate.is_empty()
            && conditions.iter().any(|it| it.r#type == "Approved" && it.status == "True")
            && !conditions.iter().any(|it| it.r#type == "Denied" || it.r#type == "Failed")
    }
}
