//! Gets the cluster's CA and Secret encryption keys, and renews this server's certificate and `admin.conf`.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::snapshots::Snapshotter;
use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_apiserver_nodes::virtual_ips::VirtualIpLists;
use minipod_apiserver_pki::{Pki, SharedPki, kubeconfigs};
use minipod_apiserver_problems::LocalFailures;
use minipod_apiserver_runtime::retry::retry;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::settings::SettingsSlot;
use minipod_scrub::{Area, Scrubber};

/// Interval at which the certificates are checked.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Interval at which the wall clock is read. After a jump of that clock, all clients may be locked out.
const CHECK_CLOCK_EVERY: Duration = Duration::from_secs(2);
/// The server's certificate is valid for a year, and is renewed after this time.
const RENEW_AFTER: Duration = Duration::from_secs(240 * 86_400);
/// The time in which a server fetches its other keys, and its cache decrypts the Secrets.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Obtains the CA, publishes it through the server's `SharedPki`, and then renews certificates forever. `own_hosts`
/// returns the server's current names and addresses. `moving` may add a virtual IP. `url` is the server's address for
/// users; `None` without a TLS port.
pub async fn run(
    key_manager: Arc<KeyManager>,
    settings: SettingsSlot,
    own_hosts: impl Fn() -> Vec<String> + Send + Sync,
    mut moving: VirtualIpLists,
    url: Option<String>,
    failures: Arc<LocalFailures>,
) {
    let newest = moving.clone();
    let hosts = || {
        let of_api = newest.borrow().as_ref().map(|list| list.all.of_api.clone()).filter(|ip| !ip.is_empty());
        Vec::from_iter(own_hosts().into_iter().chain(of_api).collect::<BTreeSet<String>>())
    };

    // The certificate includes the first address of the Service CIDR.
    let mut services = settings.until(|_| true).await.services;
    let mut certified_hosts = hosts();
    let mut issued = minipod_clock::now();
    let get = || async { Ok::<_, ApiError>(Pki::new(key_manager.agree().await?, certified_hosts.clone())?) };
    let pki = retry("the secure port and the tokens of pods wait for the cluster's CA", get).await;
    let renew_credentials = |pki: &Pki| {
        let error =
            kubeconfigs::renew(&pki.authority, &key_manager.directory(), url.as_ref()?, minipod_clock::now()).err()?;
        tracing::warn!(%error, "the kubeconfig files of the administrator and the scheduler are not written");
        Some(format!("the API server cannot renew admin.conf and scheduler.conf: {error}"))
    };

    let mut checked = issued;
    failures.note_renewal(renew_credentials(&pki));
    key_manager.slot.set(pki);
    let pki = key_manager.slot.wait().await;
    loop {
        // All arms are cancel safe.
        tokio::select! {
            changed = settings.until(|now| now.services != services) => services = changed.services,
            Ok(()) = moving.changed() => {}
            () = next_check(checked) => {}
        }
        checked = minipod_clock::now();

        let mut failure = renew_credentials(&pki);
        let present_hosts = hosts();
        let now = minipod_clock::now();
        if present_hosts != certified_hosts || is_due(issued, now) {
            match pki.renew(present_hosts.clone()) {
                Ok(()) => (certified_hosts, issued) = (present_hosts, now),
                Err(error) => {
                    tracing::warn!(%error, "this server's certificate is not renewed");
                    failure = Some(format!("the API server cannot renew its certificate: {error}"));
                }
            }
        }
        failures.note_renewal(failure);
    }
}

/// Waits until the wall clock is [`CHECK_EVERY`] past `checked`, or has gone back.
async fn next_check(checked: SystemTime) {
    while minipod_clock::now().duration_since(checked).is_ok_and(|passed| passed < CHECK_EVERY) {
        tokio::time::sleep(CHECK_CLOCK_EVERY).await;
    }
}

/// Whether a certificate must be renewed. Clients validate it against the wall clock, which may have been wrong when it
/// was issued. If that clock has gone back, the certificate may not be valid yet.
fn is_due(issued: SystemTime, now: SystemTime) -> bool {
    !now.duration_since(issued).is_ok_and(|age| age <= RENEW_AFTER)
}

/// Fetches the Secret encryption keys that this server lacks, and takes part in rotations.
pub async fn follow_keys(key_manager: Arc<KeyManager>, snapshots: Option<Arc<Snapshotter>>) {
    loop {
        key_manager.cache.encryption_changed().await;
        retry("this server is behind with the encryption of Secrets", || {
            key_manager.follow(purge(snapshots.as_deref()))
        })
        .await;
    }
}

/// Scrubs the keys whenever this server has obtained some, so that a problem about missing keys ends at once.
pub async fn scrub_obtained_keys(slot: SharedPki, scrubber: Arc<Scrubber>) {
    let mut keys = slot.keys.subscribe();
    slot.wait().await;
    loop {
        keys.mark_unchanged();
        tokio::time::sleep(SETTLE_TIME).await;
        scrubber.request(Area::Keys);

        // `slot` holds the sender, so this never fails.
        let _ = keys.changed().await;
    }
}

async fn purge(snapshots: Option<&Snapshotter>) -> Result<(), ApiError> {
    match snapshots {
        Some(snapshots) => snapshots.purge().await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wall_clock_decides_on_the_renewal() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400);
        assert_eq!([1_000, 1_240, 1_241, 999].map(|now| is_due(day(1_000), day(now))), [false, false, true, true]);
    }
}
