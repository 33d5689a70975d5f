//! A fake API server with TLS, for tests of credentials and server addresses. It knows only who its caller is, the
//! cluster's servers, and join tokens.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use minipod_client::Kubeconfig;
use minipod_identity::authority::{CertificateAuthority, MONTH, Subject};
use minipod_identity::tls::{self, ClientCertificates, OwnCertificate};
use minipod_identity::{Certificate, KeyAndCertificate};
use minipod_proto::v1::{CreateJoinTokenRequest, CreateJoinTokenResponse, DeleteJoinTokenRequest, WhoAmIResponse};
use prost::Message;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

/// The only join token that the servers issue.
pub const JOIN_TOKEN: &str = "abcdef.0123456789abcdef:fingerprint@10.0.0.1:6443";
/// The length of the header before a gRPC message.
const FRAME_HEADER_BYTES: usize = 5;

/// What the servers of a cluster share.
#[derive(Default)]
pub struct State {
    /// The URLs that the servers report.
    pub servers: Vec<String>,
    pub version: String,
    pub created_tokens: Vec<CreateJoinTokenRequest>,
    pub deleted_tokens: Vec<String>,
}

pub struct SecureCluster {
    ca: CertificateAuthority,
    state: Arc<Mutex<State>>,
}

/// Dropping a server closes its port. The cluster still reports it.
pub struct SecureServer {
    pub url: String,
    _runtime: Runtime,
}

impl SecureCluster {
    pub fn new() -> SecureCluster {
        let state = State { version: "v1.36.0+minipod".to_owned(), ..State::default() };
        let ca = CertificateAuthority::create(minipod_clock::now()).expect("a CA");
        SecureCluster { ca, state: Arc::new(Mutex::new(state)) }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a lock")
    }

    pub fn issue(&self, name: &str, hosts: Vec<String>) -> KeyAndCertificate {
        let subject = Subject { name: name.to_owned(), group: String::new(), hosts, lifetime: MONTH };
        self.ca.issue(&subject, minipod_clock::now()).expect("a certificate")
    }

    /// A kubeconfig with one server, and the credentials `token: anna`.
    pub fn kubeconfig(&self, url: &str) -> String {
        Kubeconfig::with_token(&[url.to_owned()], self.ca.certificate(), "user", "anna".to_owned(), "").to_yaml()
    }

    pub fn start_server(&self) -> SecureServer {
        let own = OwnCertificate::new(&self.issue("server", vec!["127.0.0.1".to_owned()])).expect("a certificate");
        let clients = ClientCertificates::of(self.ca.certificate()).expect("a CA");
        let acceptor = TlsAcceptor::from(tls::server(own, clients).expect("TLS"));

        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("an address"));
        self.state().servers.push(url.clone());

        let state = Arc::clone(&self.state);
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, acceptor.clone(), Arc::clone(&state)));
            }
        });
        SecureServer { url, _runtime: runtime }
    }
}

async fn serve(stream: TcpStream, acceptor: TlsAcceptor, state: Arc<Mutex<State>>) {
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let certified = presented.map(|own| Certificate::from_der(own).expect("a certificate").user.name);

    let service = hyper::service::service_fn(|request| respond(request, certified.clone(), Arc::clone(&state)));
    let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    let _ = server.serve_connection(TokioIo::new(stream), service).await;
}

type FakeResponse = Response<BoxBody<Bytes, Infallible>>;

/// The caller's name is that of the certificate, or else the token itself. A token that starts with `revoked` is
/// rejected.
async fn respond(
    request: Request<Incoming>,
    certified: Option<String>,
    state: Arc<Mutex<State>>,
) -> Result<FakeResponse, hyper::Error> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let message = body.get(FRAME_HEADER_BYTES..).unwrap_or_default();
    let token = head.headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));

    let mut state = state.lock().expect("a lock");
    Ok(match head.uri.path().rsplit('/').next().unwrap_or_default() {
        "version" => json_response(&json!({"gitVersion": state.version})),
        "api" => {
            let entry = |url: &String| json!({"serverAddress": url.trim_start_matches("https://")});
            json_response(&json!({"serverAddressByClientCIDRs": Vec::from_iter(state.servers.iter().map(entry))}))
        }
        _ if token.is_some_and(|token| token.starts_with("revoked")) => {
            tonic::Status::unauthenticated("the token is revoked").into_http()
        }
        "WhoAmI" => {
            let user = certified.or(token.map(str::to_owned)).unwrap_or_default();
            grpc_response(&WhoAmIResponse { user, groups: Vec::new() })
        }
        "CreateJoinToken" => {
            state.created_tokens.push(CreateJoinTokenRequest::decode(message).expect("a request"));
            grpc_response(&CreateJoinTokenResponse { token: JOIN_TOKEN.to_owned(), expires: None })
        }
        "DeleteJoinToken" => {
            state.deleted_tokens.push(DeleteJoinTokenRequest::decode(message).expect("a request").id);
            grpc_response(&())
        }
        _ => grpc_response(&()),
    })
}

fn json_response(value: &serde_json::Value) -> FakeResponse {
    Response::new(Full::from(value.to_string()).boxed())
}

fn grpc_response(message: &impl Message) -> FakeResponse {
    let length = u32::try_from(message.encoded_len()).expect("a short message");
    let frame = [&[0][..], &length.to_be_bytes(), &message.encode_to_vec()].concat();
    let trailers = HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), 0.into())]);

    let body = Full::from(frame).with_trailers(std::future::ready(Some(Ok(trailers))));
    Response::builder().header("content-type", "application/grpc").body(body.boxed()).expect("a response")
}
