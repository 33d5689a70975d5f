//! Gets the cluster's CA and its keys for Secrets, and renews this server's certificate and `admin.conf`.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use minipod_daemon::backoff::Backoff;

use crate::{
    cluster_keys::Keeper,
    error::ApiError,
    pki::{Directory, Pki, is_admin_current},
};

/// Longest pause between two attempts to get keys.
const RETRY: Duration = Duration::from_secs(1);
/// Interval at which the certificates are checked.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// The server's certificate is valid for a year, and is renewed after this time.
const RENEW_AFTER: Duration = Duration::from_secs(240 * 86_400);

/// Gets the CA, publishes it in the slot, and then renews certificates for ever. `hosts` returns the present names and
/// addresses of the server. `url` is its address for users; `None` without a secure port.
pub async fn run(keeper: Arc<Keeper>, hosts: impl Fn() -> Vec<String> + Send, url: Option<String>) {
    let mut present = hosts();
    let get = || async { Ok(Pki::new(keeper.agree().await?, present.clone())?) };
    let pki = persist("the secure port and the tokens of pods wait for the cluster's CA", get).await;
    let renew_admin = |pki: &Pki| {
        if let Some(Err(error)) = url.as_ref().map(|url| write_admin(pki, &keeper.directory(), url, SystemTime::now()))
        {
            tracing::warn!(%error, "the administrator's kubeconfig is not written");
        }
    };
    renew_admin(&pki);
    keeper.slot.set(pki);
    let (pki, mut renewed) = (keeper.slot.wait().await, Instant::now());
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        renew_admin(&pki);
        let now = hosts();
        if now != present || renewed.elapsed() > RENEW_AFTER {
            match pki.renew(now.clone()) {
                Ok(()) => (present, renewed) = (now, Instant::now()),
                Err(error) => tracing::warn!(%error, "this server's certificate is not renewed"),
            }
        }
    }
}

/// Fetches the keys for Secrets that this server lacks, and takes part in rotations.
pub async fn follow_keys(keeper: Arc<Keeper>) {
    loop {
        keeper.cache.encryption_changed().await;
        persist("this server is behind with the encryption of Secrets", || keeper.follow()).await;
    }
}

/// Repeats an attempt until it succeeds. Logs each new reason, unless it passes in a moment.
async fn persist<T, F: Future<Output = Result<T, ApiError>>>(warning: &str, attempt: impl Fn() -> F) -> T {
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

/// Writes `admin.conf`, unless there is one of this CA that need not be renewed yet.
fn write_admin(pki: &Pki, directory: &Directory, url: &str, now: SystemTime) -> Result<(), ApiError> {
    if is_admin_current(&directory.admin(), pki, url, now) {
        return Ok(());
    }
    Ok(directory.write_admin(&pki.admin_kubeconfig(url)?.to_yaml())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_administrators_login_is_renewed_after_two_thirds_of_a_year() {
        let (dir, now) = (tempfile::tempdir().expect("a directory"), SystemTime::now());
        let pki = Pki::new(crate::pki::create(now).expect("files"), vec!["localhost".into()]).expect("a CA");
        let directory = Directory(dir.path().to_owned());
        let [first, early, late] = [0, 230, 250].map(|days| {
            write_admin(&pki, &directory, "https://localhost:1", now + Duration::from_secs(days * 86_400))
                .expect("written");
            std::fs::read(directory.admin()).expect("the file")
        });
        assert!(first == early && first != late);
    }
}
