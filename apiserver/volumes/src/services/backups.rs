//! Lists, reads and deletes backups, and hands out their passwords.

use std::time::Duration;

use futures_util::stream;
use minipod_apiserver_auth::{Caller, permissions::Permission};
use minipod_apiserver_storage::keys;
use minipod_backup::Manifest;
use minipod_identity::User;
use minipod_proto::{
    Kind,
    data_kinds::OBJECTS_FILE,
    v1::{BackupList, BackupName, BackupObject, BackupPassword},
};
use tonic::{Request, Response, Status};

use super::BackupsApi;
use crate::{
    backup::{
        destination::{DestinationClient, in_cluster::ClusterDestination},
        logic,
        saved_objects::{SavedObject, for_restore},
    },
    decide::plan::CLUSTER_PREFIX,
    jobs::cluster::blocking,
};

/// Timeout for recording that a user has a backup password.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type ReadBackupStream = stream::Iter<std::vec::IntoIter<Result<BackupObject, Status>>>;

/// Validates the namespace, because it is used in file paths.
fn check_namespace(request: &BackupName) -> Result<(), Status> {
    if !request.namespace.is_empty() {
        keys::object_key(Kind::Namespace, "", &request.namespace)?;
    }
    Ok(())
}

impl BackupsApi {
    pub(super) async fn open(&self, request: &BackupName) -> Result<DestinationClient, Status> {
        check_namespace(request)?;
        Ok(DestinationClient::open(&self.0, &request.destination).await?)
    }

    async fn find(
        &self,
        destination: &DestinationClient,
        request: &BackupName,
        user: &User,
    ) -> Result<Manifest, Status> {
        let backups = self.0.visible_backups(destination, user, &request.namespace).await?;
        let found = backups.into_iter().rfind(|backup| backup.name == request.name);
        let BackupName { destination, name, .. } = request;
        found.ok_or_else(|| Status::not_found(format!("backup {name:?} not found in destination {destination}")))
    }

    pub(super) async fn list_backups(&self, request: Request<BackupName>) -> Result<Response<BackupList>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        check_namespace(&request)?;
        let destination = ClusterDestination::new(&self.0, &request.destination);

        let since_ms = self.0.visible_since_ms(&user, &request.namespace);
        let mut backups = logic::summaries(&destination, &request.namespace).await?;
        backups.retain(|backup| backup.time_ms >= since_ms);
        Ok(Response::new(BackupList { backups }))
    }

    pub(super) async fn read_backup(&self, request: Request<BackupName>) -> Result<Response<ReadBackupStream>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        if request.namespace.is_empty() {
            return Err(Status::invalid_argument("namespace: missing: the cluster's objects are in its datastore"));
        }

        let destination = self.open(&request).await?;
        let Manifest { name, objects_format, .. } = self.find(&destination, &request, &user).await?;
        let mut lines = Vec::new();
        if let Some(repository) = destination.repository(&request.namespace).await? {
            lines = blocking(move || repository.read_file(&name, OBJECTS_FILE, &mut lines).map(|()| lines)).await?;
        }

        let saved = serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<Vec<SavedObject>, _>>();
        let saved = saved.map_err(|error| Status::data_loss(format!("{OBJECTS_FILE} of the backup: {error}")))?;
        let may_read =
            |saved: &SavedObject| self.0.chain.access.check(&user, &[saved.permission(&request.namespace)]).is_ok();

        let objects = for_restore(objects_format, saved, may_read);
        Ok(Response::new(stream::iter(Vec::from_iter(objects.into_iter().map(Ok)))))
    }

    pub(super) async fn delete_backup(&self, request: Request<BackupName>) -> Result<Response<BackupList>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        let destination = self.open(&request).await?;
        if !request.namespace.is_empty() && request.name.starts_with(CLUSTER_PREFIX) {
            // A namespace's part outlives its cluster backup while it contains the last copies of a PVC.
            let of_cluster = Permission::new("delete", Kind::BackupPlan.group(), "backups");
            let is_allowed = self.0.chain.access.check(&user, &[of_cluster]).is_ok();
            if !is_allowed || destination.backups("").await?.iter().any(|whole| whole.name == request.name) {
                return Err(Status::failed_precondition(
                    "this is a part of the cluster's backup: delete it with --cluster",
                ));
            }
        }

        let found = self.find(&destination, &request, &user).await?;
        drop(destination);
        logic::delete(&ClusterDestination::new(&self.0, &request.destination), &request.namespace, &found).await?;
        Ok(Response::new(BackupList { backups: vec![logic::summary(found)] }))
    }

    pub(super) async fn password(&self, request: Request<BackupName>) -> Result<Response<BackupPassword>, Status> {
        let request = request.into_inner();
        keys::object_key(Kind::BackupDestination, "", &request.destination)?;
        let password =
            match DestinationClient::stored_password(&self.0, &request.destination, &request.namespace).await? {
                Some(password) => password,
                None => self.open(&request).await?.password(&request.namespace).await?,
            };

        // A datastore that accepts no writes, or an unreadable record, must not withhold the password.
        let note = DestinationClient::note_password_export(&self.0, &request.destination, &request.namespace);
        let _ = tokio::time::timeout(NOTE_TIMEOUT, note).await;

        Ok(Response::new(BackupPassword { password: password.0 }))
    }
}
