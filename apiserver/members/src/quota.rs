//! Reads the quota (maximum database size) from etcd versions before 3.6. They report it only in their metrics, over
//! HTTP/1 on the client port.

use std::time::{Duration, Instant};

use minipod_apiserver_storage::EtcdAccess;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Mutex,
};

const METRIC: &str = "etcd_server_quota_backend_bytes";
/// How long a quota is cached. It changes only when etcd restarts.
const CACHE_DURATION: Duration = Duration::from_secs(60);
/// Timeout for etcd's response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the response. etcd's metrics are about 150 kB.
const RESPONSE_LIMIT_BYTES: u64 = 4 << 20;

/// The last known quota of a member, with the time at which it was read.
#[derive(Debug, Default)]
pub struct Quota(Mutex<Option<(Instant, u64)>>);

impl Quota {
    /// The quota in bytes; 0 if the member at `address` does not respond, or does not report a quota.
    pub async fn get(&self, address: &str, access: &EtcdAccess) -> u64 {
        let mut cached = self.0.lock().await;
        if let Some((read_at, quota)) = *cached
            && read_at.elapsed() < CACHE_DURATION
        {
            return quota;
        }

        let response = tokio::time::timeout(TIMEOUT, fetch_metrics(address, access)).await;
        let quota = response.ok().and_then(Result::ok).as_deref().and_then(parse_quota).unwrap_or(0);
        if quota == 0 && cached.is_none() {
            tracing::warn!(address, "this etcd does not tell its quota: nothing warns before it is full");
        }

        *cached = Some((Instant::now(), quota));
        quota
    }
}

async fn fetch_metrics(address: &str, access: &EtcdAccess) -> std::io::Result<String> {
    let mut stream = access.connect_http1(address).await?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_LIMIT_BYTES).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// Finds the quota in a metrics response, whose values look like `2.147483648e+09`.
fn parse_quota(response: &str) -> Option<u64> {
    let value = response.lines().find_map(|line| line.strip_prefix(METRIC)?.strip_prefix(' '))?;
    let bytes: f64 = value.trim().parse().ok()?;
    // The cast cannot overflow: a value that is too large becomes the largest `u64`.
    (bytes > 0.0).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_is_found_among_metrics() {
        let with = |value: &str| format!("HTTP/1.0 200 OK\r\n\r\n# TYPE {METRIC} gauge\n{METRIC}{value}\nother 1\n");
        for (value, quota) in [
            (" 2.147483648e+09", Some(2 << 30)),
            (" 33554432\r", Some(32 << 20)),
            (" 0", None),
            (" -1", None),
            (" NaN", None),
            ("_more 5", None),
            ("", None),
        ] {
            assert_eq!(parse_quota(&with(value)), quota, "{value:?}");
        }

        assert_eq!(parse_quota("HTTP/1.0 404 Not Found\r\n\r\n"), None);
    }
}
