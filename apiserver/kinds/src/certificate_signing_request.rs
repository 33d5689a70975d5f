//! The write rules (strategy) for CertificateSigningRequests. An approver trusts the user in the spec, so the server
//! writes it.

use minipod_kube_schema::{RuleError, elements, text};
use minipod_proto::{base64, problem::Problem};
use serde_json::{Value as Json, json};
use x509_parser::{certification_request::X509CertificationRequest, pem::Pem, prelude::FromDer};

use crate::{
    KindProperties, ObjectDraft, Subresource, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

pub struct CertificateRequestStrategy;

impl Strategy for CertificateRequestStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties =
        KindProperties { subresources: &[Subresource::Approval], ..KindProperties::DEFAULT };

    fn prepare_create(&self, request: &mut ObjectDraft, context: &WriteContext) {
        let user = context.client.cloned().unwrap_or_default();
        request.edit_content(|content| {
            if let Some(spec) = content["spec"].as_object_mut() {
                spec.insert("username".into(), json!(user.name));
                spec.insert("uid".into(), json!(user.uid));
                spec.insert("groups".into(), json!(user.groups));
                spec.insert("extra".into(), json!(user.extra));
            }
        });
    }

    /// As in Kubernetes, an update of the spec has no effect.
    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, _: &WriteContext) {
        new.copy_content(old);
    }

    /// Separates the permissions to approve and to sign: the `approval` subresource writes only the conditions, and
    /// `status` cannot approve or deny. Also timestamps new conditions.
    fn prepare_subresource(
        &self,
        write: SubresourceWrite<ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), RuleError> {
        let stored = &write.old.content()["status"];
        let mut status = new.content()["status"].clone();
        let Some(fields) = status.as_object_mut() else { return Ok(()) };
        let conditions = fields.get("conditions").unwrap_or(&Json::Null);
        if write.subresource == Subresource::Approval {
            fields.insert("certificate".into(), stored["certificate"].clone());
        } else if !decisions(conditions).eq(decisions(&stored["conditions"])) {
            fields.insert("conditions".into(), stored["conditions"].clone());
        }

        let conditions = fields.get_mut("conditions").and_then(Json::as_array_mut);
        for condition in conditions.into_iter().flatten().filter_map(Json::as_object_mut) {
            for time in ["lastUpdateTime", "lastTransitionTime"] {
                condition.entry(time).or_insert_with(|| write.now.to_string().into());
            }
        }

        new.set_status(status);
        Ok(())
    }

    /// The signer checks the signature, because only the signer knows which kinds of keys it accepts.
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let request = &new.content()["spec"]["request"];
        if old.is_some() || is_request(&base64::decode(text(request)).unwrap_or_default()) {
            return Vec::new();
        }
        let rule = "PEM block type must be CERTIFICATE REQUEST: want the output of `openssl req -new`, in base64";
        vec![Problem::invalid("spec.request", request, rule)]
    }
}

fn decisions(conditions: &Json) -> impl Iterator<Item = (&str, &str)> {
    let all = elements(conditions).iter().map(|condition| (text(&condition["type"]), text(&condition["status"])));
    all.filter(|(name, _)| matches!(*name, "Approved" | "Denied"))
}

fn is_request(pem: &[u8]) -> bool {
    Pem::iter_from_buffer(pem).next().and_then(Result::ok).is_some_and(|block| {
        block.label == "CERTIFICATE REQUEST" && X509CertificationRequest::from_der(&block.contents).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, v1::Object};

    use super::*;

    #[test]
    fn an_approver_does_not_sign_and_a_signer_does_not_approve() {
        let request = |status: Json| {
            let json = json!({"kind": "CertificateSigningRequest", "status": status});
            ObjectDraft::from(Object::from_json(Kind::CertificateSigningRequest, json).expect("an object"))
        };
        for (subresource, approves) in [(Subresource::Approval, true), (Subresource::Status, false)] {
            let mut new =
                request(json!({"certificate": "YQ==", "conditions": [{"type": "Approved", "status": "True"}]}));
            let old = request(json!({}));
            let sent = new.clone();
            let write = SubresourceWrite { subresource, old: &old, sent: &sent, now: Default::default() };
            CertificateRequestStrategy.prepare_subresource(write, &mut new).expect("prepared");

            let status = &new.content()["status"];
            assert_eq!(status["conditions"][0]["lastUpdateTime"].is_string(), approves, "{status}");
            assert_eq!(status["conditions"].is_null(), !approves, "{status}");
            assert_eq!(status["certificate"].is_null(), approves, "{status}");
        }
    }
}
