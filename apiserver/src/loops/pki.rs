//! Gets the cluster's CA and its keys for Secrets, and renews this server's certificate and `admin.conf`.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use minipod_daemon::backoff::Backoff;

use crate::{
    cluster_keys::Keeper,
    error::ApiError,
    pki::{Pki, logins},
};

/// Longest pause between two attempts to get keys.
const RETRY: Duration = Duration::from_secs(1);
/// Interval at which the certificates are checked.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// The server's certificate is valid for a year, and is renewed after this time.
const RENEW_AFTER: Duration = Duration::from_secs(240 * 86_400);

/// Gets the CA, hands it to the rest of this server through `keeper.slot`, and then renews certificates for ever.
/// `hosts` returns the present names and addresses of the server. `url` is its address for users; `None` without a TLS
/// port.
pub async fn run(keeper: Arc<Keeper>, hosts: impl Fn() -> Vec<String> + Send, url: Option<String>) {
    let mut certified_hosts = hosts();
    let get = || async { Ok(Pki::new(keeper.agree().await?, certified_hosts.clone())?) };
    let pki = retry("the secure port and the tokens of pods wait for the cluster's CA", get).await;
    let renew_logins = |pki: &Pki| {
        let Some(url) = &url else { return };
        if let Err(error) = logins::renew(&pki.authority, &keeper.directory(), url, SystemTime::now()) {
            tracing::warn!(%error, "the kubeconfig files of the administrator and the scheduler are not written");
        }
    };
    renew_logins(&pki);
    keeper.slot.set(pki);
    let (pki, mut renewed) = (keeper.slot.wait().await, Instant::now());
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        renew_logins(&pki);
        let now = hosts();
        if now != certified_hosts || renewed.elapsed() > RENEW_AFTER {
            match pki.renew(now.clone()) {
                Ok(()) => (certified_hosts, renewed) = (now, Instant::now()),
                Err(error) => tracing::warn!(%error, "this server's certificate is not renewed"),
            }
        }
    }
}

/// Fetches the keys for Secrets that this server lacks, and takes part in rotations.
pub async fn follow_keys(keeper: Arc<Keeper>) {
    loop {
        keeper.cache.encryption_changed().await;
        retry("this server is behind with the encryption of Secrets", || keeper.follow()).await;
    }
}

/// Repeats an attempt until it succeeds. Failures in the first second are not logged. After that, an error is logged
/// when it differs from the last logged one.
async fn retry<T, F: Future<Output = Result<T, ApiError>>>(warning: &str, attempt: impl Fn() -> F) -> T {
    let (begun, mut last) = (Instant::now(), String::new());
    let mut backoff = Backoff::new(Duration::from_millis(20), RETRY);
    loop {
        match attempt().await.map_err(|error| error.to_string()) {
            Ok(value) => return value,
            Err(reason) if reason != last && begun.elapsed() > RETRY => {
                tracing::warn!(reason, "{warning}");
                last = reason;
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_wait()).await;
    }
}
