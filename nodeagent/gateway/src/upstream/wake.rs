//! Holds a request while its backend's workload wakes from sleep (scale to zero).
//!
//! The proxy triggers the wake-up by connecting to the Service's cluster IP. The node holds that connection, and wakes
//! the workload if the NetworkPolicies allow it. No request is sent on that connection, because it may lead to an
//! endpoint that the API server has not validated.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use http::StatusCode;
use minipod_routing::{table::Wake, traffic::FailureReason};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    message::local_reply::LocalReply,
    report::streaks::CallResult,
    table::{Backend, CurrentTable, Table},
};

/// The delay before the next wake-up connection, after one was accepted or refused.
const WAKE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// If the backend is asleep, waits for a routing table in which it is awake, and returns that table.
pub async fn wait_until_awake(
    current: &CurrentTable,
    table: &Table,
    name: &str,
) -> Result<Option<Arc<Table>>, LocalReply> {
    match wake_of(table, name) {
        // The box keeps the state of this rare step out of each connection's memory.
        Some(wake) => Box::pin(wait(current, name, wake)).await.map(Some),
        None => Ok(None),
    }
}

/// Records that a request begins to wait for a sleeping backend. Returns the result that stands if its client leaves.
/// An impatient client says nothing about the app, unless the wake-up has already exceeded its timeout.
pub fn begin_waiting(backend: &Backend, now: Instant) -> CallResult {
    let Some(wake) = backend.wake else { return CallResult::Inconclusive };
    let since = *backend.waking_since.get_or_init(|| now);
    if now.duration_since(since) >= Duration::from_secs(wake.timeout_s.into()) {
        CallResult::Failed(FailureReason::WakeTimeout)
    } else {
        CallResult::Inconclusive
    }
}

fn wake_of(table: &Table, name: &str) -> Option<Wake> {
    table.backend(name)?.wake
}

async fn wait(current: &CurrentTable, name: &str, wake: Wake) -> Result<Arc<Table>, LocalReply> {
    let trigger_wake = async {
        // The node may not hold connections yet, or the woken pod may have failed.
        loop {
            drop(TcpStream::connect(wake.address).await);
            tokio::time::sleep(WAKE_RETRY_DELAY).await;
        }
    };
    let woken = async {
        // Both arms are cancel safe.
        tokio::select! {
            biased;
            table = current.until(|table| wake_of(table, name).is_none()) => table,
            never = trigger_wake => never,
        }
    };
    let late = LocalReply {
        failure: Some(FailureReason::WakeTimeout),
        ..LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the workload sleeps, and has not woken in time")
    };
    timeout(Duration::from_secs(wake.timeout_s.into()), woken).await.map_err(|_| late)
}

#[cfg(test)]
mod tests {
    use minipod_routing::table::{self as rows, Row};

    use super::*;

    #[test]
    fn a_client_that_leaves_counts_as_a_failure_only_once_the_wake_up_is_overdue() {
        let wake = Wake { address: ([10; 4], 80).into(), timeout_s: 60 };
        let row = Row::Backend(rows::Backend { name: "b".into(), wake: Some(wake), ..rows::Backend::default() });
        let file = String::from_utf8(rows::to_file([(row.key(), row.to_json())])).expect("JSON");
        let table = Table::default().next(&file, &Arc::default());
        let backend = table.backend("b").expect("a backend");

        let start = Instant::now();
        let overdue = CallResult::Failed(FailureReason::WakeTimeout);
        for (second, want) in [(3_600, CallResult::Inconclusive), (3_659, CallResult::Inconclusive), (3_660, overdue)] {
            assert_eq!(begin_waiting(backend, start + Duration::from_secs(second)), want, "{second}");
        }
    }
}
