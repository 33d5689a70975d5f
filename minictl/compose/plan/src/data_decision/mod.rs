//! Decides where the bind mounts of a project are. A recorded place always wins, so `up` never switches data. Only
//! [`switch`] moves it.
//!
//! | module | purpose |
//! |---|---|
//! | `mounts` | the bind mounts of the files |
//! | `places` | the place of each mount |
//! | `read_only` | real files instead of copies |
//! | `restored` | the record after a restore |
//! | `backed_up` | `x-minipod.data.backup` |
//! | `switch` | the commands of `minictl compose data` |

mod backed_up;
mod mounts;
mod places;
mod read_only;
mod restored;
pub mod switch;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use minipod_compose_file::{ComposeProblems, ComposeProject, ContentSource};

pub use self::restored::current_record;
use self::{mounts::WantedMount, places::MountPlacer};
use crate::{
    data_layout::{ClusterData, DataLayout, DataRecord, PathOrigin, ProjectTree, TREE_CLAIM, TREE_DIRECTORY},
    declared::volume_claims,
    diagnostics::Diagnostics,
    extension::ProjectExtension,
    local::LocalFiles,
    migrate,
};

/// What `minictl` has found out.
#[derive(Debug, Clone, Default)]
pub struct DataSituation {
    /// The record of earlier runs.
    pub record: Option<DataRecord>,
    /// The state of the cluster.
    pub cluster: ClusterData,
    /// The project directory on this machine, without symbolic links.
    pub real_directory: PathBuf,
    /// The same for the mounted and the recorded paths that lead through a symbolic link.
    pub real_paths: BTreeMap<PathBuf, PathBuf>,
    /// The mounted paths that are missing, and that the user may not create.
    pub uncreatable_paths: BTreeSet<PathBuf>,
    /// What `~` stands for.
    pub user_home: Option<PathBuf>,
    /// The best that the cluster and the user's permissions allow for a new project.
    pub best_mode: BestMode,
    /// The active services that this command does not start.
    pub omitted_services: BTreeSet<String>,
    /// The names of the project's ConfigMaps and Secrets that have content. Some are copies of mounted paths.
    pub stored_copies: BTreeSet<String>,
}

/// The best way in which a new project can get its files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BestMode {
    /// Pods may mount the project directory on [`ClusterData::this_node`].
    Local,
    /// Its files can be uploaded into one tree.
    #[default]
    Uploaded,
    /// The user cannot store a record, or an upload would go to a storage driver.
    Claims,
}

/// Decides the place of each bind mount and volume.
///
/// # Errors
/// The mounts that can have no place.
pub fn decide(
    project: &ComposeProject,
    files: &dyn LocalFiles,
    situation: &DataSituation,
) -> Result<DataLayout, ComposeProblems> {
    let cluster = &situation.cluster;
    let extension = ProjectExtension::read(project.minipod.as_ref(), &mut Diagnostics::default());
    let origin = PathOrigin { project: &project.directory, user_home: situation.user_home.as_deref() };
    let wanted = mounts::wanted(project, origin);

    let mut record = current_record(situation.record.clone(), cluster);
    record.forget_uploads(|claim| claim.starts_with(TREE_CLAIM) && !cluster.claims.contains_key(claim));

    let is_adopted = situation.record.is_none() && record.tree.is_none() && migrate::has_run_before(cluster);
    if is_adopted && wanted.iter().any(|mount| !mount.is_absolute) {
        record.tree = Some(ProjectTree::Claims);
    }

    let tree = record.tree.clone().unwrap_or_else(|| new_tree(situation, &extension));
    record.home_node = home_node(&record, cluster, &wanted);

    let mut diagnostics = Diagnostics::default();
    let pods = &mounts::pods(project);
    let placer =
        MountPlacer { project, files, situation, pods, wanted: &wanted, earlier: &record, tree: &tree, is_adopted };
    let mut layout = placer.place_all(&mounts::configs(project, origin), &mut diagnostics);

    layout.is_decided = true;
    layout.cluster = cluster.clone();
    layout.volume_claims = volume_claims(project, &identities(cluster));
    layout.backed_up = backed_up::resolve(&extension.data.backup, origin, &wanted, &layout, &mut diagnostics);

    diagnostics.into_notes()?;
    Ok(layout)
}

/// A path of this machine that a service mounts.
#[derive(Debug, Clone)]
pub struct MountedPath {
    /// The name of the service in the file.
    pub service: String,
    /// The absolute path on this machine.
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    /// What the service does with it.
    pub usage: PathUsage,
}

/// What a service does with a [`MountedPath`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathUsage {
    /// It may write there.
    Written,
    /// A mount with `ro`, or an entry of `configs`.
    Read,
    /// An entry of `secrets`.
    Secret,
}

/// The bind mounts of the active services, and their `configs` and `secrets` that come from files.
#[must_use]
pub fn mounted_paths(project: &ComposeProject) -> Vec<MountedPath> {
    let mut paths = Vec::new();
    for mount in mounts::wanted(project, PathOrigin { project: &project.directory, user_home: None }) {
        paths.push(MountedPath {
            service: mount.service.to_owned(),
            source: mount.path.absolute,
            target: mount.target,
            usage: if mount.is_read_only { PathUsage::Read } else { PathUsage::Written },
        });
    }

    for (name, service) in &project.services {
        let configs = service.configs.iter().map(|mount| (&mount.value, &project.configs, PathUsage::Read));
        let secrets = service.secrets.iter().map(|mount| (&mount.value, &project.secrets, PathUsage::Secret));

        for (mount, declared, usage) in configs.chain(secrets) {
            if let Some(ContentSource::File(file)) = declared.get(&mount.source).map(|content| &content.source.value) {
                paths.push(MountedPath {
                    service: name.clone(),
                    source: file.clone(),
                    target: mount.target.clone(),
                    usage,
                });
            }
        }
    }

    paths
}

fn new_tree(situation: &DataSituation, extension: &ProjectExtension) -> ProjectTree {
    if extension.volumes.class.is_some() || situation.best_mode == BestMode::Claims {
        return ProjectTree::Claims;
    }

    match situation.cluster.usable_this_node() {
        Some(node) if situation.best_mode == BestMode::Local && !extension.data.upload => {
            ProjectTree::Local { node: node.to_owned(), directory: situation.real_directory.clone() }
        }
        _ => ProjectTree::Uploaded { claim: TREE_CLAIM.to_owned(), directory: TREE_DIRECTORY.into() },
    }
}

/// The node on which new PVCs start. It follows the data when that is moved.
fn home_node(record: &DataRecord, cluster: &ClusterData, wanted: &[WantedMount]) -> Option<String> {
    let of_tree = match &record.tree {
        Some(ProjectTree::Local { node, .. }) => Some(node.as_str()),
        Some(ProjectTree::Uploaded { claim, .. }) => cluster.node_of_claim(claim),
        _ => None,
    };

    let own_claims = cluster.claims.values().filter(|claim| claim.is_of_project);
    let data_nodes: Vec<&str> = own_claims.filter_map(|claim| claim.node.as_deref()).collect();
    let recorded = record.home_node.as_deref().filter(|node| data_nodes.contains(node));
    let with_most_claims =
        data_nodes.iter().copied().max_by_key(|node| data_nodes.iter().filter(|other| *other == node).count());

    // `max_by_key` takes the last of equals.
    let usable = cluster.nodes.iter().rev().filter(|(_, facts)| facts.accepts_pods);
    let largest = usable.max_by_key(|(_, facts)| facts.memory_bytes).map(|(name, _)| name.as_str());
    let named = wanted.iter().find_map(WantedMount::named_node);

    let candidates = [of_tree, recorded, with_most_claims, cluster.usable_this_node(), named, largest];
    candidates.into_iter().flatten().next().map(str::to_owned)
}

fn identities(cluster: &ClusterData) -> BTreeMap<String, Option<String>> {
    let own = cluster.claims.iter().filter(|(_, claim)| claim.is_of_project);

    own.map(|(name, claim)| (name.clone(), claim.volume_identity.clone())).collect()
}

impl DataSituation {
    /// A mounted path without its symbolic links.
    #[must_use]
    pub fn real_path<'a>(&'a self, path: &'a Path) -> &'a Path {
        self.real_paths.get(path).map_or(path, PathBuf::as_path)
    }

    /// Whether `minictl` runs in this directory of this node.
    #[must_use]
    pub fn is_at(&self, node: &str, directory: &Path) -> bool {
        self.cluster.this_node.as_deref() == Some(node) && self.real_directory == directory
    }
}
