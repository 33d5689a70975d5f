//! Problem rules for expiring certificates. One that the cluster renews is reported only once its renewal is overdue. A
//! `Site` is a host that the built-in ingress proxy serves, and a node's `login` is its client certificate.
//!
//! The rules read the cluster's cached objects from `evaluation.view`, and other inputs from `evaluation.facts`.

use std::collections::BTreeMap;

use minipod_proto::{
    Kind, Resource,
    v1::{Node, Time},
};

use super::{CertificateFacts, CertificateRole, CertificateValidity, DAY_S, OngoingFailure, report, report_unless};
use crate::{
    Problem, ProblemId, ProblemKind, ProblemObject, Severity, evaluation::Evaluation, nodes::is_lost, problem::minictl,
};

/// The advance notice for a certificate that a user renews. Tools such as cert-manager renew after two thirds of its
/// lifetime, so the notice is never longer than a quarter of the lifetime.
const USERS_NOTICE_S: i64 = 14 * DAY_S;
/// Replacing the CA requires a new cluster, so the notice is long.
const CA_NOTICE_S: i64 = 90 * DAY_S;

pub(super) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    let facts = &evaluation.facts.data;
    // An Ingress can have several hosts. The worst and oldest state represents all of them.
    let mut found: BTreeMap<ProblemId, Vec<(Time, Problem)>> = BTreeMap::new();
    for certificate in &facts.certificates {
        if let Some((since, problem)) = evaluate(evaluation, certificate) {
            found.entry(problem.id.clone()).or_default().push((since, problem));
        }
    }

    for states in found.into_values() {
        let count = u32::try_from(states.len()).unwrap_or(u32::MAX);
        if let Some((since, problem)) =
            states.into_iter().min_by_key(|(since, problem)| (problem.severity, since.seconds))
        {
            report(evaluation, Some(since), Problem { count, ..problem });
        }
    }

    for server in &facts.servers {
        if let Some(OngoingFailure { since, reason }) = &server.renewal_failure {
            let object = ProblemObject::of_cluster("APIServer", &server.address);
            let command = "journalctl -u minipod-apiserver".to_owned();
            evaluation.report(Some(*since), Problem::new(ProblemKind::CertificateNotIssued, object, reason, command));
        }
    }

    for node in nodes {
        let Some(warnings) = &node.status().warnings else { continue };
        let Some(end) = warnings.login_end else { continue };
        let cause = format!("the agent has not renewed the node's client certificate, which is valid until {end}");
        let object = ProblemObject::of(Kind::Node, node.meta());
        let command = "journalctl -u minipod-nodeagent".to_owned();

        // A node agent with a wrong clock misjudges the expiry of its client certificate. Agents report a 30-day
        // certificate when 7.5 days are left.
        let is_symptom_of_other_problem = warnings.clock.is_some() || is_lost(evaluation.view, node.name());
        let since = end.plus_seconds(-15 * DAY_S / 2);
        report_unless(
            evaluation,
            is_symptom_of_other_problem,
            Some(since),
            Problem::new(ProblemKind::CertificateExpiring, object, &cause, command),
        );
    }
}

/// The certificate's problem, and its start.
fn evaluate(evaluation: &mut Evaluation, certificate: &CertificateFacts) -> Option<(Time, Problem)> {
    let CertificateFacts { role, validity, failure } = certificate;
    let (object, command) = object_and_command(evaluation, role);
    let subject = subject(role);
    let Some(validity) = validity.filter(|validity| !validity.is_self_signed || failure.is_none()) else {
        let OngoingFailure { since, reason } = failure.as_ref()?;
        let cause = format!("the cluster cannot get {subject}: {reason}");
        return Some((*since, Problem::new(ProblemKind::CertificateNotIssued, object, &cause, command)));
    };

    let since = Time::from_unix(validity.end_s.saturating_sub(notice_s(certificate, validity)), 0);
    if !evaluation.is_due_or_requeue(since) {
        return None;
    }

    let end = Time::from_unix(validity.end_s, 0);
    let (severity, verb) = if evaluation.is_due_or_requeue(end) {
        (Severity::Critical, "has expired")
    } else {
        (Severity::Warning, "expires")
    };
    let advice = match (role, failure) {
        (_, Some(failure)) => format!(", and its renewal fails: {}", failure.reason),
        (CertificateRole::OfSite { .. }, None) => ", and the cluster has not renewed it".to_owned(),
        (CertificateRole::ClusterCa, None) => "; minipod cannot replace a CA, so move to a new cluster".to_owned(),
        (CertificateRole::StorePeer(_), None) => "; make new certificates for the members".to_owned(),
        (CertificateRole::OfUser(_), None) => "; put a new one into that Secret".to_owned(),
    };
    let cause = format!("{subject} {verb} at {end}{advice}");
    Some((since, Problem { severity, ..Problem::new(ProblemKind::CertificateExpiring, object, &cause, command) }))
}

/// How many seconds before its expiry a certificate becomes a problem.
fn notice_s(certificate: &CertificateFacts, validity: CertificateValidity) -> i64 {
    let lifetime_s = validity.end_s.saturating_sub(validity.start_s);
    match certificate.role {
        // The renewal begins with a third of the lifetime left, so a short outage of the CA is no problem.
        CertificateRole::OfSite { .. } if certificate.failure.is_some() => lifetime_s / 4,
        // A CA may advise a renewal as late as a tenth of the lifetime before expiry.
        CertificateRole::OfSite { .. } => lifetime_s / 12,
        CertificateRole::ClusterCa => CA_NOTICE_S.min(lifetime_s / 4),
        CertificateRole::StorePeer(_) | CertificateRole::OfUser(_) => USERS_NOTICE_S.min(lifetime_s / 4),
    }
}

fn subject(role: &CertificateRole) -> String {
    match role {
        CertificateRole::ClusterCa => "the certificate of the cluster's CA".to_owned(),
        CertificateRole::StorePeer(file) => format!("the certificate for the datastore's members in {file}"),
        CertificateRole::OfUser(secret) => format!("the gateway's certificate in the Secret {secret}"),
        CertificateRole::OfSite { host, .. } if host.is_empty() => "the gateway's default certificate".to_owned(),
        CertificateRole::OfSite { host, .. } => format!("the certificate for {host}"),
    }
}

fn object_and_command(evaluation: &Evaluation, role: &CertificateRole) -> (ProblemObject, String) {
    let named = |kind: Kind, key: &str| {
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        // The key of a Gateway or a route also has its kind.
        let (kind, name) = name.split_once('/').unwrap_or((kind.name(), name));
        ProblemObject { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    };
    let (object, verb) = match role {
        CertificateRole::ClusterCa => {
            return (ProblemObject::of_cluster("Cluster", ""), super::backup_command(&["create"], ""));
        }
        CertificateRole::StorePeer(_) => {
            let own = evaluation.facts.data.servers.first().map_or("", |server| &server.address);
            return (ProblemObject::of_cluster("APIServer", own), minictl(&["store", "member", "list"], ""));
        }
        CertificateRole::OfUser(secret) => (named(Kind::Secret, secret), "describe"),
        // The Secret is in kube-system, where a tenant cannot see it. A wildcard for several tenants belongs to none.
        CertificateRole::OfSite { secret, ingresses, .. } => {
            let mut owners = ingresses.iter().map(|key| named(Kind::Ingress, key));
            match owners.next().filter(|first| owners.all(|other| other.namespace == first.namespace)) {
                Some(ingress) => (ingress, "why"),
                None => (named(Kind::Secret, secret), "describe"),
            }
        }
    };
    let command = object.command(verb);
    (object, command)
}
