//! Records the volume controllers' diagnostics (notices) as Kubernetes events, without repeating them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use minipod_apiserver_write::events::Recorder;
use minipod_component_base::lock;
use minipod_proto::v1::ObjectMeta;

use super::plan::StorageNotice;

/// Remembers the notices from each task's last reconcile pass, because every pass repeats those that still apply.
pub(super) struct NoticeReporter<Key>(Mutex<BTreeMap<Key, BTreeSet<StorageNotice>>>);

impl<Key: Clone + Ord> NoticeReporter<Key> {
    pub(super) fn new() -> NoticeReporter<Key> {
        NoticeReporter(Mutex::default())
    }

    pub(super) fn report(&self, recorder: &Recorder, task: &Key, notices: impl IntoIterator<Item = StorageNotice>) {
        let present = BTreeSet::from_iter(notices);
        let mut reported = lock(&self.0);
        for notice in present.difference(&reported.remove(task).unwrap_or_default()) {
            let StorageNotice { kind, namespace, name, uid, severity, reason, message } = notice.clone();
            let meta = ObjectMeta { namespace, name, uid, ..ObjectMeta::default() };
            recorder.of_controlled(kind, &meta, (severity, reason, message));
        }

        if !present.is_empty() {
            reported.insert(task.clone(), present);
        }
    }

    /// The tasks that have notices. They must run after a relist, because their objects may be gone.
    pub(super) fn tasks(&self) -> Vec<Key> {
        lock(&self.0).keys().cloned().collect()
    }
}
