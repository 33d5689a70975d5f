//! Runs the node's side of the sleep feature, which freezes idle workloads or scales them to zero. Sends the API server
//! a wake-up request when a client connects to a workload that is scaled to zero.

use std::net::Ipv4Addr;

use minipod_proto::Resource;
use minipod_proto::v1::WakeRequest;

use super::Agent;
use crate::manifest::Uid;
use crate::node::policies::GATEWAY_UID;

impl Agent {
    /// Runs the sleep manager. Never returns.
    pub async fn run_sleep_manager(&self) {
        let sleep = &self.host.sleep;
        tokio::join!(
            sleep.run_idle_detection(),
            sleep.run_wake_requests(|request, client| self.send_wake(request, client))
        );
    }

    fn send_wake(&self, mut request: WakeRequest, client: Ipv4Addr) {
        let Some(network) = self.host.network.now() else { return };
        request.bridge_address = network.ranges().0.gateway().to_string();
        match network.holder(client) {
            Some(uid) if uid == GATEWAY_UID => request.is_gateway = true,
            Some(uid) => {
                // A client that is a pod must not be mistaken for an external client.
                let Some(state) = self.host.states.get(&Uid(uid)) else { return };
                request.pod = state.pod.key();
            }
            None => {}
        }

        self.host.outbox.wake(request);
    }
}
