//! The subresource `proxy`: passes an HTTP request on to a pod, or to a ready pod of a Service.

use minipod_proto::{Kind, v1::Pod};
use tonic::{
    body::Body,
    codegen::http::{HeaderMap, HeaderValue, Uri, Version, header},
};

use super::{KubernetesApi, Request, user};
use crate::{
    extensions::{Attempt, Operation, dial},
    keys,
    rest::{Answer, Call, Failure},
};

/// Headers that are about one connection, and so are not passed on.
const OF_CONNECTION: [&str; 6] = ["connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

impl KubernetesApi {
    pub(super) async fn proxy(&self, call: Call, request: Request) -> Result<Answer, Failure> {
        let (name, port) = match call.name.split(':').collect::<Vec<_>>()[..] {
            [name] => (name, ""),
            [name, port] | ["http", name, port] => (name, port),
            _ => return Err(Failure::found("name", &call.name, "NAME, NAME:PORT or http:NAME:PORT")),
        };
        let (kind, user) = (call.kind().unwrap_or(Kind::Pod), user(&request)?);
        let key = keys::object_key(kind, &call.namespace, name)?;
        let options =
            || Some(serde_json::json!({"apiVersion": "v1", "kind": format!("{kind}ProxyOptions"), "path": call.rest}));
        self.writes
            .permit(&Attempt { subresource: "proxy", ..Attempt::new(&user, Operation::Connect, kind) }, &key, options)
            .await?;
        let connection = match Pod::try_from(self.registry.get_by_key(kind, &key).await?) {
            Ok(pod) => self.extensions.to_pod(&pod, port).await?,
            Err(_) => self.extensions.to_service(&call.namespace, name, port).await?,
        };
        let (mut head, body) = request.into_parts();
        let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let path = format!("/{}{query}", call.rest.strip_prefix('/').unwrap_or_default());
        let uri = Uri::builder().path_and_query(&path).build().map_err(|error| Failure::found("path", &path, error))?;
        (head.uri, head.version) = (uri, Version::HTTP_11);
        // The pod must not learn the caller's token.
        keep_headers(&mut head.headers, |name| name != "authorization" && !name.starts_with("impersonate-"));
        head.headers.insert(header::HOST, HeaderValue::from_static("localhost"));
        let unreachable = |why| Failure::new(503, "ServiceUnavailable", format!("{kind} {key} does not answer: {why}"));
        let mut answer = dial::send(connection, Request::from_parts(head, body)).await.map_err(unreachable)?;
        keep_headers(answer.headers_mut(), |_| true);
        // In a browser, a page of the pod must not act with the login of the API server.
        answer
            .headers_mut()
            .append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox allow-scripts allow-forms"));
        Ok(answer.map(Body::new))
    }
}

fn keep_headers(headers: &mut HeaderMap, keep: impl Fn(&str) -> bool) {
    let unwanted: Vec<_> =
        headers.keys().filter(|name| OF_CONNECTION.contains(&name.as_str()) || !keep(name.as_str())).cloned().collect();
    for name in unwanted {
        headers.remove(name);
    }
}
