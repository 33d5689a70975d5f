//! Serves etcd's HTTP endpoints for probes and load balancers on the client port: `/health`, `/livez`, `/readyz` and
//! `/version`, with the same responses as etcd. etcd's JSON gateway for the gRPC API is not implemented.

use super::{EtcdApi, VERSION};
use crate::etcd_error::EtcdError;
use crate::machine::Replicator;
use crate::quota_alarm::NO_SPACE;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::codegen::{BoxFuture, Service};

/// The paths that this module serves.
pub const PATHS: [&str; 4] = ["/health", "/livez", "/readyz", "/version"];

/// Serves [`PATHS`].
#[derive(Debug)]
pub struct ProbeService<R>(pub Arc<EtcdApi<R>>);

impl<R> Clone for ProbeService<R> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<R: Replicator, B> Service<Request<B>> for ProbeService<R> {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let api = Arc::clone(&self.0);
        let method = request.method().clone();
        let uri = request.uri().clone();
        Box::pin(async move {
            if method != Method::GET {
                let mut refused = http_response(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n".to_owned());
                refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
                return Ok(refused);
            }
            Ok(api.handle_probe(uri.path(), uri.query().unwrap_or_default()).await)
        })
    }
}

fn http_response(status: StatusCode, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}

/// The conditions that a health check includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Probe {
    /// Whether a NOSPACE alarm (quota exceeded) fails the check.
    no_space: bool,
    /// Whether a CORRUPT alarm fails the check.
    corrupt: bool,
    /// Whether loss of quorum fails the check.
    quorum: bool,
}

impl Probe {
    fn new(path: &str, query: &str) -> Self {
        let has = |item: &str| query.split('&').any(|given| given == item);
        match path {
            "/livez" => Self { no_space: false, corrupt: false, quorum: false },
            "/readyz" => Self { no_space: false, corrupt: true, quorum: true },
            _ => Self {
                no_space: !has("exclude=NOSPACE"),
                corrupt: !has("exclude=CORRUPT"),
                quorum: !has("serializable=true"),
            },
        }
    }

    /// Why this check fails, based only on this member's local state; `None` if it passes. `alarms` lists the types of
    /// the active alarms.
    fn problem(self, alarms: &[i32], has_leader: bool) -> Option<&'static str> {
        if self.no_space && alarms.contains(&NO_SPACE) {
            Some("ALARM NOSPACE")
        } else if self.corrupt && alarms.iter().any(|kind| *kind != NO_SPACE) {
            Some("ALARM CORRUPT")
        } else if self.quorum && !has_leader {
            Some("RAFT NO LEADER")
        } else {
            None
        }
    }
}

impl<R: Replicator> EtcdApi<R> {
    async fn handle_probe(&self, path: &str, query: &str) -> Response<String> {
        if path == "/version" {
            let versions = format!("{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"3.5.0\"}}");
            let mut response = http_response(StatusCode::OK, versions);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            return response;
        }

        let probe = Probe::new(path, query);
        let alarms: Vec<i32> = self.shared.read().alarms().map(|(_, kind)| kind).collect();
        let mut problem = probe.problem(&alarms, self.replicator.status().leader_id != 0).map(str::to_owned);
        if problem.is_none() && probe.quorum {
            let read = self.replicator.read_index().await;
            problem = read.err().map(|error| format!("RANGE ERROR:{}", EtcdError::from(error)));
        }

        let status = if problem.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let body = match (path, &problem) {
            ("/health", _) => {
                let reason = problem.as_deref().unwrap_or_default();
                format!("{{\"health\":\"{}\",\"reason\":\"{reason}\"}}", problem.is_none())
            }
            (_, None) => "ok\n".to_owned(),
            (_, Some(reason)) => format!("{reason}\n"),
        };
        http_response(status, body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_reports_only_the_requested_conditions() {
        let corrupt = 2;
        for (path, query, alarms, has_leader, expected) in [
            ("/health", "", &[][..], true, None),
            ("/health", "", &[], false, Some("RAFT NO LEADER")),
            ("/health", "serializable=true", &[], false, None),
            ("/health", "", &[NO_SPACE], true, Some("ALARM NOSPACE")),
            ("/health", "serializable=true&exclude=NOSPACE", &[NO_SPACE], false, None),
            ("/health", "exclude=NOSPACE", &[NO_SPACE, corrupt], true, Some("ALARM CORRUPT")),
            ("/livez", "", &[NO_SPACE, corrupt], false, None),
            ("/readyz", "", &[NO_SPACE], true, None),
            ("/readyz", "", &[corrupt], true, Some("ALARM CORRUPT")),
            ("/readyz", "", &[], false, Some("RAFT NO LEADER")),
        ] {
            assert_eq!(Probe::new(path, query).problem(alarms, has_leader), expected, "{path}?{query} {alarms:?}");
        }
    }
}
