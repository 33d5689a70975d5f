//! The `Identities` gRPC service: reports who a caller is and what they may do, issues and reviews tokens, and signs
//! certificates for machines that join.

use std::{net::SocketAddr, sync::Arc};

use futures_util::future::BoxFuture;
use minipod_apiserver_auth::{
    Caller, Peer,
    join_tokens::{Daemon, TokenRecord, USED},
    reviews::Review,
};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::pod_tokens::token_of_pod;
use minipod_apiserver_pki::{Pki, SharedPki};
use minipod_apiserver_storage::{CommitOutcome, Guard, Item, KeyWrite, error::ApiError, keys};
use minipod_apiserver_tunnels::{
    servers::{second_addresses, secure_addresses},
    sessions::Identity,
};
use minipod_apiserver_write::{chain::WriteChain, registry::Registry};
use minipod_component_base::grpc_service;
use minipod_identity::{
    User,
    authority::YEAR,
    join::{BootstrapToken, JoinToken},
    rbac::{Decision, Request as Question},
    tls::fingerprint,
    user::{MASTERS, SCHEDULER},
};
use minipod_proto::{
    Kind,
    accounts::{self, DEFAULT_LIFE_S, TokenSpec},
    v1::{
        CanIRequest, CanIResponse, CreateJoinTokenRequest, CreateJoinTokenResponse, CreateTokenRequest,
        DeleteJoinTokenRequest, DeleteJoinTokenResponse, JoinPreview, JoinRequest, JoinResponse, JoinTokenInfo,
        JoiningMachine, ListJoinTokensRequest, ListJoinTokensResponse, PodTokenRequest, RenewRequest,
        ReviewTokenRequest, ReviewTokenResponse, Time, TokenResponse, WhoAmIRequest, WhoAmIResponse, identities_server,
    },
};
use prost::Message;
use tonic::{Request, Response, Status};

use crate::{daemon_certificates::SigningRequest, machine_names::NameCheck, port_probes, unencrypted_joins};

/// Default lifetime of a join token, in seconds.
const DAY_S: i64 = 86_400;
/// Maximum lifetime of a join token, in seconds.
const MAX_TOKEN_LIFETIME_S: i64 = 365 * DAY_S;
/// Maximum number of machines that can use one join token.
const MAX_TOKEN_USES: i32 = 10_000;
/// Maximum number of attempts to record a token's use. An attempt fails if another machine uses the token at the same
/// time.
const ATTEMPTS: usize = 20;

const SERVER_WITHOUT_LEVELS: &str = "the joining API server reports no levels, so this cluster does not support its \
    release: install the cluster's release on that machine with install.sh, and join again";
const MACHINE_NEEDS_MINICTL: &str = "it is for a machine that is API server and node; use it with `minictl join`, or \
    make one for a node: minictl token create";

/// Describes what a joining machine would open to the network. The last argument says whether it runs an API server.
pub type PreviewJoin = fn(&Registry, JoiningMachine, bool) -> BoxFuture<'_, Result<JoinPreview, Status>>;

/// The `Identities` gRPC service.
pub struct IdentitiesApi {
    /// The write chain, which admits, validates and stores writes.
    pub chain: Arc<WriteChain>,
    /// The cluster's CA, once this API server has it.
    pub pki: SharedPki,
    /// The identity of this API server.
    pub own: Identity,
    /// The datastore's members.
    pub members: Members,
    /// For the dry run of a join.
    pub preview_join: PreviewJoin,
}

impl IdentitiesApi {
    fn pki(&self) -> Result<Arc<Pki>, Status> {
        self.pki.get().ok_or_else(|| Status::unavailable("this API server does not have the cluster's CA yet"))
    }

    /// The TLS addresses of all API servers, this one first, followed by their addresses in the other IP family.
    fn servers(&self) -> Result<Vec<String>, Status> {
        let mut found = secure_addresses(&self.own, &self.chain.registry.cache);
        if found.is_empty() {
            return Err(Status::failed_precondition("no API server has a secure port: --secure-listen is off"));
        }
        let mut seconds = second_addresses(&self.own, &self.chain.registry.cache);
        let seconds: Vec<String> = found.iter().filter_map(|address| seconds.remove(address)).collect();
        found.extend(seconds);
        Ok(found)
    }

    /// Checks a join token and returns the daemon that it is for. This does not count as a use of the token.
    async fn examine_token(&self, token: &str) -> Result<Daemon, Status> {
        let token: BootstrapToken = token.parse().map_err(|error| refused(&error))?;
        let (stored, _) = self.chain.registry.storage.get(keys::join_token(&token.id)).await.map_err(ApiError::from)?;
        let (record, _) = stored.as_ref().map_or_else(Default::default, decoded);
        record.check(&token, self.chain.registry.now().seconds).map_err(|why| refused(&why))
    }

    /// Handles a `dryRun` request. `seen` is its source address.
    async fn dry_run(&self, request: &JoinRequest, seen: Option<SocketAddr>) -> Result<JoinResponse, Status> {
        let daemon = self.examine_token(&request.token).await?;

        let mut unreachable_ports = Vec::new();
        let mut store_peers = Vec::new();
        if daemon.is_api_server() {
            self.name_check(request, seen).preflight().await?;
            if let Some(source) = seen {
                unreachable_ports = port_probes::unreachable_ports(source, &request.probe_ports).await?;
            }
            if let Ok(admission) = self.members.member_admission() {
                store_peers.extend(admission.named_members().into_iter().flat_map(|member| member.urls));
            }
        } else if daemon == Daemon::Node {
            self.name_check(request, seen).preflight_node().await?;
        }

        let mut preview = None;
        if matches!(daemon, Daemon::Node | Daemon::Machine) {
            if let Some(refusal) = unencrypted_joins::refusal(&self.chain.registry.cache, request, seen) {
                return Err(refusal);
            }

            let joining = request.joining.clone().unwrap_or_default();
            preview = Some((self.preview_join)(&self.chain.registry, joining, daemon.is_api_server()).await?);
        }

        Ok(JoinResponse {
            daemon: daemon.name().to_owned(),
            preview,
            store_peers,
            unreachable_ports,
            no_member_reason: self.members.member_admission().err().unwrap_or_default().to_owned(),
            seen_address: seen.map(|address| address.ip().to_string()).unwrap_or_default(),
            ..JoinResponse::default()
        })
    }

    /// Records in the datastore that a machine uses the join token. Returns the daemon that the token is for, and the
    /// machine's certificate.
    async fn use_token(
        &self,
        request: &JoinRequest,
        signing: &SigningRequest<'_>,
        names: &NameCheck<'_>,
    ) -> Result<(Daemon, String), Status> {
        let token: BootstrapToken = request.token.parse().map_err(|error| refused(&error))?;
        if request.machine.is_empty() || request.machine.len() > 64 {
            return Err(Status::invalid_argument("machine: want an id of 1 to 64 characters"));
        }

        let storage = &self.chain.registry.storage;
        let key = keys::join_token(&token.id);
        for _ in 0..ATTEMPTS {
            let (stored, _) = storage.get(key.clone()).await.map_err(ApiError::from)?;
            let (mut record, revision) = stored.as_ref().map_or_else(Default::default, decoded);
            let (daemon, changed) = record
                .take(&token, &request.machine, self.chain.registry.now().seconds)
                .map_err(|why| refused(&why))?;

            let mut guards = vec![Guard::new(key.clone(), revision)];
            let mut writes = vec![KeyWrite::Put(key.clone(), record.encode_to_vec())];
            let certificate = match daemon {
                Daemon::Scheduler => signing.for_daemon(SCHEDULER, "", YEAR)?,
                // Agents and schedulers send a name, and they must not get the permissions of an API server.
                Daemon::Machine if !request.name.is_empty() => return Err(refused(&MACHINE_NEEDS_MINICTL)),
                Daemon::ApiServer | Daemon::Machine => {
                    guards.extend(names.check_member().await?);
                    writes.extend(names.reservation());
                    signing.for_daemon("system:apiserver", MASTERS, YEAR)?
                }
                Daemon::Node => {
                    let (mut identity, unchanged) = names.check_node(&request.name, &request.machine).await?;
                    // A used token must not give a machine a second name, or the name of its deleted node.
                    if identity.machine != request.machine && !changed {
                        return Err(refused(&USED));
                    }

                    identity.machine.clone_from(&request.machine);
                    let (pem, parsed) = signing.for_node(&request.name, &identity)?;
                    identity.use_key(&parsed.key_hash, parsed.issued_us());
                    guards.extend(unchanged);
                    writes.push(KeyWrite::Put(keys::node_identity(&request.name), identity.encode_to_vec()));
                    pem
                }
            };
            if let CommitOutcome::Done { .. } = storage.txn(guards, writes).await.map_err(ApiError::from)? {
                return Ok((daemon, certificate));
            }
        }

        Err(Status::unavailable("many machines use the join token at this moment; try again"))
    }

    fn name_check<'a>(&'a self, request: &'a JoinRequest, seen: Option<SocketAddr>) -> NameCheck<'a> {
        NameCheck::new(&self.chain.registry, &self.members, request, seen.map(|address| address.ip()))
    }
}

fn with_ca(certificate: String, pki: &Pki) -> JoinResponse {
    JoinResponse { certificate, authority: pki.authority.certificate().to_owned(), ..JoinResponse::default() }
}

fn refused(why: &dyn std::fmt::Display) -> Status {
    Status::unauthenticated(format!("token: {why}"))
}

fn decoded(item: &Item) -> (TokenRecord, i64) {
    (TokenRecord::decode(item.value.as_slice()).unwrap_or_default(), item.revision)
}

grpc_service! {
    impl identities_server::Identities for IdentitiesApi {
        fn who_am_i(WhoAmIRequest) -> WhoAmIResponse;
        fn can_i(CanIRequest) -> CanIResponse;
        fn create_token(CreateTokenRequest) -> TokenResponse;
        fn pod_token(PodTokenRequest) -> TokenResponse;
        fn review_token(ReviewTokenRequest) -> ReviewTokenResponse;
        fn create_join_token(CreateJoinTokenRequest) -> CreateJoinTokenResponse;
        fn list_join_tokens(ListJoinTokensRequest) -> ListJoinTokensResponse;
        fn delete_join_token(DeleteJoinTokenRequest) -> DeleteJoinTokenResponse;
        fn join(JoinRequest) -> JoinResponse;
        fn renew(RenewRequest) -> JoinResponse;
    }
}

impl IdentitiesApi {
    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<WhoAmIResponse>, Status> {
        let user = &Caller::of(&request).user;
        Ok(Response::new(WhoAmIResponse { user: user.name.clone(), groups: user.groups.clone() }))
    }

    async fn can_i(&self, request: Request<CanIRequest>) -> Result<Response<CanIResponse>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let user = if request.user.is_empty() {
            caller.user
        } else {
            self.chain.access.check(&caller.user, &[Review::SubjectAccess.permission()])?;
            Arc::new(User::new(request.user, request.groups))
        };
        let query = Question {
            user: &user,
            verb: &request.verb,
            group: &request.group,
            resource: &request.resource,
            subresource: &request.subresource,
            namespace: &request.namespace,
            name: &request.name,
        };
        Ok(Response::new(match self.chain.access.authorize(&query) {
            Decision::Allowed => CanIResponse { allowed: true, reason: String::new() },
            Decision::Denied { reason } => CanIResponse { allowed: false, reason },
        }))
    }

    async fn create_token(&self, request: Request<CreateTokenRequest>) -> Result<Response<TokenResponse>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.chain.issue_token(&user, request.into_inner()).await?))
    }

    async fn pod_token(&self, request: Request<PodTokenRequest>) -> Result<Response<TokenResponse>, Status> {
        let PodTokenRequest { node, namespace, pod: name, uid, audience, expiration_seconds } = request.into_inner();
        let key = keys::object_key(Kind::Pod, &namespace, &name)?;
        let is_requested_pod = |entry: &CachedObject| {
            let pod = entry.object.as_pod();
            entry.object.meta().uid == uid && pod.and_then(|pod| pod.node_name()) == Some(node.as_str())
        };

        // Read the datastore if the cache lacks the pod: the agent may know the pod from an API server whose cache is
        // ahead.
        let pod = match self.chain.registry.cache.get(Kind::Pod, &key).filter(|entry| is_requested_pod(entry)) {
            Some(known) => known,
            None => {
                let read = self.chain.registry.read(Kind::Pod, &key).await?.filter(is_requested_pod);
                Arc::new(
                    read.ok_or_else(|| Status::not_found(format!("node {node:?} has no pod {key} with uid {uid:?}")))?,
                )
            }
        };
        self.chain.check_not_deleted(Kind::Pod, &pod)?;

        let life_s = if expiration_seconds == 0 { DEFAULT_LIFE_S } else { expiration_seconds };
        let requested_token = TokenSpec { audience: audience.clone(), life_s };
        let pod = pod.object.as_pod().filter(|pod| accounts::tokens(pod.spec()).contains(&requested_token));
        let pod = pod.ok_or_else(|| {
            Status::invalid_argument(format!(
                "audience, expirationSeconds: found {audience:?}, {life_s}: want those of a token that pod {key} mounts"
            ))
        })?;
        Ok(Response::new(token_of_pod(&self.chain, &self.pki, pod, audience, expiration_seconds).await?))
    }

    async fn review_token(
        &self,
        request: Request<ReviewTokenRequest>,
    ) -> Result<Response<ReviewTokenResponse>, Status> {
        let ReviewTokenRequest { token, audiences } = request.into_inner();
        self.chain.registry.cache.wait_until_loaded().await?;
        Ok(Response::new(self.chain.access.review_token(&token, audiences).await))
    }

    async fn create_join_token(
        &self,
        request: Request<CreateJoinTokenRequest>,
    ) -> Result<Response<CreateJoinTokenResponse>, Status> {
        let CreateJoinTokenRequest { daemon, valid_seconds, uses } = request.into_inner();
        let wrong = |text: String| Status::invalid_argument(text);
        let daemon = Daemon::parse(&daemon)
            .ok_or_else(|| wrong(format!("daemon: {daemon:?}, want node, scheduler, apiserver or machine")))?;
        if !(0..=MAX_TOKEN_LIFETIME_S).contains(&valid_seconds) {
            return Err(wrong(format!(
                "validSeconds: {valid_seconds}, want 0 to {MAX_TOKEN_LIFETIME_S}; 0 is one day"
            )));
        }
        if !(0..=MAX_TOKEN_USES).contains(&uses) {
            return Err(wrong(format!("uses: {uses}, want 0 to {MAX_TOKEN_USES}; 0 is one machine")));
        }

        self.chain.registry.cache.wait_until_loaded().await?;
        let pki = self.pki()?;
        let servers = self.servers()?;
        let authority =
            fingerprint(pki.authority.certificate()).map_err(|error| Status::internal(error.to_string()))?;
        let bootstrap = BootstrapToken::generate().ok_or_else(|| Status::internal("the system has no randomness"))?;
        let valid = if valid_seconds == 0 { DAY_S } else { valid_seconds };
        let now = self.chain.registry.now();
        let expires = now.plus_seconds(valid);
        let record = TokenRecord::new(&bootstrap, daemon, now.seconds, expires.seconds, uses.max(1));
        let key = keys::join_token(&bootstrap.id);
        let write = KeyWrite::Put(key.clone(), record.encode_to_vec());
        let written =
            self.chain.registry.storage.txn(vec![Guard::new(key, 0)], vec![write]).await.map_err(ApiError::from)?;
        if let CommitOutcome::Conflict { .. } = written {
            return Err(Status::unavailable("another token has the same id; try again"));
        }

        let token = JoinToken { bootstrap, authority, servers }.to_string();
        Ok(Response::new(CreateJoinTokenResponse { token, expires: Some(expires) }))
    }

    async fn list_join_tokens(
        &self,
        _: Request<ListJoinTokensRequest>,
    ) -> Result<Response<ListJoinTokensResponse>, Status> {
        let prefix = keys::join_token_prefix();
        let (items, _) = self.chain.registry.storage.all(&prefix, 0).await.map_err(ApiError::from)?;
        let info = |item: &Item| {
            let record = decoded(item).0;
            let id = String::from_utf8_lossy(item.key.strip_prefix(prefix.as_bytes()).unwrap_or_default()).into_owned();
            let used = i32::try_from(record.machines.len()).unwrap_or(i32::MAX);
            let expires = Some(Time::from_unix(record.expires_s, 0));
            JoinTokenInfo { id, daemon: record.daemon, expires, uses: record.uses, used }
        };
        Ok(Response::new(ListJoinTokensResponse { tokens: items.iter().map(info).collect() }))
    }

    async fn delete_join_token(
        &self,
        request: Request<DeleteJoinTokenRequest>,
    ) -> Result<Response<DeleteJoinTokenResponse>, Status> {
        // Users may also paste the whole token.
        let given = request.into_inner().id;
        let id = given.split('.').next().unwrap_or_default();
        keys::check_name("id", id)?;
        let (stored, _) = self.chain.registry.storage.get(keys::join_token(id)).await.map_err(ApiError::from)?;
        if stored.is_none() {
            return Err(Status::not_found(format!("there is no join token {id:?}; see: minictl token list")));
        }

        self.chain.registry.storage.put(vec![KeyWrite::Delete(keys::join_token(id))]).await.map_err(ApiError::from)?;
        Ok(Response::new(DeleteJoinTokenResponse {}))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let seen = request.extensions().get::<Peer>().and_then(|peer| peer.address);
        let request = request.into_inner();
        if request.dry_run {
            return self.dry_run(&request, seen).await.map(Response::new);
        }

        // These checks come first, so that a request that cannot succeed does not use up the token.
        let pki = self.pki()?;
        if let Some(refusal) = unencrypted_joins::refusal(&self.chain.registry.cache, &request, seen)
            && self.examine_token(&request.token).await? == Daemon::Node
        {
            return Err(refusal);
        }

        // Every release that has levels describes its machine. Any other would misread the datastore.
        if request.joining.is_none() && self.examine_token(&request.token).await.is_ok_and(Daemon::is_api_server) {
            return Err(Status::failed_precondition(SERVER_WITHOUT_LEVELS));
        }

        let mut member_admission = None;
        if request.wants_member {
            if !self.examine_token(&request.token).await?.is_api_server() {
                return Err(refused(&"it is not for an API server; make one: minictl token create --for=apiserver"));
            }
            member_admission = Some(self.members.member_admission().map_err(Status::failed_precondition)?);
        }

        let signing = SigningRequest { authority: &pki.authority, request: &request.signing_request };
        let (daemon, certificate) = self.use_token(&request, &signing, &self.name_check(&request, seen)).await?;
        let shared = daemon.is_api_server().then(|| self.pki.shared());
        let store_peers = match member_admission {
            Some(member_admission) => member_admission.admit(&pki.shared.authority_key).await.map_err(|error| {
                Status::failed_precondition(format!("the API server at {}: {error}", self.own.secure))
            })?,
            None => Vec::new(),
        };
        Ok(Response::new(JoinResponse { shared, store_peers, ..with_ca(certificate, &pki) }))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<JoinResponse>, Status> {
        let shown = request.extensions().get::<Peer>().and_then(|peer| peer.credentials.certificate());
        let shown = shown.ok_or_else(|| Status::unauthenticated("a renewal needs the present certificate"))?;
        let pki = self.pki()?;
        let signing = SigningRequest { authority: &pki.authority, request: &request.get_ref().signing_request };
        Ok(Response::new(with_ca(signing.renew(&self.chain.registry, shown).await?, &pki)))
    }
}
