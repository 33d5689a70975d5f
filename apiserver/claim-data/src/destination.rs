//! Opens the repositories of a BackupDestination.
//!
//! A destination has one secret, the password of the cluster's repository. The password of each namespace is derived
//! from it, and does not lead back to it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use minipod_apiserver_write::registry::Verdict;
use minipod_backup::{CLUSTER_REPOSITORY, Repository, S3, Shared, namespace_password, namespace_repository};
use minipod_proto::{
    Kind, Resource,
    claim_work::{Password, Work},
    data_kinds::{
        BackupDestination, DestinationSpec, PASSWORD_KEY, S3_KEYS, S3Spec, SECRETS_NAMESPACE, password_secret,
    },
    v1::{Object, Secret, object},
};

use crate::{
    Cluster,
    agent::Agent,
    cluster::blocking,
    setback::{Attempt, Setback},
};

/// The key files of the repositories are cheap to open, so a password must be too long to guess.
const MIN_PASSWORD_CHARS: usize = 32;
/// The annotation of a destination with the last spec at which backups were made. An empty directory there is more
/// likely a disk that is not mounted than a new place.
const USED_PLACE: &str = "minipod.dev/used-place";
/// This name also stands for the only destination.
const DEFAULT_NAME: &str = "default";

/// An open destination. In all functions the empty namespace stands for the cluster's repository.
pub struct Destination {
    pub name: String,
    /// The spec as JSON.
    place: String,
    files: Shared,
    password: String,
    /// The work on the node that has the directory.
    _server: Option<Agent>,
}

impl Destination {
    pub fn find(cluster: &Cluster, name: &str) -> Attempt<BackupDestination> {
        let all = cluster.cache().all(Kind::BackupDestination);
        // A team may not list the destinations, so its minictl asks for the default.
        let found = all.iter().find(|entry| entry.key == name || (name == DEFAULT_NAME && all.len() == 1));
        found.and_then(|entry| BackupDestination::read(&entry.object)).ok_or_else(|| {
            let names: Vec<&str> = all.iter().map(|entry| entry.key.as_str()).collect();
            let advice = match names.is_empty() {
                true => "an administrator must define one with minictl backup destination".to_owned(),
                false => format!("want one of {}", names.join(", ")),
            };
            Setback::Fail(format!("backupdestination {name:?} not found: {advice}"))
        })
    }

    pub async fn open(cluster: &Cluster, name: &str) -> Attempt<Destination> {
        cluster.registry().catch_up().await?;
        let BackupDestination { metadata, spec, .. } = Destination::find(cluster, name)?;
        let name = metadata.name;
        let place = serde_json::json!(spec).to_string();
        let opened = async {
            let (files, server) = connect(cluster, &spec).await?;
            let is_used = has_backups(&files).await?;
            if !is_used && metadata.annotations.get(USED_PLACE) == Some(&place) {
                return Err(Setback::Fail(format!(
                    "the place had backups, and is empty now: is its disk mounted? To begin anew, run minictl annotate \
                     backupdestination {name} {USED_PLACE}-"
                )));
            }
            let password = password(cluster, &name, is_used).await?;
            Ok(Destination { name: name.clone(), place, files, password, _server: server })
        };
        opened.await.map_err(|setback| setback.about(&format!("backupdestination {name}")))
    }

    pub fn password(&self, namespace: &str) -> Password {
        derive(&self.password, namespace)
    }

    /// A password without a connection to the destination, which may be away when a user needs the password.
    pub async fn stored_password(cluster: &Cluster, name: &str, namespace: &str) -> Attempt<Option<Password>> {
        cluster.registry().catch_up().await?;
        Ok(stored(cluster, name).map(|password| derive(&password, namespace)))
    }

    /// The files of one repository.
    pub fn files(&self, namespace: &str) -> Shared {
        let dir = if namespace.is_empty() { CLUSTER_REPOSITORY.to_owned() } else { namespace_repository(namespace) };
        minipod_backup::below(Arc::clone(&self.files), &dir)
    }

    /// `None` if the repository does not exist yet.
    pub async fn repository(&self, namespace: &str) -> Attempt<Option<Arc<Repository>>> {
        let files = self.files(namespace);
        let password = self.password(namespace);
        Ok(blocking(move || Repository::open(files, &password.0)).await?.map(Arc::new))
    }

    /// The name under which jobs take turns at a repository.
    pub fn turn_name(&self, namespace: &str) -> String {
        format!("{}/{namespace}", self.name)
    }

    /// Opens or creates a repository. That of the cluster is created first, because it shows whether a later password
    /// is the right one.
    pub async fn create_repository(&self, cluster: &Cluster, namespace: &str) -> Attempt<Arc<Repository>> {
        let repository = match self.repository(namespace).await? {
            Some(repository) => repository,
            None => self.create_missing(cluster, namespace).await?,
        };
        let note = |stored: &Object| {
            let mut next = stored.clone();
            let before =
                next.meta_mut().and_then(|it| it.annotations.insert(USED_PLACE.to_owned(), self.place.clone()));
            Ok(if before.as_ref() == Some(&self.place) { Verdict::Keep } else { Verdict::put(next) })
        };
        cluster.registry().modify(Kind::BackupDestination, &self.name, note).await?;
        Ok(repository)
    }

    async fn create_missing(&self, cluster: &Cluster, namespace: &str) -> Attempt<Arc<Repository>> {
        let _turn = cluster.turn(vec![self.name.clone()]).await;
        let create = async |namespace: &str| {
            let files = self.files(namespace);
            let password = self.password(namespace);
            blocking(move || Repository::open_or_create(files, &password.0)).await.map(Arc::new)
        };
        create("").await?;
        create(namespace).await
    }
}

fn derive(password: &str, namespace: &str) -> Password {
    Password(if namespace.is_empty() { password.to_owned() } else { namespace_password(password, namespace) })
}

fn stored(cluster: &Cluster, destination: &str) -> Option<String> {
    let password = secret(cluster, &password_secret(destination))?.get(PASSWORD_KEY).map(text);
    password.filter(|it| it.len() >= MIN_PASSWORD_CHARS)
}

async fn connect(cluster: &Cluster, spec: &DestinationSpec) -> Attempt<(Shared, Option<Agent>)> {
    if let Some(directory) = &spec.directory {
        cluster.check_node(&directory.node)?;
        let work = Work::ServeDirectory { path: directory.path.clone() };
        let mut agent = Agent::start(&cluster.tunnels, &directory.node, &work).await?;
        agent.passed().await?;
        let (input, output) = agent.blocking_ends();
        return Ok((minipod_backup::remote(input, output), Some(agent)));
    }
    let S3Spec { endpoint, region, bucket, prefix, secret_name } = spec.s3.clone().unwrap_or_default();
    let values = secret(cluster, &secret_name).unwrap_or_default();
    let [access_key, secret_key, ca_pem] = S3_KEYS.map(|key| values.get(key).map(text).unwrap_or_default());
    if access_key.is_empty() || secret_key.is_empty() {
        let [id, key, _] = S3_KEYS;
        return Err(Setback::Fail(format!("want a Secret {SECRETS_NAMESPACE}/{secret_name} with {id} and {key}")));
    }
    let settings = S3 { endpoint, region, bucket, prefix, access_key, secret_key, ca_pem };
    Ok((minipod_backup::s3(&settings, tokio::runtime::Handle::current())?, None))
}

fn secret(cluster: &Cluster, name: &str) -> Option<BTreeMap<String, Bytes>> {
    match &cluster.cache().get(Kind::Secret, &format!("{SECRETS_NAMESPACE}/{name}"))?.object.kind {
        Some(object::Kind::Secret(secret)) => Some(secret.data.clone()),
        _ => None,
    }
}

/// A value that was read from a file often ends with a line break.
fn text(value: &Bytes) -> String {
    String::from_utf8_lossy(value).trim_start_matches('\u{feff}').trim().to_owned()
}

async fn has_backups(files: &Shared) -> Attempt<bool> {
    let files = Arc::clone(files);
    let keys = blocking(move || Ok(files.list(&format!("{CLUSTER_REPOSITORY}/keys")))).await?;
    Ok(!keys.map_err(|error| Setback::Retry(error.to_string()))?.is_empty())
}

/// Reads the destination's password. Makes one if the destination has neither a password nor backups.
async fn password(cluster: &Cluster, destination: &str, has_backups: bool) -> Attempt<String> {
    let name = password_secret(destination);
    if secret(cluster, &name).is_none() {
        if has_backups {
            let advice = "give it with minictl backup destination --password-file";
            return Err(Setback::Fail(format!(
                "the place has backups already, and their password is missing: {advice}"
            )));
        }
        let mut new = Secret::default();
        new.meta_mut().namespace = SECRETS_NAMESPACE.to_owned();
        new.meta_mut().name.clone_from(&name);
        new.data.insert(PASSWORD_KEY.to_owned(), minipod_backup::new_password().into());
        cluster.chain.create_if_missing(new.into()).await?;
        cluster.registry().catch_up().await?;
    }
    stored(cluster, destination).ok_or_else(|| {
        let wanted = format!("the key {PASSWORD_KEY} with at least {MIN_PASSWORD_CHARS} random characters");
        Setback::Fail(format!("Secret {SECRETS_NAMESPACE}/{name}: want {wanted}"))
    })
}
