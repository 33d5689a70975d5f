//! Gives a request the metric labels that kube-apiserver would give it.

use minipod_apiserver_http::ResourceRequest;
use tonic::codegen::http::{Method, header::CONTENT_TYPE, request::Parts};

/// The non-resource paths that appear in the `subresource` label.
const PATHS: [&str; 6] = ["/api", "/apis", "/healthz", "/livez", "/readyz", "/version"];

/// The labels of a request, without the response code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Labels {
    pub verb: &'static str,
    pub scope: &'static str,
    pub component: &'static str,
    pub is_dry_run: bool,
    /// Whether the caller decides how long the request lasts.
    pub is_long: bool,
    /// `GROUP/VERSION/RESOURCE/SUBRESOURCE`, as the caller has written it. A single string needs only one allocation.
    pub target: String,
}

impl Labels {
    /// The labels of a Kubernetes HTTP API request.
    pub fn of_http(head: &Parts, call: Option<&ResourceRequest>) -> Labels {
        let Some(call) = call else {
            let known = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter().find(|verb| head.method == *verb);
            let path = PATHS.into_iter().find(|path| head.uri.path() == *path).unwrap_or_default();
            return Labels { verb: known.unwrap_or("OTHER"), target: ["///", path].concat(), ..Labels::default() };
        };

        let is_apply = || head.headers.get(CONTENT_TYPE).is_some_and(|it| it == "application/apply-patch+yaml");
        let verb = match call.verb {
            _ if matches!(call.subresource, "attach" | "exec" | "log" | "portforward" | "proxy") => "CONNECT",
            "get" => "GET",
            "list" => "LIST",
            "watch" => "WATCH",
            "create" => "POST",
            "update" => "PUT",
            "patch" if is_apply() => "APPLY",
            "patch" => "PATCH",
            _ => "DELETE",
        };
        let scope = match call.namespace.is_empty() {
            _ if !call.name.is_empty() || call.verb == "create" => "resource",
            false => "namespace",
            true => "cluster",
        };

        let version = call.api_version.rsplit('/').next().unwrap_or_default();
        // An aggregated API server may have any number of subresources, such as one for each metric.
        let resource = call.resource.split('/').next().unwrap_or_default();
        Labels {
            verb,
            scope,
            component: "apiserver",
            is_dry_run: head.method != Method::GET && !call.query.text("dryRun").is_empty(),
            is_long: matches!(verb, "WATCH" | "CONNECT"),
            target: [call.group(), version, resource, call.subresource].join("/"),
        }
    }

    /// The labels of a gRPC call. The service name is used as the resource, because the kind is in the encoded message.
    /// `None` for the services that wait for nodes or repair the datastore, whose latency says nothing about this
    /// server.
    pub fn of_grpc(path: &str) -> Option<Labels> {
        let call = path.strip_prefix("/minipod.v1.")?;
        let (_, method) = call.split_once('/').filter(|(service, _)| matches!(*service, "Objects" | "Scheduling"))?;
        let (verb, scope) = match method {
            "Get" => ("GET", "resource"),
            "List" => ("LIST", "cluster"),
            "Watch" => ("WATCH", "cluster"),
            "Patch" | "Resize" => ("PATCH", "resource"),
            "Delete" => ("DELETE", "resource"),
            _ if method.starts_with("Update") => ("PUT", "resource"),
            _ => ("POST", "resource"),
        };
        let target = ["minipod/v1/", call].concat();
        Some(Labels { verb, scope, component: "grpc", is_dry_run: false, is_long: verb == "WATCH", target })
    }

    /// The group, the version, the resource and the subresource.
    pub fn parts(&self) -> [&str; 4] {
        let mut parts = self.target.splitn(4, '/');
        [(); 4].map(|()| parts.next().unwrap_or_default())
    }

    /// The label pairs common to all request metrics, plus `more`, sorted by name.
    pub fn pairs<'a>(&'a self, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let mut all = vec![("component", self.component), ("scope", self.scope), ("verb", self.verb)];
        all.extend(["group", "version", "resource", "subresource"].into_iter().zip(self.parts()));
        all.extend(more);
        all.sort_unstable();
        all
    }
}
