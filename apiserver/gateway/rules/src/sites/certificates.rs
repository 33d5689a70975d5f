//! Chooses the TLS certificate for a site (a virtual host): the one in a Secret that an Ingress references, else a
//! default certificate that covers the host, else one that the cluster manages for that host.

use super::context::{SiteContext, SiteDraft};
use crate::{
    ingress::Ingress,
    key_pair::KeyPair,
    note::{CERTIFICATE_MISSING, Note, Stage},
    text::{is_wildcard_or_catch_all, wildcard_of},
};

/// The name of the site's certificate; `None`: the certificate for all other hosts.
pub(super) fn choose<'a>(context: &mut SiteContext<'a>, host: &str, draft: &SiteDraft<'a>) -> Option<String> {
    context.trusted_hosts.remove(host);
    let mut chosen: Option<String> = None;
    for &(ingress, rules) in &draft.members {
        let Some(secret) = &rules.secret else { continue };
        let problem = match &chosen {
            None => match use_secret(context, ingress, host, secret) {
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
        context.note(ingress, problem.at_host(host));
    }

    if chosen.is_some() {
        return chosen;
    }

    let ingresses = draft.members.iter().map(|(ingress, _)| *ingress).chain(draft.closed_by);
    of_cluster(context, host, ingresses.map(|it| it.key.clone()))
}

/// The name of the certificate for a host without a Secret of its own, if it exists. `owners` get its events.
pub(super) fn of_cluster(
    context: &mut SiteContext<'_>,
    host: &str,
    owners: impl Iterator<Item = String>,
) -> Option<String> {
    let owners: Vec<String> = owners.collect();
    for default in &context.inputs.settings.default_certificates {
        if !is_wildcard_or_catch_all(default) {
            if let Some(name) = of_default_secret(context, default, host, &owners) {
                return Some(name);
            }
        } else if default == host || Some(default) == wildcard_of(host).as_ref() {
            // A host keeps a signed certificate until a CA has signed the wildcard. A host without one gets no ACME
            // order, because a CA would publish its name.
            if is_signed(context, default) || !is_signed(context, host) {
                return managed_certificate_for(context, default, host, &owners);
            }
            ask_for(context, default, &owners);
        }
    }

    if is_wildcard_or_catch_all(host) { None } else { managed_certificate_for(context, host, host, &owners) }
}

/// The name of the certificate for all other hosts: the first default certificate, else a self-signed one.
pub(super) fn default(context: &mut SiteContext<'_>) -> Option<String> {
    let defaults = &context.inputs.settings.default_certificates;
    for wildcard in defaults.iter().filter(|default| is_wildcard_or_catch_all(default)) {
        ask_for(context, wildcard, &[]);
    }

    defaults.iter().map(String::as_str).chain([""]).find_map(|default| {
        if is_wildcard_or_catch_all(default) {
            context.objects.cluster_certificate(default)?.pair.as_ref().map(|pair| serve(context, "", pair))
        } else {
            Result::as_ref(&*context.objects.key_pair(default)?).ok().map(|pair| serve(context, "", pair))
        }
    })
}

/// Serves a Secret from the `default-certificate` setting, if it covers the host. It is served even if it has expired,
/// because the API server's clock may be wrong.
fn of_default_secret(context: &mut SiteContext<'_>, secret: &str, host: &str, owners: &[String]) -> Option<String> {
    let unusable = |cause: &str| {
        let message = format!("the Secret {secret} of the gateway's setting default-certificate {cause}");
        (None, Some(Note::warning(Stage::Certificate, "InvalidDefaultCertificate", message)))
    };
    let (name, note) = match context.objects.key_pair(secret).as_deref() {
        None => unusable("does not exist"),
        Some(Err(why)) => unusable(&format!("is invalid: {why}")),
        Some(Ok(pair)) if pair.leaf.covers(host) => (
            Some(serve(context, host, pair)),
            pair.check_validity(context.inputs.now_s, &mut context.decision.changes_at_s),
        ),
        Some(Ok(_)) => return None,
    };
    if let Some(note) = note {
        for owner in owners {
            context.decision.notes.entry(owner.clone()).or_default().push(note.clone().at_host(host));
        }
    }

    name
}

fn is_signed(context: &mut SiteContext<'_>, name: &str) -> bool {
    context
        .objects
        .cluster_certificate(name)
        .is_some_and(|it| it.pair.as_ref().is_some_and(|pair| !pair.leaf.is_self_signed))
}

fn ask_for(context: &mut SiteContext<'_>, name: &str, owners: &[String]) {
    context.decision.uncertified_hosts.entry(name.to_owned()).or_default().extend(owners.iter().cloned());
}

/// Requests a cluster-managed certificate for `name`, which is the host or its wildcard, and serves it if it exists.
fn managed_certificate_for(context: &mut SiteContext<'_>, name: &str, host: &str, owners: &[String]) -> Option<String> {
    ask_for(context, name, owners);
    let issued = context.objects.cluster_certificate(name)?;
    context.decision.rows.extend(issued.challenge.clone());
    issued.pair.as_ref().map(|pair| serve(context, host, pair))
}

/// Adds a certificate to the table, and returns its name.
fn serve(context: &mut SiteContext<'_>, host: &str, pair: &KeyPair) -> String {
    context.decision.rows.extend([pair.row.clone()]);
    if pair.has_trusted_ca
        && pair.leaf.covers(host)
        && pair.check_validity(context.inputs.now_s, &mut context.decision.changes_at_s).is_none()
    {
        context.trusted_hosts.insert(host.to_owned());
    }
    pair.name.clone()
}

/// Adds a Secret's certificate to the routing table, even if browsers will reject it, because its owner may have
/// clients that trust only this one. The error is a diagnostic for that owner.
fn use_secret<'a>(context: &mut SiteContext<'a>, ingress: &'a Ingress, host: &str, secret: &str) -> Result<(), Note> {
    let unusable = |reason, cause: &str| {
        let message = format!("the gateway shows a certificate from the cluster, because the Secret {secret} {cause}");
        Note::warning(Stage::Certificate, reason, message)
    };
    let found = context.objects.key_pair(secret).ok_or_else(|| unusable(CERTIFICATE_MISSING, "does not exist"))?;
    let pair = Result::as_ref(&found).map_err(|why| unusable("InvalidCertificate", &format!("is invalid: {why}")))?;
    if !context.counted_secrets.contains(secret) {
        let taken = context.budget.take_of_namespace(&ingress.namespace, pair.row.1.len(), 0);
        taken.map_err(|limit| unusable("LimitReached", &format!("has no room: {limit}")))?;
        context.counted_secrets.insert(secret.to_owned());
    }

    serve(context, host, pair);
    if let Some(note) = pair.check_validity(context.inputs.now_s, &mut context.decision.changes_at_s) {
        context.note(ingress, note.at_host(host));
    }

    if !host.is_empty() && !pair.leaf.covers(host) {
        let note =
            pair.refused("CertificateForOtherHost", &format!("lacks {host} among its subject alternative names"));
        context.note(ingress, note.at_host(host));
    }
    Ok(())
}
