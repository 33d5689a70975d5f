//! Plans the restore of one file or directory (a *part*) of a PVC, and its undo.
//!
//! The PVC keeps its node and its directory. The node stages the part on the same file system. To replace a path, it
//! exchanges the two while the pods are stopped, before the commit. Adding a path is one rename, and stops no pod.

use minipod_backup::ClaimCopy;
use minipod_proto::{
    Resource,
    data_kinds::RestoreSpec,
    host_paths::HostPaths,
    v1::Time,
    volume_work::{HostPathWork, PartPlacement, PartRestore, Report, Work},
};

use super::{
    begin::{BeginOutcome, Change, ChangePlanner},
    host_paths,
    source::Source,
};
use crate::{
    backup::destination::DestinationClient,
    decide::{
        host_paths::{check_unprotected, to_restore},
        part, record,
        restore::source_namespace,
    },
    host_paths::{ask, check_use},
    job_error::{JobError, JobResult},
    jobs::{
        node_task::{NodeTask, unexpected_response},
        slots::JobSlot,
    },
};

impl ChangePlanner<'_> {
    pub async fn restore_part(
        self,
        spec: &RestoreSpec,
        saved: &ClaimCopy,
        destination: DestinationClient,
        slot: Option<JobSlot>,
    ) -> JobResult<BeginOutcome> {
        let ChangePlanner { cluster, status, .. } = self;
        let node = self.node_with_data()?;
        let namespace = source_namespace(spec, &status.meta.namespace);

        let restorable = to_restore(&self.first, saved, namespace == status.meta.namespace)?;
        let entry = part::entry_of(&spec.path, saved, restorable.as_ref())?;
        let placement = if spec.overwrite {
            self.check_replacement(&node, &entry).await?;
            PartPlacement::Replace { by: status.meta.uid.clone() }
        } else {
            let beside = part::beside(&entry, &spec.backup);
            if let Some(paths) = self.host_paths_of(&[&entry, &beside]) {
                check_use(cluster, &status.meta, &self.first, &node, &paths).await?;
                check_unprotected(cluster.cache(), &paths, &node)?;
            }
            PartPlacement::Add { beside }
        };

        self.announce(&node, 0).await?;
        status.change(|progress| progress.data_time = Some(Time::from_unix_ms(saved.time_ms)));

        let work = Work::HostPaths(HostPathWork::RestorePart(PartRestore {
            claim: self.first.copy_name(),
            host_root: restorable.map(|paths| paths.root),
            entry: entry.clone(),
            placement,
            snapshot: saved.snapshot.clone(),
            source: saved.name.clone(),
            password: destination.password(namespace).await?,
            whole_bytes: saved.disk_bytes,
        }));
        let mut agent = NodeTask::start(&cluster.tunnels, &node, &work).await?;
        agent.serve(minipod_backup::read_only(destination.files(namespace)));

        if !spec.overwrite {
            let message = cluster.while_reachable(&[&node], self.until_added(agent, &node)).await?;
            return Ok(BeginOutcome::Done(message));
        }

        let event = ("Restored", format!("{entry} has the data of backup {}", spec.backup));
        let change = self.change(node, Source::part_of_backup(agent, destination, entry), event);
        Ok(BeginOutcome::Change(Box::new(Change { slot, ..change })))
    }

    /// Plans the undo of the last restore, which has replaced only `entry`.
    pub async fn undo_part(self, entry: String) -> JobResult<BeginOutcome> {
        if self.group.claims.len() > 1 {
            let message = format!("the last restore has replaced only {entry} of a PVC: undo that PVC alone");
            return Err(JobError::fail(message));
        }

        let node = self.node_with_data()?;
        self.check_replacement(&node, &entry).await?;
        ask(self.cluster, &node, HostPathWork::UndoPart { claim: self.first.copy_name(), by: None }).await?;

        let event = ("RestoreUndone", format!("{entry} has the data from before the last restore again"));
        let source = Source::ReplacedPart { entry, by: self.status.meta.uid.clone() };
        Ok(BeginOutcome::Change(Box::new(self.change(node, source, event))))
    }

    fn node_with_data(&self) -> JobResult<String> {
        let has_data = !self.first.record().awaits_restore && !self.first.is_lost() && self.fence()?.is_none();

        match self.first.node() {
            Some(node) if has_data => Ok(node.to_owned()),
            _ => Err(JobError::fail(format!(
                "persistentvolumeclaim {:?} has no data on a reachable node: restore all of it",
                self.first.name()
            ))),
        }
    }

    /// `None` for an ordinary PVC.
    fn host_paths_of(&self, entries: &[&str]) -> Option<HostPaths> {
        let root = self.first.record().host_paths.as_ref()?.root.clone();
        Some(HostPaths { root, entries: entries.iter().copied().map(str::to_owned).collect() })
    }

    async fn check_replacement(&self, node: &str, entry: &str) -> JobResult<()> {
        host_paths::check(self.cluster, self.status, &self.group, node, &[self.host_paths_of(&[entry])]).await
    }

    /// Returns the final status message.
    async fn until_added(&self, mut agent: NodeTask, node: &str) -> JobResult<String> {
        self.status.count(vec![agent.progress.clone()]);
        let staged = agent.passed().await;
        if let Some(parts) = agent.suspect_parts.clone() {
            self.status.suspect_parts.get_or_init(|| parts);
        }
        staged?;

        let Some(Report::Replaced { paths, untouched, .. }) = agent.next().await? else {
            return Err(unexpected_response(node));
        };
        self.cluster.change_records(&self.group.claims, |data| record::forget_partial(data, node)).await?;

        let mut message = format!("restored {}", paths.join(", "));
        if !untouched.is_empty() {
            message = format!("{message} beside the present {}, which --overwrite replaces", untouched.join(", "));
        }
        Ok(message)
    }
}
