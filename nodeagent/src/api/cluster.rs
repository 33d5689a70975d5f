//! Tracks which cluster this node's pods belong to.
//!
//! Normally the agent terminates pods that the API server does not know. But an API server may be running on the wrong
//! datastore, such as an empty one because a disk is not mounted, and then the pods must keep running. So the agent
//! sends its cluster id when it registers, and the API server replies whether its datastore belongs to that cluster.

use std::io;
use std::path::PathBuf;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_proto::v1::RegisterResponse;
use tokio::sync::Notify;

/// A cluster in which this node has registered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registration {
    /// The cluster id, as saved in the datastore.
    pub cluster: String,
    /// `metadata.uid` of the Node object. A datastore snapshot from minipod 0.1.0 has no cluster id, so a datastore
    /// that is restored from it gets a new id. But the restored Node object still has this uid, and so the API server
    /// recognises the node.
    pub node_uid: String,
}

impl Registration {
    fn of(registered: &RegisterResponse) -> Self {
        let meta = registered.node.as_ref().and_then(|node| node.metadata.as_ref());
        Self { cluster: registered.cluster_id.clone(), node_uid: meta.map(|meta| meta.uid.clone()).unwrap_or_default() }
    }

    /// Parses the file, which has one value per line.
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines().map(|line| line.trim().to_owned());
        let cluster = lines.next().filter(|line| !line.is_empty())?;
        Some(Self { cluster, node_uid: lines.next().unwrap_or_default() })
    }
}

#[derive(Debug, Default)]
struct State {
    /// The cluster of the node's pods. `None` until an API server has sent a cluster id.
    own: Option<Registration>,
    /// The cluster of the current API server, if it is not the cluster of the node's pods.
    other: Option<Registration>,
}

/// The node's membership in a cluster, which is saved on disk.
#[derive(Debug)]
pub struct Membership {
    file: PathBuf,
    state: Mutex<State>,
    /// Signals that the operator has let the node join the other cluster.
    accepted: Notify,
}

impl Membership {
    /// Reads the membership that an earlier run of the agent has saved in `file`.
    #[must_use]
    pub fn load(file: PathBuf) -> Self {
        let own = std::fs::read_to_string(&file).ok().and_then(|text| Registration::parse(&text));
        Self { file, state: Mutex::new(State { own, other: None }), accepted: Notify::new() }
    }

    /// The cluster of the node's pods, if an API server has sent a cluster id.
    #[must_use]
    pub fn own(&self) -> Option<Registration> {
        lock(&self.state).own.clone()
    }

    /// Records the API server's response to a registration. Returns whether the API server belongs to a different
    /// cluster than the node's pods.
    pub fn registered(&self, response: &RegisterResponse) -> bool {
        let registration = Registration::of(response);
        let mut state = lock(&self.state);
        if response.is_of_other_cluster {
            if state.other.as_ref() != Some(&registration) {
                let own = state.own.as_ref().map(|own| own.cluster.as_str());
                tracing::error!(
                    cluster = registration.cluster,
                    own,
                    "the API server's datastore is of another cluster than this node's pods: they run on"
                );
            }

            state.other = Some(registration);
            return true;
        }

        if state.other.take().is_some() {
            tracing::info!(cluster = registration.cluster, "the API server's datastore is the one of this node's pods");
        }

        // API servers of version 0.1.0 send no cluster id. In that case the node keeps the id that it has.
        if !registration.cluster.is_empty() && state.own.as_ref() != Some(&registration) {
            self.save(&mut state, registration);
        }
        false
    }

    /// Whether the node's pods belong to a different cluster than the currently connected API server.
    #[must_use]
    pub fn is_connected_to_other_cluster(&self) -> bool {
        lock(&self.state).other.is_some()
    }

    /// Lets the node join the cluster of the current API server, at the operator's request. Returns `false` if the node
    /// belongs to this cluster already.
    pub fn accept(&self) -> bool {
        let mut state = lock(&self.state);
        // `other` stays set until the node has registered again, as a member of the API server's cluster.
        let Some(other) = state.other.clone() else { return false };
        if state.own.as_ref() != Some(&other) {
            tracing::warn!(
                cluster = other.cluster,
                "the operator lets this node join the cluster: pods that it does not have are ended"
            );
            self.save(&mut state, other);
            self.accepted.notify_one();
        }

        true
    }

    /// Waits for [`Membership::accept`]. Cancel safe.
    pub async fn accepted(&self) {
        self.accepted.notified().await;
    }

    fn save(&self, state: &mut State, own: Registration) {
        if let Err(error) = self.write(&own) {
            tracing::warn!(file = %self.file.display(), %error, "the cluster's id is not kept for the next start");
        }
        state.own = Some(own);
    }

    fn write(&self, own: &Registration) -> io::Result<()> {
        let text = format!("{}\n{}\n", own.cluster, own.node_uid);
        replace(&self.file, &self.file.with_extension("draft"), text.as_bytes(), ReadableBy::Umask, Fsync::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Node, ObjectMeta};

    use super::*;

    fn response(cluster: &str, uid: &str, is_of_other_cluster: bool) -> RegisterResponse {
        let metadata = Some(ObjectMeta { uid: uid.into(), ..ObjectMeta::default() });
        let node = Some(Node { metadata, ..Node::default() });
        RegisterResponse { node, cluster_id: cluster.into(), is_of_other_cluster, ..RegisterResponse::default() }
    }

    fn registration(cluster: &str, node_uid: &str) -> Option<Registration> {
        Some(Registration { cluster: cluster.into(), node_uid: node_uid.into() })
    }

    #[test]
    fn the_first_cluster_id_is_pinned_until_the_operator_accepts_another() {
        let dir = tempfile::tempdir().expect("a directory");
        let load = || Membership::load(dir.path().join("cluster"));
        let membership = load();
        assert_eq!(membership.own(), None);
        assert!(!membership.registered(&response("", "u1", false)));
        assert_eq!(membership.own(), None, "an API server without an id changes nothing");
        membership.registered(&response("a", "u1", false));
        assert_eq!(load().own(), registration("a", "u1"));
        assert!(!membership.accept(), "the node belongs to a already");

        assert!(membership.registered(&response("b", "u2", true)));
        assert!(membership.is_connected_to_other_cluster());
        assert_eq!((membership.own(), load().own()), (registration("a", "u1"), registration("a", "u1")));
        assert!(!membership.registered(&response("a", "u1", false)), "the right store is back");
        assert!(!membership.is_connected_to_other_cluster());

        membership.registered(&response("b", "u2", true));
        assert!(membership.accept() && membership.accept());
        assert_eq!((membership.own(), load().own()), (registration("b", "u2"), registration("b", "u2")));
        assert!(membership.is_connected_to_other_cluster(), "until it has registered");
        assert!(!membership.registered(&response("b", "u2", false)) && !membership.is_connected_to_other_cluster());
    }

    /// The seed is fixed, so that a failure can be reproduced.
    #[test]
    fn any_file_is_read_without_a_panic_and_a_good_one_is_read_back() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            let text: String = (0..random.usize(..40))
                .map(|_| *random.choice(&['a', '\n', ' ', '\r', 'ß', '-']).expect("one"))
                .collect();
            if let Some(own) = Registration::parse(&text) {
                assert!(!own.cluster.is_empty() && !own.cluster.contains('\n'), "{text:?}");
                assert_eq!(Registration::parse(&format!("{}\n{}\n", own.cluster, own.node_uid)), Some(own));
            }
        }
    }
}
