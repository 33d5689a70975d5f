//! Fetches the service account tokens with which pods authenticate, and keeps them in memory. The requests use the
//! connection of the *session*, the agent's long-lived stream to an API server. A token is *due* when it is missing or
//! old enough to be renewed. A restarted agent fetches all tokens again; meanwhile the old ones stay in the pods'
//! volumes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_component_base::lock;
use minipod_proto::Resource;
use minipod_proto::accounts::{self, DEFAULT_ACCOUNT, TokenSpec};
use minipod_proto::v1::identities_client::IdentitiesClient;
use minipod_proto::v1::{Pod, PodTokenRequest, Time};
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::clock::boot_ms;
use crate::manifest::Uid;

/// Time limit for fetching one token, including the wait for a session.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest interval between checks for due tokens, in milliseconds. This is short enough, because a token is still
/// valid for at least five minutes when it becomes due.
const CHECK_INTERVAL_MS: u64 = 10_000;
/// The minimum age, in milliseconds, at which a token is renewed because the wall clock is outside its validity period.
/// This limits the request rate of a node whose clock stays wrong.
const WRONG_DATES_AGE_MS: u64 = 30_000;
/// How many seconds the node's clock may lag behind the API server's without triggering such a renewal.
const CLOCK_LAG_S: i64 = 300;

/// A token of a pod.
pub struct Token {
    /// The JSON Web Token.
    pub text: String,
    /// The cluster's CA certificate, in PEM format. All tokens share one copy.
    pub authority: Arc<str>,
    /// When to renew the token, in milliseconds since the node's boot. It is counted from the token's arrival, so the
    /// clocks of node and API server need not agree.
    renew_at_ms: u64,
    /// When the token arrived, in milliseconds since the node's boot.
    arrived_ms: u64,
    /// The token's validity period on the wall clock, in Unix seconds.
    dates_s: Option<Range<i64>>,
}

impl Token {
    /// A token is also due if the wall clock is outside its validity period: a clock has jumped, or was wrong when the
    /// token was issued.
    fn is_due(&self, boot_ms: u64, wall_s: i64) -> bool {
        let has_wrong_dates = self.dates_s.as_ref().is_some_and(|dates| !dates.contains(&wall_s));
        self.renew_at_ms <= boot_ms || (has_wrong_dates && self.arrived_ms + WRONG_DATES_AGE_MS <= boot_ms)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token").finish_non_exhaustive()
    }
}

/// The tokens of one pod.
pub type PodTokens = BTreeMap<TokenSpec, Arc<Token>>;

/// A token request failed.
#[derive(Debug, thiserror::Error)]
#[error("get a token of service account {account:?}: {}", status.message())]
pub struct TokenError {
    account: String,
    status: Box<Status>,
}

impl TokenError {
    /// Whether the pod may start without a token and get its token later. An API server without the cluster's keys
    /// cannot issue tokens. It must not block pods that only have the default account.
    #[must_use]
    pub fn allows_start(&self) -> bool {
        self.account == DEFAULT_ACCOUNT && self.status.code() == Code::FailedPrecondition
    }
}

/// The tokens of all pods of the node.
#[derive(Debug)]
pub struct Tokens {
    max_age_ms: u64,
    session: watch::Sender<Option<Channel>>,
    pods: Mutex<BTreeMap<Uid, PodTokens>>,
    /// The CA certificate of the newest token.
    authority: Mutex<Arc<str>>,
}

impl Tokens {
    /// Creates an empty set of tokens. A token is due after half of its lifetime, or after `max_age_ms` if that is
    /// earlier.
    #[must_use]
    pub fn new(max_age_ms: u64) -> Self {
        Self { max_age_ms, session: watch::Sender::new(None), pods: Mutex::default(), authority: Mutex::default() }
    }

    /// Sets the session's connection. `None` means that the session has closed.
    pub fn use_session(&self, channel: Option<Channel>) {
        self.session.send_replace(channel);
    }

    /// Subscribes to the connections of the current and all later sessions.
    #[must_use]
    pub fn sessions(&self) -> watch::Receiver<Option<Channel>> {
        self.session.subscribe()
    }

    /// Waits until there is a session, and returns its connection.
    pub async fn connection(&self) -> Option<Channel> {
        self.session.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Waits until tokens may be due and there is a session.
    pub async fn next_check(&self) {
        tokio::time::sleep(Duration::from_millis(self.max_age_ms.min(CHECK_INTERVAL_MS))).await;
        self.connection().await;
    }

    /// The tokens that the agent has for a pod.
    #[must_use]
    pub fn of(&self, uid: &Uid) -> PodTokens {
        lock(&self.pods).get(uid).cloned().unwrap_or_default()
    }

    /// Forgets the tokens of the pods for which `keep` returns `false`.
    pub fn retain(&self, keep: impl Fn(&Uid) -> bool) {
        lock(&self.pods).retain(|uid, _| keep(uid));
    }

    /// The specs of a pod's tokens that are due.
    #[must_use]
    pub fn due(&self, pod: &Pod, uid: &Uid) -> Vec<TokenSpec> {
        let known = self.of(uid);
        let wall_s = Time::from(minipod_clock::now()).seconds;
        let is_due = |spec: &TokenSpec| known.get(spec).is_none_or(|token| token.is_due(boot_ms(), wall_s));
        accounts::tokens(pod.spec()).into_iter().filter(is_due).collect()
    }

    /// Requests the tokens of a pod that are due.
    ///
    /// # Errors
    /// When the API server refuses or does not respond. The agent then keeps the pod's old tokens.
    pub async fn fetch(&self, pod: &Pod, uid: &Uid) -> Result<(), TokenError> {
        let failed = |status| TokenError { account: pod.spec().service_account_name.clone(), status: Box::new(status) };
        let mut fresh = PodTokens::new();
        for spec in self.due(pod, uid) {
            let response = tokio::time::timeout(FETCH_TIMEOUT, Box::pin(self.request_token(pod, uid, &spec))).await;
            let token = response.unwrap_or_else(|_| Err(no_server())).map_err(failed)?;
            fresh.insert(spec, Arc::new(token));
        }

        if !fresh.is_empty() {
            lock(&self.pods).entry(uid.clone()).or_default().extend(fresh);
        }
        Ok(())
    }

    async fn request_token(&self, pod: &Pod, uid: &Uid, spec: &TokenSpec) -> Result<Token, Status> {
        let request = PodTokenRequest {
            node: pod.spec().node_name.clone(),
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            uid: uid.0.clone(),
            audience: spec.audience.clone(),
            expiration_seconds: spec.life_s,
        };

        let channel = self.connection().await.ok_or_else(no_server)?;
        let response = IdentitiesClient::new(channel).pod_token(request).await?.into_inner();
        let arrived_ms = boot_ms();
        let dates_s = response.expires.map(|end| end.seconds.saturating_sub(spec.life_s + CLOCK_LAG_S)..end.seconds);
        let renew_at_ms = arrived_ms + renewal_age_ms(spec.life_s, self.max_age_ms);
        let authority = self.share_authority(&response.authority);
        Ok(Token { text: response.token, authority, renew_at_ms, arrived_ms, dates_s })
    }

    fn share_authority(&self, certificate: &str) -> Arc<str> {
        let mut shared = lock(&self.authority);
        if **shared != *certificate {
            *shared = certificate.into();
        }
        Arc::clone(&shared)
    }
}

fn no_server() -> Status {
    Status::unavailable("no API server responds")
}

fn renewal_age_ms(lifetime_s: i64, max_age_ms: u64) -> u64 {
    (lifetime_s.unsigned_abs().saturating_mul(1_000) / 2).min(max_age_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_renewed_long_before_it_expires() {
        for (lifetime_s, age_ms) in [(600, 300_000), (3_600, 1_800_000), (1 << 32, 86_400_000)] {
            assert_eq!(renewal_age_ms(lifetime_s, 86_400_000), age_ms);
        }
    }

    #[test]
    fn tokens_share_the_ca_certificate_until_it_changes() {
        let tokens = Tokens::new(1);
        let [first, second, renewed] = ["old", "old", "new"].map(|text| tokens.share_authority(text));

        assert!(Arc::ptr_eq(&first, &second));
        assert_eq!([&*second, &*renewed], ["old", "new"]);
    }

    #[test]
    fn a_jump_of_the_clock_renews_a_token_soon() {
        let token = Token {
            text: String::new(),
            authority: Arc::default(),
            renew_at_ms: 1_800_000,
            arrived_ms: 0,
            dates_s: Some(0..3_600),
        };
        for (age_s, wall_s, is_due) in
            [(60, 60, false), (60, 86_400, true), (60, -86_400, true), (9, 86_400, false), (1_800, 60, true)]
        {
            assert_eq!(token.is_due(age_s * 1_000, wall_s), is_due, "{age_s} {wall_s}");
        }
    }
}
