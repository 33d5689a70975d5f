//! Parses the method and the URL of a request into a `ResourceRequest`: what the request wants to do, and to which
//! objects.

use minipod_proto::Kind;
use percent_encoding::percent_decode_str;
use tonic::codegen::http::{Method, Uri};

use crate::Query;

/// The subresources of the built-in kinds.
const SUBRESOURCES: &str = "approval attach binding ephemeralcontainers eviction exec finalize log portforward proxy resize scale status token";

/// A request about objects.
#[derive(Debug, Clone)]
pub struct ResourceRequest {
    /// The RBAC verb, such as `list`.
    pub verb: &'static str,
    /// The API group and its version, such as `v1` or `policy/v1`.
    pub api_version: String,
    /// The plural name, such as `pods`.
    pub resource: String,
    /// The subresource, such as `log`; empty for the whole object.
    pub subresource: &'static str,
    /// The namespace; empty for all namespaces, and for cluster-scoped objects.
    pub namespace: String,
    /// The object's name; empty if the call is not about one object.
    pub name: String,
    /// For the subresource `proxy`: the rest of the path after it, as the client has sent it.
    pub rest: String,
    /// The query parameters.
    pub query: Query,
}

impl ResourceRequest {
    /// Parses a request; `None` if it is not about objects.
    #[must_use]
    pub fn parse(method: &Method, uri: &Uri) -> Option<ResourceRequest> {
        let (path, rest) = split_at_proxy(uri.path());
        let parts = path.strip_prefix('/')?.trim_end_matches('/').split('/');
        let parts: Vec<_> = parts.map(|part| percent_decode_str(part).decode_utf8().ok()).collect::<Option<_>>()?;
        let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
        if parts.iter().any(|part| part.is_empty() || part.contains('/')) {
            return None;
        }

        let (api_version, parts) = match parts.as_slice() {
            ["api", version, more @ ..] => ((*version).to_owned(), more),
            ["apis", group, version, more @ ..] => (format!("{group}/{version}"), more),
            _ => return None,
        };

        // Older clients put `watch` into the path.
        let (is_watch_path, parts) = match parts {
            ["watch", more @ ..] if !more.is_empty() && method == Method::GET => (true, more),
            _ => (false, parts),
        };
        let (namespace, parts) = match parts {
            ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => ("", parts),
            ["namespaces", namespace, more @ ..] => (*namespace, more),
            _ => ("", parts),
        };

        let known = |part| SUBRESOURCES.split(' ').find(|known| *known == part);
        let is_custom = || api_version.split_once('/').is_some_and(|(group, _)| Kind::is_custom_group(group));
        let (resource, name, subresource) = match *parts {
            [resource] => (resource.to_owned(), "", ""),
            [resource, name] => (resource.to_owned(), name, ""),
            [resource, name, part] if known(part).is_some() => (resource.to_owned(), name, known(part)?),
            // An aggregated API server may have any subresource. Roles refer to it as `resource/part`.
            [resource, name, part, ..] if is_custom() => (format!("{resource}/{part}"), name, ""),
            _ => return None,
        };

        let query = Query::parse(uri.query().unwrap_or_default());
        let verb = match (method.as_str(), name.is_empty()) {
            _ if is_watch_path && !subresource.is_empty() => return None,
            // A WebSocket request uses GET, but a user who may only read must not be able to run commands.
            ("GET", _) if is_stream(subresource) => "create",
            ("GET", _) if is_watch_path => "watch",
            ("GET", true) if query.is_on("watch") => "watch",
            ("HEAD" | "OPTIONS", _) if subresource == "proxy" => "get",
            ("GET", true) => "list",
            ("GET", false) => "get",
            ("POST", _) => "create",
            ("PUT", _) => "update",
            ("PATCH", _) => "patch",
            ("DELETE", true) => "deletecollection",
            ("DELETE", false) => "delete",
            _ => return None,
        };
        let [namespace, name, rest] = [namespace, name, rest].map(str::to_owned);
        Some(ResourceRequest { verb, api_version, resource, subresource, namespace, name, rest, query })
    }

    /// The API group; empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// The kind of the objects; `None` if minipod stores no such objects.
    #[must_use]
    pub fn kind(&self) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.plural() == self.resource && kind.api_version() == self.api_version)
    }

    /// The field selector of a list or a watch. A name in the path is part of it.
    #[must_use]
    pub fn field_selector(&self) -> String {
        let name = self.name.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
        match (name.as_str(), self.query.text("fieldSelector")) {
            ("", given) => given.to_owned(),
            (name, "") => format!("metadata.name={name}"),
            (name, given) => format!("metadata.name={name},{given}"),
        }
    }

    /// Whether the call can last as long as its caller likes. An aggregated API server may make any call in its group
    /// long-running.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.verb == "watch"
            || matches!(self.subresource, "log" | "proxy")
            || is_stream(self.subresource)
            || Kind::is_custom_group(self.group())
    }
}

/// Splits `/api/v1/namespaces/NS/pods/NAME/proxy/REST` or `/api/v1/nodes/NAME/proxy/REST` before `/REST`. For any
/// other path, the second part is empty.
fn split_at_proxy(path: &str) -> (&str, &str) {
    let parts = match path.strip_prefix("/api/v1/") {
        Some(rest) if rest.starts_with("namespaces/") => 7,
        Some(rest) if rest.starts_with("nodes/") => 5,
        _ => return (path, ""),
    };
    let split = path.match_indices('/').nth(parts).map(|(slash, _)| path.split_at(slash));
    split.filter(|(path, _)| path.ends_with("/proxy")).unwrap_or((path, ""))
}

/// Whether requests for this pod subresource switch to WebSocket or SPDY.
fn is_stream(subresource: &str) -> bool {
    matches!(subresource, "exec" | "attach" | "portforward")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_read_from_method_and_url() {
        for (request, want) in [
            ("GET /api/v1/pods", "list v1 pods/ in  "),
            ("GET /api/v1/namespaces/a/pods/?watch=1", "watch v1 pods/ in a "),
            ("GET /api/v1/namespaces/a/pods?watch=False", "list v1 pods/ in a "),
            ("GET /api/v1/namespaces/a/pods/b?watch=1", "get v1 pods/ in a b"),
            ("GET /api/v1/watch/namespaces/a/pods/b", "watch v1 pods/ in a b"),
            ("GET /apis/apps/v1/watch/deployments", "watch apps/v1 deployments/ in  "),
            ("GET /api/v1/watch/namespaces/a/pods/b/exec", ""),
            ("OPTIONS /api/v1/namespaces/a/pods/b/proxy", "get v1 pods/proxy in a b"),
            ("GET /api/v1/nodes/a:10250/proxy/metrics/cadvisor", "get v1 nodes/proxy in  a:10250"),
            ("GET /api/v1/nodes/proxy/status", "get v1 nodes/status in  proxy"),
            ("HEAD /api/v1/namespaces/a/pods/b", ""),
            ("GET /api/v1/namespaces/a", "get v1 namespaces/ in  a"),
            ("PUT /api/v1/namespaces/a/status", "update v1 namespaces/status in  a"),
            ("GET /api/v1/namespaces/a/pods/b/log?watch=1", "get v1 pods/log in a b"),
            ("GET /api/v1/namespaces/a/pods/b/exec", "create v1 pods/exec in a b"),
            ("POST /api/v1/namespaces/a/services/b:c/proxy/d//%2F", "create v1 services/proxy in a b:c"),
            ("DELETE /apis/policy/v1/namespaces/a/budgets", "deletecollection policy/v1 budgets/ in a "),
            ("PATCH /apis/rbac/v1/roles/system%3Anode", "patch rbac/v1 roles/ in  system:node"),
            ("GET /apis/example.com/v1/pods/a/load/b", "get example.com/v1 pods/load/ in  a"),
            ("GET /api/v1/namespaces/a%2Fb/pods", ""),
            ("GET /api/v1/namespaces//pods", ""),
            ("GET /api/v1/namespaces/a/pods/b/other", ""),
            ("GET /api/v1/pods/%ff", ""),
            ("GET /apis/policy/v1", ""),
            ("TRACE /api/v1/pods", ""),
        ] {
            let (method, uri) = request.split_once(' ').expect("two words");
            let call = ResourceRequest::parse(&method.parse().expect("a method"), &uri.parse().expect("a URL"));
            let shown =
                call.map(|ResourceRequest { verb, api_version, resource, subresource, namespace, name, .. }| {
                    format!("{verb} {api_version} {resource}/{subresource} in {namespace} {name}")
                });
            assert_eq!(shown.unwrap_or_default(), want, "{request}");
        }
    }
}
