//! Lets a request wait while the workload of its backend wakes.
//!
//! The gateway *knocks*: it connects to the Service's cluster IP. The node holds that connection, and wakes the
//! workload if the NetworkPolicies allow it. No request uses that connection, because it may lead to an endpoint that
//! the API server has not checked.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use minipod_routing::table::Wake;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    message::refusal::Refusal,
    table::{CurrentTable, Table},
};

/// The pause after a knock that has had an answer.
const KNOCK_PAUSE: Duration = Duration::from_secs(1);

/// If the backend sleeps, this waits for a table in which it does not, and returns that table.
pub async fn table_after(current: &CurrentTable, table: &Table, name: &str) -> Result<Option<Arc<Table>>, Refusal> {
    match wake_of(table, name) {
        // The box keeps the state of this rare step out of each connection's memory.
        Some(wake) => Box::pin(wait(current, name, wake)).await.map(Some),
        None => Ok(None),
    }
}

fn wake_of(table: &Table, name: &str) -> Option<Wake> {
    table.backend(name)?.wake
}

async fn wait(current: &CurrentTable, name: &str, wake: Wake) -> Result<Arc<Table>, Refusal> {
    let knock = async {
        // The node may not hold connections yet, or the woken pod may have failed.
        loop {
            drop(TcpStream::connect(wake.address).await);
            tokio::time::sleep(KNOCK_PAUSE).await;
        }
    };
    let woken = async {
        // Both arms are cancel safe.
        tokio::select! {
            biased;
            table = current.until(|table| wake_of(table, name).is_none()) => table,
            never = knock => never,
        }
    };
    let late = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the workload sleeps, and has not woken in time");
    timeout(Duration::from_secs(wake.timeout_s.into()), woken).await.map_err(|_| late)
}
