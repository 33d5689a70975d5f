//! The steps that keep an upgrade from issuing credentials, granting permissions or denying requests.

use minipod_api_types::{CertificateSigningRequest, ParsedContent, QuotaScope, ResourceQuota, quota::custom_count};
use minipod_identity::rbac::policy::impersonation::is_constrained_verb;
use minipod_kube_schema::{elements, text};
use minipod_proto::{accounts::TOKEN_SECRET, v1::object};
use serde_json::Value as Json;

use super::{Draft, ENFORCED, json};

const IMPERSONATION_MARKER: &str = "minipod.dev/constrained-impersonation";
const QUOTA_SCOPE_MARKER: &str = "minipod.dev/enforced-scope";
const CUSTOM_COUNTS_MARKER: &str = "minipod.dev/counts-custom-resources";

/// Nobody has checked that the approver may approve it.
pub(super) fn certificate_request(draft: &mut Draft) {
    let request = ParsedContent::<CertificateSigningRequest>::of(draft.original);
    if !draft.has_annotation(ENFORCED) && request.awaits_built_in_signer() {
        draft.set_aside_object("it needs a new approval. Read its names first");
    }
}

/// The type is immutable, so it stays. A Secret that names no account gets no token, and is not deleted with one.
pub(super) fn token_secret(draft: &mut Draft) {
    let is_token = matches!(&draft.original.kind, Some(object::Kind::Secret(secret)) if secret.r#type == TOKEN_SECRET);
    if is_token && !draft.has_annotation(ENFORCED) {
        draft.set_aside_annotations(
            &["kubernetes.io/service-account.name", "kubernetes.io/service-account.uid"],
            "the Secret gets a token, or is deleted if it has the uid of an account that is gone",
        );
    }
}

pub(super) fn role(draft: &mut Draft) {
    let content = draft.content();
    // An aggregated role has only collected the verbs that were in effect.
    if draft.has_annotation(IMPERSONATION_MARKER) || !content["aggregationRule"].is_null() {
        return;
    }

    let stored = elements(&content["rules"]);
    let rules: Vec<Json> = stored.iter().filter_map(without_impersonation).collect();
    if rules != stored {
        draft.remember("/rules");
        draft.edit_content(|content| content["rules"] = rules.into());
        draft.explain_set_aside("the verbs of constrained impersonation", "the role lets its users act as others");
    }
}

/// `None` if the rule has no other verb.
fn without_impersonation(rule: &Json) -> Option<Json> {
    let mut rule = rule.clone();
    if let Some(Json::Array(verbs)) = rule.get_mut("verbs")
        && !verbs.is_empty()
    {
        verbs.retain(|verb| !is_constrained_verb(text(verb)));
        if verbs.is_empty() {
            return None;
        }
    }
    Some(rule)
}

pub(super) fn admission_policy(draft: &mut Draft) {
    if !draft.has_annotation(ENFORCED) {
        draft.set_aside_object("it may deny requests");
    }
}

pub(super) fn quota(draft: &mut Draft) {
    let spec = ResourceQuota::of(draft.original).spec;
    let selected = spec.scope_selector().match_expressions.iter().map(|rule| &rule.scope_name);
    let has_scope = spec.scopes.iter().chain(selected).any(|scope| *scope == QuotaScope::CrossNamespacePodAffinity);

    if has_scope && !draft.has_annotation(QUOTA_SCOPE_MARKER) {
        draft.set_aside_object("it limits the pods with the scope CrossNamespacePodAffinity");
    } else if !draft.has_annotation(CUSTOM_COUNTS_MARKER) {
        for name in spec.hard.keys().filter(|name| custom_count(name).is_some()) {
            draft.set_aside_field(&json::pointer("/spec/hard", name), "it limits these custom resources");
        }
    }
}
