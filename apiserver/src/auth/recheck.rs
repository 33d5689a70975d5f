//! Ends a long call, such as a watch or an `exec`, when its caller has lost the right to make it.
//!
//! As in Kubernetes, a call does not end when its token expires. So a short-lived token is enough for a long `exec`.

use std::{
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body::Frame;
use minipod_identity::{Certificate, User, token::Bound};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Status, body::Body, codegen::http::HeaderMap};

use super::{Access, table::Right};

/// The longest pause between two checks of a call.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time of each check is rounded down to a multiple of this, so that the server wakes up once for many calls.
const GRID_NS: u128 = 100_000_000;

/// The time of a call's next check.
fn next_check() -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (origin, due) = (*ORIGIN, Instant::now() + INTERVAL);
    due - Duration::from_nanos((due.duration_since(origin).as_nanos() % GRID_NS) as u64)
}

/// The facts because of which the guard has admitted a call, and which can change during the call.
#[derive(Default)]
pub(super) struct Grounds {
    /// The caller's certificate. A node's certificate is revoked when its Node object is deleted.
    pub certificate: Option<Arc<Certificate>>,
    /// The objects that the caller's token is bound to. The token is valid only while they exist.
    pub token: Option<Bound>,
    /// The checked rights, each with the user who needs them. With impersonation there are up to two users: the one who
    /// has logged in, and the impersonated one.
    pub rights: Vec<(Arc<User>, Vec<Right>)>,
}

impl Grounds {
    fn check(&self, access: &Access) -> Result<(), Status> {
        self.certificate.iter().try_for_each(|certificate| access.check_revoked(certificate))?;
        self.token.iter().try_for_each(|objects| access.check_objects(objects)).map_err(Status::unauthenticated)?;
        self.rights.iter().try_for_each(|(user, rights)| access.check(user, rights))
    }
}

/// Checks the `Grounds` of one call again and again.
#[derive(Clone)]
pub struct Recheck(pub(super) Arc<Access>, pub(super) Arc<Grounds>);

impl Recheck {
    /// Waits until the caller has lost the right to the call, and returns the refusal.
    pub async fn until_refused(self) -> Status {
        loop {
            sleep_until(next_check()).await;
            if let Err(refusal) = self.1.check(&self.0) {
                return refusal;
            }
        }
    }

    /// Wraps the request's body, so that reading it fails once the caller has lost the right. Ending the answer would
    /// not be enough, because that has no effect while the caller does not read the answer.
    pub(super) fn request(&self, body: Body) -> Body {
        self.follow(body, Err)
    }

    /// Wraps the answer's body, so that it ends with the refusal once the caller has lost the right.
    pub(super) fn answer(&self, body: Body) -> Body {
        self.follow(body, |refusal| {
            let mut trailers = HeaderMap::new();
            refusal.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        })
    }

    fn follow(&self, body: Body, last_frame: fn(Status) -> Result<Frame<Bytes>, Status>) -> Body {
        Body::new(CheckedBody {
            body,
            recheck: self.clone(),
            next_check: Box::pin(sleep_until(next_check())),
            last_frame,
        })
    }
}

struct CheckedBody {
    body: Body,
    recheck: Recheck,
    next_check: Pin<Box<Sleep>>,
    /// Turns a refusal into the end of the body.
    last_frame: fn(Status) -> Result<Frame<Bytes>, Status>,
}

impl http_body::Body for CheckedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // A call that is awake anyway is checked early. So a node's session is checked at its heartbeats.
        let is_due_soon = |timer: &Sleep| timer.deadline() < Instant::now() + INTERVAL / 2;
        while is_due_soon(&self.next_check) || self.next_check.as_mut().poll(context).is_ready() {
            self.next_check.as_mut().reset(Instant::now() + INTERVAL);
            let Recheck(access, grounds) = &self.recheck;
            if let Err(refusal) = grounds.check(access) {
                self.body = Body::empty();
                return Poll::Ready(Some((self.last_frame)(refusal)));
            }
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
