//! Decides whether this node follows the datastore of the API server that it is connected to.
//!
//! Normally the agent terminates pods that the API server does not know. But an API server may be running on the wrong
//! datastore: an empty one because a disk is not mounted, or an outdated copy of the right one. Then the pods must keep
//! running. So the agent sends its cluster id and its position in the history when it registers, and the API server
//! replies whether its datastore matches them.

use std::path::PathBuf;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_proto::conditions::{DATASTORE_WENT_BACK, OTHER_CLUSTER, of_other_cluster, went_back};
use minipod_proto::v1::{HistoryPosition, RegisterResponse};
use minipod_release::levels::{Levels, UNSUPPORTED_LEVEL};
use minipod_scrub::protected::ProtectedFile;
use tokio::sync::Notify;

use super::history::{SeenHistory, Urgency};
use super::level::KnownLevel;

/// Why the node is not ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReadyReason {
    /// The reason of the first problem, as one word.
    pub reason: &'static str,
    /// All problems with their causes.
    pub message: String,
}

/// A cluster in which this node has registered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registration {
    /// The cluster id, as saved in the datastore.
    pub cluster: String,
    /// `metadata.uid` of the Node object. A datastore that is restored from a snapshot without a cluster id gets a new
    /// id. But the restored Node object still has this uid, and so the API server recognises the node.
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

/// Why the node does not follow a datastore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// The node's pods belong to another cluster.
    OtherCluster,
    /// The datastore lacks changes that the node has seen.
    WentBack,
}

impl Mismatch {
    fn reported_in(response: &RegisterResponse) -> Option<Self> {
        if response.is_of_other_cluster {
            return Some(Self::OtherCluster);
        }

        response.has_lost_history.then_some(Self::WentBack)
    }
}

/// A datastore that the node follows only if the operator accepts it.
#[derive(Debug)]
struct RejectedDatastore {
    mismatch: Mismatch,
    registration: Registration,
    position: Option<HistoryPosition>,
    /// What the node had seen, which the datastore lacks.
    seen: HistoryPosition,
    /// The node's pods that the datastore does not have, as `namespace/name`.
    lost_pods: Vec<String>,
    is_accepted: bool,
}

#[derive(Debug, Default)]
struct State {
    /// The cluster of the node's pods. `None` until an API server has sent a cluster id.
    own: Option<Registration>,
    /// The datastore of the current API server, unless the node follows it.
    rejected: Option<RejectedDatastore>,
}

/// The node's membership in a cluster, which is saved on disk.
#[derive(Debug)]
pub struct Membership {
    /// How far the node has followed the cluster's datastore.
    pub history: SeenHistory,
    /// The cluster's level.
    pub level: KnownLevel,
    file: ProtectedFile,
    state: Mutex<State>,
    /// Signals that the operator has accepted the rejected datastore.
    accepted: Notify,
}

impl Membership {
    /// Reads the membership that an earlier run of the agent has saved in `file`, and beside it.
    #[must_use]
    pub fn load(file: PathBuf) -> Self {
        let history = SeenHistory::load(file.with_extension("position"));
        let level = KnownLevel::load(file.with_extension("level"), Levels::OF_THIS_RELEASE);
        let file = ProtectedFile::new(file)
            .validated_by(|bytes| Registration::parse(&String::from_utf8_lossy(bytes)).is_some())
            .editable()
            .deletable()
            .with_remedy("the agent writes it again when it reaches an API server: check with `minictl get nodes`");
        let own = file.read().ok().and_then(|bytes| Registration::parse(&String::from_utf8_lossy(&bytes)));

        Self { history, level, file, state: Mutex::new(State { own, rejected: None }), accepted: Notify::new() }
    }

    /// The cluster of the node's pods, if an API server has sent a cluster id.
    #[must_use]
    pub fn own(&self) -> Option<Registration> {
        lock(&self.state).own.clone()
    }

    /// Records the API server's response to a registration. Returns why the node must not follow its datastore.
    pub fn registered(&self, response: &RegisterResponse) -> Option<Mismatch> {
        let registration = Registration::of(response);
        let mut state = lock(&self.state);

        if let Some(mismatch) = Mismatch::reported_in(response) {
            let before = state.rejected.take().filter(|before| before.mismatch == mismatch);
            if before.is_none() {
                let cluster = &registration.cluster;
                tracing::error!(?mismatch, cluster, "the API server has the wrong datastore: the node's pods run on");
            }

            state.rejected = Some(RejectedDatastore {
                mismatch,
                registration,
                position: response.history.clone(),
                seen: self.history.position().unwrap_or_default(),
                lost_pods: before.map(|before| before.lost_pods).unwrap_or_default(),
                is_accepted: false,
            });
            return Some(mismatch);
        }

        if state.rejected.take().is_some() {
            tracing::info!(cluster = registration.cluster, "the node follows the API server's datastore");
        }

        self.level.record(response.cluster_level);

        // A datastore that has no position yet must not erase the node's.
        if response.history.is_some() {
            self.history.record(response.history.clone(), Urgency::Important);
        }
        if state.own.as_ref() != Some(&registration) {
            self.save(&mut state, registration);
        }
        None
    }

    /// Why the node does not follow the datastore of the API server that it is connected to, if it does not.
    #[must_use]
    pub fn mismatch(&self) -> Option<Mismatch> {
        lock(&self.state).rejected.as_ref().map(|rejected| rejected.mismatch)
    }

    /// Whether the node obeys its API server: that has the right datastore, at a level that this agent supports.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.mismatch().is_none() && self.level.conflict().is_none()
    }

    /// Says for the node's Ready condition why [`Self::is_following`] is false.
    #[must_use]
    pub fn not_ready_reason(&self, node: &str) -> Option<NotReadyReason> {
        let state = lock(&self.state);
        let Some(rejected) = state.rejected.as_ref() else {
            let message = self.level.conflict()?.to_string();
            return Some(NotReadyReason { reason: UNSUPPORTED_LEVEL, message });
        };

        let (reason, message) = match rejected.mismatch {
            Mismatch::OtherCluster => (OTHER_CLUSTER, of_other_cluster(node)),
            Mismatch::WentBack => (DATASTORE_WENT_BACK, went_back(node, &rejected.seen, &rejected.lost_pods)),
        };

        Some(NotReadyReason { reason, message })
    }

    /// Records the node's pods that the rejected datastore does not have.
    pub fn set_lost_pods(&self, pods: Vec<String>) {
        if let Some(rejected) = &mut lock(&self.state).rejected {
            rejected.lost_pods = pods;
        }
    }

    /// Lets the node follow the datastore of the current API server, at the operator's request. Returns `false` if it
    /// does so already.
    pub fn accept(&self) -> bool {
        let mut state = lock(&self.state);
        // `rejected` stays set until the node has registered again.
        let Some(rejected) = &mut state.rejected else { return false };
        if std::mem::replace(&mut rejected.is_accepted, true) {
            return true;
        }

        let registration = rejected.registration.clone();
        let cluster = &registration.cluster;
        tracing::warn!(
            cluster,
            "the operator accepts the API server's datastore: pods that it does not have are ended"
        );
        self.history.record(rejected.position.clone(), Urgency::Immediate);
        self.save(&mut state, registration);
        self.accepted.notify_one();

        true
    }

    /// Waits for [`Membership::accept`]. Cancel safe.
    pub async fn accepted(&self) {
        self.accepted.notified().await;
    }

    fn save(&self, state: &mut State, own: Registration) {
        let text = format!("{}\n{}\n", own.cluster, own.node_uid);
        if let Err(error) = self.file.write(text.as_bytes()) {
            tracing::warn!(file = %self.file.path().display(), %error, "the cluster's id is not kept for the next start");
        }
        state.own = Some(own);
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
        membership.registered(&response("a", "u1", false));
        assert_eq!(load().own(), registration("a", "u1"));
        assert!(!membership.accept(), "the node belongs to a already");

        assert_eq!(membership.registered(&response("b", "u2", true)), Some(Mismatch::OtherCluster));
        assert_eq!(membership.mismatch(), Some(Mismatch::OtherCluster));
        assert_eq!((membership.own(), load().own()), (registration("a", "u1"), registration("a", "u1")));
        assert_eq!(membership.registered(&response("a", "u1", false)), None, "the right store is back");
        assert_eq!(membership.mismatch(), None);

        membership.registered(&response("b", "u2", true));
        assert!(membership.accept() && membership.accept());
        assert_eq!((membership.own(), load().own()), (registration("b", "u2"), registration("b", "u2")));
        assert!(membership.mismatch().is_some(), "until it has registered");
        assert_eq!((membership.registered(&response("b", "u2", false)), membership.mismatch()), (None, None));
    }

    #[test]
    fn a_lost_history_is_kept_until_the_operator_gives_it_up() {
        let dir = tempfile::tempdir().expect("a directory");
        let membership = Membership::load(dir.path().join("cluster"));
        let at = |revision| Some(HistoryPosition { cluster_id: "a".into(), revision, ..HistoryPosition::default() });
        let without_position = response("a", "u1", false);
        let behind = RegisterResponse { history: at(5), has_lost_history: true, ..without_position.clone() };

        membership.registered(&RegisterResponse { history: at(9), ..without_position.clone() });
        assert_eq!(membership.registered(&without_position), None);
        assert_eq!(membership.registered(&behind), Some(Mismatch::WentBack));
        assert_eq!(membership.history.position(), at(9));

        membership.registered(&behind);
        assert!(membership.accept());
        assert_eq!(membership.history.position(), at(5));
        assert_eq!(membership.registered(&without_position), None);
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
