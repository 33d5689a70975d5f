//! Copies the host paths of a whole app beside its PVCs. [`crate::decide::app_paths`] makes the decisions.
//!
//! The target stages the paths, and puts them in place after the commit, as in a restore (`host_paths.rs`). The source
//! only reads.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use minipod_proto::{
    Resource,
    host_paths::HostPaths,
    v1::ObjectMeta,
    volume_work::{CopyName, HostPathWork, PathMoveWork, Report, SurveyedPath, Work},
};

use super::source::Pipe;
use crate::{
    Cluster,
    decide::{
        app_paths::{self, PathStep},
        group::ClaimGroup,
    },
    host_paths::{ask, check_use},
    job_error::{JobError, JobResult},
    jobs::node_task::{NodeTask, unexpected_response},
};

/// Each path and each PVC takes one of the tunnels that a namespace may have to a node.
const MAX_TRANSFERS: usize = 100;
/// Time budget for measuring the paths.
const MEASURE_MS: u64 = 20_000;

/// The host paths of one attempt to move an app.
pub struct MovingPaths {
    /// The PVC whose journal has the paths.
    carrier: CopyName,
    from: String,
    target: String,
    all: BTreeSet<String>,
    /// Those that the target lacks, as the source has them.
    copied: Vec<SurveyedPath>,
    pub pipes: Vec<Pipe>,
}

/// Creates the directories of the PVCs that stand for paths, which then move like any other.
pub async fn provide_directories(cluster: &Cluster, group: &ClaimGroup, node: &str) -> JobResult<()> {
    for claim in group.claims.iter().filter(|claim| claim.record().host_paths.is_some()) {
        ask(cluster, node, HostPathWork::Move { claim: claim.copy_name(), step: PathMoveWork::ProvideDirectory })
            .await?;
    }
    Ok(())
}

impl MovingPaths {
    /// Finds the paths, and checks that they can move. It changes nothing.
    pub async fn plan(cluster: &Cluster, request: &ObjectMeta, group: &ClaimGroup, target: &str) -> JobResult<Self> {
        let first = group.claims.first().ok_or_else(|| JobError::fail("the app has no PVC".to_owned()))?;
        let from = first.node().unwrap_or_default();

        let all = app_paths::of_group(cluster.cache(), group);
        if !all.is_empty() {
            let entries = all.iter().map(|path| path.trim_start_matches('/').to_owned()).collect();
            let paths = HostPaths { root: "/".to_owned(), entries };
            for node in [from, target] {
                check_use(cluster, request, first, node, &paths).await?;
            }
        }
        app_paths::check(cluster.cache(), group, &all, [from, target])?;

        let mut moving = MovingPaths {
            carrier: first.copy_name(),
            from: from.to_owned(),
            target: target.to_owned(),
            all,
            copied: Vec::new(),
            pipes: Vec::new(),
        };
        moving.copied = moving.missing_on_target(cluster, moving.all.iter().cloned().collect(), MEASURE_MS).await?;

        let transfers = moving.copied.len() + group.claims.len();
        if transfers > MAX_TRANSFERS {
            return Err(JobError::fail(format!(
                "the app has {transfers} PVCs and host paths: want at most {MAX_TRANSFERS}. Copy read-only paths to node \
                 {target} first, with their owners and modes"
            )));
        }
        Ok(moving)
    }

    /// The size of the paths to copy.
    pub fn total_bytes(&self) -> u64 {
        self.copied.iter().map(|path| path.bytes).sum()
    }

    /// Names the paths that are not copied. Equal content may be the same files, which the user must not tidy away.
    pub fn warning(&self) -> Option<String> {
        let kept = Vec::from_iter(self.uncopied().map(String::as_str)).join(", ");

        (!kept.is_empty()).then(|| format!("{kept} needed no copy: if both nodes share that disk, it is the only one"))
    }

    fn uncopied(&self) -> impl Iterator<Item = &String> {
        self.all.iter().filter(|path| self.copied.iter().all(|copied| copied.path != **path))
    }

    /// Whether the app has no host paths.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn work(&self, step: PathMoveWork) -> Work {
        Work::HostPaths(HostPathWork::Move { claim: self.carrier.clone(), step })
    }

    /// Those of `paths` that must be copied. Fails if the target has other content at one of them.
    async fn missing_on_target(
        &self,
        cluster: &Cluster,
        paths: Vec<String>,
        measure_ms: u64,
    ) -> JobResult<Vec<SurveyedPath>> {
        if paths.is_empty() {
            return Ok(Vec::new());
        }

        let on_source = PathMoveWork::Survey { paths: paths.clone(), is_source: true, measure_ms };
        let on_target = PathMoveWork::Survey { paths: paths.clone(), is_source: false, measure_ms: 0 };
        let (sources, targets) = tokio::try_join!(
            self.survey(cluster, &self.from, on_source, &paths),
            self.survey(cluster, &self.target, on_target, &paths)
        )?;

        let mut missing = Vec::new();
        for (source, target) in sources.into_iter().zip(targets) {
            match app_paths::step_for(&source, &target) {
                PathStep::Skip => {}
                PathStep::Copy => missing.push(source),
                PathStep::Compare if self.has_same_content(cluster, &source.path).await? => {}
                PathStep::Compare | PathStep::Refuse => {
                    return Err(JobError::fail(format!(
                        "node {} has other content at {}: rename or delete it there. If both nodes mount it from one \
                         server, list it in the workload's annotation minipod.dev/shared-host-paths",
                        self.target, source.path
                    )));
                }
            }
        }

        Ok(missing)
    }

    async fn survey(
        &self,
        cluster: &Cluster,
        node: &str,
        step: PathMoveWork,
        paths: &[String],
    ) -> JobResult<Vec<SurveyedPath>> {
        match ask(cluster, node, HostPathWork::Move { claim: self.carrier.clone(), step }).await? {
            // A node must not choose what the other one reads or writes.
            Some(Report::Surveyed(found)) if found.iter().map(|found| &found.path).eq(paths) => Ok(found),
            _ => Err(unexpected_response(node)),
        }
    }

    async fn has_same_content(&self, cluster: &Cluster, path: &str) -> JobResult<bool> {
        let work = self.work(PathMoveWork::Digest { path: path.to_owned() });
        let both = async { tokio::try_join!(digest(cluster, &self.from, &work), digest(cluster, &self.target, &work)) };
        let (source, target) = cluster.while_reachable(&[&self.from, &self.target], both).await?;

        Ok(source == target)
    }

    /// Starts the transfers. The carrier's partial copy must be recorded, so that the staged files get deleted after a
    /// failure.
    pub async fn open(&mut self, cluster: &Cluster, group: &ClaimGroup) -> JobResult<()> {
        if self.copied.is_empty() {
            return Ok(());
        }

        let others = group.claims.iter().filter(|claim| claim.uid() != self.carrier.uid);
        let companions = others.map(|claim| claim.uid().to_owned()).collect();
        let stage = self.work(PathMoveWork::Stage { companions, paths: self.copied.clone() });
        NodeTask::ask(&cluster.tunnels, &self.target, &stage).await?;

        for SurveyedPath { path, kind, .. } in &self.copied {
            let receive = self.work(PathMoveWork::Receive { path: path.clone(), kind: *kind });
            let send = self.work(PathMoveWork::Send { path: path.clone() });
            let receiver = NodeTask::start(&cluster.tunnels, &self.target, &receive).await?;
            let sender = NodeTask::start(&cluster.tunnels, &self.from, &send).await?;
            self.pipes.push(Pipe::between(sender, receiver));
        }
        Ok(())
    }

    /// Checks that the plan still covers the app, whose PVCs are locked. `group` has their present records and pods.
    pub fn check_unchanged(&self, cluster: &Cluster, group: &ClaimGroup) -> JobResult<()> {
        if !app_paths::of_group(cluster.cache(), group).is_subset(&self.all) {
            return Err(JobError::wait("the host paths of the app have changed".to_owned()));
        }
        app_paths::check(cluster.cache(), group, &self.all, [&self.from, &self.target])
    }

    /// Copies the rest after the pods of `group` have stopped, and ties the paths to `epoch`.
    pub async fn complete(&mut self, cluster: &Cluster, group: &ClaimGroup, epoch: u64) -> JobResult<()> {
        // The pods may have changed a path that needed no copy at first.
        let written = self.uncopied().filter(|path| app_paths::is_written(group, path)).cloned().collect();
        if let Some(new) = self.missing_on_target(cluster, written, 0).await?.pop() {
            return Err(JobError::retry(format!("{} has appeared during the move", new.path)));
        }

        if !self.pipes.is_empty() {
            try_join_all(self.pipes.iter_mut().map(|pipe| pipe.complete(epoch))).await?;
            NodeTask::ask(&cluster.tunnels, &self.target, &self.work(PathMoveWork::Seal { epoch })).await?;
        }
        Ok(())
    }
}

/// This has no time limit, because the node reads all files.
async fn digest(cluster: &Cluster, node: &str, work: &Work) -> JobResult<String> {
    match NodeTask::start(&cluster.tunnels, node, work).await?.next().await? {
        Some(Report::Digest(digest)) => Ok(digest),
        _ => Err(unexpected_response(node)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_names_the_paths_that_may_exist_only_once() {
        let mut moving = MovingPaths {
            carrier: CopyName::default(),
            from: "a".to_owned(),
            target: "b".to_owned(),
            all: ["/srv/db", "/mnt/share"].map(str::to_owned).into(),
            copied: vec![SurveyedPath { path: "/srv/db".to_owned(), ..SurveyedPath::default() }],
            pipes: Vec::new(),
        };
        assert!(moving.warning().expect("a path without a copy").starts_with("/mnt/share needed no copy"));

        moving.all.remove("/mnt/share");
        assert_eq!(moving.warning(), None);
    }
}
