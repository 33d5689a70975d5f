//! The background load of a chaos test: clients that work during the whole test, and check the cluster's responses.
//!
//! | file | clients | what they find |
//! |---|---|---|
//! | `counter.rs` | a writer, a reader and watchers of one ConfigMap | lost or duplicated writes, stale reads, gaps |
//! | `churn.rs` | creates, resizes and deletes pods and gangs | nothing itself: it records what was acknowledged |
//! | `history.rs` | watchers of pods and nodes | invalid bindings, pods that are replaced while they run |
//! | `rollouts.rs` | updates an injected sidecar | nothing itself: the checks after each round cover the pods |

pub mod churn;
pub mod counter;
pub mod history;
pub mod rollouts;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use minipod_client::{Change, ChangeKind, Client, Query};
use minipod_proto::Resource;
use tokio::sync::RwLock;

use crate::journal::Journal;

/// Number of watchers of the counter.
const WATCHERS: usize = 2;
/// How long a client waits after an error.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state that the clients share.
pub struct Load {
    pub journal: Arc<Journal>,
    /// A client that knows all API servers.
    pub client: Client,
    /// One client for each API server.
    pub servers: Vec<Client>,
    /// Clients hold a read lock while they change something. So the holder of the write lock pauses them.
    pub writers: Arc<RwLock<()>>,
    /// The same for the watchers, while they open a watch.
    pub watchers: RwLock<()>,
    pub counter: Mutex<counter::Counter>,
    pub acknowledged_writes: Mutex<churn::AcknowledgedWrites>,
    pub pods: Mutex<history::PodHistory>,
    /// The names of the nodes that stopped being ready, once per occurrence.
    pub unready_nodes: Mutex<Vec<String>>,
    /// The multiplier for all client delays.
    slowness: u64,
}

impl Load {
    /// A load without clients.
    pub fn idle(client: &Client, journal: Arc<Journal>) -> Load {
        Load {
            journal,
            client: client.clone(),
            servers: client.each().collect(),
            writers: Arc::default(),
            watchers: RwLock::default(),
            counter: Mutex::default(),
            acknowledged_writes: Mutex::default(),
            pods: Mutex::default(),
            unready_nodes: Mutex::default(),
            slowness: 1,
        }
    }

    /// Starts the clients. They stop with the runtime.
    pub async fn start(
        client: &Client,
        journal: Arc<Journal>,
        slowness: u64,
        has_pods: bool,
        rng: &mut Rng,
    ) -> Arc<Load> {
        let load = Arc::new(Load { slowness, ..Load::idle(client, journal) });
        counter::create(client).await;
        rollouts::create(client).await;
        load.spawn(counter::write(Arc::clone(&load), rng.fork()));
        load.spawn(counter::read(Arc::clone(&load), rng.fork()));
        for index in 0..WATCHERS {
            load.spawn(counter::watch(Arc::clone(&load), index, rng.fork()));
        }
        if has_pods {
            load.spawn(churn::run(Arc::clone(&load), rng.fork()));
        }

        load.spawn(history::watch_pods(Arc::clone(&load), rng.fork()));
        load.spawn(history::watch_nodes(Arc::clone(&load), rng.fork()));
        if has_pods {
            // This client draws nothing from `rng`, so the disruptions of a seed do not depend on it.
            load.spawn(rollouts::run(Arc::clone(&load), Rng::with_seed(!rng.get_seed())));
        }

        load
    }

    /// Runs a client. A panic in it fails the test, which would otherwise continue without that client's checks.
    pub fn spawn(&self, client: impl Future<Output = ()> + Send + 'static) {
        let journal = Arc::clone(&self.journal);
        tokio::spawn(async move {
            if let Err(error) = tokio::spawn(client).await {
                journal.violated(format!("a client of the load has ended: {error}"));
            }
        });
    }

    fn report(&self, violation: Result<(), String>) {
        violation.unwrap_or_else(|what| self.journal.violated(what));
    }

    /// Sleeps for a random time with this mean.
    async fn pause(&self, mean_ms: u64, rng: &mut Rng) {
        tokio::time::sleep(Duration::from_millis(rng.u64(mean_ms / 2..=mean_ms * 3 / 2) * self.slowness)).await;
    }

    fn any_server(&self, rng: &mut Rng) -> &Client {
        rng.choice(&self.servers).expect("a server")
    }

    /// Lists and watches objects forever. After about `events` events, the watcher switches to a random server and
    /// resumes there by revision.
    async fn follow<K: Resource>(&self, query: Query, events: u32, mut rng: Rng, mut take: impl FnMut(Observation<K>)) {
        let mut position = None;
        loop {
            drop(self.watchers.read().await);
            let server = self.any_server(&mut rng);
            let mut visit = async || {
                let Some(revision) = &mut position else {
                    let list = server.list::<K>(&query).await?;
                    position = Some(list.revision);
                    take(Observation::List(list.items, list.revision));
                    return Ok(());
                };

                let mut watch = server.watch::<K>(&query, *revision).await?;
                for _ in 0..rng.u32(1..=events * 2) {
                    // A server that is cut off from the datastore sends no events, so the watcher abandons a silent
                    // server.
                    let Ok(next) = tokio::time::timeout(Duration::from_secs(2), watch.next()).await else { break };
                    let Some(Change { kind, revision: next }) = next? else { break };
                    if next < *revision {
                        self.journal.violated(format!("D: a watch went back from revision {revision} to {next}"));
                    }

                    *revision = next;
                    match kind {
                        ChangeKind::Added(object) | ChangeKind::Modified(object) => take(Observation::Written(object)),
                        ChangeKind::Deleted(object) => take(Observation::Deleted(object)),
                        ChangeKind::Bookmark => {}
                    }
                }
                Ok::<(), minipod_client::ClientError>(())
            };

            if let Err(error) = visit().await {
                if error.is_expired() {
                    self.journal.note(format_args!("a watcher lists again: {error}"));
                    position = None;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// A list or an event that a watcher gets.
enum Observation<K> {
    /// All objects at a revision. Changes before it are unknown.
    List(Vec<K>, i64),
    Written(K),
    Deleted(K),
}
