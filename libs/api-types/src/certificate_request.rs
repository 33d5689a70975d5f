//! The meaning of the fields of a CertificateSigningRequest.

use crate::{CertificateSigningRequest, ParsedContent};

/// The only signer for which minipod issues certificates.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The other signers that are built into Kubernetes. No other program answers their requests.
const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving"];

impl ParsedContent<CertificateSigningRequest> {
    /// Whether the request is approved for a signer of Kubernetes, and has no answer yet. A request with a value of a
    /// wrong type has no approval.
    #[must_use]
    pub fn awaits_built_in_signer(&self) -> bool {
        let signer = self.value.spec.signer_name.as_str();
        let status = &self.value.status;
        self.type_errors.is_empty()
            && (signer == CLIENT_SIGNER || KUBELET_SIGNERS.contains(&signer))
            && status.certificate.is_empty()
            && status.conditions.iter().any(|condition| condition.r#type == "Approved" && condition.status == "True")
            && !status.conditions.iter().any(|condition| matches!(condition.r#type.as_str(), "Denied" | "Failed"))
    }
}
