//! Chooses the certificate of a site: that of a Secret which an Ingress names, else the cluster's.

use super::work::{Draft, Work};
use crate::{
    ingress::Ingress,
    key_pair::KeyPair,
    note::{Note, Stage},
    text::is_broad,
};

/// The name of the site's certificate; `None`: the default certificate.
pub(super) fn choose<'a>(work: &mut Work<'a>, host: &str, draft: &Draft<'a>) -> Option<String> {
    let mut chosen: Option<String> = None;
    for &(ingress, rules) in &draft.members {
        let Some(secret) = &rules.secret else { continue };
        let problem = match &chosen {
            None => match use_secret(work, ingress, host, secret) {
                Ok(()) => {
                    chosen = Some(secret.clone());
                    continue;
                }
                Err(note) => note,
            },
            Some(older) if older == secret => continue,
            Some(older) => {
                let message =
                    format!("the gateway uses the Secret {older}, which an older Ingress names for this host");
                Note::warning(Stage::Certificate, "CertificateUnused", message)
            }
        };
        work.note(ingress, problem.at_host(host));
    }
    if chosen.is_some() || is_broad(host) {
        return chosen;
    }
    let ingresses = draft.members.iter().map(|(ingress, _)| *ingress).chain(draft.closed_by);
    of_cluster(work, host, ingresses.map(|it| it.key.clone()))
}

/// Asks for the cluster's certificate for a host, and returns its name if it exists. `owners` get its events.
pub(super) fn of_cluster(work: &mut Work<'_>, host: &str, owners: impl Iterator<Item = String>) -> Option<String> {
    work.decision.uncertified_hosts.insert(host.to_owned(), owners.collect());
    let issued = work.objects.cluster_certificate(host)?;
    work.decision.rows.extend(issued.challenge.clone());
    issued.pair.as_ref().map(|pair| add_row(work, pair))
}

/// The name of the certificate for all other hosts.
pub(super) fn default(work: &mut Work<'_>) -> Option<String> {
    work.objects.cluster_certificate("")?.pair.as_ref().map(|pair| add_row(work, pair))
}

fn add_row(work: &mut Work<'_>, pair: &KeyPair) -> String {
    let (key, json) = pair.row.clone();
    work.decision.rows.insert(key, json);
    pair.name.clone()
}

/// Adds the certificate of a Secret to the table. It does so also if browsers will refuse the certificate, because its
/// owner may have clients that trust only this one.
fn use_secret<'a>(work: &mut Work<'a>, ingress: &'a Ingress, host: &str, secret: &str) -> Result<(), Note> {
    let unusable = |reason, cause: &str| {
        let message = format!("the gateway shows a certificate from the cluster, because the Secret {secret} {cause}");
        Note::warning(Stage::Certificate, reason, message)
    };
    let found = work.objects.key_pair(secret).ok_or_else(|| unusable("CertificateMissing", "does not exist"))?;
    let pair = Result::as_ref(&found).map_err(|why| unusable("InvalidCertificate", &format!("is invalid: {why}")))?;
    if !work.decision.rows.contains_key(&pair.row.0) {
        let taken = work.budget.take_bytes(&ingress.namespace, pair.row.1.len());
        taken.map_err(|limit| unusable("LimitReached", &format!("has no room: {limit}")))?;
        add_row(work, pair);
    }
    if let Some(note) = pair.check_validity(work.now_s, &mut work.decision.changes_at_s) {
        work.note(ingress, note.at_host(host));
    }
    if !host.is_empty() && !pair.covers(host) {
        let note =
            pair.refused("CertificateForOtherHost", &format!("lacks {host} among its subject alternative names"));
        work.note(ingress, note.at_host(host));
    }
    Ok(())
}
