//! The strategy of CertificateSigningRequests. An approver trusts the user in the spec, so the server writes it.

use minipod_kube_schema::text;
use minipod_proto::{base64, problem::Problem, v1::Document};
use serde_json::json;
use x509_parser::{certification_request::X509CertificationRequest, pem::Pem, prelude::FromDer};

use crate::{WriteContext, document, strategy::Strategy};

pub struct CertificateRequestStrategy;

impl Strategy for CertificateRequestStrategy {
    type Resource = Document;

    fn prepare_create(&self, request: &mut Document, context: &WriteContext) {
        let user = context.client.cloned().unwrap_or_default();
        document::edit_content(request, |content| {
            if let Some(spec) = content["spec"].as_object_mut() {
                spec.insert("username".into(), json!(user.name));
                spec.insert("uid".into(), json!(user.uid));
                spec.insert("groups".into(), json!(user.groups));
                spec.insert("extra".into(), json!(user.extra));
            }
        });
    }

    /// As in Kubernetes, an update of the spec has no effect.
    fn prepare_update(&self, old: &Document, new: &mut Document, _: &WriteContext) {
        new.content.clone_from(&old.content);
    }

    /// The signer checks the signature, because only the signer knows which kinds of keys it accepts.
    fn validate(&self, old: Option<&Document>, new: &Document) -> Vec<Problem> {
        let request = document::field(new, "spec")["request"].take();
        if old.is_some() || is_request(&base64::decode(text(&request)).unwrap_or_default()) {
            return Vec::new();
        }
        let rule = "PEM block type must be CERTIFICATE REQUEST: want the output of `openssl req -new`, in base64";
        vec![Problem::invalid("spec.request", request, rule)]
    }
}

fn is_request(pem: &[u8]) -> bool {
    Pem::iter_from_buffer(pem).next().and_then(Result::ok).is_some_and(|block| {
        block.label == "CERTIFICATE REQUEST" && X509CertificationRequest::from_der(&block.contents).is_ok()
    })
}
