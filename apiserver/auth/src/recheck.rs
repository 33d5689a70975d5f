//! Terminates a long-running call, such as a watch or an `exec`, when its caller loses permission to make it.
//!
//! As in Kubernetes, a call continues when its token expires, so a short-lived token is enough for a long `exec`.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use minipod_component_base::lock;
use minipod_identity::{Certificate, User, token::BoundObjects};
use tokio::{sync::oneshot, time::MissedTickBehavior};
use tonic::{Status, body::Body, codegen::http::HeaderMap};

use crate::{AccessControl, constrained::Constraint, permissions::Permission};

/// How often a call is rechecked. Users can rely on 5 s, which includes the time for a change to reach this server.
const INTERVAL: Duration = Duration::from_secs(4);

/// The grounds on which the auth middleware admitted a call. They can change while the call runs.
#[derive(Default)]
pub(super) struct RecheckInputs {
    /// The caller's certificate. A node's certificate is revoked when its Node object is deleted.
    pub certificate: Option<Arc<Certificate>>,
    /// The objects that the caller's token is bound to. The token becomes invalid when one of them is deleted.
    pub token: Option<BoundObjects>,
    /// The checked permissions, each with the user who needs them. With impersonation there are up to two users: the
    /// authenticated one, and the impersonated one.
    pub permissions: Vec<(Arc<User>, Vec<Permission>)>,
    /// The permissions of a constrained impersonation.
    pub constraint: Option<Box<Constraint>>,
}

impl RecheckInputs {
    fn check(&self, access: &AccessControl) -> Result<(), Status> {
        self.certificate.iter().try_for_each(|certificate| access.check_revoked(certificate))?;
        self.token.iter().try_for_each(|objects| access.check_objects(objects)).map_err(Status::unauthenticated)?;
        self.constraint.iter().try_for_each(|constraint| constraint.check(access))?;
        self.permissions.iter().try_for_each(|(user, permissions)| access.check(user, permissions))
    }
}

/// The long-running calls of a server. One task checks all of them, so that thousands of idle calls need not wake up.
/// `None` while no task checks them.
pub(super) type LongCalls = Mutex<Option<Vec<LongCall>>>;

pub(super) struct LongCall {
    recheck_inputs: Arc<RecheckInputs>,
    refusal: oneshot::Sender<Status>,
}

/// Rechecks the long-running calls periodically, until none is left.
async fn check_calls(access: Arc<AccessControl>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let calls = lock(&access.long_calls).replace(Vec::new()).unwrap_or_default();
        let mut admitted = Vec::with_capacity(calls.len());
        for call in calls.into_iter().filter(|call| !call.refusal.is_closed()) {
            match call.recheck_inputs.check(&access) {
                Ok(()) => admitted.push(call),
                Err(refusal) => drop(call.refusal.send(refusal)),
            }
            tokio::task::coop::consume_budget().await;
        }

        let mut calls = lock(&access.long_calls);
        admitted.extend(calls.take().into_iter().flatten());
        if admitted.is_empty() {
            return;
        }
        *calls = Some(admitted);
    }
}

/// A handle for periodically checking the `RecheckInputs` of one call.
#[derive(Clone)]
pub struct Recheck(pub(super) Arc<AccessControl>, pub(super) Arc<RecheckInputs>);

impl Recheck {
    /// Waits until the caller has lost permission for the call, and returns the error.
    pub async fn until_refused(self) -> Status {
        self.refusal().await.unwrap_or_else(shutdown_error)
    }

    /// Starts the checks. They stop when the receiver is dropped.
    fn refusal(&self) -> oneshot::Receiver<Status> {
        let Recheck(access, recheck_inputs) = self;
        let (refusal, receiver) = oneshot::channel();
        let mut calls = lock(&access.long_calls);
        let is_first = calls.is_none();
        calls.get_or_insert_default().push(LongCall { recheck_inputs: Arc::clone(recheck_inputs), refusal });
        drop(calls);
        if is_first {
            tokio::spawn(check_calls(Arc::clone(access)));
        }

        receiver
    }

    /// Wraps a body, so that reading it fails once the caller has lost the permission. A request's body needs this too,
    /// because closing the response has no effect on a caller that is not reading it.
    #[must_use]
    pub fn wrap_body(&self, body: Body) -> Body {
        self.follow(body, Err)
    }

    /// Wraps the body of a gRPC response, so that it ends with the rejection once the caller has lost the permission.
    pub(super) fn wrap_grpc_response(&self, body: Body) -> Body {
        self.follow(body, |refusal| {
            let mut trailers = HeaderMap::new();
            refusal.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        })
    }

    fn follow(&self, body: Body, last_frame: fn(Status) -> Result<Frame<Bytes>, Status>) -> Body {
        Body::new(CheckedBody { body, refusal: self.refusal(), last_frame })
    }
}

/// The error for a call whose checking task has stopped.
fn shutdown_error(_: oneshot::error::RecvError) -> Status {
    Status::unavailable("this server is going down")
}

struct CheckedBody {
    body: Body,
    refusal: oneshot::Receiver<Status>,
    /// Turns a rejection into the body's final frame.
    last_frame: fn(Status) -> Result<Frame<Bytes>, Status>,
}

impl http_body::Body for CheckedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.refusal.is_terminated()
            && let Poll::Ready(refusal) = Pin::new(&mut self.refusal).poll(context)
        {
            self.body = Body::empty();
            return Poll::Ready(Some((self.last_frame)(refusal.unwrap_or_else(shutdown_error))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
