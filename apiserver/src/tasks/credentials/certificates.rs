//! Signs approved CertificateSigningRequests, or sets their `Failed` condition. `chain` is the API server's write
//! pipeline (admission, validation and storage), not a certificate chain.

use std::time::Duration;

use minipod_api_types::{CLIENT_SIGNER, CertificateSigningRequest, CertificateSigningRequestSpec, ParsedContent};
use minipod_apiserver_kinds::{Subresource, set_status};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    request::{Operation, WriteRequest},
};
use minipod_decisions::Conditions;
use minipod_identity::{
    authority::{CertificateAuthority, YEAR},
    user_certificate::UserRequest,
};
use minipod_proto::{Kind, base64, v1::Object};

const CLIENT_USE: &str = "client auth";
const OTHER_USES: [&str; 2] = ["digital signature", "key encipherment"];
/// The minimum certificate lifetime. A stored request may ask for less.
const MIN_LIFETIME_S: i64 = 600;

pub(super) async fn serve(chain: &WriteChain, ca: &CertificateAuthority, stored: &Object) -> Result<(), ApiError> {
    let request = ParsedContent::<CertificateSigningRequest>::of(stored);
    if !request.awaits_built_in_signer() {
        return Ok(());
    }

    let spec = &request.value.spec;
    let mut status = stored.to_json()["status"].take();
    match check(spec) {
        Ok(checked) => {
            let wanted_s = spec.expiration_seconds.map(|seconds| seconds.max(MIN_LIFETIME_S).unsigned_abs());
            let pem = checked.sign(ca, wanted_s.map_or(YEAR, Duration::from_secs), minipod_clock::now());
            let pem = pem.map_err(|error| ApiError::Unavailable(error.to_string()))?;
            status["certificate"] = base64::encode(pem.as_bytes()).into();
        }
        Err(why) => {
            let mut conditions = Conditions::of(&status, chain.registry.now(), Some("lastUpdateTime"));
            conditions.set("Failed", "True", "SignerValidationFailure", &why);
            status["conditions"] = conditions.into_json();
        }
    }

    let mut answered = stored.clone();
    if let Some(document) = answered.as_document_mut() {
        set_status(document, status);
    }

    let write = WriteRequest::by_server(Operation::Update, Kind::CertificateSigningRequest);
    chain.update(&write.with_subresource(Subresource::Status), &stored.key(), &|_| Ok(answered.clone())).await.map(drop)
}

/// The request to sign, or the reason why minipod does not sign it.
fn check(spec: &CertificateSigningRequestSpec) -> Result<UserRequest, String> {
    let CertificateSigningRequestSpec { signer_name, usages, .. } = spec;
    if signer_name != CLIENT_SIGNER {
        return Err(format!(
            "spec.signerName: found {signer_name:?}: want {CLIENT_SIGNER:?}; nodes get their certificates with a join \
             token"
        ));
    }

    if let Some(usage) = usages.iter().find(|usage| *usage != CLIENT_USE && !OTHER_USES.contains(&usage.as_str())) {
        return Err(format!(
            "invalid usage for client certificate: {usage}: want only {CLIENT_USE:?} and {OTHER_USES:?}"
        ));
    }

    if !usages.iter().any(|usage| usage == CLIENT_USE) {
        return Err(format!("missing required usage for client certificate: want {CLIENT_USE:?} in spec.usages"));
    }

    UserRequest::parse(&base64::decode(spec.request()).unwrap_or_default())
        .map_err(|why| format!("spec.request: {why}"))
}
