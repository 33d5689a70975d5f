//! The commands of `minictl compose data` that move a project's mounted paths. Each copies first and changes the record
//! last, so the project keeps its old places if it is interrupted. None deletes data.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minictl_core::volumes::transfer::{self, ExistingEntry, Location};
use minipod_client::Query;
use minipod_compose::PROJECT_LABEL;
use minipod_compose::data_decision::switch::{DataCopy, DataSwitch, SwitchPlanner};
use minipod_compose::data_decision::{BestMode, current_record, decide};
use minipod_compose::data_layout::{
    DataLayout, DataRecord, MountPlace, PROJECT_PATHS_CLAIM, ProjectTree, SINGLE_FILES, normalized,
};
use minipod_compose_file::ComposeProject;
use minipod_proto::Kind;
use minipod_proto::v1::Object;

use super::situation::Survey;
use super::tree_claim;
use crate::project::{ThisMachine, invalid_project_error};
use crate::stored;

/// How long to wait until a PVC that stands for host paths is gone. No pod uses it by then.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Carries out one switch.
pub struct Switcher<'a> {
    /// Its namespace is the project's.
    connection: &'a Connection,
    project: &'a ComposeProject,
    survey: Survey,
    record: DataRecord,
    layout: DataLayout,
}

impl<'a> Switcher<'a> {
    pub fn new(connection: &'a Connection, project: &'a ComposeProject, survey: Survey) -> Result<Self, CliError> {
        let situation = &survey.situation;
        let layout = decide(project, &ThisMachine, situation).or_else(|problems| match situation.record {
            // A switch may be the very cure for what `up` refuses.
            Some(_) => Ok(DataLayout::default()),
            None => Err(invalid_project_error(problems)),
        })?;

        // A project may have its places, but no record yet: see `minipod_compose::migrate`.
        let has_claims = layout.record.tree == Some(ProjectTree::Claims) && !situation.cluster.claims.is_empty();
        let record = match &situation.record {
            None if has_claims => layout.record.clone(),
            stored => current_record(stored.clone(), &situation.cluster),
        };
        if record.tree.is_none() && record.mounts.is_empty() {
            let message = format!("the project {} has no mounted data in the cluster", connection.namespace);
            return Err(CliError::failed(message, "start it: minictl compose up"));
        }

        Ok(Switcher { connection, project, survey, record, layout })
    }

    fn planner(&self) -> SwitchPlanner<'_> {
        let situation = &self.survey.situation;

        SwitchPlanner {
            project: self.project,
            files: &ThisMachine,
            situation,
            record: &self.record,
            layout: &self.layout,
        }
    }

    pub async fn upload(self) -> Result<(), CliError> {
        let Some((node, directory)) = self.record.local_directory() else {
            let hint = "to send a path again, use `minictl compose data refresh PATH`";
            return Err(CliError::failed("the project mounts no directory of a node", hint));
        };
        let mut switch = self.planner().to_uploaded();

        // A project that has only real files can leave a lost node, because any checkout has their copies.
        if !switch.copies.is_empty() {
            self.check_node_has_answered()?;
            let refusal = &self.survey.mount_refusal;
            if !refusal.is_empty() {
                let message = format!("cannot read {} on node {node}: {refusal}", directory.display());
                return Err(CliError::failed(
                    message,
                    "allow host paths in the namespace until the upload has finished",
                ));
            }
            if !self.survey.situation.is_at(node, directory) {
                let message = format!("the project's data is in {} on node {node}", directory.display());
                return Err(CliError::failed(message, "run the command there"));
            }
        }
        self.check_is_down().await?;

        let claims: BTreeSet<&str> = switch.copies.iter().filter_map(|copy| copy.to.claim()).collect();
        for claim in claims {
            self.connection.client.create(tree_claim::on_node(&self.connection.namespace, claim, node)).await?;
        }
        for copy in &switch.copies {
            let local = copy.from.host_path().unwrap_or(&copy.source);
            if local.try_exists().map_err(CliError::file("read", local))? {
                self.send(local, copy).await?;
            } else {
                switch.record.mounts.retain(|mount| mount.path.below(&copy.path).is_none());
            }
        }

        self.finish(&switch).await?;
        print_note!("the files on this machine stay as they are, and the services no longer use them");
        Ok(())
    }

    pub async fn use_local(self) -> Result<(), CliError> {
        let node = self.this_node()?;
        let switch = self.planner().to_local_without_copies(&node);
        if let Some(copy) = switch.copies.iter().find(|copy| copy.from.claim().is_none()) {
            return Err(CliError::failed(
                format!("{} is not in a PVC, but in another directory of a node", copy.path.shown()),
                "run `minictl compose data upload` there first, or copy it here and run `minictl compose data relocate`",
            ));
        }
        if switch.copies.iter().any(|copy| copy.from.claim() == Some(PROJECT_PATHS_CLAIM)) {
            return Err(CliError::failed(
                format!("the restored PVC {PROJECT_PATHS_CLAIM} has the name that a mounted directory needs"),
                format!(
                    "copy its data here with `minictl volume export {PROJECT_PATHS_CLAIM}`, delete the PVC, and run \
                     `minictl compose data relocate`"
                ),
            ));
        }
        self.check_is_down().await?;

        for copy in &switch.copies {
            self.fetch(copy, &node).await?;
        }

        self.finish(&switch).await?;
        self.report_old_claims(&switch);
        Ok(())
    }

    pub async fn relocate(self) -> Result<(), CliError> {
        let switch = self.planner().to_local(&self.this_node()?);

        for copy in &switch.copies {
            let shown = copy.path.shown();
            if let Some(claim) = copy.from.claim().filter(|claim| self.has_claim(claim)) {
                return Err(CliError::failed(
                    format!("the current data of {shown} is in the PVC {claim}, and this directory's may be stale"),
                    "nothing was changed. To bring the data here: minictl compose data use-local",
                ));
            }
            if self.layout.mounts.iter().any(|mount| mount.source == copy.source) && !copy.source.exists() {
                let hint = "nothing was changed. Move or copy the data here first, with its owners";
                return Err(CliError::failed(format!("{shown} does not exist in this directory"), hint));
            }
        }

        self.check_is_down().await?;
        self.finish(&switch).await
    }

    pub async fn refresh(mut self, path: &Path) -> Result<(), CliError> {
        let source = normalized(path);
        let version = since_epoch().as_millis().to_string();
        let Some(switch) = self.planner().refresh(&source, &version) else {
            let message = format!("{} is not an uploaded path, or it is a part of another one", source.display());
            return Err(CliError::failed(message, "see: minictl compose data"));
        };
        std::fs::metadata(&source).map_err(CliError::file("read", &source))?;

        for copy in &switch.copies {
            self.send(&copy.source, copy).await?;
        }

        self.survey.store.save(self.connection, &switch.record).await?;
        print_progress!("to give the new copy to the services: minictl compose up");
        Ok(())
    }

    fn has_claim(&self, claim: &str) -> bool {
        self.survey.situation.cluster.claims.contains_key(claim)
    }

    fn check_node_has_answered(&self) -> Result<(), CliError> {
        let Some(why) = &self.survey.unchecked_node else { return Ok(()) };

        Err(CliError::failed(
            format!("cannot tell whether this directory is on a node: {why}"),
            "nothing was changed. Try again when the node is ready",
        ))
    }

    /// The node that has the project directory, if the user may mount it.
    fn this_node(&self) -> Result<String, CliError> {
        let situation = &self.survey.situation;
        self.check_node_has_answered()?;

        match &situation.cluster.this_node {
            Some(node) if situation.best_mode == BestMode::Local => Ok(node.clone()),
            _ if !self.survey.mount_refusal.is_empty() => Err(CliError::failed(
                self.survey.mount_refusal.clone(),
                "nothing was changed. `minictl volume export` copies a PVC without this permission",
            )),
            _ => Err(CliError::failed(
                "pods cannot mount this directory",
                "nothing was changed. Run the command on the machine of a ready node",
            )),
        }
    }

    /// A stopped workload would start again on the old data, so it has to be gone too.
    async fn check_is_down(&self) -> Result<(), CliError> {
        let query = Query::namespace(&self.connection.namespace).with_labels(PROJECT_LABEL);
        let pods = self.connection.client.list_objects(Kind::Pod, &query).await?.items;

        let workloads = self.survey.situation.cluster.workloads.keys();
        match workloads.chain(pods.iter().map(|pod| &pod.meta().name)).next() {
            None => Ok(()),
            Some(name) => Err(CliError::failed(
                format!("the project still has {name}, which may use the data"),
                "nothing was changed. Remove its services first, which keeps all data: minictl compose down",
            )),
        }
    }

    /// Uploads a path of this machine.
    async fn send(&self, local: &Path, copy: &DataCopy) -> Result<(), CliError> {
        let MountPlace::Uploaded { claim, sub_path } = &copy.to else { return Ok(()) };

        let entry = sub_path.to_string_lossy();
        if !transfer::upload_entry(self.connection, claim, None, local, &entry, ExistingEntry::Keep).await? {
            let message = format!("{} was not uploaded: the PVC {claim} has {entry} already", copy.path.shown());
            return Err(CliError::failed(
                message,
                "the project keeps its data. Is the path a link inside another mount?",
            ));
        }

        print_progress!("{} uploaded into the PVC {claim}", text::line(&copy.path.shown()));
        Ok(())
    }

    /// Copies a path out of its PVC. If the PVC has been deleted, the local files are all that is left.
    async fn fetch(&self, copy: &DataCopy, node: &str) -> Result<(), CliError> {
        let (MountPlace::Uploaded { claim, sub_path } | MountPlace::Claim { claim, sub_path }) = &copy.from else {
            return Ok(());
        };
        let Some(path) = copy.to.host_path() else { return Ok(()) };
        if !self.has_claim(claim) {
            return Ok(());
        }

        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).map_err(CliError::file("create", parent))?;
        }
        if matches!(copy.from, MountPlace::Uploaded { .. }) && sub_path.starts_with(SINGLE_FILES) {
            self.fetch_file(claim, sub_path, path).await?;
        } else {
            let target = Location::Node { node: node.to_owned(), path: path.to_string_lossy().into_owned() };
            transfer::export_directory(self.connection, claim, &sub_path.to_string_lossy(), &target, true).await?;
        }

        print_progress!("{} copied from the PVC {claim}", text::line(&copy.path.shown()));
        Ok(())
    }

    /// Exports the file's own directory next to `path`, and takes the file out of it. An existing file is renamed.
    async fn fetch_file(&self, claim: &str, entry: &Path, path: &Path) -> Result<(), CliError> {
        let seconds = since_epoch().as_secs();
        let staging = path.with_added_extension(format!("incoming-{seconds}"));
        let directory = entry.parent().unwrap_or(entry).to_string_lossy();
        transfer::export_directory(self.connection, claim, &directory, &Location::Local(staging.clone()), false)
            .await?;

        if path.symlink_metadata().is_ok() {
            let aside = path.with_added_extension(format!("replaced-{}", since_epoch().as_millis()));
            std::fs::rename(path, &aside).map_err(CliError::file("rename", path))?;
            print_note!("the former {} is now {}", path.display(), aside.display());
        }

        let received = staging.join(entry.file_name().unwrap_or_default());
        std::fs::rename(&received, path).map_err(CliError::file("rename", &received))?;
        minictl_core::files::sync_name(path)?;
        std::fs::remove_dir(&staging).map_err(CliError::file("remove", &staging))
    }

    /// Removes the PVCs that tie the project to its old paths, and stores the new record.
    async fn finish(&self, switch: &DataSwitch) -> Result<(), CliError> {
        let planner = self.planner();
        let names = planner.obsolete_claims(switch);
        let obsolete: Vec<&Object> =
            self.survey.claims.iter().filter(|claim| names.contains(&claim.meta().name.as_str())).collect();

        // If the command ends between these steps, the next `up` follows the old record.
        let mut store = self.survey.store.clone();
        store.save(self.connection, &self.record).await?;
        stored::remove(self.connection, &obsolete, REMOVAL_TIMEOUT).await?;
        store.save(self.connection, &switch.record).await?;

        print_progress!("to start the services on the data's new place: minictl compose up");
        Ok(())
    }

    fn report_old_claims(&self, switch: &DataSwitch) {
        let old: BTreeSet<&str> = switch.copies.iter().filter_map(|copy| copy.from.claim()).collect();

        for claim in self.survey.claims.iter().filter(|claim| old.contains(claim.meta().name.as_str())) {
            stored::report_kept(claim, "it has the data from before this switch");
        }
    }
}

fn since_epoch() -> Duration {
    minipod_clock::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
