//! Counts the large buffers that each user's requests and responses hold.
//!
//! A request beyond the share is refused at once. A streamed response pauses until its user has read the others.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use minipod_component_base::lock;
use minipod_identity::User;
use tonic::{Status, body::Body};

/// Smaller parts of a response are not counted. HTTP's flow control limits their number in each stream.
const LARGE_FRAME_BYTES: usize = 256 << 10;

pub(super) struct Buffers {
    max_bytes: usize,
    /// The sum of all charges. It changes only while `users` is locked.
    all_bytes: AtomicUsize,
    users: Mutex<Users>,
}

#[derive(Default)]
struct Users {
    bytes: HashMap<String, usize>,
    /// The paused responses.
    paused: Vec<Waker>,
}

/// Counts until it is dropped.
pub(super) struct BufferCharge {
    buffers: Arc<Buffers>,
    user: String,
    bytes: usize,
}

impl Buffers {
    pub fn new(max_bytes: usize) -> Arc<Buffers> {
        Arc::new(Buffers { max_bytes, all_bytes: AtomicUsize::new(0), users: Mutex::default() })
    }

    /// A user who holds nothing always has room, so that the others cannot lock anybody out.
    fn has_room(&self, users: &Users, user: &str, more_bytes: usize) -> bool {
        users.bytes.get(user).is_none_or(|own_bytes| {
            own_bytes + more_bytes <= self.max_bytes / 2
                && self.all_bytes.load(Ordering::Relaxed) + more_bytes <= self.max_bytes
        })
    }

    fn charge(self: &Arc<Self>, users: &mut Users, user: &str, bytes: usize) -> BufferCharge {
        *users.bytes.entry(user.to_owned()).or_default() += bytes;
        self.all_bytes.fetch_add(bytes, Ordering::Relaxed);
        BufferCharge { buffers: Arc::clone(self), user: user.to_owned(), bytes }
    }

    pub fn try_charge(self: &Arc<Self>, user: &str, bytes: usize) -> Option<BufferCharge> {
        let mut users = lock(&self.users);
        self.has_room(&users, user, bytes).then(|| self.charge(&mut users, user, bytes))
    }

    fn poll_room(&self, user: &str, context: &Context<'_>) -> Poll<()> {
        if self.all_bytes.load(Ordering::Relaxed) <= self.max_bytes / 2 {
            return Poll::Ready(());
        }

        let mut users = lock(&self.users);
        if self.has_room(&users, user, 0) {
            return Poll::Ready(());
        }
        if !users.paused.iter().any(|paused| paused.will_wake(context.waker())) {
            users.paused.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// Counts the large parts of a response until they are sent.
    pub fn meter(self: &Arc<Self>, user: Arc<User>, inner: Body) -> Body {
        match inner.size_hint().exact() {
            Some(bytes) if bytes < LARGE_FRAME_BYTES as u64 => inner,
            known => Body::new(MeteredBody { buffers: Arc::clone(self), user, inner, may_pause: known.is_none() }),
        }
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        let mut users = lock(&self.buffers.users);
        self.buffers.all_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        match users.bytes.get_mut(&self.user) {
            Some(bytes) if *bytes > self.bytes => *bytes -= self.bytes,
            _ => drop(users.bytes.remove(&self.user)),
        }

        let paused = std::mem::take(&mut users.paused);
        drop(users);
        paused.into_iter().for_each(Waker::wake);
    }
}

struct MeteredBody {
    buffers: Arc<Buffers>,
    user: Arc<User>,
    inner: Body,
    /// False for a response that is in memory already.
    may_pause: bool,
}

struct ChargedBytes {
    bytes: Bytes,
    _charge: BufferCharge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl http_body::Body for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.may_pause {
            ready!(self.buffers.poll_room(&self.user.name, context));
        }

        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context));
        let count = |bytes: Bytes| {
            if bytes.len() < LARGE_FRAME_BYTES {
                return bytes;
            }
            let charge = self.buffers.charge(&mut lock(&self.buffers.users), &self.user.name, bytes.len());
            Bytes::from_owner(ChargedBytes { bytes, _charge: charge })
        };
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(count))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_user_gets_half_and_everybody_gets_one_request() {
        let buffers = Buffers::new(4 * MIB);
        let held = ["ann", "ann", "bob", "bob"].map(|user| buffers.try_charge(user, MIB).expect("within the share"));

        assert!(buffers.try_charge("ann", MIB).is_none());
        let first = buffers.try_charge("eve", MIB).expect("a first request");
        assert!(buffers.try_charge("eve", MIB).is_none());

        drop((held, first));
        assert!(lock(&buffers.users).bytes.is_empty());
    }

    #[test]
    fn a_stream_pauses_while_its_user_has_too_much_unread() {
        let buffers = Buffers::new(4 * MIB);
        let stream_of = |user: &str| {
            let frames = stream::repeat_with(|| Ok::<_, Status>(Frame::data(Bytes::from(vec![0; MIB]))));
            buffers.meter(Arc::new(User::new(user, [])), Body::new(StreamBody::new(frames)))
        };

        let mut stalled = stream_of("ann");
        let mut unread = Vec::from_iter(std::iter::from_fn(|| stalled.frame().now_or_never()).take(10));
        assert_eq!(unread.len(), 3);
        assert!(stream_of("bob").frame().now_or_never().is_some());

        unread.pop();
        assert!(stalled.frame().now_or_never().is_some());
    }
}
