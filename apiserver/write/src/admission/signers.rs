//! Checks the permissions `approve` and `sign` on the signer of a CertificateSigningRequest.

use minipod_api_types::CertificateSigningRequest;
use minipod_apiserver_auth::{AccessControl, permissions::Permission};
use minipod_apiserver_kinds::{ObjectDraft, Subresource};
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::{User, user::MASTERS};

use crate::request::WriteRequest;

/// Refuses a write of the approval or the status without the matching permission.
pub fn admit(
    access: &AccessControl,
    request: &WriteRequest,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    let signer = old.unwrap_or(new).typed::<CertificateSigningRequest>().spec.signer_name;
    let may = |verb| check(access, request.user, verb, &signer);
    if request.subresource == Subresource::Approval {
        may("approve")?;
    } else if request.subresource == Subresource::Status
        && old.is_some_and(|old| old.content()["status"] != new.content()["status"])
    {
        may("sign")?;
    }

    Ok(())
}

/// A role may list the signer, or all signers of its domain as `example.com/*`.
fn check(access: &AccessControl, user: &User, verb: &'static str, signer: &str) -> Result<(), ApiError> {
    if user.is_in(MASTERS) {
        return Ok(());
    }
    let has =
        |name| access.check(user, &[Permission { name, ..Permission::new(verb, "certificates.k8s.io", "signers") }]);
    let domain = signer.split('/').next().unwrap_or_default();
    has(format!("{domain}/*")).or_else(|_| has(signer.to_owned())).map_err(|denied| {
        let advice = denied.message();
        ApiError::Forbidden(format!("user not permitted to {verb} requests with signerName {signer:?}: {advice}"))
    })
}
