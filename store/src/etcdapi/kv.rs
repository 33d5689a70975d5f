//! Three gRPC services of the datastore's etcd API: KV (reads and writes), the health service, and a stub Auth service
//! that reports authentication as disabled.

use super::codec::{EncodedResponse, RawCodec};
use super::{EtcdApi, REQUEST_OVERHEAD_BYTES, check};
use crate::etcd_error::EtcdError;
use crate::machine::Replicator;
use crate::mvcc::RangeResult;
use crate::state::{CommandKind, request_command};
use crate::wire::{self, Compaction, DecodeError, DeleteRange, Put, Range, Txn};
use bytes::Bytes;
use prost::Message as _;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::codegen::{Body, BoxFuture, Service, StdError, http};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};

/// The service names that health checks accept. The empty name means the whole server.
const SERVICE_NAMES: [&str; 7] = [
    "",
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Lease",
    "etcdserverpb.Cluster",
    "etcdserverpb.Maintenance",
    "etcdserverpb.Auth",
];

/// `etcdserverpb.KV`.
#[derive(Debug)]
pub struct KvService<R>(pub Arc<EtcdApi<R>>);

/// `etcdserverpb.Auth`. The store has no users. A client that sends credentials gets etcd's error "authentication is
/// not enabled", and then continues without credentials.
#[derive(Debug)]
pub struct AuthService<R>(pub Arc<EtcdApi<R>>);

/// `grpc.health.v1.Health`.
#[derive(Debug)]
pub struct HealthService<R>(pub Arc<EtcdApi<R>>);

#[derive(Debug, Clone, Copy)]
enum Method {
    Range,
    Put,
    DeleteRange,
    Txn,
    Compact,
    Authenticate,
    AuthStatus,
    Health,
}

struct Call<R>(Arc<EtcdApi<R>>, Method);

impl<R: Replicator> UnaryService<Bytes> for Call<R> {
    type Response = EncodedResponse;
    type Future = BoxFuture<Response<EncodedResponse>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let api = Arc::clone(&self.0);
        let method = self.1;
        Box::pin(async move {
            let (metadata, _, body) = request.into_parts();
            let reply = match method {
                Method::Range => api.range(&metadata, &body).await,
                Method::Put => api.put(&metadata, &body).await,
                Method::DeleteRange => api.delete_range(&metadata, &body).await,
                Method::Txn => api.txn(&metadata, &body).await,
                Method::Compact => api.compact(&metadata, &body).await,
                Method::Authenticate => Err(EtcdError::AuthNotEnabled.into()),
                Method::AuthStatus => api.auth_status(&metadata),
                Method::Health => health(&body),
            };
            reply.map(Response::new)
        })
    }
}

fn unary<R: Replicator, B>(
    api: &Arc<EtcdApi<R>>,
    method: Option<Method>,
    request: http::Request<B>,
) -> BoxFuture<http::Response<tonic::body::Body>, Infallible>
where
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let Some(method) = method else { return Box::pin(async { Ok(Status::unimplemented("").into_http()) }) };
    let call = Call(Arc::clone(api), method);
    let limit = api.config.max_request_bytes + REQUEST_OVERHEAD_BYTES;
    Box::pin(async move {
        let mut grpc = Grpc::new(RawCodec).max_decoding_message_size(limit);
        Ok(grpc.unary(call, request).await)
    })
}

macro_rules! service {
    ($service:ident, $name:literal, $($path:literal => $method:ident),* $(,)?) => {
        impl<R> Clone for $service<R> {
            fn clone(&self) -> Self {
                Self(Arc::clone(&self.0))
            }
        }
        impl<R> NamedService for $service<R> {
            const NAME: &'static str = $name;
        }
        impl<R: Replicator, B> Service<http::Request<B>> for $service<R>
        where
            B: Body + Send + 'static,
            B::Error: Into<StdError> + Send + 'static,
        {
            type Response = http::Response<tonic::body::Body>;
            type Error = Infallible;
            type Future = BoxFuture<Self::Response, Self::Error>;
            fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
                Poll::Ready(Ok(()))
            }
            fn call(&mut self, request: http::Request<B>) -> Self::Future {
                let method = match request.uri().path() {
                    $($path => Some(Method::$method),)*
                    _ => None,
                };
                unary(&self.0, method, request)
            }
        }
    };
}

service!(KvService, "etcdserverpb.KV",
    "/etcdserverpb.KV/Range" => Range,
    "/etcdserverpb.KV/Put" => Put,
    "/etcdserverpb.KV/DeleteRange" => DeleteRange,
    "/etcdserverpb.KV/Txn" => Txn,
    "/etcdserverpb.KV/Compact" => Compact,
);
service!(AuthService, "etcdserverpb.Auth",
    "/etcdserverpb.Auth/Authenticate" => Authenticate,
    "/etcdserverpb.Auth/AuthStatus" => AuthStatus,
);
service!(HealthService, "grpc.health.v1.Health", "/grpc.health.v1.Health/Check" => Health);

/// The error that etcd's gRPC library returns for bytes that are not a valid message.
pub(super) fn malformed(malformed: DecodeError) -> Status {
    Status::internal(format!("grpc: error unmarshalling request: {malformed}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quota {
    Applies,
    IsKeptByCaller,
}

impl<R: Replicator> EtcdApi<R> {
    async fn range(&self, metadata: &MetadataMap, body: &Bytes) -> Result<EncodedResponse, Status> {
        let range = Range::decode(body).map_err(malformed)?;
        if range.serializable {
            // A serializable read may return stale data. So, as in etcd, even a learner (a member without a vote)
            // serves it. This branch skips `admit`, which rejects all calls on a learner.
            self.check_leader(metadata)?;
            check::range(&range)?;
        } else {
            self.admit(metadata)?;
            check::range(&range)?;
            self.catch_up().await?;
        }

        let result = self.shared.range(&range)?;
        let mut out = Vec::new();
        result.encode(&mut out);
        Ok(self.reply(result.revision, out))
    }

    /// A linearizable read for a caller in the same process.
    pub(crate) async fn read(&self, range: &Range<'_>) -> Result<RangeResult, Status> {
        self.admit(&MetadataMap::new())?;
        check::range(range)?;
        self.catch_up().await?;

        Ok(self.shared.range(range)?)
    }

    async fn put(&self, metadata: &MetadataMap, body: &Bytes) -> Result<EncodedResponse, Status> {
        self.admit(metadata)?;
        check::put(&Put::decode(body).map_err(malformed)?)?;
        self.check_quota(body.len()).await?;
        self.change(CommandKind::Put, body).await
    }

    async fn delete_range(&self, metadata: &MetadataMap, body: &Bytes) -> Result<EncodedResponse, Status> {
        self.admit(metadata)?;
        check::key(DeleteRange::decode(body).map_err(malformed)?.key)?;
        self.change(CommandKind::DeleteRange, body).await
    }

    async fn txn(&self, metadata: &MetadataMap, body: &Bytes) -> Result<EncodedResponse, Status> {
        self.admit(metadata)?;
        let (revision, response) = self.transaction(body, Quota::Applies).await?;
        Ok(self.reply(revision, response))
    }

    /// Executes a `TxnRequest` for a caller in the same process, without gRPC. Returns the revision for the response's
    /// header, and the response without the header.
    ///
    /// That caller stops growing by itself. It may exceed the quota, because its deletions take writes.
    pub(crate) async fn transact(&self, body: &Bytes) -> Result<(i64, Bytes), Status> {
        self.admit(&MetadataMap::new())?;
        self.transaction(body, Quota::IsKeptByCaller).await
    }

    async fn transaction(&self, body: &Bytes, quota: Quota) -> Result<(i64, Bytes), Status> {
        let (is_read_only, serializable, puts) = {
            let txn = Txn::decode(body).map_err(malformed)?;
            check::txn(&txn, self.config.max_txn_ops)?;
            (txn.is_read_only(), txn.is_serializable(), txn.puts())
        };

        if !is_read_only {
            if puts && quota == Quota::Applies {
                self.check_quota(body.len()).await?;
            }
            return self.changed(CommandKind::Txn, body).await;
        }

        if !serializable {
            self.catch_up().await?;
        }

        let txn = Txn::decode(body).map_err(malformed)?;
        let mut out = Vec::new();
        let store = self.shared.read();
        store.read_txn(&txn, &mut out)?;
        Ok((store.revision(), out.into()))
    }

    async fn compact(&self, metadata: &MetadataMap, body: &Bytes) -> Result<EncodedResponse, Status> {
        self.admit(metadata)?;
        let physical = Compaction::decode(body).map_err(malformed)?.physical;
        let reply = self.change(CommandKind::Compact, body).await?;
        if physical {
            self.wait_for_sweep().await?;
        }
        Ok(reply)
    }

    /// Waits until the compacted versions are removed from memory, which takes a while in a large store. The wait also
    /// ends if the client disconnects, or with an error if the server stops.
    pub(super) async fn wait_for_sweep(&self) -> Result<(), Status> {
        let swept = async {
            while self.shared.read().has_garbage() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };

        // Cancel safe: neither branch changes any state.
        tokio::select! {
            () = swept => Ok(()),
            () = self.stopping() => Err(EtcdError::Stopped.into()),
        }
    }

    async fn change(&self, kind: CommandKind, body: &Bytes) -> Result<EncodedResponse, Status> {
        let (revision, response) = self.changed(kind, body).await?;
        Ok(self.reply(revision, response))
    }

    async fn changed(&self, kind: CommandKind, body: &Bytes) -> Result<(i64, Bytes), Status> {
        self.check_size(body.len())?;
        let outcome = self.propose(request_command(kind, body)).await?;
        Ok((outcome.revision, outcome.result?))
    }

    /// Reports that authentication is disabled. The auth revision is always 1, because the settings never change.
    fn auth_status(&self, metadata: &MetadataMap) -> Result<EncodedResponse, Status> {
        self.check_leader(metadata)?;
        let mut body = Vec::new();
        wire::put_int(&mut body, 3, 1);
        Ok(self.reply(self.shared.read().revision(), body))
    }
}

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheck {
    #[prost(string, tag = "1")]
    service: String,
}

/// Returns SERVING (1) as long as the process runs, as in etcd. The response ignores a missing leader, because a failed
/// check could cause a restart, which would only make things worse. `/readyz` and the metrics report a missing leader.
fn health(body: &Bytes) -> Result<EncodedResponse, Status> {
    let check = HealthCheck::decode(body.as_ref())
        .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))?;
    if !SERVICE_NAMES.contains(&check.service.as_str()) {
        return Err(Status::not_found(format!("unknown service {:?}", check.service)));
    }
    Ok(EncodedResponse { head: vec![1 << 3, 1], ..EncodedResponse::default() })
}
