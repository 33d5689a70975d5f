//! Issues the ServiceAccount tokens that an agent requests for its pods, and for their CSI drivers.

use std::time::Duration;

use minipod_apiserver_auth::tokens::TokenParams;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_write::chain::WriteChain;
use minipod_proto::v1::{Pod, TokenResponse};
use tonic::Status;

/// How long a request waits for the signing key. A server that has just started may lack the key.
const KEY_TIMEOUT: Duration = Duration::from_secs(1);

/// Issues a token that is bound to the pod. An empty audience means the API server, and 0 seconds the default lifetime.
///
/// # Errors
/// When this server has no signing key yet, the pod's ServiceAccount does not exist, or the lifetime is invalid.
pub async fn token_of_pod(
    chain: &WriteChain,
    pki: &SharedPki,
    pod: &Pod,
    audience: String,
    seconds: i64,
) -> Result<TokenResponse, Status> {
    // The code is not UNAVAILABLE, so that the agent can distinguish a missing key from an unreachable server.
    let no_key = |_| Status::failed_precondition("this API server has no key for tokens yet");
    tokio::time::timeout(KEY_TIMEOUT, pki.wait()).await.map_err(no_key)?;

    let objects = chain.token_objects_of(pod).await?;
    let audiences = if audience.is_empty() { Vec::new() } else { vec![audience] };
    chain.access.make_token(TokenParams { objects, audiences, seconds })
}
