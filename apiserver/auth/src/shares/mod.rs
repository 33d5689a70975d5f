//! Gives each user a share of the API server's memory and threads, so that one client cannot stall or kill it. Nodes need
//! none: their requests never wait here.
//!
//! | file | responsibility |
//! |---|---|
//! | `buffers.rs` | counts large request bodies and unread responses |
//! | `documents.rs` | finds the JSON in a gRPC request |
//! | `heavy_work.rs` | runs requests about large objects in turns, on threads of their own |
//! | `values.rs` | estimates the memory that a body takes when it is parsed |

mod buffers;
mod documents;
mod heavy_work;
mod values;

use std::sync::Arc;

use bytes::Bytes;
use http_body::Body as _;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_http::{HttpError, ResourceRequest, body};
use minipod_identity::User;
use minipod_proto::{Kind, manifest::MAX_BYTES};
use tonic::{
    Status,
    body::Body,
    codegen::http::{HeaderMap, request::Parts},
};

use self::{
    buffers::{BufferCharge, Buffers},
    heavy_work::HeavyWork,
};
use crate::{body::first_message_if, permissions::is_long_running};

/// A request is *heavy* if its body and its object have this size together.
const HEAVY_BYTES: usize = 64 << 10;

/// The memory for the requests in progress.
#[derive(Debug, Clone, Copy)]
pub struct RequestLimits {
    /// For large bodies that wait for their turn, and for responses that wait for their client. A user gets half.
    pub buffer_bytes: usize,
    /// For the heavy requests that are being handled.
    pub work_bytes: usize,
}

/// The shares of all users.
pub(crate) struct Shares {
    limits: RequestLimits,
    buffers: Arc<Buffers>,
    work: HeavyWork,
}

/// A request that counts against its user's share.
pub(crate) struct SharedRequest {
    user: Arc<User>,
    /// `None` unless the request is heavy.
    charge: Option<BufferCharge>,
    /// The memory that handling it may take.
    work_bytes: usize,
}

impl Shares {
    pub fn new(limits: RequestLimits) -> Shares {
        Shares { limits, buffers: Buffers::new(limits.buffer_bytes), work: HeavyWork::new(limits.work_bytes) }
    }

    /// Reads the message of a gRPC call about objects. `None` for other calls, and for nodes.
    pub async fn begin_grpc(
        &self,
        user: &Arc<User>,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Option<(SharedRequest, Bytes)>, Status> {
        let path = head.uri.path();
        let (None, Some(method)) = (user.node_name(), path.strip_prefix("/minipod.v1.Objects/")) else {
            return Ok(None);
        };

        let mut charge = None;
        let accept = |bytes| {
            if !is_long_running(path) {
                charge = self.charge(user, bytes).map_err(Status::unavailable)?;
            }
            Ok(())
        };
        let message;
        (message, *body) = first_message_if(std::mem::take(body), accept).await?;

        let mut work_bytes = 0;
        if charge.is_some() {
            for json in documents::json_of(method, message.clone()) {
                self.check_values(&json).map_err(Status::resource_exhausted)?;
            }
            work_bytes = values::work_bytes(&message);
        }
        Ok(Some((SharedRequest { user: Arc::clone(user), charge, work_bytes }, message)))
    }

    /// Reads the body of a heavy HTTP request about stored objects. `None` for other resources, and for nodes.
    pub async fn begin_http(
        &self,
        user: &Arc<User>,
        (call, cache): (&ResourceRequest, &Cache),
        headers: &HeaderMap,
        body: &mut Body,
    ) -> Result<Option<SharedRequest>, HttpError> {
        let is_stream = matches!(call.subresource, "attach" | "exec" | "log" | "portforward" | "proxy");
        if is_stream || user.node_name().is_some() {
            return Ok(None);
        }
        let Some((kind, key)) = stored_key(call, cache) else { return Ok(None) };

        let stored = if call.verb == "watch" { None } else { cache.get(kind, &key) };
        let stored = stored.as_ref().map_or(&[][..], |entry| &entry.inner);
        let announced = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let body_bytes = if body.is_end_stream() { 0 } else { announced.unwrap_or(HEAVY_BYTES).min(MAX_BYTES) };

        let busy = |message| HttpError::new(429, "TooManyRequests", message);
        let mut charge = self.charge(user, body_bytes + stored.len()).map_err(busy)?;
        let mut work_bytes = 0;
        if charge.is_some() {
            let sent = body::bytes(std::mem::take(body)).await?;
            if !body::media_type(headers).ends_with("protobuf") {
                self.check_values(&sent).map_err(|message| HttpError::new(413, "RequestEntityTooLarge", message))?;
            }
            if announced.is_none() {
                charge = self.charge(user, sent.len() + stored.len()).map_err(busy)?;
            }

            work_bytes = values::work_bytes(&sent) + values::work_bytes(stored);
            *body = Body::new(http_body_util::Full::new(sent));
        }

        Ok(Some(SharedRequest { user: Arc::clone(user), charge, work_bytes }))
    }

    /// Reserves the buffers of a heavy request.
    fn charge(&self, user: &User, bytes: usize) -> Result<Option<BufferCharge>, String> {
        if bytes < HEAVY_BYTES {
            return Ok(None);
        }

        self.buffers.try_charge(&user.name, bytes).map(Some).ok_or_else(|| {
            format!(
                "user {:?} has too many large requests or unread responses: a user may have {} MiB, and all together {} \
                 MiB. Nothing was changed; try again",
                user.name,
                self.limits.buffer_bytes >> 21,
                self.limits.buffer_bytes >> 20
            )
        })
    }

    fn check_values(&self, text: &[u8]) -> Result<(), String> {
        let found = values::count(text);
        let max_values = self.limits.work_bytes / values::VALUE_BYTES;
        if found <= max_values {
            return Ok(());
        }
        Err(format!("body: found about {found} values, want at most {max_values}, or an API server with more memory"))
    }

    /// Runs a request's handler: a heavy one in its user's turn, and off the request threads.
    pub async fn run<T: Send + 'static>(
        &self,
        request: Option<&SharedRequest>,
        handler: impl Future<Output = T> + Send + 'static,
    ) -> T {
        match request {
            Some(SharedRequest { user, charge: Some(_), work_bytes }) => {
                Box::pin(self.work.run(&user.name, *work_bytes, handler)).await
            }
            _ => handler.await,
        }
    }

    /// Counts a response until its client has read it.
    pub fn respond(&self, request: SharedRequest, response: Body) -> Body {
        self.buffers.meter(request.user, response)
    }
}

/// The kind and cache key of a call's object. `None` if this server does not store the resource.
fn stored_key(call: &ResourceRequest, cache: &Cache) -> Option<(Kind, String)> {
    let ResourceRequest { namespace, name, resource, .. } = call;
    let key = if namespace.is_empty() { name.clone() } else { format!("{namespace}/{name}") };
    if let Some(kind) = call.kind() {
        return Some((kind, key));
    }

    let group = call.group();
    let is_custom = cache.has(Kind::CustomResourceDefinition, &format!("{resource}.{group}"));
    is_custom.then(|| (Kind::Custom, format!("{group}/{resource}/{key}")))
}
