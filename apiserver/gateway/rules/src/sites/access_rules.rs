//! Resolves an Ingress's access rules (`guards`): looks up basic auth passwords and the external auth ("login") server.
//! A *site* is a virtual host in the routing table, and its *draft* holds its rules while the table is being built.

use minipod_routing::{
    path::normalise,
    route::{AccessRules, BasicAuth, ExternalAuth, HeaderEdit, Protocol},
};

use super::{
    auth_server,
    context::{Candidate, SiteContext, SiteDrafts},
};
use crate::{
    annotations::{AuthServer, REFUSED, headers},
    endpoints::BackendRef,
    ingress::{Ingress, Target},
    note::{Note, Stage},
    paths::Rank,
    text::{self, quoted},
};

/// The access rules of an Ingress at a host; `None` if its routes are not safe to serve.
pub(super) fn resolve(
    context: &mut SiteContext<'_>,
    ingress: &Ingress,
    host: &str,
    drafts: &SiteDrafts<'_>,
) -> Option<AccessRules> {
    let wanted = &ingress.options.guards;
    if ingress.options.is_refused {
        return None;
    }

    let mut guards = wanted.plain.clone();
    if let Some(basic) = &wanted.basic {
        let secret = &basic.secret;
        let Some(passwords) = context.objects.passwords(secret, basic.secret_type) else {
            let message = format!("the Secret {secret} with the passwords does not exist: create it. {REFUSED}");
            context.note(ingress, Note::fatal(Stage::Guard, "AuthSecretMissing", message));
            return None;
        };

        let is_fatal = passwords.users.is_empty();
        if let Some(problem) = &passwords.problem {
            let effect = if is_fatal { REFUSED } else { "The other users can log in" };
            let message = format!("the Secret {secret} has a mistake: {problem}. {effect}");
            context.note(ingress, Note { is_fatal, ..Note::warning(Stage::Guard, "InvalidAuthSecret", message) });
        }

        if is_fatal {
            return None;
        }
        guards.basic = Some(BasicAuth { realm: basic.realm.clone(), users: passwords.users.clone() });
    }

    if let Some(external) = &wanted.external {
        let auth_request = &external.auth_request;
        let found = match &external.server {
            AuthServer::Service(backend) if !may_ask(context, ingress, backend) => Err(format!(
                "it is in another namespace: {}",
                auth_server::how_to_grant(&backend.service, &ingress.namespace)
            )),
            AuthServer::Service(backend) => {
                Ok((backend, Some(auth_request.protocol).filter(|it| *it != Protocol::Http)))
            }
            AuthServer::Host(other) => server_behind(context, ingress, other, &auth_request.path, drafts),
            AuthServer::SameHost => server_behind(context, ingress, host, &auth_request.path, drafts),
        };
        let (backend, stated) = found
            .map_err(|cause| {
                let message = format!("the gateway cannot ask the server of auth-url, because {cause}. {REFUSED}");
                context.note(ingress, Note::fatal(Stage::Guard, "InvalidGuard", message).at_host(host));
            })
            .ok()?;

        let backend = auth_server::resolve_external_name(context, backend);
        let mut request_headers = headers_in(context, ingress, external.header_map.as_deref(), headers::set)?;
        request_headers.extend_from_slice(&auth_request.request_headers);
        let protocol = protocol(context, stated, &backend);
        let backend = context.use_backend(ingress, &backend);
        guards.external = Some(ExternalAuth { backend, protocol, request_headers, ..auth_request.clone() });
    }

    Some(guards)
}

fn may_ask(context: &mut SiteContext<'_>, requester: &Ingress, server: &BackendRef) -> bool {
    server.names()[0] == requester.namespace || auth_server::is_granted(context, server, &requester.namespace)
}

/// The headers in a ConfigMap; `None` if it is missing or invalid. ingress-nginx rejects such a route too.
pub(super) fn headers_in(
    context: &mut SiteContext<'_>,
    ingress: &Ingress,
    key: Option<&str>,
    edit: fn(&str, &str) -> Result<HeaderEdit, String>,
) -> Option<Vec<HeaderEdit>> {
    let Some(key) = key else { return Some(Vec::new()) };
    let edits = context.objects.config_map(key).map(|data| headers::of_map(&data, edit));
    let (reason, problem) = match edits {
        Some(Ok(edits)) => return Some(edits),
        Some(Err(wanted)) => ("InvalidHeaders", format!("has a mistake: write {wanted}")),
        None => ("HeadersMissing", "does not exist: create it".to_owned()),
    };
    let message = format!("the ConfigMap {key} with headers {problem}. {REFUSED}");
    context.note(ingress, Note::fatal(Stage::Route, reason, message));
    None
}

/// The backend of the route for a host and a path, and the protocol that its Ingress specifies.
fn server_behind<'a>(
    context: &mut SiteContext<'_>,
    requester: &Ingress,
    host: &str,
    path_and_query: &str,
    drafts: &SiteDrafts<'a>,
) -> Result<(&'a BackendRef, Option<Protocol>), String> {
    let path = path_and_query.split('?').next().unwrap_or_default();
    let path = normalise(path).ok().filter(|path| !path.contains('$'));
    let path = path.ok_or("its path is invalid or has a variable: name a Service in the URL")?;

    // A wildcard does not count: the name may belong to a server outside of the cluster.
    let site = drafts.get(host).filter(|site| site.closed_by.is_none());
    let found = site.and_then(|site| site.placed.iter().find(|it| it.path.fits(&path))).map(|it| it.candidate);
    let found = found.filter(|it| match &it.rule.target {
        _ if it.rule.path.rank == Rank::DefaultBackend => false,
        // Any namespace can claim an unowned hostname, and must not become the auth server by that alone.
        Target::Service(server) if context.inputs.settings.auth_servers.contains(&server.service) => true,
        _ => it.ingress.namespace == requester.namespace,
    });

    let location = quoted(&format!("{host}{path}"));
    let Some(Candidate { ingress, rule }) = found else {
        return Err(format!(
            "no Ingress of this namespace has a rule for {location}: add one, or name a Service as \
             SERVICE.NAMESPACE.svc.cluster.local. For the rule of another namespace, an administrator can run: minictl \
             gateway set login-servers=NAMESPACE/SERVICE"
        ));
    };

    let options = &ingress.options;
    // A protected application must not answer the auth subrequest itself: its 200 would let every client in.
    if options.is_refused || options.guards.basic.is_some() || options.guards.external.is_some() {
        return Err(format!("the rule for {location} needs an authentication itself: add an Ingress without one"));
    }

    match &rule.target {
        Target::Service(backend) if options.redirect.is_none() && ingress.rewrite_of(rule).is_none() => {
            Ok((backend, options.protocol))
        }
        _ => Err(format!("the rule for {location} must lead to a Service, without a redirect or a rewrite")),
    }
}

/// A backend's protocol: the `stated` one, or else the Service port's `appProtocol`.
pub(super) fn protocol(context: &mut SiteContext<'_>, stated: Option<Protocol>, backend: &BackendRef) -> Protocol {
    stated.unwrap_or_else(|| {
        let service = context.objects.service(&backend.service);
        let port = service.as_ref().and_then(|service| service.port(&backend.port));
        if port.is_some_and(|port| port.app_protocol() == "kubernetes.io/h2c") { Protocol::H2c } else { Protocol::Http }
    })
}

/// The approximate size of basic auth passwords and ConfigMap headers in each route of an Ingress.
pub(super) fn object_bytes(context: &mut SiteContext<'_>, ingress: &Ingress) -> usize {
    let options = &ingress.options;
    let maps = options.header_map.iter().chain(options.guards.external.iter().flat_map(|it| &it.header_map));
    let maps = maps.filter_map(|key| context.objects.config_map(key));
    let of_maps: usize = maps.map(|data| text::json_bytes(&headers::of_map(&data, headers::set_text))).sum();
    let basic = options.guards.basic.as_ref();
    of_maps
        + basic
            .and_then(|basic| context.objects.passwords(&basic.secret, basic.secret_type))
            .map_or(0, |found| found.bytes())
}
