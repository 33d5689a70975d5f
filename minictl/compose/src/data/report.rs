//! Words what `up` says about the places of a project's mounted paths. No I/O.

use std::collections::BTreeSet;
use std::path::Path;

use minictl_core::view::text;
use minipod_compose::data_decision::{BestMode, DataSituation};
use minipod_compose::data_layout::{DataLayout, MountPlace, NODE_CLAIM, PlacedMount, is_system_path};

/// How many paths a message names.
const MAX_PATHS: usize = 5;

/// A warning means that the services do not see this machine's files, as they would under Docker.
#[derive(Debug, PartialEq, Eq)]
pub enum DataMessage {
    Note(String),
    Warning(String),
}

/// At most one message for each kind of place, and one for each piece of data that a service leaves behind.
pub fn messages(layout: &DataLayout, situation: &DataSituation) -> Vec<DataMessage> {
    let reporter = Reporter { layout, situation };
    let all = [
        reporter.local(),
        reporter.diverted(),
        reporter.on_other_machine(),
        reporter.uploaded(),
        reporter.in_claims(),
        reporter.copied(),
    ];

    all.into_iter().flatten().chain(reporter.left_behind()).collect()
}

struct Reporter<'a> {
    layout: &'a DataLayout,
    situation: &'a DataSituation,
}

impl Reporter<'_> {
    /// Lists the paths of some mounts. `None` if there are none.
    fn paths(&self, is_meant: impl Fn(&PlacedMount) -> bool) -> Option<String> {
        let chosen =
            self.layout.mounts.iter().filter(|mount| !self.situation.omitted_services.contains(&mount.service));
        let all: BTreeSet<&str> = chosen.filter(|mount| is_meant(mount)).map(|mount| mount.shown.as_str()).collect();

        (!all.is_empty()).then(|| text::first_few(&all, MAX_PATHS))
    }

    fn local(&self) -> Option<DataMessage> {
        let (node, directory) = self.layout.record.local_directory()?;
        let paths = self.paths(|mount| matches!(mount.place, MountPlace::Local { .. }) && !self.is_diverted(mount))?;

        if self.situation.is_at(node, directory) {
            return Some(DataMessage::Note(format!("mounted from this machine, node {node}: {paths}")));
        }
        Some(DataMessage::Warning(format!(
            "the services do not use this directory's {paths}, but those of {} on node {node}. See: minictl compose data",
            directory.display()
        )))
    }

    /// Whether a path of the recorded directory now leads to other files, as after a change of a symbolic link or of `~`.
    fn is_diverted(&self, mount: &PlacedMount) -> bool {
        let MountPlace::Local { path, .. } = &mount.place else { return false };
        let Some((node, directory)) = self.layout.record.local_directory() else { return false };

        self.situation.is_at(node, directory)
            && self.situation.real_path(path) != self.situation.real_path(&mount.source)
    }

    fn diverted(&self) -> Option<DataMessage> {
        let paths = self.paths(|mount| self.is_diverted(mount))?;

        Some(DataMessage::Warning(format!(
            "these paths now lead to other files than the recorded ones, which the services keep: {paths}. See \
             `minictl compose data`. To use the new files, run `minictl compose down` and `minictl compose data relocate`"
        )))
    }

    fn on_other_machine(&self) -> Option<DataMessage> {
        let paths = self.paths(|mount| mount.place.host_path().is_some_and(|path| !self.needs_no_mention(path)))?;
        let node = self.layout.cluster.node_of_claim(NODE_CLAIM).or(self.layout.node_for_absolute_paths());

        let is_absolute = |mount: &PlacedMount| matches!(mount.place, MountPlace::NodePath { .. });
        let node = node.filter(|node| self.layout.mounts.iter().any(is_absolute) && self.is_other_machine(node))?;
        Some(DataMessage::Warning(format!(
            "these are paths of node {node}, or of the node that their service names: {paths}"
        )))
    }

    fn is_other_machine(&self, node: &str) -> bool {
        self.situation.cluster.this_node.as_deref() != Some(node)
    }

    /// Whether the project has chosen the node of a host path, or the path has no data.
    fn needs_no_mention(&self, path: &Path) -> bool {
        let project = self.layout.record.local_directory().map(|(_, directory)| directory);
        let requested = self.layout.backed_up.iter().map(|backed_up| backed_up.path.as_path());

        is_system_path(path) || project.into_iter().chain(requested).any(|covered| path.starts_with(covered))
    }

    fn uploaded(&self) -> Option<DataMessage> {
        let paths = self.paths(|mount| matches!(mount.place, MountPlace::Uploaded { .. }))?;
        let cause = match (self.situation.best_mode, &self.situation.cluster.this_node) {
            _ if self.layout.uploads.is_empty() => "",
            (BestMode::Local, None) => " This machine is no node.",
            (BestMode::Local, Some(node)) if self.situation.cluster.refuses_pods(node) => " This node takes no pods.",
            (BestMode::Uploaded, None) => " You may not mount host paths here.",
            _ => "",
        };

        Some(DataMessage::Warning(format!(
            "the services use an uploaded copy of {paths}.{cause} Later edits here do not reach them, and their writes \
             do not come back. See: minictl compose data --help"
        )))
    }

    /// Warns if a service gets a new upload while it loses uploaded data that it has written, as after a rename. Under
    /// Docker, the renamed directory would have that data.
    fn left_behind(&self) -> Vec<DataMessage> {
        let mut warnings = Vec::new();

        for old in self.situation.record.iter().flat_map(|record| &record.mounts) {
            let MountPlace::Uploaded { claim, sub_path } = &old.place else { continue };
            if !old.is_written || self.is_mounted(claim, sub_path) {
                continue;
            }

            let is_new = |mount: &PlacedMount| self.layout.uploads.iter().any(|upload| upload.source == mount.source);
            let Some(new) = self.paths(|mount| mount.service == old.service && is_new(mount)) else { continue };
            warnings.push(DataMessage::Warning(format!(
                "{} gets this machine's {new}, without what it has written to {}. That data stays in {} of the PVC \
                 {claim}. To go on with it, write the old path again",
                old.service,
                old.path.shown(),
                sub_path.display()
            )));
        }

        warnings
    }

    fn is_mounted(&self, claim: &str, path: &Path) -> bool {
        self.layout.mounts.iter().any(|mount| match &mount.place {
            MountPlace::Uploaded { claim: other, sub_path } => other == claim && path.starts_with(sub_path),
            _ => false,
        })
    }

    fn in_claims(&self) -> Option<DataMessage> {
        let paths = self.paths(|mount| matches!(mount.place, MountPlace::Claim { .. }))?;

        Some(DataMessage::Warning(format!(
            "the data of {paths} is in PVCs that are filled only once. Later edits here do not reach the services, \
             and their writes do not come back. See: minictl compose data --help"
        )))
    }

    fn copied(&self) -> Option<DataMessage> {
        let paths = self.paths(|mount| mount.place == MountPlace::Copy)?;

        Some(DataMessage::Note(format!(
            "edits of these read-only paths arrive with the next `up`: {paths}. See: minictl compose data --help"
        )))
    }
}
