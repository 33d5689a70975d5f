//! Accessors that interpret the fields of a CertificateSigningRequest.

use crate::{CertificateSigningRequest, ParsedContent};

/// The only signer for which minipod issues certificates.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The other signers that are built into Kubernetes. No external signer handles their requests.
const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving"];

impl ParsedContent<CertificateSigningRequest> {
    /// Whether the request is approved for a built-in Kubernetes signer and has not been handled yet. A request with a
    /// type error counts as not approved.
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
