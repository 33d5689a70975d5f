//! Registers the node, and handles the messages of the *session*, the agent's long-lived stream to an API server. Early
//! in each session the server sends a *snapshot*, the list of all pods of this node. Changes follow one by one.
//!
//! Other messages carry *sources* (the ConfigMaps, Secrets and PVCs that pods refer to), *lease* grants (a pod's
//! permission to run until a deadline), and the configuration of the ingress gateway and of virtual IPs (moving
//! addresses in the API).

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use minipod_clock::Timers;
use minipod_component_base::lock;
use minipod_proto::Resource;
use minipod_proto::claims;
use minipod_proto::references::{Reference, references};
use minipod_proto::v1::server_message::Message;
use minipod_proto::v1::{
    ApiServers, Node, PersistentVolumeClaim, Pod, PodOrigins, PodStatusAck, PodVolumeName, RegisterRequest,
    RegisterResponse, Routes, ServerMessage, Volume,
};
use tokio::task::spawn_blocking;

use super::Agent;
use crate::api::history::Urgency;
use crate::api::routes::{other_node, peer};
use crate::api::session::SessionHandler;
use crate::manifest::Uid;
use crate::manifest::sidecars::use_versioned_names;
use crate::net::encryption::Stage;
use crate::node::network::{OtherNodes, PodCidrs};
use crate::pod::log_retention::add_missing_checkpoints;
use crate::pod::recover::{has_pods, pod_log_dirs, remove_strays};
use crate::volumes::projection::is_projection;

impl SessionHandler for Agent {
    fn registration(&self, server: Option<&str>) -> RegisterRequest {
        self.host.node.refresh_ip(server);
        self.warnings.recheck_certificate();
        let saved = self.host.network.saved_ranges().map(|ranges| ranges.node.to_string()).unwrap_or_default();

        // The request carries the id of the cluster that the node's pods came from. A node without pods may join any
        // cluster, so it sends none.
        let own = self.sessions.cluster.own().filter(|_| has_pods(&self.host.paths, &self.pods)).unwrap_or_default();
        RegisterRequest {
            node: Some(self.host.node.object()),
            pod_cidr: saved,
            cluster_id: own.cluster,
            node_uid: own.node_uid,
            agent_id: self.starts.current.clone(),
            former_agents: self.starts.former.clone(),
            history: self.sessions.cluster.history.position(),
        }
    }

    async fn use_registration(&self, server: &str, response: &RegisterResponse) -> Result<(), String> {
        self.set_disowned(false).await;
        self.use_level().await;

        // Apply the encryption stage (the cluster's progress in enabling WireGuard) first, because pods can send
        // packets as soon as the network is up.
        if let Some(stage) = Stage::from_api(response.encryption()) {
            self.host.network.use_stage(stage).await;
        }
        if let Some(servers) = &response.api_servers {
            self.use_servers(server, servers).await;
        }

        let ranges = PodCidrs::parse(&response.pod_cidr, &response.cluster_cidr).map_err(|error| error.to_string())?;
        self.host.network.use_ranges(ranges).await?;
        self.host.network.set_duplicate(false).await;

        // A new node only learns here that the pod network is encrypted. It must stop using a VPN address as its node
        // IP before it gets pods.
        if self.host.node.is_ip_of_other_stage() {
            self.host.node.refresh_ip(Some(server));
        }
        if let Some(stored) = response.node.as_ref().and_then(Node::network) {
            self.host.network.use_nat(stored.is_behind_nat, stored.seen_address.parse().ok()).await;
        }

        Ok(())
    }

    fn connected(&self, is_connected: bool) {
        if is_connected {
            self.host.node.report_changed_status();
        } else {
            self.session_lost.notify_one();
            self.host.images.end_session();
            self.sessions.cluster.history.hasten(Urgency::Important);
            self.save_history_if_due();
        }
        self.is_connected.store(is_connected, Ordering::Relaxed);
        self.update_metrics();
    }

    async fn receive(&self, server: &str, message: ServerMessage) {
        let _applying = self.applying.lock().await;
        if message.message.as_ref().is_some_and(is_recorded) {
            self.recorder.changed.notify_one();
        }

        let is_rejected = self.sessions.cluster.mismatch().is_some();
        match message.message {
            Some(Message::OpenStream(open)) => self.streams.open(server, open),
            Some(Message::NodeDeleted(deleted)) => {
                self.set_disowned(true).await;
                tracing::warn!(
                    node = self.host.node.name,
                    pods_removed_after_s = deleted.pods_removed_after_seconds,
                    "this machine's Node object was deleted, and its pods are removed: restart this agent if the machine is to stay in the cluster"
                );
            }
            Some(Message::LeaseGrant(grant)) => self.host.leases.apply_grant(&grant),
            // The wrong datastore knows neither all of this node's pods nor all nodes that they talk to, so the agent
            // obeys no other message from its API server.
            Some(Message::Snapshot(list)) if is_rejected => self.report_lost_pods(&list.items),
            // Nor does it obey at a cluster level that it does not support, because it would misread the messages.
            _ if !self.sessions.cluster.is_following() => {}
            Some(Message::History(position)) => self.sessions.cluster.history.advance(position),
            Some(Message::Snapshot(list)) => self.apply_snapshot(list.items).await,
            Some(Message::PodUpsert(pod)) => self.apply_pod(pod).await,
            Some(Message::ConfigMap(map)) => {
                self.host.sources.config_map(&map);
                self.refresh_users_of(map.namespace().to_owned(), Reference::ConfigMap(map.name().to_owned())).await;
            }
            Some(Message::Secret(secret)) => {
                self.host.sources.secret(&secret);
                self.refresh_users_of(secret.namespace().to_owned(), Reference::Secret(secret.name().to_owned())).await;
            }
            Some(Message::Claim(claim)) => {
                self.host.sources.claim(&claim);
                self.host.mounter.on_claim_changed(claim.namespace(), claim.name());
                if claim.awaits_node_expansion() {
                    self.grow_volumes_of(&claim);
                }
                self.refresh_users_of(claim.namespace().to_owned(), Reference::Claim(claim.name().to_owned())).await;
            }
            // Volumes keep their contents, as in Kubernetes. New containers that need this object wait for it.
            Some(Message::SourceGone(gone)) => self.host.sources.remove(&gone),
            Some(Message::PodGone(gone)) => {
                self.host.policies.mark_deleted(&gone.uid);
                self.host.retained_logs.forget_origin(&gone.uid);
                self.pods.remove(&gone);
                if let Some(pod) = Uid::parse(&gone.uid).and_then(|uid| self.pods.get(&uid)) {
                    self.forget_pod(&pod).await;
                }
            }
            Some(Message::PodStatusAck(ack)) => self.handle_acknowledgement(&ack),
            Some(Message::Routes(routes)) => self.use_routes(routes).await,
            Some(Message::NetworkRules(mut rules)) => {
                self.host.policies.update(&mut rules);
                self.host.sleep.set_groups(self.host.policies.named_groups());
                if rules == minipod_proto::v1::NetworkRules::default() {
                    return;
                }

                let is_first = rules.is_complete;
                self.host.services.update(rules);

                // Apply the session's first rules at once. That starts the DNS server, which the pods of the snapshot
                // need.
                if is_first {
                    self.host.services.apply().await;
                }
            }
            Some(Message::ApiServers(servers)) => self.use_servers(server, &servers).await,
            Some(Message::Gateway(changes)) => self.gateway.update(changes),
            Some(Message::RoutingRevision(revision)) => {
                self.routing_revision.send_replace(Some(revision));
            }
            Some(Message::MovingAddresses(list)) => self.addresses.update(list),
            Some(Message::PodOrigins(origins)) => self.update_origins(origins),
            Some(Message::GoneLayerOwners(gone)) => super::stopped_services::erase(&self.host, gone),
            Some(Message::WakeDenied(request)) => self.host.sleep.deny(&request),
            Some(Message::ClusterImages(changes)) => self.host.images.apply_table(server, &changes),
            Some(Message::Heartbeat(response)) => self.warnings.record_server_time(server, response.server_time_ms),
            None => {}
        }
    }

    async fn report_network(&self) {
        // Cancel safe: `Notify` keeps a wake-up, and the report follows without another wait.
        self.host.network.changed().await;
        self.host.node.report_changed_status();
    }

    async fn node_removed(&self) {
        tracing::warn!(node = self.host.node.name, "this machine's Node object was deleted: the agent ends its pods");
        self.set_disowned(true).await;
        self.gateway.update(minipod_proto::v1::GatewayChanges { is_complete: true, ..Default::default() });
        self.addresses.update(Default::default());
        self.apply_snapshot(Vec::new()).await;
    }

    async fn rejected_as_duplicate(&self) {
        // In the elections, this machine would pass for the original. The next session brings the list again.
        self.addresses.update(minipod_proto::v1::MovingAddresses::default());
        self.host.network.set_duplicate(true).await;
        self.set_disowned(true).await;
    }

    fn heartbeat(&self) {
        self.save_history_if_due();
        self.streams.pages.close_unused_files();
        // Pod operations leave freed memory in the allocator. After such work the agent returns that memory to the
        // kernel, at most once per node status refresh.
        if self.host.node.refresh_status() && self.host.steps.take_activity_flag() {
            minipod_component_base::memory::request_release();
        }
        self.update_metrics();
    }
}

impl Agent {
    fn update_metrics(&self) {
        let is_connected = self.is_connected.load(Ordering::Relaxed);
        self.host.metrics.set_gauges(self.pods.count(), is_connected, self.host.outbox.waiting());
    }

    fn save_history_if_due(&self) {
        let cluster = Arc::clone(&self.sessions.cluster);
        if cluster.history.take_due_write(Instant::now()) {
            spawn_blocking(move || cluster.history.save());
        }
    }

    /// Names the pods in the node's status that accepting a datastore with these `stored` pods would terminate.
    fn report_lost_pods(&self, stored: &[Pod]) {
        let stored_uids: HashSet<&str> = stored.iter().map(Pod::uid).collect();
        let own = self.pods.uids().into_iter().filter_map(|uid| self.pods.get(&uid));
        let lost = own.filter(|pod| !pod.is_terminal() && !stored_uids.contains(pod.uid()));

        let mut names: Vec<String> = lost.map(|pod| pod.key()).collect();

        // After a reboot, only the pods' log directories, `NAMESPACE_NAME_UID`, still have their names.
        let is_forgotten = |uid: &Uid| !self.pods.has(uid) && !stored_uids.contains(uid.0.as_str());
        for (_, dir) in pod_log_dirs(&self.host.paths, is_forgotten) {
            let file_name = dir.file_name().unwrap_or_default().to_string_lossy();
            names.extend(file_name.rsplit_once('_').map(|(key, _)| key.replacen('_', "/", 1)));
        }

        names.sort();
        self.sessions.cluster.set_lost_pods(names);
        self.host.node.report_changed_status();
    }

    async fn apply_snapshot(&self, mut pods: Vec<Pod>) {
        self.host.sources.settle();
        self.host.policies.save().await;
        self.host.policies.apply_pod_snapshot(&pods);
        pods.iter_mut().for_each(use_versioned_names);
        self.pods.snapshot(pods);
        self.refresh_volumes(|_| true).await;
        self.recorder.changed.notify_one();
        if self.host.states.mark_snapshot_received() {
            if let Err(error) = std::fs::write(self.host.paths.contact_marker(), []) {
                tracing::warn!(%error, "the next agent may take this for a new boot");
            }
            let host = self.host.clone();
            let pods = self.pods.clone();
            spawn_blocking(move || remove_strays(&host, &pods));
        }

        let host = self.host.clone();
        let pods = self.pods.clone();
        spawn_blocking(move || add_missing_checkpoints(&host, &pods));
    }

    async fn apply_pod(&self, mut pod: Pod) {
        let uid = pod.uid().to_owned();
        if !self.pods.has(&Uid(uid.clone())) {
            self.sessions.cluster.history.hasten(Urgency::Important);
        }

        self.host.policies.save().await;
        self.host.policies.update_pod(&pod);
        use_versioned_names(&mut pod);
        let has_projection = pod.spec().ordinary_volumes().any(is_projection);

        let ending = pod.is_terminating().then(|| pod.clone());
        // A change usually concerns only the pod's status, which this agent has reported itself. Then there is nothing
        // to refresh.
        if self.pods.upsert(pod) && has_projection {
            self.refresh_volumes(move |pod| pod.uid() == uid).await;
        }
        if let Some(pod) = ending {
            self.forget_pod(&pod).await;
        }
    }

    fn update_origins(&self, origins: PodOrigins) {
        if self.host.retained_logs.update_origins(origins) {
            let host = self.host.clone();
            spawn_blocking(move || host.retained_logs.prune(Timers::now()));
        }
    }

    fn handle_acknowledgement(&self, ack: &PodStatusAck) {
        if let Some(settled) = self.host.outbox.acknowledge(ack)
            && !settled.error.is_empty()
        {
            if settled.finished {
                self.pods.on_removal_report_rejected(&settled.uid);
            }
            tracing::warn!(pod = %settled.uid, error = settled.error, "the API server refused a status report");
        }
    }

    /// Updates the volumes of the pods that refer to a ConfigMap, Secret or PersistentVolumeClaim (PVC).
    async fn refresh_users_of(&self, namespace: String, reference: Reference) {
        // Before the session's snapshot the agent does not have all ConfigMaps and Secrets yet. The snapshot refreshes
        // all volumes.
        if self.host.sources.is_settled() && self.pods.is_referred_to(&namespace, &reference) {
            let uses = move |pod: &Pod| pod.namespace() == namespace && references(pod).contains(&reference);
            self.refresh_volumes(uses).await;
        }
    }

    /// Queues an expansion for each volume that uses this PVC. The mounter cannot find them itself, because it does not
    /// track directory-backed volumes.
    fn grow_volumes_of(&self, claim: &PersistentVolumeClaim) {
        let pods = self.pods.uids().into_iter().filter_map(|uid| self.pods.get(&uid));
        for pod in pods.filter(|pod| pod.namespace() == claim.namespace() && !pod.is_terminal()) {
            let has_claim = |volume: &&Volume| claims::of_volume(&pod, volume).as_deref() == Some(claim.name());
            // A pod that lists a PVC twice has only one mount.
            if let Some(volume) = pod.spec().volumes.iter().find(has_claim) {
                self.host.mounter.queue_expansion(PodVolumeName {
                    namespace: pod.namespace().to_owned(),
                    pod: pod.name().to_owned(),
                    uid: pod.uid().to_owned(),
                    volume: volume.name.clone(),
                });
            }
        }
    }

    /// Writes new contents into the volumes of the pods that `concerns` selects.
    pub(super) async fn refresh_volumes(&self, concerns: impl Fn(&Pod) -> bool + Send + 'static) {
        let host = Arc::clone(&self.host);
        let pods = Arc::clone(&self.pods);
        // An error means that the agent is exiting.
        let _ = spawn_blocking(move || host.refresh_volumes(&pods, concerns)).await;
    }

    /// Remembers the running API servers, and forwards the API calls of pods to `server`, the API server of the current
    /// session.
    async fn use_servers(&self, server: &str, servers: &ApiServers) {
        let mut latest = self.latest_servers.lock().await;
        *latest = Some((server.to_owned(), servers.clone()));
        self.apply_servers(server, servers).await;
    }

    /// The caller holds the lock of `latest_servers`.
    pub(super) async fn apply_servers(&self, server: &str, servers: &ApiServers) {
        self.sessions.known.learn(server, servers, self.host.node.ip()).await;
        self.sessions.known.update_from_routes(&self.sessions.routes);
        self.reserve_servers();
        self.host.network.use_api(self.sessions.known.forward()).await;
    }

    /// Prevents Services from taking over the port of any API server that the agent may connect to.
    pub fn reserve_servers(&self) {
        self.host.services.reserve_servers([self.sessions.servers.as_slice(), &self.known_servers()].concat());
    }

    /// Gives the pod network the defaults of the cluster's level.
    pub async fn use_level(&self) {
        if self.host.network.use_level(self.sessions.cluster.level.get()).await {
            self.host.services.apply().await;
        }
    }

    /// Applies the pod network's encryption stage and the routes to the other nodes' pods.
    pub(super) async fn use_routes(&self, message: Routes) {
        self.use_level().await;

        let stage = Stage::from_api(message.encryption());
        let holders = message.moving_addresses.iter();
        let vip_owners = holders.filter_map(|(address, node)| Some((address.parse().ok()?, node.clone()))).collect();
        let encryption = message.encryption;
        let Some(routes) = self.sessions.routes.apply(message) else { return };
        *lock(&self.recorder.routes) = Some(Routes { routes: routes.clone(), encryption, ..Routes::default() });
        let others = routes.iter().filter(|route| route.node != self.host.node.name);
        let nodes = others.clone().filter_map(other_node).collect();
        let peers = others.filter_map(peer).collect();
        self.host.network.use_routes(OtherNodes { stage, nodes, peers, vip_owners }).await;
        if self.sessions.known.update_from_routes(&self.sessions.routes) {
            self.host.network.use_api(self.sessions.known.forward()).await;
        }
    }
}

/// Whether the message may change the boot record.
fn is_recorded(message: &Message) -> bool {
    matches!(
        message,
        Message::PodUpsert(_)
            | Message::PodGone(_)
            | Message::ConfigMap(_)
            | Message::Secret(_)
            | Message::Claim(_)
            | Message::SourceGone(_)
            | Message::Routes(_)
            | Message::NetworkRules(_)
            | Message::Gateway(_)
    )
}
