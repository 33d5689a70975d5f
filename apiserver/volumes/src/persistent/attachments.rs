//! Creates and deletes VolumeAttachments.
//!
//! Each creation does a compare-and-swap on the datastore key [`keys::ATTACHMENTS`]. A server reads that key before it
//! plans its writes. So its plan has seen every attachment, or its transaction fails, and two servers cannot attach one
//! volume to two nodes.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, RunsOn, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, StoreTransaction, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, UpdateDecision, concerns_storage, encode},
};
use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    v1::{AttachedVolume, Node, Object},
};

use super::{
    deleted_nodes::DeletedNodes,
    plan::attachments::{self, AttachmentPlan, AttachmentTask, Detach},
    reporter::NoticeReporter,
};

/// Attachments within this window are batched into one write of their node's status.
const STATUS_DEBOUNCE: Duration = Duration::from_millis(100);

/// Reconciles each CSI volume, and the attached volumes in each node's status.
pub(crate) struct AttachmentController {
    chain: Arc<WriteChain>,
    reporter: NoticeReporter<AttachmentTask>,
    deleted_nodes: Mutex<DeletedNodes>,
    /// Serializes creations, whose transactions would otherwise conflict.
    turn: tokio::sync::Mutex<()>,
}

impl Controller for AttachmentController {
    type Key = AttachmentTask;

    const NAME: &'static str = "attachments";

    fn watches(kind: Kind) -> bool {
        matches!(
            kind,
            Kind::Pod
                | Kind::Node
                | Kind::PersistentVolume
                | Kind::PersistentVolumeClaim
                | Kind::CSIDriver
                | Kind::VolumeAttachment
        )
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<AttachmentTask>) {
        let mut deleted_nodes = lock(&self.deleted_nodes);
        for node in deleted_nodes.ready().iter().filter(|node| !self.chain.registry.cache.has(Kind::Node, node)) {
            deleted_nodes.note_deletion(node, Instant::now());
        }
        // The other kinds trigger only tasks that these trigger too.
        let kinds = [Kind::Node, Kind::PersistentVolume, Kind::VolumeAttachment];
        listed.retain(|entry| kinds.contains(&entry.object.stored_kind()));
        queue.extend(self.reporter.tasks());
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<AttachmentTask>) {
        if change.before.and(change.after).is_some_and(|entry| entry.is_routine) || !concerns_storage(change.last) {
            return;
        }

        let [old, new] = [change.before, change.after].map(|state| state.map(|entry| entry.object.peek()));
        if change.kind == Kind::Node {
            let name = &change.last.key;
            let mut deleted_nodes = lock(&self.deleted_nodes);
            match &new {
                Some(node) => deleted_nodes.note_state(name, node.as_node().is_some_and(Node::is_ready)),
                None => deleted_nodes.note_deletion(name, Instant::now()),
            }
        }

        let registry = &self.chain.registry;
        let states = (old.as_deref(), new.as_deref());
        let tasks = attachments::attachment_tasks_after(states, &registry.storage_index(), &*registry.cache);
        for task in tasks {
            match task {
                AttachmentTask::Handle(_) => queue.push(task),
                AttachmentTask::Node(_) => queue.push_after(task, STATUS_DEBOUNCE),
            }
        }
    }

    async fn reconcile(&self, task: &AttachmentTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let registry = &self.chain.registry;
        let result = match task {
            AttachmentTask::Handle(handle) => self.reconcile_volume(task, handle).await,
            AttachmentTask::Node(node) => {
                let attached = attachments::attached_volumes(node, &registry.storage_index(), &*registry.cache);
                let Some(attached) = attached else { return Ok(TaskOutcome::DONE) };
                write_status(registry, node, attached).await.map(|()| TaskOutcome::DONE)
            }
        };
        match result {
            Err(ApiError::Overtaken(_)) => registry.catch_up().await.map(|()| TaskOutcome::Outdated),
            other => other,
        }
    }
}

impl AttachmentController {
    pub fn new(chain: Arc<WriteChain>) -> AttachmentController {
        let (deleted_nodes, turn) = Default::default();
        AttachmentController { chain, reporter: NoticeReporter::new(), deleted_nodes, turn }
    }

    fn plan(&self, handle: &str) -> AttachmentPlan {
        attachments::plan(handle, &self.chain.registry.storage_index(), &*self.chain.registry.cache)
    }

    async fn reconcile_volume(&self, task: &AttachmentTask, handle: &str) -> Result<TaskOutcome, ApiError> {
        let plan = self.plan(handle);
        self.reporter.report(&self.chain.recorder, task, plan.notices);
        let mut result = Ok(());
        let mut ends = Vec::new();
        for step in plan.detach {
            let end = lock(&self.deleted_nodes).writes_until(&step.node, step.node_revision == 0, Instant::now());
            match end {
                Some(end) => ends.push(end),
                None => result = result.and(detach(&self.chain.registry, step).await),
            }
        }

        if !plan.attach.is_empty() {
            result = result.and(self.attach(handle).await);
        }
        result.map(|()| TaskOutcome::Done { again_at: ends.into_iter().min() })
    }

    async fn attach(&self, handle: &str) -> Result<(), ApiError> {
        let _turn = self.turn.lock().await;
        let registry = &self.chain.registry;
        let kind = Kind::VolumeAttachment;
        let read = registry.storage.get_many(vec![keys::ATTACHMENTS.into()]).await?;
        let mut last_revision = read.into_iter().flatten().next().map_or(0, |item| item.revision);
        registry.catch_up().await?;

        let mut result = Ok(());
        for attachment in self.plan(handle).attach {
            let name = attachment.key();
            let value = match self.chain.preview(attachment).await.and_then(|complete| encode(kind, &name, &complete)) {
                Ok(value) => value,
                Err(error) => {
                    result = Err(error);
                    continue;
                }
            };

            let key = keys::object(kind, &name);
            let guards = vec![Guard::new(keys::ATTACHMENTS, last_revision), Guard::new(key.clone(), 0)];
            let writes = vec![KeyWrite::Put(keys::ATTACHMENTS.into(), Vec::new()), KeyWrite::Put(key, value)];
            match registry.write_batched(StoreTransaction { guards, writes }).await? {
                CommitOutcome::Done { revision } => last_revision = revision,
                CommitOutcome::Conflict { .. } => {
                    return Err(ApiError::Overtaken("another server has attached a volume".into()));
                }
            }
        }

        result
    }
}

async fn detach(registry: &Registry, step: Detach) -> Result<(), ApiError> {
    let same_node = Guard::new(keys::object(Kind::Node, &step.node), step.node_revision);
    let decide = |stored: &Object| {
        let mut next = stored.clone();
        let Some(meta) = next.meta_mut().filter(|meta| meta.resource_version == step.meta.resource_version) else {
            return Ok(UpdateDecision::Keep);
        };
        meta.deletion_timestamp = Some(registry.now());
        meta.deletion_grace_period_seconds = Some(0);
        Ok(if meta.finalizers.is_empty() { UpdateDecision::Delete } else { UpdateDecision::put(next) })
    };
    let name = &step.meta.name;
    registry.modify_without_admission_while(Kind::VolumeAttachment, name, Some(&same_node), decide).await.map(drop)
}

async fn write_status(registry: &Registry, node: &str, attached: Vec<AttachedVolume>) -> Result<(), ApiError> {
    let decide = |stored: &Object| {
        let Some(mut node) = stored.as_node().filter(|node| node.status().volumes_attached != attached).cloned() else {
            return Ok(UpdateDecision::Keep);
        };
        node.status_mut().volumes_attached.clone_from(&attached);
        Ok(UpdateDecision::put(node))
    };
    registry.modify_without_admission(Kind::Node, node, decide).await.map(drop)
}
