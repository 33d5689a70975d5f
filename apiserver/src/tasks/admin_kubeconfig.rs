//! Keeps the list of all API servers in `admin.conf`, so that the file still works when this server is down.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_apiserver_pki::kubeconfigs;
use tokio::sync::watch;

/// A dead server's datastore record is deleted some time after `running` has changed, so the task also polls.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// Runs forever. `running` changes when an API server starts or stops.
pub async fn run(key_manager: Arc<KeyManager>, mut running: watch::Receiver<Vec<String>>) {
    let pki = key_manager.slot.wait().await;
    loop {
        // Use the datastore's records rather than `running`. A partitioned server sees no other server running, which
        // is exactly when its administrator needs their addresses.
        if key_manager.cache.unhealthy_reason().is_none() {
            let secure = key_manager.cache.replicas().into_values().map(|seen| seen.secure);
            let addresses: BTreeSet<String> = secure.filter(|address| !address.is_empty()).collect();
            let servers: Vec<String> = addresses.iter().map(|address| format!("https://{address}")).collect();
            if let Err(error) = kubeconfigs::set_servers(&pki.authority, &key_manager.directory(), &servers) {
                tracing::warn!(%error, "the administrator's kubeconfig does not name all API servers");
            }
        }

        // Both arms are cancel safe. A closed channel leaves only the timer.
        tokio::select! {
            Ok(()) = running.changed() => {}
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}
