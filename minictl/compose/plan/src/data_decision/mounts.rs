//! Collects what the placement needs to know about each bind mount of a project.

use std::{collections::BTreeMap, path::PathBuf};

use minipod_compose_file::{ComposeProject, FileLocation, MountSource};

use crate::{
    data_layout::{NODE_LABEL, PathNames, PathOrigin},
    diagnostics::Diagnostics,
    draft::PodDraft,
    groups, inherited, resources,
};

/// A bind mount of an active service, as the files have it.
pub(super) struct WantedMount<'a> {
    pub service: &'a str,
    pub target: String,
    pub location: FileLocation,
    pub path: PathNames,
    pub is_absolute: bool,
    pub is_read_only: bool,
    /// The node selector of the service's pod.
    pub selector: BTreeMap<String, String>,
}

impl WantedMount<'_> {
    /// The path on this machine.
    pub fn source(&self) -> &PathBuf {
        &self.path.absolute
    }

    /// The node that the service names.
    pub fn named_node(&self) -> Option<&str> {
        self.selector.get(NODE_LABEL).map(String::as_str)
    }

    pub fn key(&self) -> String {
        format!("services.{}.volumes", self.service)
    }
}

/// All bind mounts. A directory comes before the paths inside it.
pub(super) fn wanted<'a>(project: &'a ComposeProject, origin: PathOrigin) -> Vec<WantedMount<'a>> {
    // The translation reports the problems of these keys.
    let mut ignored = Diagnostics::default();
    let mut mounts = Vec::new();

    for group in groups::in_order(project, &mut ignored) {
        let mut pod = PodDraft::default();
        for member in &group.members {
            resources::select_nodes(member, &mut pod, &mut ignored);
        }

        for member in &group.members {
            for (_, mount) in inherited::mounts(project, member.name).into_values() {
                let MountSource::Bind { path, is_relative, .. } = &mount.value.source else { continue };

                mounts.push(WantedMount {
                    service: member.name,
                    path: PathNames::new(path, origin, *is_relative || mount.from_variable),
                    is_absolute: !is_relative,
                    is_read_only: mount.value.read_only,
                    selector: pod.spec.node_selector.clone(),
                    target: mount.value.target,
                    location: mount.location,
                });
            }
        }
    }

    mounts.sort_by(|one, other| one.source().cmp(other.source()));
    mounts
}
