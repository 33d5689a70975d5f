//! The dashboard's HTTP server.
//!
//! | path | requires | response |
//! |---|---|---|
//! | `/`, `/app`, `/pod` | | the same HTML shell, without data |
//! | `/style.css`, `/script.js` | | the file |
//! | `/session` | the single-use key | the session token |
//! | `/view` followed by a view's URL | the session token | the HTML of the view |

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use minipod_component_base::clock::boot_ms;
use minipod_dashboard_html::{PageNotice, PageRoute, SCRIPT, cluster_view};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::access::{self, AccessError, LocalUsers};
use super::keys::AccessKeys;
use super::sources::DashboardSources;
use super::{app, cluster, pod, route};

/// A browser opens at most six connections to one address.
const OWN_CONNECTIONS: usize = 64;
/// Connections from other local users are always rejected. They have a separate limit, so they cannot lock the user
/// out.
const OTHER_CONNECTIONS: usize = 4;
/// Each connection serves one request. This is the timeout for sending it and reading the response.
const CONNECTION_TIME: Duration = Duration::from_secs(20);
/// Size limit for request headers. Browsers include the cookies of all other loopback ports.
const HEAD_BYTES: usize = 64 << 10;
/// The delay after a failed `accept`, which usually means that the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// The headers of every response.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; \
         form-action 'none'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

/// The state that all connections share.
pub struct DashboardServer {
    pub keys: AccessKeys,
    /// `None` if the kernel does not report the owner of a connection.
    pub users: Option<LocalUsers>,
    pub sources: DashboardSources,
}

impl DashboardServer {
    /// Serves the connections. It never returns.
    pub async fn accept_all(self: Rc<Self>, listener: TcpListener) {
        let [own, others] = [OWN_CONNECTIONS, OTHER_CONNECTIONS].map(|count| Arc::new(Semaphore::new(count)));
        loop {
            let Ok((stream, client)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };

            let is_own = |users: &LocalUsers| stream.local_addr().is_ok_and(|port| users.have_connected(client, port));
            let is_own = self.users.as_ref().is_none_or(is_own);
            let Ok(permit) = Arc::clone(if is_own { &own } else { &others }).try_acquire_owned() else { continue };
            let server = Rc::clone(&self);
            tokio::task::spawn_local(async move {
                server.serve(stream, is_own).await;
                drop(permit);
            });
        }
    }

    async fn serve(self: Rc<Self>, stream: TcpStream, is_own: bool) {
        let service = service_fn(move |request: Request<Incoming>| {
            let server = Rc::clone(&self);
            async move { Ok::<_, Infallible>(server.respond(request, is_own).await) }
        });
        let mut builder = http1::Builder::new();
        let connection =
            builder.keep_alive(false).max_buf_size(HEAD_BYTES).serve_connection(TokioIo::new(stream), service);
        // A broken connection concerns only its client.
        let _ = tokio::time::timeout(CONNECTION_TIME, connection).await;
    }

    async fn respond(&self, request: Request<Incoming>, is_own: bool) -> Response<Full<Bytes>> {
        if let Err(refusal) = if is_own { access::check(&request) } else { Err(AccessError::User) } {
            return response(refusal.status(), TEXT, refusal.text());
        }

        let bearer = request.headers().get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let secret = bearer.unwrap_or_default();
        let path = request.uri().path();
        match (path, path.strip_prefix("/view")) {
            ("/" | "/app" | "/pod", _) => response(StatusCode::OK, HTML, minipod_dashboard_html::shell()),
            ("/style.css", _) => response(StatusCode::OK, "text/css; charset=utf-8", minipod_dashboard_html::STYLE),
            ("/script.js", _) => response(StatusCode::OK, "text/javascript; charset=utf-8", SCRIPT),
            ("/session", _) => match self.keys.exchange(secret, boot_ms()) {
                Some(token) => response(StatusCode::OK, TEXT, token.to_owned()),
                None => response(StatusCode::UNAUTHORIZED, TEXT, "The key is wrong, used or too old.\n"),
            },
            (_, Some(view)) if self.keys.is_token(secret) => {
                let route = route::parse(view, request.uri().query().unwrap_or_default());
                response(StatusCode::OK, HTML, self.view(route).await)
            }
            ("/count", _) if self.keys.is_token(secret) => {
                response(StatusCode::OK, TEXT, self.sources.problem_count().await.title_prefix())
            }
            ("/count", _) | (_, Some(_)) => {
                response(StatusCode::UNAUTHORIZED, TEXT, "The token is missing or wrong.\n")
            }
            _ => response(StatusCode::NOT_FOUND, TEXT, "The dashboard has no such address.\n"),
        }
    }

    pub async fn view(&self, route: Option<PageRoute>) -> String {
        let context = self.sources.begin_request(route.as_ref()).await;
        let frame = || context.frame_with_gaps();
        let html = match &route {
            None => Err(PageNotice::WrongAddress),
            Some(PageRoute::App(name)) => {
                app::view(&context, name).await.map(|app| minipod_dashboard_html::app_view(&frame(), &app))
            }
            Some(PageRoute::Pod { namespace, name, deleted_uid, container, is_previous }) => {
                let gathered = pod::view(&context, (namespace, name), deleted_uid, container, *is_previous).await;
                gathered.map(|pod| minipod_dashboard_html::pod_view(&frame(), &pod))
            }
            Some(route) => cluster::view(&context, route).await.map(|all| cluster_view(&frame(), &all, route)),
        };
        html.unwrap_or_else(|notice| minipod_dashboard_html::notice_view(&context.frame, &notice))
    }
}

fn response(status: StatusCode, media_type: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
