//! Limits the number of streams on a node. A stream serves one request of a user, such as `exec`. It holds a permit as
//! long as the request lasts, and each kind of stream has a limited number of permits.
//!
//! Because the kinds have separate limits, a load test through `port-forward`, for example, does not block `exec`.

use std::sync::Arc;

use minipod_proto::v1::LogsRequest;
use minipod_proto::v1::open_stream::Request;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// Maximum number of connections to ports. A load test opens hundreds. Each connection costs two file descriptors and
/// some buffers. A connection needs up to a megabyte only if its user requests much data and does not read it, so the
/// worst case is half a gigabyte.
const MAX_CONNECTIONS: usize = 512;
/// Maximum number of logs that users follow. Several users can follow the logs of each pod. These streams are nearly
/// always idle, and each costs one file descriptor and a timer.
const MAX_FOLLOWED_LOGS: usize = 256;
/// Maximum number of exec and attach streams. Each exec is a process in the container, and the pod's supervisor handles
/// its input and output.
const MAX_PROGRAMS: usize = 64;
/// Maximum number of short requests: logs that are not followed, files, images. Each can keep a thread and the disk
/// busy, so more requests at the same time would only slow each other down.
const MAX_SHORT_REQUESTS: usize = 64;

/// The permits of each kind of stream.
#[derive(Debug)]
pub struct StreamLimits([Arc<Semaphore>; 4]);

/// The kinds of streams. A kind's number is its index in [`StreamLimits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Connection,
    FollowedLog,
    Program,
    Short,
}

impl Kind {
    fn of(request: Option<&Request>) -> Self {
        match request {
            Some(Request::Port(_)) => Self::Connection,
            Some(Request::Logs(LogsRequest { follow: true, .. })) => Self::FollowedLog,
            Some(Request::Exec(_) | Request::Attach(_)) => Self::Program,
            _ => Self::Short,
        }
    }

    /// The limit for this kind, and its description in the error message.
    const fn limit(self) -> (usize, &'static str) {
        match self {
            Self::Connection => (MAX_CONNECTIONS, "to ports of pods"),
            Self::FollowedLog => (MAX_FOLLOWED_LOGS, "of logs that are followed"),
            Self::Program => (MAX_PROGRAMS, "of programs and attached users"),
            Self::Short => (MAX_SHORT_REQUESTS, "of logs, files and images"),
        }
    }
}

impl Default for StreamLimits {
    fn default() -> Self {
        let all = [Kind::Connection, Kind::FollowedLog, Kind::Program, Kind::Short];
        Self(all.map(|kind| Arc::new(Semaphore::new(kind.limit().0))))
    }
}

impl StreamLimits {
    /// Takes a permit for a request. Dropping the permit releases it.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` when all permits for this kind of request are taken.
    pub(super) fn take(&self, request: Option<&Request>) -> Result<OwnedSemaphorePermit, Status> {
        let kind = Kind::of(request);
        let (max, what) = kind.limit();
        let busy =
            || Status::resource_exhausted(format!("the node serves {max} streams already {what}: end some first"));
        let Self(permits) = self;
        let permit = permits.get(kind as usize).and_then(|permits| permits.clone().try_acquire_owned().ok());
        permit.ok_or_else(busy)
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{AttachStart, CopyStart, ExecStart, ImageListRequest, PortStart};

    use super::*;

    #[test]
    fn nobody_takes_the_places_of_others() {
        let follow = |follow| Request::Logs(LogsRequest { follow, ..LogsRequest::default() });
        let (port, exec) = (Request::Port(PortStart::default()), Request::Exec(ExecStart::default()));
        let short = Request::Copy(CopyStart::default());
        let kinds = [
            (port, MAX_CONNECTIONS),
            (follow(true), MAX_FOLLOWED_LOGS),
            (exec, MAX_PROGRAMS),
            (short, MAX_SHORT_REQUESTS),
        ];
        for (greedy, max) in &kinds {
            let permits = StreamLimits::default();
            let mut held: Vec<_> = (0..*max).map(|_| permits.take(Some(greedy)).expect("a place")).collect();
            let refused = permits.take(Some(greedy)).expect_err("there is none left");
            assert!(refused.message().contains(&format!("serves {max} streams already")), "{}", refused.message());
            for (other, _) in kinds.iter().filter(|(other, _)| other != greedy) {
                assert!(permits.take(Some(other)).is_ok(), "{other:?} beside {max} of {greedy:?}");
            }
            held.pop();
            assert!(permits.take(Some(greedy)).is_ok(), "one was given back");
        }
        assert_eq!(Kind::of(Some(&Request::Attach(AttachStart::default()))), Kind::Program);
        for short in [follow(false), Request::ImageList(ImageListRequest::default())] {
            assert_eq!(Kind::of(Some(&short)), Kind::Short);
        }
        assert_eq!(Kind::of(None), Kind::Short);
    }
}
