//! Failover between datastore (etcd) endpoints. All requests go to one member until it becomes unreachable, and then to
//! the next.
//!
//! etcd-client has its own load balancing, but it keeps sending requests to addresses that refuse connections.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use etcd_client::{Client, ConnectOptions, KvClient, WatchClient};
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout_at},
};

use crate::{
    EtcdAccess, REQUEST_TIMEOUT, RESPONSE_LIMIT_BYTES, StoreError,
    store_error::{read_error, write_error},
};

/// Whether a request changes the datastore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// A read, which is safe to retry.
    Read,
    /// A write, which may be retried only if the first attempt did not reach the datastore.
    Write,
}

/// One member of the datastore.
struct Endpoint {
    address: String,
    access: EtcdAccess,
    /// Created on the first request rather than at startup, because creating a client may involve authentication, which
    /// needs a running member.
    clients: OnceCell<Clients>,
}

struct Clients {
    /// The client for reads and writes.
    kv: KvClient,
    /// The client for watches.
    watcher: Client,
}

impl Clients {
    fn new(client: &Client, watcher: Client) -> Clients {
        Clients { kv: client.kv_client().max_decoding_message_size(RESPONSE_LIMIT_BYTES), watcher }
    }
}

impl Endpoint {
    /// The member's clients. An error means that the caller's request was not sent.
    async fn clients(&self, deadline: Instant) -> Result<&Clients, StoreError> {
        if let Some(clients) = self.clients.get() {
            return Ok(clients);
        }

        let make = || async {
            let client = self.access.client(&self.address, ConnectOptions::new()).await?;
            let watcher = self.access.client(&self.address, ConnectOptions::new().with_require_leader(true)).await?;
            Ok(Clients::new(&client, watcher))
        };

        // Boxed, because this large future is rarely needed and would otherwise enlarge the future of every request.
        let made = timeout_at(deadline, Box::pin(self.clients.get_or_try_init(make))).await;
        made.map_err(|_| timeout_error("log in", Request::Read))?.map_err(|error| read_error("log in", &error))
    }
}

struct Shared {
    /// The endpoints, at least one.
    endpoints: Vec<Endpoint>,
    /// Index of the endpoint in use.
    current: AtomicUsize,
}

/// All endpoints. Clones share the connections and the current endpoint.
#[derive(Clone)]
pub struct Endpoints(Arc<Shared>);

impl Endpoints {
    /// Endpoints for `host:port` addresses. Connections are opened on the first request.
    ///
    /// # Errors
    /// When an address is invalid.
    pub fn connect(addresses: &[String], access: &EtcdAccess) -> Result<Endpoints, StoreError> {
        let mut endpoints = Vec::with_capacity(addresses.len());
        for address in addresses {
            if let Err(error) = access.url(address).parse::<tonic::transport::Uri>() {
                return Err(StoreError::Refused { operation: "connect", detail: format!("{address:?}: {error}") });
            }
            endpoints.push(Endpoint { address: address.clone(), access: access.clone(), clients: OnceCell::new() });
        }

        if endpoints.is_empty() {
            let detail = "no address is given".to_owned();
            return Err(StoreError::Refused { operation: "connect", detail });
        }

        // Start with a random member, so that several API servers do not all use the same one.
        let first = uuid::Uuid::new_v4().as_u128() % endpoints.len() as u128;
        Ok(Endpoints(Arc::new(Shared { endpoints, current: AtomicUsize::new(first as usize) })))
    }

    /// A single endpoint that uses existing clients: `client` for reads and writes, and `watcher` for watches.
    pub fn of(client: &Client, watcher: &Client) -> Endpoints {
        let clients = Clients::new(client, watcher.clone()).into();
        let endpoints = vec![Endpoint { address: String::new(), access: EtcdAccess::default(), clients }];
        Endpoints(Arc::new(Shared { endpoints, current: AtomicUsize::new(0) }))
    }

    /// Sends a request that reads or writes keys.
    ///
    /// # Errors
    /// When no endpoint can be reached, or the endpoint rejects the request.
    pub async fn keys<T, F>(
        &self,
        operation: &'static str,
        request: Request,
        call: impl Fn(KvClient) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        self.call(operation, request, |clients| call(clients.kv.clone())).await.map(|(response, _)| response)
    }

    /// Opens a watch. Also returns the index of its endpoint, for [`Endpoints::switch_from`].
    ///
    /// # Errors
    /// As [`Endpoints::keys`].
    pub async fn watch<T, F>(&self, call: impl Fn(WatchClient) -> F) -> Result<(T, usize), StoreError>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let open = |clients: &Clients| {
            let watcher = clients.watcher.clone();
            let watch = call(watcher.watch_client().max_decoding_message_size(RESPONSE_LIMIT_BYTES));
            async move {
                // Renew the auth token first. etcd reports an expired one inside the watch stream, where etcd-client
                // does not notice it.
                watcher.refresh_token().await?;
                watch.await
            }
        };
        self.call("watch", Request::Read, open).await
    }

    async fn call<T, F>(
        &self,
        operation: &'static str,
        request: Request,
        call: impl Fn(&Clients) -> F,
    ) -> Result<(T, usize), StoreError>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut attempts_left = self.0.endpoints.len();
        loop {
            let index = self.0.current.load(Ordering::Relaxed);
            let error = match self.0.endpoints[index].clients(deadline).await {
                Err(error) => error,
                Ok(clients) => match timeout_at(deadline, call(clients)).await {
                    Ok(Ok(response)) => return Ok((response, index)),
                    Ok(Err(error)) if request == Request::Write => write_error(operation, &error),
                    Ok(Err(error)) => read_error(operation, &error),
                    Err(_) => timeout_error(operation, request),
                },
            };

            attempts_left -= 1;
            match error {
                // Nothing was written, so the request can be retried on the next endpoint.
                StoreError::Unavailable { .. } => self.switch_from(index),
                StoreError::Uncertain { .. } => {
                    self.switch_from(index);
                    return Err(error);
                }
                _ => return Err(error),
            }

            if attempts_left == 0 || Instant::now() >= deadline {
                return Err(error);
            }
        }
    }

    /// Directs later requests to the endpoint after the one at `index`.
    pub fn switch_from(&self, index: usize) {
        let next = (index + 1) % self.0.endpoints.len();
        // Several requests may fail on the same endpoint. Only the first one triggers the switch.
        let _ = self.0.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// The error for a request that timed out.
pub fn timeout_error(operation: &'static str, request: Request) -> StoreError {
    let detail = format!("no response within {} s", REQUEST_TIMEOUT.as_secs());
    match request {
        Request::Read => StoreError::Unavailable { operation, detail },
        Request::Write => StoreError::Uncertain { operation, detail },
    }
}
