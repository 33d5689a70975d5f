//! Decides when a route may use an external auth server (the target of `auth-url`) in another namespace. That always
//! needs a grant: the setting `login-servers`, or the annotation [`LOGIN_SERVER_FOR`] of that Service.

use std::borrow::Cow;

use super::context::{SiteContext, SiteDraft};
use crate::{
    annotations::AuthServer,
    endpoints::BackendRef,
    ingress::{HostRules, Ingress, Rule, Target},
    objects::LOGIN_SERVER_FOR,
    paths::REGEX_METACHARACTERS,
    text,
};

pub(super) fn is_granted(context: &mut SiteContext<'_>, server: &BackendRef, namespace: &str) -> bool {
    context.inputs.settings.auth_servers.contains(&server.service)
        || context
            .objects
            .service(&server.service)
            .is_some_and(|it| text::lists_namespace(&it.login_server_for, namespace))
}

/// Describes the two ways to grant access, for a message.
pub(super) fn how_to_grant(service: &str, namespace: &str) -> String {
    format!(
        "that Service needs the annotation {LOGIN_SERVER_FOR}: {namespace}, or an administrator can run: minictl \
         gateway set login-servers={service}"
    )
}

/// Resolves an `ExternalName` Service to the auth server that it points to. Any other backend is returned unchanged.
pub(super) fn resolve_external_name<'a>(context: &mut SiteContext<'_>, backend: &'a BackendRef) -> Cow<'a, BackendRef> {
    let service = context.objects.service(&backend.service).filter(|service| service.is_external_name());
    let server = service.and_then(|service| {
        let mut port = backend.port.clone();
        if let Some(named) = service.spec.ports.iter().find(|it| !it.name.is_empty() && it.name == port.name) {
            (port.name, port.number) = (String::new(), named.port);
        }
        BackendRef::of_dns_name(&service.spec.external_name, port)
    });
    server.filter(|it| is_granted(context, it, backend.names()[0])).map_or(Cow::Borrowed(backend), Cow::Owned)
}

/// Whether an auth server's Ingress may serve its path, such as `/oauth2`, on another namespace's host. The host's
/// owner consents by setting an `auth-url` under that path.
pub(super) fn may_serve_on_shared_host(
    context: &mut SiteContext<'_>,
    guest: &Ingress,
    rules: &HostRules,
    draft: &SiteDraft<'_>,
) -> bool {
    let [rule @ Rule { target: Target::Service(server), text, .. }] = &rules.rules[..] else { return false };
    let options = &guest.options;
    if rule.path.start.len() < 2
        || text.contains(REGEX_METACHARACTERS)
        || options.treats_path_as_regex(text)
        || options.canary.is_some()
    {
        return false;
    }

    let below = format!("{}/", rule.path.start);
    draft.members.iter().any(|(owner, _)| {
        let external = owner.options.guards.external.as_ref().filter(|it| it.auth_request.path.starts_with(&below));
        match external.map(|external| &external.server) {
            Some(AuthServer::Service(it)) => {
                it.service == server.service && is_granted(context, server, &owner.namespace)
            }
            // The owner has specified no Service, so any namespace could offer its own.
            Some(AuthServer::SameHost) => context.inputs.settings.auth_servers.contains(&server.service),
            Some(AuthServer::Host(_)) | None => false,
        }
    })
}
