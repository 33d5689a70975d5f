//! Executes and retries the API writes of the task that configures the gateway (the built-in ingress proxy). They run
//! in the background, so that they do not delay routing table updates.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::backoff::Backoff;
use tokio::{sync::watch, time::Instant};

use super::writes::GatewayWrite;

/// A small fraction of what fits into one datastore transaction.
const CONCURRENT_WRITES: usize = 16;

/// The writes that the last round (reconcile pass) requires.
#[derive(Default)]
pub(super) struct PendingWrites(watch::Sender<Arc<Vec<GatewayWrite>>>);

impl PendingWrites {
    /// Replaces the pending writes.
    pub fn set(&self, writes: Vec<GatewayWrite>) {
        if !writes.is_empty() || !self.0.borrow().is_empty() {
            self.0.send_replace(Arc::new(writes));
        }
    }
}

/// A write that has failed.
struct Failure {
    pauses: Backoff,
    due: Instant,
}

pub(super) async fn run(chain: &WriteChain, wanted: &PendingWrites) {
    let mut wanted = wanted.0.subscribe();
    // Keyed by `GatewayWrite::subject`. A new round must not repeat a write that a quota or a webhook keeps refusing.
    let mut failures: HashMap<String, Failure> = HashMap::new();
    loop {
        let writes = Arc::clone(&wanted.borrow_and_update());
        let subjects: Vec<String> = writes.iter().map(GatewayWrite::subject).collect();
        let mut former = std::mem::take(&mut failures);
        let mut due = Vec::new();
        for (index, subject) in subjects.iter().enumerate() {
            match former.remove_entry(subject) {
                Some((subject, failure)) if failure.due > Instant::now() => drop(failures.insert(subject, failure)),
                other => due.push((index, other.map(|(_, failure)| failure.pauses))),
            }
        }

        let attempts = stream::iter(0..due.len()).map(|at| writes[due[at].0].perform(chain));
        let results: Vec<_> = attempts.buffered(CONCURRENT_WRITES).collect().await;
        for ((index, pauses), result) in due.into_iter().zip(results) {
            let Err(error) = result else { continue };
            tracing::debug!(%error, "an object of the gateway is not written yet");
            let mut pauses =
                pauses.unwrap_or_else(|| Backoff::new(Duration::from_millis(100), Duration::from_secs(30)));
            failures.insert(subjects[index].clone(), Failure { due: Instant::now() + pauses.next_wait(), pauses });
        }

        let next = failures.values().map(|failure| failure.due).min();
        // Both arms are cancel safe.
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }
}
