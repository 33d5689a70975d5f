//! Validates and plans a VolumeRestore: a restore from a backup, or the undo of the last restore.
//!
//! A PVC's replication state (`DataRecord`) lists its *standby copy*, a replica on a second node, and its *spares*,
//! such as partial or replaced copies.

use minipod_apiserver_auth::permissions::Permission;
use minipod_backup::ClaimCopy;
use minipod_proto::{
    Kind, Resource,
    data_kinds::RestoreSpec,
    host_paths::HostPaths,
    templates,
    v1::{PersistentVolumeClaim as Claim, Time},
    volume_data::{LastBackup, Role},
};
use minipod_volume_binding::host_claims::is_host_claim;

use super::{
    begin::{BeginOutcome, Change, ChangePlanner},
    held_updates::HeldUpdate,
    host_paths,
    node_selection::{ChosenNode, MissingImagePolicy},
    source::{RestoredPaths, Source, revive},
};
use crate::{
    RecordedClaim,
    backup::destination::DestinationClient,
    decide::{
        host_paths::to_restore,
        restore::{node_for_undo, saved_copy, source_namespace},
    },
    housekeeping,
    job_error::{JobError, JobErrorKind, JobResult},
    jobs::cluster::{change_lock_names, request_lock_name},
};

impl ChangePlanner<'_> {
    pub async fn restore(mut self, spec: &RestoreSpec) -> JobResult<BeginOutcome> {
        self.forget_pods_of_removed_node(spec);
        let ChangePlanner { cluster, status, .. } = self;
        status.change(|progress| progress.newer_standby = None);
        let has_data = |claim: &&RecordedClaim| !claim.record().awaits_restore && !claim.is_lost();
        if let Some(used) = self.group.claims.iter().find(has_data)
            && !spec.overwrite
            && spec.path.is_empty()
        {
            let advice = "restore into a new PVC, or say overwrite to replace its data";
            return Err(JobError::fail(format!("persistentvolumeclaim {:?} exists: {advice}", used.name())));
        }

        let namespace = source_namespace(spec, &status.meta.namespace);
        let is_own = namespace == status.meta.namespace;
        if !is_own {
            self.check_permissions(spec).map_err(|error| error.context("spec.fromNamespace"))?;
        }

        let ended = self.fence()?;
        let slot = Some(status.acquire_slot(cluster).await);
        let destination = DestinationClient::open(cluster, &spec.destination).await?;
        let backups = cluster.visible_backups(&destination, &cluster.author(&status.meta)?, namespace).await?;

        let missing =
            || format!("destination {} has no backup {:?} of namespace {namespace}", spec.destination, spec.backup);
        let backup = backups.iter().rfind(|it| it.name == spec.backup).ok_or_else(|| JobError::fail(missing()))?;
        let mut saved = Vec::new();
        for (wanted, copy) in spec.claims.iter().zip(self.copies()) {
            saved.push(saved_copy(&backups, backup, wanted.source(), &copy)?);
        }
        if let [saved] = &saved[..]
            && !spec.path.is_empty()
        {
            return Box::pin(self.restore_part(spec, saved, destination, slot)).await;
        }
        if !spec.overwrite {
            self.check_standby_is_older(&saved).await?;
        }

        let replaces_own_data = is_own && self.group.claims.iter().any(|claim| has_data(&claim));
        if replaces_own_data {
            HeldUpdate::all(cluster, namespace, &spec.backup)?;
        }
        let returns_to_backup = replaces_own_data.then(|| spec.backup.clone());

        let paths = self.group.claims.iter().zip(&saved).map(|(claim, copy)| to_restore(claim, copy, is_own));
        let paths = paths.collect::<JobResult<Vec<_>>>()?;

        // Restores of two PVCs that belong to the same pod must choose the same node.
        let of_pods = self.group.pods.iter().flat_map(minipod_proto::claims::of_pod);
        let names = of_pods.map(|claim| request_lock_name("choice", &status.meta.namespace, claim)).collect();
        let choosing = cluster.locks.take(names).await;
        let ChosenNode { name: target, missing_images } = self.choose_for(spec, &saved).await?;
        self.check_no_pod_is_stranded(spec, &target, &missing_images)?;
        host_paths::check(cluster, status, &self.group, &target, &paths).await?;
        self.announce(&target, saved.iter().map(|copy| copy.bytes).sum()).await?;
        drop(choosing);

        let since = Time::from_unix_ms(saved.iter().map(|it| it.time_ms).min().unwrap_or_default());
        status.change(|progress| progress.data_time = Some(since));
        let event = ("Restored", format!("node {target} has the data of backup {}, as of {since}", backup.name));
        let note_backup = |position: usize, claim: &mut Claim| {
            if let Some(copy) = saved.get(position).filter(|copy| is_own && copy.name == claim.name())
                && claim.data()?.backup.is_none()
            {
                let time = Time::from_unix_ms(copy.time_ms);
                let last = LastBackup { name: backup.name.clone(), destination: destination.name.clone(), time };
                claim.change_data(|data| data.backup = Some(last))?;
            }
            Ok(())
        };
        cluster.change_claims(&self.group.claims, &[], note_backup).await?;

        let former = self.role_after_restore(ended.is_some());
        let paths = self.restored_paths(spec, paths);
        let source = Source::from_backup(cluster, &self.group, &target, destination, namespace, &saved, paths).await?;
        let change = self.change(target, source, event);
        Ok(BeginOutcome::Change(Box::new(Change { ended, former, slot, missing_images, returns_to_backup, ..change })))
    }

    pub async fn undo(self, spec: &RestoreSpec) -> JobResult<BeginOutcome> {
        let part = self.group.claims.iter().find_map(|claim| claim.record().path_for_undo());
        if let Some(entry) = part.map(str::to_owned) {
            return Box::pin(self.undo_part(entry)).await;
        }

        let cluster = self.cluster;
        let target = node_for_undo(&self.group.claims)?;
        let refusal = |why: String| JobError::fail(format!("the replaced data is on node {target}, but {why}"));
        if !spec.node.is_empty() && spec.node != target {
            return Err(refusal(format!("spec.node is {}", spec.node)));
        }

        if let Some(other) = self.node_of_siblings()?.filter(|other| *other != target) {
            return Err(refusal(format!("the pods have other PVCs on node {other}: first move them all to {target}")));
        }

        let ended = self.fence()?;
        self.rank(&target, "", &[])
            .map_err(|error| error.context(&format!("the replaced data is on node {target}")))?;
        let paths: Vec<_> = self.group.claims.iter().map(|claim| claim.record().host_paths.clone()).collect();
        host_paths::check(cluster, self.status, &self.group, &target, &paths).await?;
        let _slot = self.status.acquire_slot(cluster).await;
        cluster.while_reachable(&[&target], revive(cluster, &self.group, &target, None)).await?;

        let missing_images = self.image_puller(MissingImagePolicy::Continue).missing_on(&target).await?;
        self.check_no_pod_is_stranded(spec, &target, &missing_images)?;
        housekeeping::remove_surplus(cluster, &self.group.claims, None).await?;
        let former = self.role_after_restore(ended.is_some());
        let data = if self.first.record().restored_by.is_empty() {
            "deleted data"
        } else {
            "data from before the last restore"
        };
        let event = ("RestoreUndone", format!("node {target} has the {data} again"));
        let change = self.change(target, Source::Replaced, event);
        Ok(BeginOutcome::Change(Box::new(Change { ended, former, missing_images, ..change })))
    }

    /// A host claim has the data of several apps. One that is tied to a removed node must not keep the others down.
    fn forget_pods_of_removed_node(&mut self, spec: &RestoreSpec) {
        let has_lost_node = |claim: &RecordedClaim| {
            claim.node().or(claim.initial_node()).is_none_or(|node| !self.cluster.cache().has(Kind::Node, node))
        };
        if !self.group.claims.iter().any(|claim| is_host_claim(claim) && has_lost_node(claim)) {
            return;
        }

        let mut fitting = Vec::new();
        for pod in std::mem::take(&mut self.group.pods) {
            self.group.pods = vec![pod];
            if self.rank(&spec.node, "", &[]).is_ok() {
                fitting.append(&mut self.group.pods);
            }
        }
        self.group.pods = fitting;
    }

    /// Refuses to move a running or stopped app to a node that lacks its image, unless the user specified that node.
    fn check_no_pod_is_stranded(&self, spec: &RestoreSpec, target: &str, missing_images: &[String]) -> JobResult<()> {
        let is_stopped = self.group.pods.iter().any(|pod| templates::workload_of(pod).is_some());
        let runs = is_stopped || self.group.bound_pods().any(|pod| pod.phase() == minipod_proto::Phase::Running);
        let leaves =
            runs && target != self.node() && !self.first.is_lost() && self.cluster.check_node(self.node()).is_ok();
        match missing_images.first().filter(|_| leaves && spec.node.is_empty()) {
            Some(why) => {
                Err(JobError::fail(format!("the running pods would have to leave node {}, but {why}", self.node())))
            }
            None => Ok(()),
        }
    }

    /// A host claim comes and goes with its workloads, so a new one does not mean that its files may be replaced.
    fn restored_paths(&self, spec: &RestoreSpec, paths: Vec<Option<HostPaths>>) -> Vec<Option<RestoredPaths>> {
        let of_claims = self.group.claims.iter().zip(paths);
        of_claims
            .map(|(claim, paths)| {
                Some(RestoredPaths { paths: paths?, keeps_files: is_host_claim(claim) && !spec.overwrite })
            })
            .collect()
    }

    fn role_after_restore(&self, is_node_unreachable: bool) -> Role {
        if is_node_unreachable || self.group.claims.iter().any(|claim| claim.is_lost()) {
            Role::SetAside
        } else {
            Role::Replaced
        }
    }

    /// Only a user who could restore a backup in its own namespace may restore it into another one.
    fn check_permissions(&self, spec: &RestoreSpec) -> JobResult<()> {
        let author = self.cluster.author(&self.status.meta)?;
        let group = Kind::VolumeRestore.group();
        let read = Permission { name: spec.backup.clone(), ..Permission::new("get", group, "backups") };
        let permissions = [read, Permission::new("create", group, Kind::VolumeRestore.plural())];
        let permissions =
            permissions.map(|permission| Permission { namespace: spec.from_namespace.clone(), ..permission });
        Ok(self.cluster.chain.access.check(&author, &permissions)?)
    }

    async fn choose_for(&self, spec: &RestoreSpec, saved: &[ClaimCopy]) -> JobResult<ChosenNode> {
        let siblings = self.node_of_siblings()?;
        let wanted = if spec.node.is_empty() { siblings.as_deref().unwrap_or_default() } else { &spec.node };
        let saved_on = saved.first().map_or("", |copy| &copy.node);
        let own = self.first.node().or(self.first.initial_node()).unwrap_or_default();
        let ranking = self.rank(wanted, "", &[own, saved_on])?;

        // If a backup records only the apparent file sizes, the files may need far less space.
        let mut most_bytes = Vec::new();
        let mut least_bytes = Vec::new();
        for (claim, copy) in self.group.claims.iter().zip(saved) {
            // Host paths may be on other disks, which the node checks itself.
            let disk_bytes = if claim.record().host_paths.is_some() { Some(0) } else { copy.disk_bytes };
            most_bytes.push(disk_bytes.unwrap_or(copy.bytes));
            least_bytes.push(disk_bytes.unwrap_or(0));
        }

        match self.choose(ranking.clone(), &most_bytes, MissingImagePolicy::Continue).await {
            Err(error) if error.kind == JobErrorKind::Fail && least_bytes != most_bytes => {
                self.choose(ranking, &least_bytes, MissingImagePolicy::Continue).await
            }
            chosen => chosen,
        }
    }

    /// Refuses to restore a lost PVC whose standby copy is newer than the backup.
    async fn check_standby_is_older(&self, saved: &[ClaimCopy]) -> JobResult<()> {
        for (claim, saved) in self.group.claims.iter().zip(saved) {
            // A backup with a time in the future may be of any age.
            let saved_ms = if saved.time_ms > self.cluster.now_ms() { 0 } else { saved.time_ms };
            let Some(copy) = &claim.record().standby else { continue };
            if !self.cluster.cache().has(Kind::Node, &copy.node) {
                continue;
            }

            // After a full cluster restore, the replication state is stale, and a new machine may be using that node's
            // name.
            let found = self.cluster.inspect(&copy.node, &[claim.copy_name()], 0).await.ok();
            let newest_ms = self.time_of_snapshot_ms(found.as_ref().and_then(|found| found.newest_snapshot));
            let is_gone = found.is_some_and(|found| found.claims.iter().all(|claim| claim.bytes == 0));
            if is_gone || copy.time_ms().max(newest_ms) <= saved_ms {
                continue;
            }

            let name = claim.name();
            self.status.change(|progress| progress.newer_standby = Some(name.to_owned()));
            return Err(JobError::fail(format!(
                "node {} has a standby copy of PVC {name} that is newer than the backup: run minictl volume promote \
                 {name}, or say overwrite",
                copy.node
            )));
        }

        Ok(())
    }

    /// The node that hosts the other PVCs used by the group's pods. The pods cannot run anywhere else.
    fn node_of_siblings(&self) -> JobResult<Option<String>> {
        let names = self.group.names();
        let others = self.group.pods.iter().flat_map(minipod_proto::claims::of_pod);
        let others = others.filter(|name| names.iter().all(|own| own != name));

        for claim in others.filter_map(|name| self.cluster.stored_claim(self.first.namespace(), name)) {
            let node = match claim.node() {
                Some(node) if !claim.is_lost() => Some(node.to_owned()),
                _ => self.next_node(&RecordedClaim::read(&claim)?),
            };
            if node.is_some() {
                return Ok(node);
            }
        }

        Ok(None)
    }

    /// The node on which a running restore has begun its copy for a PVC without data.
    fn next_node(&self, claim: &RecordedClaim) -> Option<String> {
        let is_changing =
            change_lock_names(std::slice::from_ref(claim)).iter().any(|name| self.cluster.locks.is_taken(name));
        let begun = claim.record().spares.iter().rfind(|spare| is_changing && spare.role == Role::Partial)?;
        self.cluster.check_node(&begun.node).is_ok().then(|| begun.node.clone())
    }
}
