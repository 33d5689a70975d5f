//! Connections to the API servers. The client uses one server, and switches to the next one when that server cannot be
//! reached.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use minipod_component_base::backoff::Backoff;
use minipod_identity::{USE_TLS, WARNING};
use minipod_proto::Kind;
use minipod_proto::v1::GetRequest;
use minipod_proto::v1::objects_client::ObjectsClient;
use tonic::metadata::MetadataMap;
use tonic::{Code, Response, Status};

use crate::error::{ClientError, Operation, connection_broke, is_protocol_mismatch, never_sent, reason};
use crate::options::Options;
use crate::servers::{Retry, RetryState, RetryStep, Servers};
use crate::transport::{Transport, transport};

/// Maximum size of a message that the client accepts, in bytes. In practice even a page of very large objects is much
/// smaller.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// A server that has responded within this time counts as healthy, so the client does not probe it before a request.
const RECENT_RESPONSE: Duration = Duration::from_secs(4);
/// Timeout for the response to a probe: a small request that shows whether the server works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Initial delay before the client tries all servers again.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Upper limit of that delay.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A connection to the API servers. Clones share it.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    servers: Vec<Server>,
    /// Index of the current server.
    current: AtomicUsize,
    options: Options,
}

#[derive(Debug)]
struct Server {
    address: String,
    channel: Transport,
    /// Replaces `channel` when a server with an `http://` address turns out to require TLS.
    secure: OnceLock<Transport>,
    /// Time of the server's last response; `None` before the first one.
    last_response: Mutex<Option<Instant>>,
}

impl Server {
    fn channel(&self) -> Transport {
        self.secure.get().unwrap_or(&self.channel).clone()
    }

    fn is_plaintext(&self) -> bool {
        self.secure.get().is_none() && self.address.starts_with("http://")
    }

    fn change_to_tls(&self, options: &Options) -> Result<(), ClientError> {
        let secure = transport(&self.address.replacen("http://", "https://", 1), options)?;
        self.secure.get_or_init(|| secure);
        Ok(())
    }

    fn record_response(&self) {
        *self.last_response.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn responded_recently(&self) -> bool {
        let last_response = *self.last_response.lock().unwrap_or_else(PoisonError::into_inner);
        last_response.is_some_and(|time| time.elapsed() < RECENT_RESPONSE)
    }
}

impl Client {
    /// Creates a client for these servers. It connects on the first call, and needs a tokio runtime.
    ///
    /// # Errors
    /// When there is no server or an address is invalid.
    pub fn new(options: &Options) -> Result<Client, ClientError> {
        let servers = Servers::new(options.servers.iter().map(String::as_str))?;
        let servers = servers.as_slice().iter().map(|address| server(address, options)).collect::<Result<_, _>>()?;
        Ok(Client::of(servers, options))
    }

    fn of(servers: Vec<Server>, options: &Options) -> Client {
        let current = AtomicUsize::new(0);
        Client { shared: Arc::new(Shared { servers, current, options: options.clone() }) }
    }

    /// A client for the servers in `MINIPOD_SERVER`, or for the default server if that is unset.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn from_env() -> Result<Client, ClientError> {
        Client::new(&Options::from_env())
    }

    /// The servers' addresses, separated by commas.
    #[must_use]
    pub fn servers(&self) -> String {
        let addresses: Vec<&str> = self.shared.servers.iter().map(|server| server.address.as_str()).collect();
        addresses.join(",")
    }

    /// The address of the server that gets the next call. After a successful call, it is the one that responded.
    #[must_use]
    pub fn current_server(&self) -> &str {
        let servers = &self.shared.servers;
        &servers[self.shared.current.load(Ordering::Relaxed) % servers.len()].address
    }

    /// One client for each server, over the same connections.
    pub fn each(&self) -> impl Iterator<Item = Client> + '_ {
        self.shared.servers.iter().map(|server| {
            let address = server.address.clone();
            let channel = server.channel.clone();
            let secure = server.secure.clone();
            Client::of(vec![Server { address, channel, secure, last_response: Mutex::default() }], &self.shared.options)
        })
    }

    /// Passes the warnings in a response's metadata to `Options::on_warning`.
    fn handle_warnings(&self, metadata: &MetadataMap) {
        let warnings = metadata.get_all(WARNING).into_iter().filter_map(|value| value.to_str().ok());
        warnings.for_each(self.shared.options.on_warning);
    }

    pub(crate) async fn objects<Q: Clone, A, Fut>(
        &self,
        operation: Operation,
        retry: Retry,
        request: Q,
        call: impl Fn(ObjectsClient<Transport>, Q) -> Fut,
    ) -> Result<A, ClientError>
    where
        Fut: Future<Output = Result<Response<A>, Status>>,
    {
        self.call(operation, retry, |channel| call(objects_client(channel), request.clone())).await
    }

    /// Calls the current server, and fails over to the next one if it is unreachable and `retry` allows it.
    pub(crate) async fn call<A, Fut>(
        &self,
        operation: Operation,
        retry: Retry,
        call: impl Fn(Transport) -> Fut,
    ) -> Result<A, ClientError>
    where
        Fut: Future<Output = Result<Response<A>, Status>>,
    {
        self.call_for(self.request_timeout(), operation, retry, call).await
    }

    /// Like [`Client::call`], with `timeout` instead of the configured timeout.
    pub(crate) async fn call_for<A, Fut>(
        &self,
        timeout: Duration,
        operation: Operation,
        retry: Retry,
        call: impl Fn(Transport) -> Fut,
    ) -> Result<A, ClientError>
    where
        Fut: Future<Output = Result<Response<A>, Status>>,
    {
        let shared = &self.shared;
        let mut tries = RetryState::new(shared.servers.len(), retry);
        let begun = Instant::now();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut may_renew = shared.options.token_source.is_some();
        self.choose().await;

        loop {
            let index = shared.current.load(Ordering::Relaxed) % shared.servers.len();
            let was_plaintext = shared.servers[index].is_plaintext();
            let response = tokio::time::timeout(timeout, call(shared.servers[index].channel())).await;
            let status = match response {
                Ok(Ok(response)) => {
                    shared.servers[index].record_response();
                    self.handle_warnings(response.metadata());
                    return Ok(response.into_inner());
                }
                // The server requires TLS and has not executed the request. So the client may retry even a write, with
                // TLS.
                Ok(Err(status)) if was_plaintext && status.metadata().contains_key(USE_TLS) => {
                    shared.servers[index].change_to_tls(&shared.options)?;
                    continue;
                }
                // The server has not executed this request either, and the token's source may have a new one.
                Ok(Err(status)) if may_renew && status.code() == Code::Unauthenticated => {
                    may_renew = false;
                    self.report_rejection(&status);
                    continue;
                }
                Ok(Err(status)) => status,
                Err(_) => {
                    self.fail_over(index);
                    return Err(ClientError::Timeout { operation, seconds: timeout.as_secs() });
                }
            };
            if !is_unavailable(&status) {
                shared.servers[index].record_response();
                return Err(self.failure(operation, status));
            }

            self.fail_over(index);
            match tries.failed(!never_sent(&status), begun.elapsed()) {
                RetryStep::NextServer => {}
                RetryStep::BackOff => tokio::time::sleep(backoff.next_wait()).await,
                RetryStep::GiveUp => return Err(self.failure(operation, status)),
            }
        }
    }

    /// Chooses a server that responds to a probe, if there are several servers. Without the probe, the request could go
    /// to a server whose process is suspended: its kernel would accept the request, nobody would respond, and the
    /// client would not know whether the request was carried out. The last remaining server is used without a probe.
    pub(crate) async fn choose(&self) {
        let servers = &self.shared.servers;
        for _ in 1..servers.len() {
            let index = self.shared.current.load(Ordering::Relaxed) % servers.len();
            if servers[index].responded_recently() {
                return;
            }

            let request = GetRequest {
                kind: Kind::Namespace.name().to_owned(),
                namespace: String::new(),
                name: "default".to_owned(),
            };

            let mut api = objects_client(servers[index].channel());
            match tokio::time::timeout(PROBE_TIMEOUT, api.get(request)).await {
                Ok(Err(status)) if is_unavailable(&status) => self.fail_over(index),
                Err(_) => self.fail_over(index),
                // Any response shows that the server works, even an error.
                Ok(_) => return servers[index].record_response(),
            }
        }
    }

    /// Like [`Client::choose`], before a streamed request, which the client cannot retry. Such a request must not be
    /// rejected for lack of TLS, so this also switches to TLS beforehand if the server requires it.
    pub(crate) async fn choose_for_stream(&self) {
        self.choose().await;
        let servers = &self.shared.servers;
        let server = &servers[self.shared.current.load(Ordering::Relaxed) % servers.len()];
        if server.is_plaintext() && (servers.len() > 1 || !server.responded_recently()) {
            // Any ordinary call switches to TLS if the server requires it. An error is ignored here, because the
            // caller's own request will report it.
            let _ = tokio::time::timeout(PROBE_TIMEOUT, self.who_am_i()).await;
        }
    }

    /// Timeout for a response.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.shared.options.request_timeout
    }

    /// The channel of the current server, for a request that the client cannot retry.
    pub(crate) fn channel(&self) -> Transport {
        let servers = &self.shared.servers;
        servers[self.shared.current.load(Ordering::Relaxed) % servers.len()].channel()
    }

    /// Converts a failed call's status to an error.
    pub(crate) fn failure(&self, operation: Operation, status: Status) -> ClientError {
        if never_sent(&status) {
            return ClientError::Unreachable { operation, servers: self.servers(), reason: reason(&status) };
        }
        if is_protocol_mismatch(&status) {
            let reason = "something else listens there, which speaks no HTTP/2".to_owned();
            return ClientError::Unreachable { operation, servers: self.servers(), reason };
        }

        self.report_rejection(&status);
        ClientError::from_status(operation, &status)
    }

    /// Informs the token's source if a server has not accepted the credentials.
    fn report_rejection(&self, status: &Status) {
        if let Some(source) = &self.shared.options.token_source
            && status.code() == Code::Unauthenticated
        {
            source.rejected();
        }
    }

    /// Switches from the server at `index`, which does not respond, to the next server.
    fn fail_over(&self, index: usize) {
        let next = (index + 1) % self.shared.servers.len();
        // If several calls fail at the same time, only the first one changes the server.
        let _ = self.shared.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Whether the server or its datastore cannot be reached.
fn is_unavailable(status: &Status) -> bool {
    never_sent(status) || connection_broke(status) || status.code() == Code::Unavailable
}

pub(crate) fn objects_client(channel: Transport) -> ObjectsClient<Transport> {
    ObjectsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

fn server(address: &str, options: &Options) -> Result<Server, ClientError> {
    Ok(Server {
        address: address.to_owned(),
        channel: transport(address, options)?,
        secure: OnceLock::new(),
        last_response: Mutex::default(),
    })
}
