//! The `certificate` step of `minictl why`: which certificate a client gets, and whether the client can accept it. A
//! *site* is a virtual host in the ingress proxy's routing table, and a *note* is a diagnostic recorded with that
//! table.

use minipod_proto::{Kind, v1::Time};
use minipod_routing::{
    certificate_names::{PROBLEM_ANNOTATION, STATE_ANNOTATION},
    gateway_api::Listener,
    table::{Row, Site},
};

use super::inputs::{ExplanationInputs, StepResult, Steps, listed};
use crate::{
    key_pair::LeafCertificate,
    note::{Note, Stage},
    objects::cluster_secret,
};

/// A user gets a warning when their own certificate expires within this time, in seconds.
const SOON_S: i64 = 7 * 24 * 3_600;

/// Adds the step for a client that requests `host` from `site`. A certificate that clients reject gets the result
/// `worst`.
pub(super) fn check(
    facts: &ExplanationInputs,
    site: &Site,
    host: &str,
    notes: &[&Note],
    worst: StepResult,
    steps: &mut Steps,
) {
    let of_wildcard = site.host.split_once('.').map(|(_, parent)| cluster_secret(&format!("*.{parent}")));
    let of_wildcard = of_wildcard.filter(|key| Some(key) == site.certificate.as_ref());
    let of_cluster = of_wildcard.unwrap_or_else(|| cluster_secret(&site.host));
    let is_of_cluster = site.certificate.as_ref().is_none_or(|name| *name == of_cluster);
    let leaf = site.certificate.as_ref().and_then(|name| leaf_of(facts, name));
    let subject = match &site.certificate {
        Some(name) if !is_of_cluster => format!("the certificate of the Secret {name}"),
        Some(_) => "the certificate from the cluster".to_owned(),
        None => "the certificate".to_owned(),
    };

    let (verdict, text) = match leaf {
        Some(leaf) => evaluate(&leaf, host, facts.now, is_of_cluster),
        None if default_leaf(facts)
            .is_some_and(|leaf| evaluate(&leaf, host, facts.now, true).0 == StepResult::Passes) =>
        {
            (StepResult::Passes, "is the default one, which is valid for this host".into())
        }
        None if site.host.is_empty() => {
            (StepResult::Fails, "is the default one, because no rule names the host".into())
        }
        None if site.host.starts_with('*') => {
            let advice = "A wildcard needs a Secret of your own in spec.tls, or the setting default-certificate";
            (StepResult::Fails, format!("is the default one. {advice}"))
        }
        None => (StepResult::Fails, "is not there yet, so clients get the default one and refuse it".into()),
    };
    steps.add(
        "certificate",
        if verdict == StepResult::Fails { worst } else { verdict },
        format!("{host}: {subject} {text}"),
    );

    if let Some(secret) = facts.view.get(Kind::Secret, &of_cluster).filter(|_| is_of_cluster && !site.host.is_empty()) {
        let annotations = &secret.meta().annotations;
        // The state of a good certificate would only repeat the step.
        let state = annotations.get(STATE_ANNOTATION).filter(|_| verdict != StepResult::Passes);
        for text in state.into_iter().chain(annotations.get(PROBLEM_ANNOTATION)) {
            steps.warning("certificate", text.as_str());
        }
    }

    steps.notes(notes, Stage::Certificate, worst);
}

fn default_leaf(facts: &ExplanationInputs) -> Option<LeafCertificate> {
    match facts.row("settings")? {
        Row::Settings(settings) => leaf_of(facts, settings.default_certificate.as_ref()?),
        _ => None,
    }
}

fn leaf_of(facts: &ExplanationInputs, name: &str) -> Option<LeafCertificate> {
    match facts.row(&format!("certificate/{name}"))? {
        Row::Certificate(certificate) => LeafCertificate::from_pem(certificate.chain.as_bytes()),
        _ => None,
    }
}

/// As [`check`], for a Gateway's listener. `shared` is the host's site on the nodes' ports 80 and 443.
pub(super) fn check_listener(
    facts: &ExplanationInputs,
    listener: &Listener,
    shared: Option<&Site>,
    host: &str,
    steps: &mut Steps,
) {
    let own =
        listener.certificates.iter().min_by_key(|name| leaf_of(facts, name).is_none_or(|leaf| !leaf.covers(host)));
    let site = own.map(|name| Site { host: host.to_owned(), certificate: Some(name.clone()), ..Site::default() });
    match site.as_ref().or(shared) {
        Some(site) => check(facts, site, host, &[], StepResult::Fails, steps),
        None => {
            steps.wrong("certificate", "the listener has no usable certificate, so the gateway closes the connection")
        }
    }
}

/// The result, and the rest of a sentence whose subject is the certificate.
fn evaluate(leaf: &LeafCertificate, host: &str, now: Time, is_renewed: bool) -> (StepResult, String) {
    let [not_before, not_after] = [leaf.not_before_s, leaf.not_after_s].map(|seconds| Time::from_unix(seconds, 0));
    if leaf.hosts.is_empty() {
        (StepResult::Fails, "has no subjectAltName with a host".to_owned())
    } else if !leaf.covers(host) {
        (StepResult::Fails, format!("is only for {}", listed(&leaf.hosts)))
    } else if not_after.seconds < now.seconds {
        (StepResult::Fails, format!("has expired at {not_after}"))
    } else if not_before.seconds > now.seconds {
        (StepResult::Fails, format!("is not valid before {not_before}"))
    } else if leaf.is_self_signed {
        (StepResult::Warning, format!("is self-signed, so browsers warn. It is valid until {not_after}"))
    } else if !is_renewed && not_after.seconds < now.seconds + SOON_S {
        (StepResult::Warning, format!("expires soon, at {not_after}"))
    } else {
        (StepResult::Passes, format!("is valid until {not_after}, and signed by {}", leaf.issuer))
    }
}
