//! After `minictl join`, reports how the new node reaches the other nodes. It uses the node's credentials, which may
//! read only its own Node.

use std::time::Duration;

use minipod_client::Client;
use minipod_proto::encryption::NETWORK_UNAVAILABLE;
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node};
use tokio::time::{Instant, sleep};

use crate::console::ProgressLine;
use crate::error::CliError;
use crate::network::view::{NetworkReports, needs_encryption};

/// How long a new node may take to probe its peers, including the search for a relay (a node that forwards traffic when
/// there is no direct connection).
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the node's network paths to its peers work, and prints those that are unusual. A broken path is only a
/// warning, because the machine at its other end may be off.
pub async fn report_paths(client: &Client, name: &str) -> Result<(), CliError> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let mut progress = ProgressLine::default();
    loop {
        let node = client.get::<Node>("", name).await.inspect_err(|_| progress.clear())?;
        if !is_probing(&node) || Instant::now() >= deadline {
            progress.clear();
            super::print_findings(NetworkReports::default().findings_for(&node));
            return Ok(());
        }
        progress.show("probing the paths to the other nodes");
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether the node may still find a path that it lacks.
fn is_probing(node: &Node) -> bool {
    if node.encryption_stage() == EncryptionStage::Off {
        return needs_encryption(node);
    }
    let has = |state| node.network().into_iter().flat_map(|network| &network.paths).any(|path| path.state() == state);
    let is = |status| node.condition(NETWORK_UNAVAILABLE).is_some_and(|condition| condition.status == status);
    // A broken path leaves the condition false if other paths work and its other end seems to be off.
    has(State::Undecided) || is("Unknown") || (has(State::Broken) && !is("False"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::view::fixture::nodes;

    #[test]
    fn join_waits_only_for_a_path_that_is_missing() {
        let waits = |notation| nodes(notation).iter().map(is_probing).collect::<Vec<_>>();
        assert_eq!(waits("a agentless; a Off cut-off; a Off nat; a On; a On b@hub c<1200; a On !b"), [false; 6]);
        assert_eq!(waits("a Off nat cut-off; a On ?b; a On !b cut-off"), [true; 3]);
    }
}
