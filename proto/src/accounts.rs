//! The service account of a pod, and the tokens with which the pod authenticates as that account. API servers and node
//! agents both use these functions, so they agree on which tokens a pod gets.

use std::{collections::BTreeSet, ops::RangeInclusive};

use crate::v1::{PodSpec, ServiceAccountTokenProjection};

/// The Secret type that holds a service account token.
pub const TOKEN_SECRET: &str = "kubernetes.io/service-account-token";
/// The service account that every namespace has. New pods that specify no account get this account.
pub const DEFAULT_ACCOUNT: &str = "default";
/// The directory in which containers find the files `token`, `ca.crt` and `namespace`.
pub const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Minimum and maximum token lifetime in seconds, as in Kubernetes.
pub const LIFE_S: RangeInclusive<i64> = 600..=1 << 32;
/// Lifetime of a token without `expirationSeconds`, in seconds.
pub const DEFAULT_LIFE_S: i64 = 3_600;

/// A token that a pod requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenSpec {
    /// The service that will check the token. Empty for the API server.
    pub audience: String,
    /// Seconds until the token expires.
    pub life_s: i64,
}

impl TokenSpec {
    /// The token in [`TOKEN_PATH`].
    pub const AUTOMATIC: TokenSpec = TokenSpec { audience: String::new(), life_s: DEFAULT_LIFE_S };

    /// The token of a projected volume.
    #[must_use]
    pub fn of(source: &ServiceAccountTokenProjection) -> TokenSpec {
        TokenSpec { audience: source.audience.clone(), life_s: source.expiration_seconds.unwrap_or(DEFAULT_LIFE_S) }
    }
}

/// Whether the pod gets a token in [`TOKEN_PATH`]. A pod without an account gets none.
#[must_use]
pub fn mounts_token(spec: &PodSpec) -> bool {
    !spec.service_account_name.is_empty() && spec.automount_service_account_token != Some(false)
}

/// All tokens that the pod gets.
#[must_use]
pub fn tokens(spec: &PodSpec) -> BTreeSet<TokenSpec> {
    let sources = spec.ordinary_volumes().flat_map(|volume| &volume.projected).flat_map(|projected| &projected.sources);
    let projected = sources.flat_map(|source| &source.service_account_token).map(TokenSpec::of);
    projected.chain(mounts_token(spec).then_some(TokenSpec::AUTOMATIC)).collect()
}

/// Prepares an update of a pod: copies the account's fields from `old` where `new` leaves them out. The API server
/// filled them in when it created the pod, so the user's unchanged manifest would otherwise seem to remove them.
pub fn carry_over(old: &PodSpec, new: &mut PodSpec) {
    if new.service_account_name.is_empty() {
        new.service_account_name.clone_from(&old.service_account_name);
        new.service_account.clone_from(&old.service_account);
    }
    new.automount_service_account_token = new.automount_service_account_token.or(old.automount_service_account_token);
    if new.image_pull_secrets.is_empty() {
        new.image_pull_secrets.clone_from(&old.image_pull_secrets);
    }
}
