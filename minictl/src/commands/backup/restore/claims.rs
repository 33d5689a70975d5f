//! Creates the claims of a restore, and lets VolumeRestores fill them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minipod_proto::data_kinds::{RestoreSpec, RestoredClaim, VolumeRestore, new_object};
use minipod_proto::v1::{BackupName, BackupSummary, Node, Object, ObjectMeta, PersistentVolumeClaim, Time};
use minipod_proto::{Kind, Resource};

use super::choice::{self, ClaimFacts, ClaimStep};
use super::cleaning;
use super::objects::Tally;
use crate::connection::Connection;
use crate::console::{print_progress, print_stderr};
use crate::error::CliError;
use crate::operations::{self, TimeLimit};
use crate::view::text;
use crate::waiting;

/// How long the API server may take to mark the claims of a deleted node as Lost.
const LOST_TIMEOUT: Duration = Duration::from_secs(30);

/// The restore of the claims of one namespace.
pub struct Claims<'a> {
    pub connection: &'a Connection,
    pub backup: BackupName,
    pub summary: &'a BackupSummary,
    /// The objects of the backup.
    pub saved: &'a [Object],
    pub node: &'a str,
    pub overwrites: bool,
}

/// The state of the claims after [`Claims::prepare`].
#[derive(Default)]
pub struct Prepared {
    /// The claims that need data, by their group in the backup.
    groups: BTreeMap<u32, Vec<RestoredClaim>>,
    /// The claims that had data, and get none.
    pub missing: BTreeSet<String>,
    /// The claims that exist, and stay as they are.
    pub kept: BTreeSet<String>,
}

/// A VolumeRestore that runs.
pub struct Started {
    meta: ObjectMeta,
    claims: String,
    time: Time,
}

impl Claims<'_> {
    /// All claims of which the backup has the object or the data.
    pub fn all(&self) -> Vec<RestoredClaim> {
        let objects = self.saved.iter().filter_map(Object::as_claim).map(Resource::name);
        let names: BTreeSet<&str> = self.summary.claims.iter().map(|it| it.name.as_str()).chain(objects).collect();
        names.into_iter().map(|name| RestoredClaim { name: name.to_owned(), from: String::new() }).collect()
    }

    /// Creates the claims that are missing, and finds those that need data.
    pub async fn prepare(&self, wanted: Vec<RestoredClaim>, tally: &mut Tally) -> Prepared {
        let mut prepared = Prepared::default();
        for claim in wanted {
            let copy = self.summary.claims.iter().find(|copy| copy.name == claim.source());
            match (tally.count(self.prepare_one(&claim, copy.is_some()).await), copy) {
                (Some(ClaimStep::CreateAndFill | ClaimStep::Fill), Some(copy)) => {
                    prepared.groups.entry(copy.group).or_default().push(claim);
                }
                (Some(ClaimStep::Keep), _) => drop(prepared.kept.insert(claim.name)),
                (None | Some(ClaimStep::LacksData), _) => drop(prepared.missing.insert(claim.name)),
                _ => {}
            }
        }
        prepared
    }

    async fn prepare_one(&self, claim: &RestoredClaim, has_data: bool) -> Result<ClaimStep, CliError> {
        let existing = self.existing(&claim.name).await?;
        let saved = self.saved.iter().filter_map(Object::as_claim).find(|saved| saved.name() == claim.source());
        let facts = ClaimFacts { saved, has_data, existing: existing.as_ref(), overwrites: self.overwrites };
        let step = choice::claim_step(facts);
        let key = text::line(&format!("{}/{}", self.backup.namespace, claim.name)).into_owned();
        match (step, saved) {
            (ClaimStep::CreateAndFill | ClaimStep::CreateEmpty, Some(saved)) => {
                self.create(cleaning::claim(saved, &claim.name, has_data), has_data).await?;
                print_progress!("claim {key} created");
            }
            (ClaimStep::Keep, _) if has_data => {
                print_progress!("claim {key} exists, and is kept; --overwrite replaces its data")
            }
            (ClaimStep::Keep, _) => print_progress!("claim {key} exists, and is kept"),
            (ClaimStep::Ephemeral, _) => print_stderr!("note: claim {key} is left out, because it ends with its pod"),
            (ClaimStep::LacksData, _) => {
                let message = format!("claim {key} is not restored, because its data is not in the backup");
                let all = self
                    .connection
                    .client
                    .list_backups(&BackupName { name: String::new(), ..self.backup.clone() })
                    .await?;
                if let Some(other) = choice::latest(&all, &[claim.source().to_owned()]) {
                    let BackupName { destination, namespace, .. } = &self.backup;
                    let options = format!("--claim {} --from {destination} -n {namespace}", claim.source());
                    let hint = format!("another backup has it: minictl backup restore {} {options}", other.name);
                    return Err(CliError::failed(message, hint));
                } else if existing.is_some() {
                    return Err(CliError::failed(
                        message,
                        format!("no backup has it; ask minictl why pvc/{}", claim.name),
                    ));
                }
                print_stderr!("warning: {message}");
            }
            (ClaimStep::LacksObject, _) => {
                let hint = "create it with the annotation minipod.dev/await-restore, and restore again";
                return Err(CliError::failed(format!("claim {key} does not exist, and its object is not known"), hint));
            }
            _ => {}
        }
        Ok(step)
    }

    /// The claim in the cluster. A claim whose node was just deleted is Lost only a moment later.
    async fn existing(&self, name: &str) -> Result<Option<PersistentVolumeClaim>, CliError> {
        let kind = Kind::PersistentVolumeClaim;
        let meta = operations::named(&self.backup.namespace, name);
        let read = |object: Option<&Object>| object.and_then(Object::as_claim).cloned();
        let claim = read(operations::find(self.connection, kind, &meta).await?.as_ref());
        let Some(node) = claim.as_ref().filter(|claim| !claim.is_lost()).and_then(PersistentVolumeClaim::node) else {
            return Ok(claim);
        };
        if !self.connection.client.get::<Node>("", node).await.is_err_and(|error| error.is_not_found()) {
            return Ok(claim);
        }
        let deadline = waiting::deadline(LOST_TIMEOUT);
        let lost = waiting::within(self.connection, kind, (&meta.namespace, name), deadline, |object| {
            read(object).filter(PersistentVolumeClaim::is_lost)
        });
        Ok(lost.await?.or(claim))
    }

    async fn create(&self, claim: PersistentVolumeClaim, has_data: bool) -> Result<(), CliError> {
        let created = self.connection.client.create(claim).await?;
        if created.is_directory() || !has_data {
            return Ok(());
        }
        // No restore could fill this claim, and a driver might give it an empty volume.
        operations::delete(self.connection, Kind::PersistentVolumeClaim, created.meta()).await?;
        Err(CliError::failed(
            format!(
                "claim {} is not restored, because its class {:?} makes no directories",
                created.key(),
                created.class()
            ),
            "create that StorageClass with the provisioner minipod.dev/local-path, and restore again",
        ))
    }

    /// Starts one VolumeRestore for each group, or finds the one that an earlier run has started.
    pub async fn start(&self, prepared: Prepared, tally: &mut Tally) -> Vec<Started> {
        let mut started = Vec::new();
        for (group, claims) in prepared.groups {
            let times_ms = self.summary.claims.iter().filter(|copy| copy.group == group).map(|copy| copy.time_ms);
            let time = Time::from_unix_ms(times_ms.min().unwrap_or(self.summary.time_ms));
            started.extend(tally.count(self.start_one(claims, time).await));
        }
        started
    }

    async fn start_one(&self, claims: Vec<RestoredClaim>, time: Time) -> Result<Started, CliError> {
        let BackupName { destination, namespace, name: backup } = self.backup.clone();
        let meta = operations::named(&namespace, claims.first().map_or("", |claim| &claim.name));
        let keys: Vec<String> = claims.iter().map(|claim| format!("{namespace}/{}", claim.name)).collect();
        let spec = RestoreSpec { destination, backup, claims, node: self.node.to_owned(), overwrite: self.overwrites };
        let object = new_object(Kind::VolumeRestore, &meta, &spec);
        let running = operations::start(self.connection, Kind::VolumeRestore, &object).await?;
        if VolumeRestore::read(&running).is_none_or(|running| running.spec != spec) {
            return Err(CliError::failed(
                format!("volumerestore/{} is not finished, and has another backup or other options", meta.name),
                format!("wait for its end, or stop it: minictl delete volumerestore {} -n {namespace}", meta.name),
            ));
        }
        Ok(Started { meta: running.meta().clone(), claims: keys.join(", "), time })
    }
}

/// Waits for all restores. Returns whether all have succeeded.
pub async fn finish(connection: &Connection, all: &[Started], limit: TimeLimit, tally: &mut Tally) -> bool {
    let mut have_succeeded = true;
    for Started { meta, claims, time } in all {
        match tally.count(operations::follow(connection, Kind::VolumeRestore, meta, limit).await) {
            Some(ended) => {
                let node = operations::progress(&ended).to_node;
                let line = format!("claim {claims} restored on node {node}, with every write before {time}");
                print_progress!("{}", text::line(&line));
            }
            None => have_succeeded = false,
        }
    }
    have_succeeded
}
