//! Delegates authentication and authorization of each request on the kubelet-compatible port to an API server, so that
//! deleting a role binding takes effect immediately. While no API server responds, recently granted access stays valid
//! for a few minutes, because metrics matter most during an outage.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use minipod_proto::v1::node_pages_client::NodePagesClient;
use minipod_proto::v1::{ReviewPageRequest, ReviewPageResponse};
use prost::Message;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tonic::Status;

use crate::api::tokens::Tokens;
use crate::clock::boot_ms;

/// Timeout for an access review. It is well within Prometheus' 10 s scrape timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent reviews. They share a connection with the node's heartbeats.
const MAX_CONCURRENT_REVIEWS: usize = 4;
/// How long granted access stays valid without an API server. The kubelet's authorization cache has the same TTL.
const CACHE_TTL_MS: u64 = 300_000;
/// Maximum number of cached decisions. A client needs one per endpoint.
const MAX_CACHE_ENTRIES: usize = 1_024;

/// A hash of the credentials and the endpoint ("page"), so that the agent stores no token.
type Key = [u8; 32];

pub(super) struct AccessReviewer {
    /// Provides the agent's connection to the API server.
    session: Arc<Tokens>,
    permits: Semaphore,
    permissions: Mutex<Permissions>,
}

impl AccessReviewer {
    pub fn new(session: Arc<Tokens>) -> AccessReviewer {
        AccessReviewer { session, permits: Semaphore::new(MAX_CONCURRENT_REVIEWS), permissions: Mutex::default() }
    }

    pub async fn check(&self, request: ReviewPageRequest) -> Result<(), Status> {
        let key = Sha256::digest(request.encode_to_vec()).into();
        let review = tokio::time::timeout(TIMEOUT, self.request_review(request)).await.ok().flatten();
        let review = review.unwrap_or_else(|| Err(Status::unavailable("none answers")));
        self.permissions.lock().unwrap_or_else(PoisonError::into_inner).decide(key, review, boot_ms())
    }

    async fn request_review(&self, request: ReviewPageRequest) -> Option<Result<ReviewPageResponse, Status>> {
        let _permit = self.permits.acquire().await.ok()?;
        let mut client = NodePagesClient::new(self.session.connection().await?);
        Some(client.review(request).await.map(tonic::Response::into_inner))
    }
}

/// When each access was last granted, on the boot clock.
#[derive(Default)]
struct Permissions(HashMap<Key, u64>);

impl Permissions {
    fn decide(&mut self, key: Key, review: Result<ReviewPageResponse, Status>, now_ms: u64) -> Result<(), Status> {
        self.0.retain(|_, at_ms| now_ms < *at_ms + CACHE_TTL_MS);
        let review = match review {
            Ok(review) => review,
            Err(_) if self.0.contains_key(&key) => return Ok(()),
            Err(status) => {
                let need = "the node needs an API server of its own version to check the credentials";
                return Err(Status::unavailable(format!("{need}: {}", status.message())));
            }
        };

        self.0.remove(&key);
        if !review.authenticated {
            return Err(Status::unauthenticated(review.reason));
        }
        if !review.allowed {
            return Err(Status::permission_denied(review.reason));
        }
        if self.0.len() < MAX_CACHE_ENTRIES {
            self.0.insert(key, now_ms);
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn only_a_recently_cached_authorization_applies_without_an_api_server() {
        let mut permissions = Permissions::default();
        for (second, client, server_says, code) in [
            (0, 1, "nothing", Code::Unavailable),
            (1, 1, "allowed", Code::Ok),
            (2, 2, "nothing", Code::Unavailable),
            (300, 1, "nothing", Code::Ok),
            (301, 1, "nothing", Code::Unavailable),
            (302, 1, "allowed", Code::Ok),
            (303, 1, "no role", Code::PermissionDenied),
            (304, 1, "nothing", Code::Unavailable),
            (305, 1, "no login", Code::Unauthenticated),
        ] {
            let review = ReviewPageResponse {
                authenticated: server_says != "no login",
                allowed: server_says == "allowed",
                reason: String::new(),
            };
            let review = if server_says == "nothing" { Err(Status::unknown("")) } else { Ok(review) };
            let decided = permissions.decide([client; 32], review, second * 1000);
            assert_eq!(decided.map_or_else(|status| status.code(), |()| Code::Ok), code, "second {second}");
        }
    }
}
