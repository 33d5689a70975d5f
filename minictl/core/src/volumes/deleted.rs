//! Finds the [deleted volumes](minipod_proto::deleted_volumes) that `minictl volume undo` and `discard` name, and
//! prepares their recovery.

use minipod_client::{ClientError, Query};
use minipod_proto::deleted_volumes::DeletedVolume;
use minipod_proto::v1::{Object, ObjectMeta, PersistentVolumeClaim, VolumeDirectory};
use minipod_proto::{Kind, Resource};

use crate::connection::Connection;
use crate::console::{print_escaped, print_warning};
use crate::error::CliError;
use crate::targets;
use crate::volumes::view::orphans::{deleted_name, describe_deleted};
use crate::volumes::{operations, recreation};

/// An argument `CLAIM` or `CLAIM@ID`.
pub struct VolumeName<'a> {
    pub claim: &'a str,
    /// The beginning of a deleted volume's id.
    pub id: Option<&'a str>,
}

impl<'a> VolumeName<'a> {
    pub fn parse(word: &'a str) -> Result<Self, CliError> {
        let (claim, id) = word.split_once('@').map_or((word, None), |(claim, id)| (claim, Some(id)));
        if id == Some("") {
            return Err(CliError::usage(format!("{word:?} has no id"), "copy it from `minictl volume orphans`"));
        }

        Ok(Self { claim: targets::name_of(Kind::PersistentVolumeClaim, claim)?, id })
    }

    /// Like [`Self::choose`]. Without an id, a PVC's last data is preferred to what its restores have overwritten.
    pub fn choose_last<'v>(&self, volumes: &'v [VolumeDirectory]) -> Result<&'v VolumeDirectory, CliError> {
        let is_overwritten = |volume: &VolumeDirectory| {
            volumes.iter().any(|other| other.uid == volume.uid && other.epoch > volume.epoch)
        };

        self.choose(volumes.iter().filter(|volume| self.id.is_some() || !is_overwritten(volume)))
    }

    /// The one deleted volume with this name.
    pub fn choose<'v>(
        &self,
        volumes: impl IntoIterator<Item = &'v VolumeDirectory>,
    ) -> Result<&'v VolumeDirectory, CliError> {
        let namesakes = volumes.into_iter().filter(|volume| deleted_name(volume) == self.claim);
        let matching = Vec::from_iter(namesakes.filter(|volume| volume.id().starts_with(self.id.unwrap_or(""))));
        let name = self.claim;

        match (&matching[..], self.id) {
            ([only], _) => Ok(only),
            ([], None) => Err(CliError::failed(
                format!("persistentvolumeclaim {name:?} not found, and no node has kept its data"),
                "`minictl volume orphans` lists the deleted volumes. An empty one is not kept: leave it out",
            )),
            ([], Some(id)) => Err(CliError::failed(
                format!("there is no deleted volume {name}@{id}"),
                "`minictl volume orphans` lists the deleted volumes",
            )),
            _ => Err(CliError::usage(
                format!("{} deleted volumes have the name {name}", matching.len()),
                choices(&matching),
            )),
        }
    }
}

/// Advice that lists the volumes as arguments.
pub fn choices(volumes: &[&VolumeDirectory]) -> String {
    let now = minipod_clock::now().into();
    let described = Vec::from_iter(volumes.iter().map(|volume| describe_deleted(volume, now)));
    format!("name a deleted volume: {}", described.join(", or "))
}

/// The deleted volumes of the current namespace that the user may see.
pub async fn list(connection: &Connection) -> Result<Vec<VolumeDirectory>, CliError> {
    let mut found = connection.client.list_volume_directories("", &connection.namespace).await?;
    for (node, reason) in &found.unchecked_nodes {
        print_warning!("node {node} was not searched for deleted volumes: {reason}");
    }

    found.directories.retain(|copy| copy.deleted_volume().is_some());
    Ok(found.directories)
}

/// The PersistentVolumeClaim (PVC) with this name in the current namespace, if there is one.
pub async fn find_claim(connection: &Connection, name: &str) -> Result<Option<PersistentVolumeClaim>, CliError> {
    let meta = operations::named(&connection.namespace, name);
    let found = operations::find(connection, Kind::PersistentVolumeClaim, &meta).await?;

    Ok(found.as_ref().and_then(Object::as_claim).cloned())
}

/// Creates the volume's PVC as it was. Its pods wait until it has the data.
pub async fn recreate_claim(connection: &Connection, volume: &VolumeDirectory) -> Result<(), CliError> {
    let name = deleted_name(volume);
    let saved = volume.deleted_volume().and_then(|record| record.claim()).ok_or_else(|| {
        CliError::failed(
            format!("node {} has the data of PVC {name}, but not its manifest", volume.node),
            format!("create the PVC, and then run: minictl volume undo {name}@{}", volume.id()),
        )
    })?;

    let mut claim = recreation::claim(&saved, &name, true)?;
    // Whoever would remove these may be gone.
    claim.meta_mut().finalizers.clear();

    connection.client.create_object(claim.into(), false).await?;
    print_escaped(&format!("persistentvolumeclaim/{name} created\n"))
}

/// Warns of the Secrets that the volume's last pod used, if they are gone or were created anew.
pub async fn warn_of_lost_secrets(connection: &Connection, volume: &VolumeDirectory) -> Result<(), CliError> {
    let Some(record) = volume.deleted_volume().filter(|record| !record.secrets.is_empty()) else { return Ok(()) };
    let name = deleted_name(volume);

    let listed = match connection.client.list_objects(Kind::Secret, &Query::namespace(&connection.namespace)).await {
        Err(ClientError::Denied { .. }) => {
            print_warning!(
                "PVC {name} was used with the Secrets {}, which you may not list",
                record.secrets.join(", ")
            );
            return Ok(());
        }
        listed => listed?.items,
    };

    let present = Vec::from_iter(listed.iter().map(Object::meta));
    for loss in lost_secrets(&record, &present) {
        print_warning!("PVC {name} was used with {loss}. The data may need the passwords or keys that it had");
    }
    Ok(())
}

fn lost_secrets(record: &DeletedVolume, present: &[&ObjectMeta]) -> Vec<String> {
    let mut losses = Vec::new();
    for name in &record.secrets {
        match present.iter().find(|secret| secret.name == *name) {
            None => losses.push(format!("the Secret {name}, which is gone")),
            Some(secret) if secret.creation_timestamp.is_some_and(|time| time.seconds >= record.deleted_at_seconds) => {
                losses.push(format!("an earlier Secret {name}"));
            }
            Some(_) => {}
        }
    }
    losses
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;

    use super::*;

    fn volume(name: &str, uid: &str) -> VolumeDirectory {
        let deleted = DeletedVolume::unknown().to_json().into();
        VolumeDirectory { name: name.into(), uid: uid.into(), deleted, ..VolumeDirectory::default() }
    }

    #[test]
    fn a_name_must_identify_one_deleted_volume() {
        let volumes = [volume("db", "aa1"), volume("db", "ab2"), volume("db-2", "ac3")];
        let choose =
            |word| VolumeName::parse(word).and_then(|name| name.choose(&volumes)).map(|found| &*found.uid).ok();

        assert_eq!(["db-2", "pvc/db-2", "db@ab", "db@aa1"].map(choose), ["ac3", "ac3", "ab2", "aa1"].map(Some));
        assert_eq!(["db", "db@a", "db@ac3", "db-2@", "d"].map(choose), [None; 5]);
    }

    #[test]
    fn an_undo_prefers_the_last_data_of_a_claim_but_no_claim_to_another() {
        let mut volumes = vec![volume("db", "aa1"), VolumeDirectory { epoch: 1, ..volume("db", "aa1") }];
        let epoch_of = |word, volumes: &[VolumeDirectory]| {
            VolumeName::parse(word).and_then(|name| name.choose_last(volumes)).map(|found| found.epoch).ok()
        };
        assert_eq!(["db", "db@aa1"].map(|word| epoch_of(word, &volumes)), [Some(1), Some(0)]);

        volumes.push(volume("db", "ab2"));
        assert_eq!(epoch_of("db", &volumes), None);
    }

    #[test]
    fn a_secret_counts_as_lost_if_it_is_missing_or_newer_than_the_deletion() {
        let secrets = ["gone", "new", "same"].map(str::to_owned).to_vec();
        let record = DeletedVolume { secrets, deleted_at_seconds: 100, ..DeletedVolume::default() };
        let [new, same] = [("new", 101), ("same", 50)].map(|(name, seconds)| ObjectMeta {
            creation_timestamp: Some(Time::from_unix(seconds, 0)),
            ..operations::named("shop", name)
        });

        assert_eq!(lost_secrets(&record, &[&new, &same]), ["the Secret gone, which is gone", "an earlier Secret new"]);
    }
}
