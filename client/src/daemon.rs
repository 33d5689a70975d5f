//! The credentials of a daemon, such as a node agent or scheduler: a kubeconfig file with its client certificate.
//! Public names call them a *login*.
//!
//! A new daemon *joins* the cluster by presenting a join token to an API server, which issues its first certificate.
//! After that, the daemon renews the certificate automatically. The kubeconfig and the two files beside it each have a
//! second copy, from which they are repaired.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::BoxFuture;
use minipod_component_base::backoff::Backoff;
use minipod_component_base::ip;
use minipod_fs::replace::{Fsync, sync_parent};
use minipod_identity::authority::signing_request;
use minipod_identity::credentials::Credentials;
use minipod_identity::join::{BootstrapToken, JoinToken};
use minipod_identity::kubeconfig::{Kubeconfig, KubeconfigError};
use minipod_identity::tls::{TlsError, Trust};
use minipod_identity::{Certificate, KeyAndCertificate};
use minipod_proto::v1::identities_client::IdentitiesClient;
use minipod_proto::v1::{JoinPreview, JoinRequest, JoinResponse, JoiningMachine, RenewRequest, SharedFilesResponse};
use minipod_scrub::Area;
use minipod_scrub::protected::ProtectedFile;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::previous_release::with_machine_tokens;
use crate::servers::Servers;

/// Timeout for a connection, and for a response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Initial delay between two attempts to join.
const INITIAL_JOIN_BACKOFF: Duration = Duration::from_millis(500);
/// Upper limit of that delay.
const MAX_JOIN_BACKOFF: Duration = Duration::from_secs(30);
/// Delay after a failed renewal of a valid certificate. Renewal begins ten days or more before the certificate expires.
const RENEW_RETRY_DELAY: Duration = Duration::from_secs(600);
/// Delay after a renewal whose certificate is due immediately, because this clock and the API server's differ widely.
const RENEW_AGAIN_DELAY: Duration = Duration::from_secs(60);
/// How often a daemon checks the wall clock for a due renewal. One long sleep would miss clock steps and time spent
/// suspended.
const CHECK_CLOCK_EVERY: Duration = Duration::from_secs(5);

/// What to do when a kubeconfig and its copy are both lost.
const JOIN_AGAIN: &str = "get a token with `minictl token create` on an API server, and run `minictl join TOKEN` here";

/// A daemon's kubeconfig and credentials.
#[derive(Debug, Clone)]
pub struct DaemonLogin {
    path: PathBuf,
    /// The credentials for all API servers of the cluster.
    pub credentials: Credentials,
    /// The API servers that the file lists, `https://HOST:PORT`.
    pub servers: Vec<String>,
}

/// Why a daemon has no credentials.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The kubeconfig file cannot be used.
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    /// A certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The file with the new credentials cannot be written.
    #[error("write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The private key for the certificate could not be generated.
    #[error(transparent)]
    Key(#[from] minipod_identity::authority::CaError),
    /// The API server rejected the daemon.
    #[error("join the cluster: {0}")]
    Refused(String),
    /// None of the token's API servers responded.
    #[error("no API server of the token responds: {0}")]
    Unreachable(String),
}

impl DaemonLogin {
    /// Opens the credentials in a kubeconfig file. With a token that it has not used yet, the daemon first joins the
    /// cluster and writes the file. So a new token replaces credentials that are revoked or expired. Returns `None` if
    /// there is neither a file nor a token. `name`: the daemon's name in the cluster.
    ///
    /// # Errors
    /// When the file is invalid, or the API server rejects the daemon. Unreachable API servers are not an error: the
    /// function retries until one responds.
    pub async fn open(path: &Path, token: Option<&JoinToken>, name: &str) -> Result<Option<DaemonLogin>, JoinError> {
        // Reading the files repairs them, and lets the scrubber know of them.
        let has_file = read_kubeconfig(path).is_some();
        let used_token = token_file(path).read().unwrap_or_default();
        let _ = saved_machine_id(path);

        if let Some(token) = token.filter(|token| !has_file || used_token != token.bootstrap.id.as_bytes()) {
            match DaemonLogin::join(path, token, name).await {
                Err(JoinError::Refused(why)) if has_file => {
                    tracing::warn!(why, "the cluster refuses the join token, so the daemon keeps its credentials");
                    mark_used(path, token)?;
                }
                joined => joined?,
            }
        }

        let Some(file) = read_kubeconfig(path) else { return Ok(None) };
        let file = file.map_err(with_remedy)?;
        let login = file.login(None, path).map_err(with_remedy)?;
        let servers = file.servers().map(str::to_owned).collect();
        Ok(Some(DaemonLogin { path: path.to_owned(), credentials: Credentials::of(&login)?, servers }))
    }

    /// Joins the cluster and writes the credentials to a kubeconfig file, replacing any earlier ones.
    ///
    /// # Errors
    /// As [`DaemonLogin::open`].
    pub async fn join(path: &Path, token: &JoinToken, name: &str) -> Result<(), JoinError> {
        DaemonLogin::join_as(path, token, name, this_machine()).await
    }

    /// Like [`DaemonLogin::join`], for a caller that knows more about the machine than [`this_machine`] does.
    ///
    /// # Errors
    /// As [`DaemonLogin::open`].
    pub async fn join_as(path: &Path, token: &JoinToken, name: &str, joining: JoiningMachine) -> Result<(), JoinError> {
        let (key, reply) = request_certificate(path, token, name, false, joining).await?;
        let JoinResponse { certificate, authority, .. } = reply.response;
        let servers = urls_like(&token.servers, &reply.server);
        let kubeconfig = Kubeconfig::new(&servers, &authority, "daemon", &KeyAndCertificate { certificate, key });
        write(&kubeconfig_file(path), &kubeconfig.to_yaml())?;
        mark_used(path, token)
    }

    /// Keeps renewing the certificate before it expires, and also when it has expired or is not valid yet. New
    /// connections use the renewed certificate. Returns only if it cannot read a certificate from the file.
    pub async fn keep_renewed(&self) {
        self.keep_renewed_at(Vec::new).await;
    }

    /// Like [`DaemonLogin::keep_renewed`]. If no server in the file renews the certificate, it tries the servers that
    /// `more_servers` returns.
    pub async fn keep_renewed_at(&self, more_servers: impl Fn() -> Vec<String>) {
        let Some(mut certificate) = self.load() else {
            tracing::warn!(file = %self.path.display(), "the daemon's certificate is not renewed: the file has none");
            return;
        };

        let mut last: Option<RenewalAttempt> = None;
        loop {
            let now = minipod_clock::now();
            if !certificate.is_due(now) {
                last = None;
                wait_until_due(&certificate, minipod_clock::now, CHECK_CLOCK_EVERY).await;
            } else if last
                .as_ref()
                .is_some_and(|last| last.ended.elapsed() < last.retry_delay(certificate.is_valid_at(now)))
            {
                tokio::time::sleep(CHECK_CLOCK_EVERY).await;
            } else {
                let error = self.renew(&more_servers()).await.err().map(|error| error.to_string());
                match &error {
                    None => tracing::info!("the daemon's certificate is renewed"),
                    Some(_) if last.as_ref().is_some_and(|last| last.error == error) => {}
                    Some(error) => tracing::warn!(%error, "the daemon's certificate is not renewed yet"),
                }
                last = Some(RenewalAttempt { ended: Instant::now(), error });
            }
            certificate = self.load().unwrap_or(certificate);
        }
    }

    /// Reads the file's certificate, and uses it for new connections. The file can change, because an API server writes
    /// it for the scheduler on the same machine.
    fn load(&self) -> Option<Certificate> {
        let own = read_kubeconfig(&self.path)?.and_then(|file| file.login(None, &self.path)).ok()?.certificate?;
        if let Some(live) = &self.credentials.own {
            // After a failure, the previous certificate stays in use.
            let _ = live.replace(&own);
        }
        Certificate::from_pem(&own.certificate).ok()
    }

    fn renew<'a>(&'a self, more_servers: &'a [String]) -> BoxFuture<'a, Result<(), JoinError>> {
        Box::pin(async move {
            let (key, signing_request) = signing_request()?;
            let mut last_error = Status::unavailable("the file names no API server");
            for server in self.servers.iter().chain(more_servers) {
                let mut api = IdentitiesClient::new(self.credentials.channel(server, with_timeouts)?);
                match api.renew(RenewRequest { signing_request: signing_request.clone() }).await {
                    Ok(reply) => {
                        let JoinResponse { certificate, authority, .. } = reply.into_inner();
                        let own = KeyAndCertificate { certificate, key };
                        let kubeconfig = Kubeconfig::new(&self.servers, &authority, "daemon", &own);
                        write(&kubeconfig_file(&self.path), &kubeconfig.to_yaml())?;
                        return Ok(self.credentials.own.as_ref().map_or(Ok(()), |live| live.replace(&own))?);
                    }
                    Err(status) => last_error = status,
                }
            }
            Err(JoinError::Refused(crate::error::reason(&last_error)))
        })
    }
}

/// An attempt to renew a certificate.
struct RenewalAttempt {
    ended: Instant,
    error: Option<String>,
}

impl RenewalAttempt {
    /// The time until the next attempt, if the certificate is still due.
    fn retry_delay(&self, is_valid: bool) -> Duration {
        match self.error {
            None => RENEW_AGAIN_DELAY,
            Some(_) if is_valid => RENEW_RETRY_DELAY,
            Some(_) => CHECK_CLOCK_EVERY,
        }
    }
}

/// Waits until the certificate is due for renewal according to `clock`, which is read again after each `interval`.
async fn wait_until_due(certificate: &Certificate, clock: impl Fn() -> SystemTime, interval: Duration) {
    while !certificate.is_due(clock()) {
        tokio::time::sleep(interval).await;
    }
}

/// Replaces the token's addresses with the `https://` addresses in `servers`, if there are any. A machine behind a
/// proxy or NAT needs this, because it cannot reach the addresses in the token.
#[must_use]
pub fn at_servers(token: &JoinToken, servers: Option<&Servers>) -> JoinToken {
    let named = servers.into_iter().flat_map(Servers::as_slice).filter_map(|url| url.strip_prefix("https://"));
    let servers: Vec<String> = named.map(|address| address.trim_end_matches('/').to_owned()).collect();
    if servers.is_empty() { token.clone() } else { JoinToken { servers, ..token.clone() } }
}

/// Fetches the keys that all API servers share, for a new API server. Requires an API server join token. A secret
/// machine id is stored in `dir`, which lets this machine reuse the token.
///
/// `wants_member` says that the new server will also be a member of the embedded datastore. The second part of the
/// result then has the peer URLs through which it joins.
///
/// # Errors
/// As [`DaemonLogin::open`].
pub async fn cluster_keys(
    dir: &Path,
    token: &JoinToken,
    wants_member: bool,
) -> Result<(SharedFilesResponse, Vec<String>), JoinError> {
    cluster_keys_as(dir, token, wants_member, this_machine()).await
}

/// Like [`cluster_keys`]. The cluster also checks and reserves the member's name in `joining`.
///
/// # Errors
/// As [`DaemonLogin::open`].
pub async fn cluster_keys_as(
    dir: &Path,
    token: &JoinToken,
    wants_member: bool,
    joining: JoiningMachine,
) -> Result<(SharedFilesResponse, Vec<String>), JoinError> {
    let reply = request_certificate(&dir.join("join"), token, "", wants_member, joining).await?.1.response;
    let other = "the token is not for an API server; make one: minictl token create --for=apiserver";
    Ok((reply.shared.ok_or_else(|| JoinError::Refused(other.to_owned()))?, reply.store_peers))
}

/// Asks the cluster what a token is for, without consuming it. The response has `daemon`, `no_member_reason` and
/// `seen_address`. Tries each of the token's API servers at most once.
///
/// # Errors
/// When the cluster rejects the token, or no API server responds.
pub async fn examine(token: &JoinToken) -> Result<JoinResponse, JoinError> {
    dry_run(token, JoinRequest::default()).await
}

/// Checks that no other machine has the names that a new API server or node wants. Changes nothing, and does not
/// consume the token. `login` is the file beside which the server keeps its machine id.
///
/// # Errors
/// When a name is taken, and as [`examine`].
pub async fn check_names(login: &Path, token: &JoinToken, joining: JoiningMachine) -> Result<(), JoinError> {
    let machine = saved_machine_id(login).unwrap_or_default();
    let request = JoinRequest { machine, joining: Some(joining), ..JoinRequest::default() };

    dry_run(token, request).await.map(drop)
}

/// Asks the cluster to connect to these TCP ports of this machine, at most four. The token must be for an API server,
/// and is not consumed. The response has `unreachable_ports`, `seen_address` and `store_peers`.
///
/// # Errors
/// As [`examine`].
pub async fn probe_ports(token: &JoinToken, ports: &[u16]) -> Result<JoinResponse, JoinError> {
    let probe_ports = ports.iter().copied().map(u32::from).collect();

    dry_run(token, JoinRequest { probe_ports, ..JoinRequest::default() }).await
}

/// The ports that this machine would open as a node. Changes nothing, and does not consume the token. `None` if the token
/// is not for a node.
///
/// # Errors
/// As [`examine`].
pub async fn preview(token: &JoinToken, joining: JoiningMachine) -> Result<Option<JoinPreview>, JoinError> {
    let request = JoinRequest { joining: Some(joining), ..JoinRequest::default() };

    Ok(dry_run(token, request).await?.preview)
}

/// Describes this machine by the addresses of its interfaces.
#[must_use]
pub fn this_machine() -> JoiningMachine {
    let hosts = ip::interface_addresses().iter().map(ToString::to_string).collect();

    JoiningMachine { hosts, ..JoiningMachine::default() }
}

/// The secret id with which the daemon with this kubeconfig file has joined. `None` if it has never tried to.
#[must_use]
pub fn saved_machine_id(login: &Path) -> Option<String> {
    read_machine_id(&machine_id_file(login)).ok()
}

async fn dry_run(token: &JoinToken, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    let request = JoinRequest { token: token.bootstrap.to_string(), dry_run: true, ..with_machine_tokens(request) };
    let reply =
        try_each_server(token, &request).await?.map_err(|problems| JoinError::Unreachable(problems.join("; ")))?;
    Ok(reply.response)
}

/// The URLs of a token's `servers`, without IP addresses whose family differs from that of `answering`. A token lists
/// both the IPv4 and IPv6 address of a server, and this machine may support only one.
fn urls_like(servers: &[String], answering: &str) -> Vec<String> {
    let is_ipv4 = |server: &str| server.parse::<SocketAddr>().ok().map(|address| address.is_ipv4());
    let fits = |server: &&String| is_ipv4(server).zip(is_ipv4(answering)).is_none_or(|(own, working)| own == working);
    servers.iter().filter(fits).map(|server| format!("https://{server}")).collect()
}

/// The response from one of a token's API servers.
struct JoinReply {
    /// The server, `HOST:PORT`.
    server: String,
    response: JoinResponse,
}

/// Requests a certificate from the token's API servers, and retries until one responds. Returns the certificate's
/// private key and the response.
async fn request_certificate(
    path: &Path,
    token: &JoinToken,
    name: &str,
    wants_member: bool,
    joining: JoiningMachine,
) -> Result<(String, JoinReply), JoinError> {
    let name = name.to_owned();
    let machine = machine_id(path)?;
    let (key, signing_request) = signing_request()?;
    let request = JoinRequest {
        token: token.bootstrap.to_string(),
        signing_request,
        name,
        machine,
        wants_member,
        joining: Some(joining),
        ..JoinRequest::default()
    };

    let mut backoff = Backoff::new(INITIAL_JOIN_BACKOFF, MAX_JOIN_BACKOFF);
    loop {
        match try_each_server(token, &request).await? {
            Ok(reply) => return Ok((key, reply)),
            Err(problems) => tracing::warn!(why = problems.join("; "), "the cluster cannot be joined yet"),
        }
        tokio::time::sleep(backoff.next_wait()).await;
    }
}

/// Sends a request to each of the token's API servers in turn, until one responds. The outer error is permanent. The
/// inner error means that a later attempt may succeed; it lists each server's failure.
fn try_each_server<'a>(
    token: &'a JoinToken,
    request: &'a JoinRequest,
) -> BoxFuture<'a, Result<Result<JoinReply, Vec<String>>, JoinError>> {
    Box::pin(async move {
        let credentials = Credentials::none(Trust::Fingerprint(token.authority));
        let mut problems = Vec::new();
        for server in &token.servers {
            let url = format!("https://{server}");
            let channel: Channel = credentials.channel(&url, with_timeouts)?;
            match IdentitiesClient::new(channel).join(request.clone()).await {
                Ok(reply) => return Ok(Ok(JoinReply { server: server.clone(), response: reply.into_inner() })),
                Err(status) if is_transient(&status) => {
                    problems.push(format!("{url}: {}", crate::error::reason(&status)))
                }
                Err(status) => return Err(JoinError::Refused(status.message().to_owned())),
            }
        }
        Ok(Err(problems))
    })
}

/// Whether the same request may succeed later. A server whose CA is not the token's belongs to another cluster, so a
/// retry cannot help.
fn is_transient(status: &Status) -> bool {
    let is_other_cluster = crate::error::reason(status).contains("UnknownIssuer");
    !is_other_cluster && matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Unknown)
}

fn with_timeouts(endpoint: Endpoint) -> Endpoint {
    endpoint.connect_timeout(TIMEOUT).timeout(TIMEOUT)
}

/// The kubeconfig of a daemon. Administrators and API servers write it too.
fn kubeconfig_file(path: &Path) -> ProtectedFile {
    credential_file(path.to_owned()).validated_by(Kubeconfig::is_usable).with_remedy(JOIN_AGAIN)
}

/// The file that records the id of the last used join token. The id is the public part of a token.
fn token_file(login: &Path) -> ProtectedFile {
    credential_file(login.with_extension("joined"))
}

fn machine_id_file(login: &Path) -> ProtectedFile {
    credential_file(login.with_extension("machine"))
        .validated_by(|id| str::from_utf8(id).is_ok_and(|id| !id.trim().is_empty()))
}

fn credential_file(path: PathBuf) -> ProtectedFile {
    ProtectedFile::new(path).in_area(Area::Keys).with_fsync(Fsync::Content).editable()
}

/// Reads a daemon's kubeconfig, or its copy. `None` if there is neither.
fn read_kubeconfig(path: &Path) -> Option<Result<Kubeconfig, KubeconfigError>> {
    // A pipe or a device can have no copy.
    if path.exists() && !path.is_file() {
        return Some(Kubeconfig::read(path));
    }

    match kubeconfig_file(path).read() {
        Ok(bytes) => Some(Kubeconfig::from_bytes(bytes, path)),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        // The parser explains what is wrong with the file.
        Err(_) => Some(Kubeconfig::read(path)),
    }
}

fn with_remedy(error: KubeconfigError) -> KubeconfigError {
    match error {
        KubeconfigError::Content { path, why } => {
            KubeconfigError::Content { path, why: format!("{why}; if the file is damaged, {JOIN_AGAIN}") }
        }
        unreadable => unreadable,
    }
}

fn mark_used(login: &Path, token: &JoinToken) -> Result<(), JoinError> {
    write(&token_file(login), &token.bootstrap.id)
}

/// The secret id by which API servers recognise this machine. With it, the machine may repeat its request with the same
/// token, and keeps its node's name when it joins again with a new token.
fn machine_id(login: &Path) -> Result<String, JoinError> {
    let file = machine_id_file(login);
    let failed = |source| JoinError::Write { path: file.path().to_owned(), source };
    match read_machine_id(&file) {
        Ok(id) => return Ok(id),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(source) => return Err(KubeconfigError::Read { path: file.path().to_owned(), source }.into()),
    }

    let random =
        BootstrapToken::generate().ok_or_else(|| failed(std::io::Error::other("the system has no randomness")))?;
    login.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed)?;
    write(&file, &random.secret)?;
    Ok(random.secret)
}

fn read_machine_id(file: &ProtectedFile) -> std::io::Result<String> {
    Ok(String::from_utf8_lossy(&file.read()?).trim().to_owned())
}

fn write(file: &ProtectedFile, text: &str) -> Result<(), JoinError> {
    file.write(text.as_bytes()).map_err(|source| JoinError::Write { path: file.path().to_owned(), source })?;
    // The cluster forgets the previous key the first time the daemon authenticates with the new one, so the rename must
    // survive a power loss. Some file systems cannot flush a directory.
    let _ = sync_parent(file.path());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_kubeconfig_lists_servers_in_the_address_family_that_responded() {
        let servers = ["192.0.2.1:1", "api.example:1", "192.0.2.2:1", "[2001:db8::1]:1"].map(String::from);
        for (answering, named) in [
            ("192.0.2.2:1", "192.0.2.1:1 api.example:1 192.0.2.2:1"),
            ("[2001:db8::1]:1", "api.example:1 [2001:db8::1]:1"),
            ("api.example:1", "192.0.2.1:1 api.example:1 192.0.2.2:1 [2001:db8::1]:1"),
        ] {
            assert_eq!(urls_like(&servers, answering).join(" ").replace("https://", ""), named);
        }
    }

    #[tokio::test]
    async fn a_step_of_the_clock_ends_the_wait() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400);
        let user = minipod_identity::User::node("a");
        let certificate =
            Certificate { user, not_before: day(98), not_after: day(130), issued: day(100), key_hash: [0; 32] };
        for stepped in [125, 500, 97, 0] {
            let readings = Cell::new(0);
            let clock = || day([100, 99, 118, stepped][readings.replace(readings.get() + 1)]);
            wait_until_due(&certificate, clock, Duration::from_millis(1)).await;
            assert_eq!(readings.get(), 4);
        }
    }
}
