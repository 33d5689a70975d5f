//! Resolves `x-minipod.data.backup`: the host paths outside the project directory that backups include.

use std::path::{Path, PathBuf};

use minipod_compose_file::Located;

use super::mounts::WantedMount;
use crate::{
    data_layout::{
        BackedUpPath, DataLayout, HOST_PATH_CLAIM_PREFIX, MountPlace, NODE_CLAIM, PathOrigin, is_system_path,
        normalized,
    },
    diagnostics::Diagnostics,
    names::{label_of, short_hash},
};

const KEY: &str = "x-minipod.data.backup";

/// Leaves out the paths that backups include anyway.
pub(super) fn resolve(
    entries: &[Located<String>],
    origin: PathOrigin,
    wanted: &[WantedMount],
    layout: &DataLayout,
    diagnostics: &mut Diagnostics,
) -> Vec<BackedUpPath> {
    let project_directory = layout.record.local_directory().map(|(_, directory)| directory);
    let mut backed_up = Vec::new();

    for entry in entries {
        let source = absolute(&entry.value, origin);
        let mounted = wanted.iter().zip(&layout.mounts).rev().find_map(|(mount, placed)| {
            let rest = source.strip_prefix(mount.source()).ok()?;
            Some((mount, placed.place.join(rest)))
        });
        let Some((mount, place)) = mounted else {
            diagnostics.want(entry, KEY, "a path that a service mounts, or one below it");
            continue;
        };

        let (node, path) = match &place {
            MountPlace::Local { path, .. } if project_directory.is_some_and(|inside| path.starts_with(inside)) => {
                continue;
            }
            MountPlace::Local { node, path } => (Some(node.as_str()), path),
            MountPlace::NodePath { path } => (node_of_absolute_path(mount, layout), path),
            _ => continue,
        };
        if path.file_name().is_none() || is_system_path(path) {
            diagnostics.want(entry, KEY, "a path with data of the project, not one of the system");
            continue;
        }

        let claim = claim_name(path);
        match layout.cluster.node_of_claim(&claim).or(node) {
            Some(node) => backed_up.push(BackedUpPath { node: node.to_owned(), claim, path: path.clone() }),
            None => {
                let message =
                    format!("the path's node is unknown: give the service {} an `x-minipod.node`", mount.service);
                diagnostics.refuse(&entry.location, KEY, message);
            }
        }
    }

    backed_up
}

fn absolute(text: &str, origin: PathOrigin) -> PathBuf {
    match text.strip_prefix('~').zip(origin.user_home) {
        Some((rest, home)) => normalized(&home.join(rest.trim_start_matches('/'))),
        None => normalized(&origin.project.join(text)),
    }
}

fn node_of_absolute_path<'a>(mount: &'a WantedMount, layout: &'a DataLayout) -> Option<&'a str> {
    mount.named_node().or(layout.cluster.node_of_claim(NODE_CLAIM)).or(layout.node_for_absolute_paths())
}

pub(super) fn claim_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();

    label_of(&[HOST_PATH_CLAIM_PREFIX, &name, &short_hash(&path.to_string_lossy(), 6)])
}
