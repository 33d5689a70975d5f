//! The strategy of CertificateSigningRequests. An approver trusts the user in the spec, so the server writes it.

use minipod_proto::v1::Document;
use serde_json::json;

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
}
