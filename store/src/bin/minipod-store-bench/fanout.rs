//! Benchmarks watch fan-out: the events per second that a server delivers. All watchers watch the same keys, each on
//! its own stream, while eight clients write these keys. A slice is one short measurement of one server.

use super::grpc::{Connection, Fields, Stream};
use super::load::put_message;
use super::{Args, Error};
use minipod_store::wire::{put_bytes, put_nested};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Watch streams per connection. minipod-store and etcd both allow at least this many.
const STREAMS_PER_CONNECTION: usize = 100;
const WRITERS: usize = 8;
/// Maximum number of events in a slice. With more events, a thousand watchers would need minutes to read them.
const MAX_EVENTS: u64 = 400_000;
/// All events of a slice have to arrive within this time after the last write.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The watchers of one server, with their open streams.
pub struct Fanout {
    address: SocketAddr,
    watchers: usize,
    received: Rc<Cell<u64>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Fanout {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Fanout {
    /// Creates the watches, and waits until all of them exist.
    pub async fn new(address: SocketAddr, watchers: usize) -> Result<Self, Error> {
        let received = Rc::new(Cell::new(0));
        let mut tasks = Vec::new();
        let mut create = Vec::new();

        // A `WatchCreateRequest` for all keys with the prefix `fan/`. The numbers are fields of etcd's rpc.proto.
        put_nested(&mut create, 1, |create| {
            put_bytes(create, 1, b"fan/");
            put_bytes(create, 2, b"fan0");
        });

        let mut connection = Connection::open(address).await?;
        for number in 0..watchers {
            if number > 0 && number % STREAMS_PER_CONNECTION == 0 {
                connection = Connection::open(address).await?;
            }
            let mut stream = connection.method("/etcdserverpb.Watch/Watch")?.stream(&create).await?;
            let created = stream.message().await?.ok_or("a watch ended at once")?;
            if Fields(&created).number(3) != 1 {
                return Err("a watch was not created".into());
            }
            tasks.push(tokio::task::spawn_local(count(stream, Rc::clone(&received))));
        }

        Ok(Self { address, watchers, received, tasks })
    }

    /// Runs one slice: writes for at most `duration`, and waits until all events have arrived. Returns the number of
    /// events delivered per second, for all watchers together.
    pub async fn slice(&self, duration: Duration, args: &Args) -> Result<f64, Error> {
        self.received.set(0);
        let started_at = Instant::now();
        let deadline = started_at + duration;
        let sent = Rc::new(Cell::new(0));
        let max_puts = MAX_EVENTS / self.watchers.max(1) as u64;
        let mut writers = Vec::new();

        for number in 0..WRITERS {
            let mut put = Connection::open(self.address).await?.method("/etcdserverpb.KV/Put")?;
            let sent = Rc::clone(&sent);
            let message = put_message(&format!("fan/{number}"), &vec![b'v'; args.value_bytes.min(64)]);
            writers.push(tokio::task::spawn_local(async move {
                while Instant::now() < deadline && sent.get() < max_puts {
                    sent.set(sent.get() + 1);
                    put.call(&message).await?;
                }
                Ok::<_, Error>(())
            }));
        }

        for writer in writers {
            writer.await??;
        }

        let expected = sent.get() * self.watchers as u64;
        let delivery_deadline = Instant::now() + DELIVERY_TIMEOUT;
        while self.received.get() < expected {
            if Instant::now() > delivery_deadline {
                return Err(format!("{} of {expected} events arrived", self.received.get()).into());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        #[expect(clippy::cast_precision_loss, reason = "a count of events")]
        let events = expected as f64;
        Ok(events / started_at.elapsed().as_secs_f64())
    }
}

async fn count(mut stream: Stream, received: Rc<Cell<u64>>) {
    // If a stream breaks, its events are missing, and the slice reports that.
    while let Ok(Some(response)) = stream.message().await {
        // Field 11 of a `WatchResponse` is an event.
        received.set(received.get() + Fields(&response).filter(|(field, _)| *field == 11).count() as u64);
    }
}
