//! What the node does without an API server: after a reboot it starts the pods of its [boot record](crate::boot_record),
//! and it describes its pods in a file for minictl.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minipod_component_base::lock;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_proto::Resource;
use minipod_proto::boot_record::{LocalPod, LocalStatus};
use minipod_proto::v1::Pod;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Agent;
use crate::boot_record::{LoadedRecord, WaitingPod};
use crate::manifest::Uid;
use crate::pod::pods::Desired;
use crate::pod::state::PodState;

/// How long the node waits for an API server. One that answers later only corrects what has started.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// What a boot without an API server has left out.
#[derive(Default)]
struct LeftOut {
    pods: Vec<WaitingPod>,
    notes: Vec<String>,
}

impl Agent {
    /// Acts whenever the node has had no session for a while. Never returns.
    pub async fn run_without_server(&self) {
        let mut left_out = None;
        loop {
            sleep(SERVER_TIMEOUT).await;
            while !self.is_connected.load(Ordering::Relaxed) {
                if self.host.states.has_snapshot() {
                    left_out = None;
                } else if left_out.is_none() {
                    left_out = Box::pin(self.boot_alone()).await;
                }
                self.write_local_status(left_out.as_ref().unwrap_or(&LeftOut::default()));
                sleep(STATUS_EVERY).await;
            }

            let _ = std::fs::remove_file(self.host.paths.local_status());
            self.session_lost.notified().await;
        }
    }

    /// Only the first agent after a boot needs the record: the run directory is newer. A server that has answered with
    /// another datastore or a refusal leaves the decision to an administrator.
    fn may_boot_alone(&self) -> bool {
        !self.is_connected.load(Ordering::Relaxed)
            && !self.host.paths.contact_marker().exists()
            && !self.host.states.has_snapshot()
            && !self.recorder.is_disowned()
            && self.sessions.cluster.is_following()
    }

    async fn boot_alone(&self) -> Option<LeftOut> {
        if !self.may_boot_alone() {
            return None;
        }
        let record = Arc::clone(&self.recorder.record);
        let loaded = spawn_blocking(move || lock(&record).load()).await.ok()?;

        // A session may have begun meanwhile. If one begins now, its messages come after these.
        let _applying = self.applying.lock().await;
        if !self.may_boot_alone() {
            return None;
        }

        let LoadedRecord { pods, mut waiting, sources, routes, gateway, notes } = loaded;
        sources.iter().for_each(|(name, content)| self.host.sources.restore(name, content));
        if let Some(routes) = routes {
            self.use_routes(routes).await;
        }

        self.host.states.mark_alone();
        let mut started = 0;
        for (uid, pod) in pods {
            if let Some(reason) = self.network_obstacle(&uid, &pod) {
                waiting.push(WaitingPod::of(&pod, reason.to_owned()));
                continue;
            }
            self.host.policies.update_pod(&pod);
            self.pods.adopt(uid, Desired { is_from_server: false, ..Desired::from_server(Arc::new(pod)) });
            started += 1;
        }
        if let Some(table) = gateway {
            self.gateway.update(table);
        }

        tracing::warn!(
            started,
            waiting = waiting.len(),
            ?notes,
            "no API server responds: the node starts its last pods"
        );
        Some(LeftOut { pods: waiting, notes })
    }

    /// The saved Services and NetworkPolicies name pods by their addresses.
    fn network_obstacle(&self, uid: &Uid, pod: &Pod) -> Option<&'static str> {
        let address = self.host.network.now().and_then(|network| network.address(&uid.0));
        if !self.host.policies.are_known() {
            Some("the node has lost its copy of the NetworkPolicies")
        } else if !self.host.services.are_known() {
            Some("the node has lost its copy of the Services")
        } else if !pod.spec().host_network && address.is_none_or(|own| own.to_string() != pod.status().pod_ip) {
            Some("the node has lost the record of its address")
        } else {
            None
        }
    }

    fn write_local_status(&self, left_out: &LeftOut) {
        let states = self.host.states.all();
        let mut pods = Vec::from_iter(states.iter().map(|(uid, state)| self.describe(uid, state)));
        pods.extend(left_out.pods.iter().map(|WaitingPod { namespace, name, reason }| LocalPod {
            namespace: namespace.clone(),
            name: name.clone(),
            state: format!("waits for an API server: {reason}"),
            logs: Vec::new(),
        }));
        pods.sort();

        let mut servers = [self.sessions.servers.as_slice(), &self.known_servers()].concat();
        servers.sort();
        servers.dedup();
        let status = LocalStatus { node: self.host.node.name.clone(), servers, notes: left_out.notes.clone(), pods };

        let path = self.host.paths.local_status();
        let bytes = serde_json::to_vec(&status).unwrap_or_default();
        if let Err(error) = replace(&path, &path.with_extension("new"), &bytes, ReadableBy::Owner, Fsync::Nothing) {
            tracing::debug!(%error, "minictl cannot show this node's pods");
        }
    }

    fn describe(&self, uid: &Uid, state: &PodState) -> LocalPod {
        let PodState { pod, runs, waiting, .. } = state;
        let spec = pod.spec();
        let containers = spec.containers.iter().chain(&spec.init_containers).map(|container| &container.name);
        let log_of =
            |name: &String| Some((name.clone(), self.host.paths.log_file(pod, uid, name, runs.get(name)?.attempt)));

        let state = match waiting {
            Some(reason) => match self.host.outbox.unsent_warning(uid) {
                Some(warning) => format!("does not run: {reason}; its last warning: {warning}"),
                None => format!("does not run: {reason}"),
            },
            None if runs.is_empty() => "starts".to_owned(),
            None if runs.values().any(|run| run.running) => "runs".to_owned(),
            None => "has stopped".to_owned(),
        };
        let logs = containers.filter_map(log_of).collect();
        LocalPod { namespace: pod.namespace().to_owned(), name: pod.name().to_owned(), state, logs }
    }
}
