//! Renews the service account tokens with which pods authenticate. A pod reads its tokens from files in its volumes.

use minipod_proto::v1::Pod;

use super::Agent;
use crate::manifest::Uid;
use crate::volumes::account;

impl Agent {
    /// Renews the pods' tokens before they expire. Never returns.
    pub(super) async fn run_token_renewal(&self) {
        let tokens = &self.host.tokens;
        let unfinished = |uid: &Uid| self.pods.get(uid).filter(|pod| !pod.is_terminal());
        loop {
            tokens.next_check().await;
            tokens.retain(|uid| unfinished(uid).is_some());
            for uid in self.pods.uids() {
                if let Some(pod) = unfinished(&uid).filter(|pod| !tokens.due(pod, &uid).is_empty()) {
                    self.renew(&pod, uid).await;
                }
            }
        }
    }

    async fn renew(&self, pod: &Pod, uid: Uid) {
        // Skip a pod whose token volumes do not exist yet. The agent fetches the first tokens when it creates these
        // volumes.
        if !account::has_token_volume(pod, &self.host.paths.pod(&uid)) {
            return;
        }
        match self.host.tokens.fetch(pod, &uid).await {
            Ok(()) => self.refresh_volumes(move |pod| Uid::of(pod).as_ref() == Some(&uid)).await,
            Err(error) => tracing::warn!(%uid, %error, "a pod's token is not renewed yet"),
        }
    }
}
