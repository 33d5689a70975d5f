//! Registers nodes: creates or updates the Node object, and allocates each node its own pod CIDR (*range*).
//!
//! A range can be reclaimed once its owner has neither a Node object nor a *ledger*, the datastore's record of the
//! resources that its pods request.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_kinds::{self as kinds, Subresource};
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, error::ApiError, keys};
use minipod_apiserver_tunnels::sessions::{SessionLocation, Sessions};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, UpdateDecision},
    settings::ClusterCidr,
};
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    conditions::{DATASTORE_WENT_BACK, OTHER_CLUSTER, OUTSIDE_OF_RANGE, of_other_cluster, went_back},
    error_reason::ErrorReason,
    v1::{EncryptionStage, HistoryPosition, Node, NodeStatus, Object, RegisterRequest, RegisterResponse, Time},
};

use crate::{
    RouteTables,
    cidr::RangeChoice,
    control_plane,
    copies::{Applicant, CopyTracker, Evidence},
    duplicates::{self, AgentContact},
    encryption_stage,
    history::{HistoryCheck, LastSeen},
    level,
    other_cluster::is_of_other_cluster,
    outage, peers,
    pressure::sync_pressure_taints,
    ranges::{RangeOwners, Ranges},
    shutdown,
};

/// Maximum number of attempts to claim a range while other nodes register at the same time.
const ATTEMPTS: u32 = 64;

/// Why a node must not follow this API server's datastore.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mismatch<'a> {
    /// The node's pods belong to another cluster.
    OtherCluster,
    /// The datastore lacks changes up to this position, which the node has seen.
    WentBack(&'a HistoryPosition),
}

/// Registers nodes. `chain` admits, validates and stores writes, and `sessions` tracks the agents' control streams.
pub struct Registrar {
    chain: Arc<WriteChain>,
    registry: Arc<Registry>,
    sessions: Arc<Sessions>,
    copies: Arc<CopyTracker>,
    routes: RouteTables,
    heartbeat_interval_ms: i64,
    ranges: Ranges,
    /// Held while a registration reads all ranges, so that the others wait for its result and do not read them too.
    reading_ranges: tokio::sync::Mutex<()>,
}

impl Registrar {
    /// Creates a registrar that allocates pod CIDRs from the cluster CIDR.
    pub fn new(
        chain: Arc<WriteChain>,
        sessions: Arc<Sessions>,
        copies: Arc<CopyTracker>,
        routes: RouteTables,
        heartbeat_interval_ms: i64,
    ) -> Registrar {
        Registrar {
            registry: Arc::clone(&chain.registry),
            chain,
            sessions,
            copies,
            routes,
            heartbeat_interval_ms,
            ranges: Ranges::default(),
            reading_ranges: tokio::sync::Mutex::default(),
        }
    }

    /// Creates the Node object of an agent, or refreshes it. `source` is the address that the agent connects from.
    ///
    /// # Errors
    /// When the node is invalid, another machine has its name, the agent reports no levels, no range is left, or
    /// the datastore cannot be written.
    pub async fn register(
        &self,
        request: RegisterRequest,
        source: Option<IpAddr>,
    ) -> Result<RegisterResponse, ApiError> {
        let submitted = request.node.as_ref().ok_or_else(|| ApiError::invalid_field("node", "missing"))?;
        let name = submitted.meta().name.clone();
        keys::object_key(Kind::Node, "", &name)?;
        level::check_agent(submitted)?;

        let cluster = self.registry.storage.cluster().await?;
        let cidr = self.registry.settings.known().await?.pods;
        let cluster_level = self.registry.storage.level().await?.level;

        let cluster_id = cluster.clone().unwrap_or_default();
        let history = HistoryCheck::run(&self.registry, &cluster_id, request.history.as_ref()).await?;

        let (node, mismatch) = self
            .create_or_refresh(&name, &request, source, (cluster.as_deref(), &history), cidr, cluster_level)
            .await?;
        let node = Node::try_from(node)
            .map_err(|_| ApiError::Unavailable("the datastore holds no node under the node's key".into()))?;

        // A restored datastore may predate network encryption. In no other case does a node's report advance the
        // cluster's encryption stage (the phase of its WireGuard rollout).
        let stage = match history.revision_before_restore() {
            Some(seen_revision) if mismatch.is_none() => {
                encryption_stage::keep_stage_of(&self.registry, submitted, seen_revision).await?
            }
            _ => encryption_stage::read(&self.registry.storage).await?.stage,
        };
        if stage == EncryptionStage::Off && submitted.encryption_stage().sends_encrypted() && mismatch.is_none() {
            let message = "the node has encrypted its packets, and now follows the cluster's stage Off; to encrypt \
                           again: minictl network encrypt";
            self.chain.recorder.of_node(node.meta(), ("Warning", "EncryptionOff", message.to_owned()));
        }

        let pod_cidr = node.spec().pod_cidr.clone();
        Ok(RegisterResponse {
            api_servers: None,
            node: Some(node),
            pod_cidr,
            heartbeat_interval_ms: self.heartbeat_interval_ms,
            cluster_cidr: cidr.to_string(),
            cluster_id,
            is_of_other_cluster: mismatch == Some(Mismatch::OtherCluster),
            has_lost_history: matches!(mismatch, Some(Mismatch::WentBack(_))),
            history: history.position,
            encryption: stage.into(),
            cluster_level,
        })
    }

    /// Creates or refreshes the Node object. Returns it, and why the node must not follow this datastore. The
    /// node gets its former range back, unless another node has that range. So pods keep their addresses after the
    /// datastore was lost or restored.
    async fn create_or_refresh<'a>(
        &self,
        name: &str,
        request: &RegisterRequest,
        source: Option<IpAddr>,
        (cluster, history): (Option<&str>, &'a HistoryCheck),
        cidr: ClusterCidr,
        cluster_level: i32,
    ) -> Result<(Object, Option<Mismatch<'a>>), ApiError> {
        let previous_index = cidr.index(&request.pod_cidr);
        for _ in 0..ATTEMPTS {
            let existing = self.registry.read(Kind::Node, name).await?;
            let stored = existing.as_ref().and_then(|entry| entry.object.as_node());
            if let Some(stored) = stored {
                self.check_machine(stored, request)?;
            }
            self.check_network(name, stored, request)?;

            self.sessions.record_contact(name);
            self.copies.record_acceptance(name, &Applicant::of(request));
            let mismatch = if is_of_other_cluster(cluster, stored, request) {
                Some(Mismatch::OtherCluster)
            } else {
                history.lost_position(stored).map(Mismatch::WentBack)
            };

            let mut submitted = node_from_request(request, mismatch, self.registry.now());
            if mismatch.is_none() {
                level::mark_if_unsupported(&mut submitted, cluster_level, self.registry.now());
            }
            peers::record_registration(&mut submitted, stored, source, &self.sessions.running_servers());
            if let Some(node) = stored.filter(|node| !node.spec().pod_cidr.is_empty()) {
                return Ok((self.refresh(name, &submitted, &node.spec().pod_cidr).await?, mismatch));
            }

            let (range, claim) = self.claim_range(cidr, name, previous_index).await?;
            if existing.is_some() {
                return Ok((self.refresh(name, &submitted, &range).await?, mismatch));
            }

            match self.create(&submitted, &range, claim).await {
                // Another call has created the node first, or another node has taken over the range because this node
                // did not exist yet.
                Err(ApiError::Exists { .. } | ApiError::Stale { .. }) => self.ranges.forget(),
                done => return Ok((done?, mismatch)),
            }
        }

        Err(ApiError::Unavailable("too many nodes register at the same time; try again".into()))
    }

    /// Rejects the request if another machine is the node `stored`.
    fn check_machine(&self, stored: &Node, request: &RegisterRequest) -> Result<(), ApiError> {
        let name = stored.name();
        let now = Instant::now();
        let silence = self.sessions.silence(name, now);
        let location = self.sessions.locate(name);
        let contact = AgentContact {
            is_recent: silence < self.heartbeat_interval() * 2,
            has_session: location == SessionLocation::Here,
            has_session_elsewhere: matches!(location, SessionLocation::There(_)),
        };

        let applicant = Applicant::of(request);
        let is_known_copy = silence < duplicates::TAKEOVER_AFTER
            && stored.meta().annotations.get(duplicates::AGENT) != Some(&request.agent_id)
            && self.copies.is_known_copy(stored, &applicant);
        let refusal = match duplicates::rejection_reason(stored, request, contact) {
            Some(refusal) => refusal,
            None if is_known_copy => duplicates::known_copy_reason(stored),
            None => return Ok(()),
        };
        self.chain.recorder.of_node(stored.meta(), ("Warning", "NameTaken", refusal.clone()));

        // Other API servers report a session even if it is silent. A heartbeat may have been under way for some time.
        let alive = now.checked_sub(silence + self.heartbeat_interval() / 2);
        let evidence = match alive {
            _ if is_known_copy => Evidence::OtherMachine,
            _ if !contact.has_session => Evidence::None,
            _ if duplicates::is_other_machine(stored, request) => Evidence::OtherMachine,
            alive => alive.map_or(Evidence::None, Evidence::AliveAt),
        };

        let error = ApiError::Precondition(refusal);
        let is_copy = self.copies.record_rejection(name, &applicant, evidence);
        Err(if is_copy { error.with_reason(&ErrorReason::DuplicateNode) } else { error })
    }

    /// Rejects the request if its `status.network` is invalid, or has the WireGuard key of another node.
    fn check_network(&self, name: &str, stored: Option<&Node>, request: &RegisterRequest) -> Result<(), ApiError> {
        let Some(claimed) = request.node.as_ref().and_then(Node::network) else { return Ok(()) };
        let stored = stored.and_then(Node::network);
        let table = self.routes.borrow().clone();
        let Err(error) = peers::check(name, claimed, stored, table.as_deref()) else { return Ok(()) };
        let Some(owner) = peers::owner_of_key(name, claimed, stored, table.as_deref()) else { return Err(error) };

        // An owner without a session may be this machine under its former name.
        if self.sessions.locate(owner) == SessionLocation::Nowhere {
            return Err(error);
        }

        self.copies.record_rejection(owner, &Applicant::of(request), Evidence::OtherMachine);
        Err(error.with_reason(&ErrorReason::DuplicateKey))
    }

    /// A connected agent sends a heartbeat in each such interval.
    fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.heartbeat_interval_ms).unwrap_or(0))
    }

    /// Creates the Node object. The transaction guard `claim` makes the write fail if another node has taken over the
    /// range.
    async fn create(&self, submitted: &Node, range: &str, claim: Guard) -> Result<Object, ApiError> {
        let mut node = submitted.clone();
        let meta = node.metadata.get_or_insert_default();
        meta.resource_version.clear();
        // With a finalizer, a node could keep its certificate after its deletion.
        meta.finalizers.clear();
        node.spec_mut().pod_cidr = range.to_owned();
        node.spec_mut().pod_cidrs = vec![range.to_owned()];
        node.status = Some(connected_status(node.status.take().unwrap_or_default(), None, self.registry.now()));
        self.chain.create_node(self.with_role(node), claim).await
    }

    fn with_role(&self, node: Node) -> Node {
        control_plane::labelled(&node, &self.sessions.running_servers(), &self.registry.cache).unwrap_or(node)
    }

    async fn refresh(&self, name: &str, submitted: &Node, range: &str) -> Result<Object, ApiError> {
        let now = self.registry.now();
        let mut outage_seconds = None;
        let mut was_shut_down = false;
        let written = self.registry.modify_without_admission(Kind::Node, name, |old| {
            let Some(old_node) = old.as_node() else { return Ok(UpdateDecision::Keep) };
            outage_seconds = outage::unreachable_seconds(old_node, now);
            was_shut_down = minipod_proto::node_loss::is_shut_down(old_node);
            let mut node = old_node.clone();

            // Keep the labels and annotations that users have added.
            let meta = node.metadata.get_or_insert_default();
            meta.labels.extend(submitted.meta().labels.clone());
            meta.annotations.remove(LastSeen::KEY);
            meta.annotations.extend(submitted.meta().annotations.clone());
            if node.spec().pod_cidr.is_empty() {
                node.spec_mut().pod_cidr = range.to_owned();
                node.spec_mut().pod_cidrs = vec![range.to_owned()];
            }

            mark_if_outside(&mut node, self.registry.settings.get().pods);
            let status = crate::extended_resources::with_added(submitted.status().clone(), old_node);
            node.status = Some(connected_status(status, Some(old_node.status()), now));
            minipod_proto::node_loss::clear_unreachable(&mut node);
            sync_pressure_taints(&mut node, now);

            let object = Object::from(self.with_role(node));
            kinds::validate(Some(&old.clone().into()), &object.clone().into(), Subresource::None)?;
            Ok(UpdateDecision::put(object))
        });
        let object = written.await?.object;
        outage::record_reconnect(&self.chain.recorder, object.meta(), outage_seconds);
        shutdown::record_change(&self.chain.recorder, was_shut_down, &object);
        Ok(object)
    }

    /// Claims a range for the node, and returns the range with a guard on its key. The key is written only if the range
    /// has no owner, or if the owner no longer exists. The transaction itself checks that the owner is gone, because
    /// the cache may not show a new node yet.
    async fn claim_range(
        &self,
        cidr: ClusterCidr,
        name: &str,
        previous_index: Option<u32>,
    ) -> Result<(String, Guard), ApiError> {
        if let Some(claimed) = self.remembered_range(cidr, name).await? {
            return Ok(claimed);
        }

        for _ in 0..ATTEMPTS {
            let reading = self.reading_ranges.lock().await;
            let read = if self.ranges.is_known() { None } else { Some(self.allocated_ranges().await?) };
            let cache = &self.registry.cache;
            let exists_or_has_pods =
                |node: &str| cache.has(Kind::Node, node) || cache.ledgers(std::iter::once(node))[0].is_some();
            let Some(chosen) = self.ranges.choose(cidr, (name, previous_index), read, exists_or_has_pods) else {
                continue;
            };

            drop(reading);
            let index = match chosen.choice {
                RangeChoice::Has(index) => {
                    return Ok((cidr.range(index), Guard::new(keys::pod_cidr(index), chosen.revision)));
                }
                RangeChoice::Free(index) | RangeChoice::Reclaim(index, _) => index,
                RangeChoice::Full => {
                    let count = cidr.capacity();
                    return Err(ApiError::TooLarge(format!(
                        "--cluster-cidr {cidr} has room for {count} nodes, and all are taken"
                    )));
                }
            };
            let mut guards = vec![Guard::new(keys::pod_cidr(index), chosen.revision)];
            if let Some(owner) = &chosen.owner {
                guards.extend([Guard::new(keys::object(Kind::Node, owner), 0), Guard::new(keys::ledger(owner), 0)]);
            }

            let write = KeyWrite::Put(keys::pod_cidr(index), name.as_bytes().to_vec());
            match self.registry.storage.txn(guards, vec![write]).await? {
                CommitOutcome::Done { revision } => {
                    return Ok((cidr.range(index), Guard::new(keys::pod_cidr(index), revision)));
                }
                // Another server has changed one of these keys. Before the next attempt, the cache must show that
                // change.
                CommitOutcome::Conflict { present } => {
                    self.ranges.forget();
                    if let Some(newest) = present.iter().flatten().map(|item| item.revision).max() {
                        self.registry.cache.wait_for_revision(newest).await?;
                    }
                }
            }
        }

        Err(ApiError::Unavailable("too many nodes register at the same time; try again".into()))
    }

    /// Claims the range that an earlier registration attempt of this node has chosen, unless another node has it now.
    /// An agent repeats its call when a busy server responds late, and that must not make the server read all ranges
    /// again.
    async fn remembered_range(&self, cidr: ClusterCidr, name: &str) -> Result<Option<(String, Guard)>, ApiError> {
        let Some(index) = self.ranges.remembered(name).filter(|index| *index < cidr.capacity()) else {
            return Ok(None);
        };
        let key = keys::pod_cidr(index);
        let write = KeyWrite::Put(key.clone(), name.as_bytes().to_vec());
        let revision = match self.registry.storage.txn(vec![Guard::new(key.clone(), 0)], vec![write]).await? {
            CommitOutcome::Done { revision } => Some(revision),
            CommitOutcome::Conflict { present } => {
                present.iter().flatten().find(|item| item.value[..] == *name.as_bytes()).map(|item| item.revision)
            }
        };
        Ok(revision.map(|revision| (cidr.range(index), Guard::new(key, revision))))
    }

    /// Reads all allocated ranges.
    async fn allocated_ranges(&self) -> Result<RangeOwners, ApiError> {
        let (items, _) = self.registry.storage.all(&keys::pod_cidr_prefix(), 0).await?;
        let mut owners = RangeOwners::new();
        for item in items {
            if let keys::ParsedKey::PodCidr(index) = keys::parse(&item.key)
                && let Ok(index) = index.parse::<u32>()
            {
                owners.insert(index, (String::from_utf8_lossy(&item.value).into_owned(), item.revision));
            }
        }

        Ok(owners)
    }
}

/// Sets or removes the annotation from which `minictl why` learns that the node's pod CIDR is not in the range `pods`.
fn mark_if_outside(node: &mut Node, pods: ClusterCidr) {
    let first = node.spec().pod_cidr.split('/').next().and_then(|address| address.parse().ok());
    let annotations = &mut node.meta_mut().annotations;
    if first.is_some_and(|address| !pods.contains(address)) {
        annotations.insert(OUTSIDE_OF_RANGE.to_owned(), pods.to_string());
    } else {
        annotations.remove(OUTSIDE_OF_RANGE);
    }
}

/// The node as its agent describes it, with the agent's id. The agent may not know of a mismatch yet, so this
/// function marks the node as not ready then.
fn node_from_request(request: &RegisterRequest, mismatch: Option<Mismatch<'_>>, now: Time) -> Node {
    let mut node = request.node.clone().unwrap_or_default();
    crate::extended_resources::mark(&mut node);
    if !request.agent_id.is_empty() {
        node.meta_mut().annotations.insert(duplicates::AGENT.to_owned(), request.agent_id.clone());
    }

    if let Some(Mismatch::WentBack(seen)) = mismatch {
        LastSeen { time_ms: seen.time_ms }.write(node.meta_mut());
    }
    if let Some(mismatch) = mismatch {
        let (reason, message) = match mismatch {
            Mismatch::OtherCluster => (OTHER_CLUSTER, of_other_cluster(node.name())),
            Mismatch::WentBack(seen) => (DATASTORE_WENT_BACK, went_back(node.name(), seen, &[])),
        };

        // An agent that has met this datastore before also names the pods that are missing.
        if node.condition("Ready").is_none_or(|ready| ready.reason != reason) {
            node.status_mut().set_condition("Ready", "False", reason, &message, now);
        }
    }

    node
}

/// The status to store after an agent has sent `reported`. If the agent reports no Ready condition, the node is ready.
pub(super) fn connected_status(mut reported: NodeStatus, before: Option<&NodeStatus>, now: Time) -> NodeStatus {
    reported.agent_rejection = None;
    reported.duplicate_machine = before.and_then(|status| status.duplicate_machine.clone());

    if !reported.conditions.iter().any(|condition| condition.r#type == "Ready") {
        // Keeps the transition time of the stored condition.
        let stored = before.and_then(|status| status.conditions.iter().find(|condition| condition.r#type == "Ready"));
        reported.conditions.extend(stored.cloned());
        reported.set_condition("Ready", "True", outage::CONNECTED_REASON, outage::CONNECTED_MESSAGE, now);
    }

    if let Some(before) = before {
        reported.volumes_attached.clone_from(&before.volumes_attached);
        reported.volumes_in_use.clone_from(&before.volumes_in_use);
        outage::correct_transition_times(&mut reported, before, now);
    }
    reported
}
