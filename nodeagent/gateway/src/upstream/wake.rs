//! Holds a request while its backend's workload wakes from sleep (scale to zero).
//!
//! The proxy triggers the wake-up by connecting to the Service's cluster IP. The node holds that connection, and wakes
//! the workload if the NetworkPolicies allow it. No request is sent on that connection, because it may lead to an
//! endpoint that the API server has not validated.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use minipod_routing::table::Wake;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    message::local_reply::LocalReply,
    table::{CurrentTable, Table},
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
    let late = LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the workload sleeps, and has not woken in time");
    timeout(Duration::from_secs(wake.timeout_s.into()), woken).await.map_err(|_| late)
}
