//! Gathers the [`DataSituation`] of a project from the cluster and from this machine.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minipod_client::{ClientError, Query};
use minipod_compose::PROJECT_LABEL;
use minipod_compose::data_decision::{BestMode, DataSituation, current_record, mounted_paths};
use minipod_compose::data_layout::{ClusterData, DataRecord, NodeFacts, StoredClaim};
use minipod_compose_file::ComposeProject;
use minipod_proto::host_paths::{self, HostPaths};
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{HostPathLocation, LocateHostPathRequest, Node, Object};
use minipod_proto::{Kind, Resource, scheduling};

use super::store::RecordStore;
use crate::annotations;
use crate::changes::claims_of;
use crate::origin::ObjectOrigin;
use crate::stored;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// What the cluster and this machine say about a project.
pub struct Survey {
    pub situation: DataSituation,
    pub store: RecordStore,
    /// All PVCs of the namespace.
    pub claims: Vec<Object>,
    /// A node that may be this machine, and why it could not be asked.
    pub unchecked_node: Option<String>,
    /// Why the user may not mount the project directory. Empty if the user may.
    pub mount_refusal: String,
}

impl Survey {
    pub async fn take(connection: &Connection, namespace: &str, project: &ComposeProject) -> Result<Survey, CliError> {
        let real_directory = real_path(&project.directory);
        let (store, location, nodes, claims, deployments, jobs) = tokio::join!(
            RecordStore::open(connection, namespace),
            locate(connection, namespace, &real_directory),
            list_if_allowed(connection, Kind::Node, Query::namespace("")),
            list_if_allowed(connection, Kind::PersistentVolumeClaim, Query::namespace(namespace)),
            list_if_allowed(connection, Kind::Deployment, stored::query(namespace)),
            list_if_allowed(connection, Kind::Job, stored::query(namespace)),
        );
        let store = store?;
        let location = location?;
        let claims = claims?;
        let workloads = [deployments?, jobs?].concat();

        let mut cluster = ClusterData {
            nodes: nodes?
                .iter()
                .filter_map(Object::as_node)
                .map(|node| (node.name().to_owned(), facts_of(node)))
                .collect(),
            this_node: None,
            claims: stored_claims(&claims)?,
            workloads: workloads.iter().map(|workload| (workload.meta().name.clone(), claims_of(workload))).collect(),
        };
        let record = store.record()?;
        cluster.this_node = this_node(&location.nodes, &current_record(record.clone(), &cluster), &cluster);

        let best_mode = if store.is_denied {
            BestMode::Claims
        } else if location.may_mount {
            BestMode::Local
        } else {
            BestMode::Uploaded
        };
        let mut unchecked = location.unchecked_nodes.iter();
        let home = record.as_ref().and_then(DataRecord::local_directory).map(|(node, _)| node);
        let unchecked_node = unchecked
            .find(|(node, _)| cluster.this_node.is_none() || home == Some(node.as_str()))
            .map(|(node, why)| format!("node {node}: {why}"));

        let situation = DataSituation {
            real_paths: real_paths(project, record.as_ref()),
            record,
            cluster,
            real_directory,
            uncreatable_paths: sources(project).filter(|path| is_uncreatable(path)).collect(),
            user_home: std::env::var_os("HOME").map(PathBuf::from),
            best_mode,
            ..DataSituation::default()
        };
        Ok(Survey { situation, store, claims, unchecked_node, mount_refusal: location.refusal })
    }
}

async fn list_if_allowed(connection: &Connection, kind: Kind, query: Query) -> Result<Vec<Object>, ClientError> {
    match connection.client.list_objects(kind, &query).await {
        Err(ClientError::Denied { .. }) => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// Asks which nodes have this very directory.
async fn locate(connection: &Connection, namespace: &str, directory: &Path) -> Result<HostPathLocation, CliError> {
    let metadata = std::fs::metadata(directory).map_err(CliError::file("read", directory))?;
    let request = LocateHostPathRequest {
        namespace: namespace.to_owned(),
        // A machine without this file runs no Linux, so it is no node.
        boot_id: std::fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned(),
        path: directory.to_string_lossy().into_owned(),
        device: metadata.dev(),
        inode: metadata.ino(),
    };

    Ok(connection.client.locate_host_path(request).await?)
}

/// All nodes of a local cluster share this machine's files. The one with the project's data comes first.
fn this_node(located: &[String], record: &DataRecord, cluster: &ClusterData) -> Option<String> {
    let home = record.local_directory().map(|(node, _)| node);
    let own_claims = || cluster.claims.values().filter(|claim| claim.is_of_project);

    let best = located.iter().min_by_key(|node| {
        let lacks_data = own_claims().all(|claim| claim.node.as_ref() != Some(*node));
        let refuses_pods = cluster.nodes.get(*node).is_some_and(|facts| !facts.accepts_pods);
        (home != Some(node.as_str()), lacks_data, refuses_pods)
    });
    best.cloned()
}

fn facts_of(node: &Node) -> NodeFacts {
    let is_barred = node.spec().unschedulable || scheduling::untolerated(&node.spec().taints, &[]).is_some();
    let memory = node.status().allocatable.get("memory").and_then(|text| text.parse::<Quantity>().ok());

    NodeFacts {
        labels: node.meta().labels.clone(),
        accepts_pods: node.is_ready() && !is_barred,
        memory_bytes: memory.and_then(|memory| u64::try_from(memory.value_ceil()).ok()).unwrap_or_default(),
    }
}

fn stored_claims(objects: &[Object]) -> Result<BTreeMap<String, StoredClaim>, CliError> {
    let mut claims = BTreeMap::new();
    for object in objects {
        let Some(claim) = object.as_claim() else { continue };
        let annotated = || HostPaths::parse(claim.meta().annotations.get(host_paths::ANNOTATION)?).ok();
        let origin = annotations::read::<ObjectOrigin>(object)?;

        let stored = StoredClaim {
            is_of_project: claim.meta().labels.get(PROJECT_LABEL).is_some_and(|project| project == claim.namespace()),
            node: claim.node().map(str::to_owned),
            initial_node: claim.initial_node().map(str::to_owned),
            root: claim.host_paths()?.or_else(annotated).map(|paths| paths.root.into()),
            volume_identity: origin.as_ref().and_then(ObjectOrigin::volume_identity),
        };
        claims.insert(claim.name().to_owned(), stored);
    }

    Ok(claims)
}

fn sources(project: &ComposeProject) -> impl Iterator<Item = PathBuf> {
    mounted_paths(project).into_iter().map(|mount| mount.source)
}

/// The mounted paths that lead through a symbolic link, each with the path that it really is.
fn real_paths(project: &ComposeProject, record: Option<&DataRecord>) -> BTreeMap<PathBuf, PathBuf> {
    let recorded = record.into_iter().flat_map(|record| &record.mounts);
    let mut paths: Vec<PathBuf> = recorded.filter_map(|mount| mount.place.host_path()).map(Path::to_owned).collect();
    paths.extend(sources(project));

    let mut real: BTreeMap<PathBuf, PathBuf> = paths.iter().map(|path| (path.clone(), real_path(path))).collect();
    real.retain(|path, real| path != real);
    real
}

/// Whether a path is missing, and the user may not write to the nearest directory above it.
fn is_uncreatable(path: &Path) -> bool {
    let nearest = path.ancestors().find(|outer| outer.exists());

    nearest.is_some_and(|outer| outer != path && rustix::fs::access(outer, rustix::fs::Access::WRITE_OK).is_err())
}

/// Resolves the symbolic links in the part of a path that exists.
fn real_path(path: &Path) -> PathBuf {
    let resolved =
        path.ancestors().find_map(|outer| Some((outer.canonicalize().ok()?, path.strip_prefix(outer).ok()?)));

    resolved.map_or_else(|| path.to_owned(), |(real, rest)| real.components().chain(rest.components()).collect())
}
