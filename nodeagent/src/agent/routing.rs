//! Confirms to the API server which Service endpoints this node has loaded. Deleted pods on all nodes wait for that,
//! see [`crate::pod::plan::drain`].

use super::Agent;

impl Agent {
    /// Responds to each revision that the API server announces, once the Service rules, the DNS server and the gateway
    /// have the tables that preceded it. Never returns.
    pub async fn confirm_routing(&self) {
        let mut announced = self.routing_revision.subscribe();
        announced.mark_changed();

        // The wait cannot fail, because the agent owns the sender.
        while announced.changed().await.is_ok() {
            let Some(revision) = *announced.borrow_and_update() else { continue };
            tokio::join!(self.host.services.apply(), self.gateway.until_loaded());
            self.host.outbox.confirm_routing(revision);
        }
    }
}
