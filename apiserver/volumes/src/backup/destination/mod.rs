//! Opens the repositories of a BackupDestination (a node directory or S3 bucket): one per namespace, and one for the
//! cluster.
//!
//! A destination has one secret, the password of the cluster's repository. The password of each namespace is derived
//! from it, and does not reveal it.
//!
//! A user who has lost the cluster may have saved only the passwords of some namespaces. Such a destination is
//! read-only: it restores those namespaces, and nothing can change its files.

pub(crate) mod in_cluster;
mod lock;
pub(crate) mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use minipod_apiserver_recovery::{PasswordExports, record_password_export};
use minipod_apiserver_storage::keys;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_backup::{
    CLUSTER_REPOSITORY, Manifest, RateLimiter, Repository, S3Config, SharedStorage, namespace_password,
    namespace_repository,
};
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    data_kinds::{
        BackupDestination, DestinationSpec, NAMESPACE_PASSWORDS_KEY, PASSWORD_KEY, S3_KEYS, S3_TOKEN_KEY, S3Spec,
        SECRETS_NAMESPACE, find_destination, password_secret,
    },
    error_reason::ErrorReason,
    quantity::Quantity,
    v1::{Object, Secret, object},
    volume_work::{Password, Work},
};

use crate::{
    Cluster,
    decide::location::{self, USED_LOCATION},
    job_error::{JobError, JobResult},
    jobs::{cluster::blocking, node_task::NodeTask},
};

/// The repositories use a cheap key derivation, so a password must be too long to guess.
const MIN_PASSWORD_CHARS: usize = 32;

/// The passwords that the cluster has for a destination.
enum Passwords {
    /// Opens all repositories.
    Cluster(String),
    /// Each opens the repository of one namespace.
    Namespaces(Vec<String>),
}

/// An open destination. In all functions the empty namespace means the cluster's repository.
pub struct DestinationClient {
    pub name: String,
    pub spec: DestinationSpec,
    files: SharedStorage,
    passwords: Passwords,
    /// The task that serves the directory from its node.
    _server: Option<NodeTask>,
}

impl DestinationClient {
    pub fn find(cluster: &Cluster, name: &str) -> JobResult<BackupDestination> {
        let all = cluster.cache().all(Kind::BackupDestination);
        let found = find_destination(&all, name, |entry| &entry.key);
        found.and_then(|entry| BackupDestination::read(&entry.object)).ok_or_else(|| {
            let names: Vec<&str> = all.iter().map(|entry| entry.key.as_str()).collect();
            let advice = match names.is_empty() {
                true => "an administrator must define one with minictl backup destination".to_owned(),
                false => format!("want one of {}", names.join(", ")),
            };
            JobError::fail(format!("backupdestination {name:?} not found: {advice}"))
        })
    }

    /// The names of the destinations that a namespace's backup plans may use.
    pub fn names_for(cluster: &Cluster, namespace: &str) -> Vec<String> {
        let all = cluster.cache().all(Kind::BackupDestination);
        let all = all.iter().filter_map(|entry| BackupDestination::read(&entry.object));
        all.filter(|found| found.spec.admits(namespace)).map(|found| found.metadata.name).collect()
    }

    /// Checks that a namespace's backup plans may write to a destination.
    pub fn check_use(cluster: &Cluster, name: &str, namespace: &str) -> JobResult<()> {
        let found = DestinationClient::find(cluster, name)?;
        if only_namespace_passwords(cluster, &found.metadata.name).is_some() {
            return Err(read_only_error(&found.metadata.name));
        }
        if found.spec.admits(namespace) {
            return Ok(());
        }
        let advice = "minictl backup destinations lists those that it may use";
        Err(JobError::fail(format!("backupdestination {name} is not for namespace {namespace}: {advice}")))
    }

    pub async fn open(cluster: &Cluster, name: &str) -> JobResult<DestinationClient> {
        cluster.registry().catch_up().await?;
        let found = DestinationClient::find(cluster, name)?;
        let had_backups = location::is_used(&found);
        let BackupDestination { metadata, spec, .. } = found;
        let name = metadata.name;
        let opened = async {
            let (files, server) = connect(cluster, &spec).await?;
            if let Some(saved) = only_namespace_passwords(cluster, &name) {
                let files = minipod_backup::read_only(files);
                let passwords = Passwords::Namespaces(saved);
                return Ok(DestinationClient {
                    name: name.clone(),
                    spec: spec.clone(),
                    files,
                    passwords,
                    _server: server,
                });
            }

            let is_used = has_keys(minipod_backup::subdirectory(Arc::clone(&files), CLUSTER_REPOSITORY)).await?;
            if !is_used && had_backups {
                return Err(JobError::fail(format!(
                    "the place had backups, and is empty now: is its disk mounted? To begin anew, run minictl annotate \
                     backupdestination {name} {USED_LOCATION}-"
                )));
            }
            let passwords = Passwords::Cluster(password(cluster, &name, is_used).await?);
            Ok(DestinationClient { name: name.clone(), spec: spec.clone(), files, passwords, _server: server })
        };
        opened.await.map_err(|error| unusable(&name, error))
    }

    /// The password of one repository.
    pub async fn password(&self, namespace: &str) -> JobResult<Password> {
        let saved = match &self.passwords {
            Passwords::Cluster(password) => return Ok(derive(password, namespace)),
            Passwords::Namespaces(_) if namespace.is_empty() => {
                return Err(password_error(format!(
                    "backupdestination {0} lacks the cluster's password, so it restores only single namespaces: \
                     minictl backup restore latest --from {0} -n NAMESPACE",
                    self.name
                )));
            }
            Passwords::Namespaces(saved) => saved.clone(),
        };

        let files = self.files(namespace);
        blocking(move || first_that_opens(&files, saved)).await?.ok_or_else(|| {
            password_error(format!(
                "backupdestination {0} lacks the password of namespace {namespace}: add it with minictl backup \
                 destination {0} --password-file FILE",
                self.name
            ))
        })
    }

    fn is_read_only(&self) -> bool {
        matches!(self.passwords, Passwords::Namespaces(_))
    }

    /// Returns a password without connecting to the destination, which may be unavailable when a user needs it.
    pub async fn stored_password(cluster: &Cluster, name: &str, namespace: &str) -> JobResult<Option<Password>> {
        cluster.registry().catch_up().await?;
        Ok(stored(cluster, name).map(|password| derive(&password, namespace)))
    }

    /// Records that a user has the password of a repository.
    pub async fn note_password_export(cluster: &Cluster, name: &str, namespace: &str) -> JobResult<()> {
        let name = DestinationClient::find(cluster, name)?.metadata.name;
        let now = cluster.registry().now();
        let note = |stored: &Object| {
            let mut next = stored.clone();
            if let Some(meta) = next.meta_mut() {
                record_password_export(cluster.cache(), meta, namespace, now)?;
            }
            Ok(UpdateDecision::put(next))
        };

        let key = format!("{SECRETS_NAMESPACE}/{}", password_secret(&name));
        cluster.registry().modify_without_admission(Kind::Secret, &key, note).await?;
        Ok(())
    }

    /// The files of one repository.
    pub fn files(&self, namespace: &str) -> SharedStorage {
        let dir = if namespace.is_empty() { CLUSTER_REPOSITORY.to_owned() } else { namespace_repository(namespace) };
        minipod_backup::subdirectory(Arc::clone(&self.files), &dir)
    }

    /// `None` if the repository does not exist yet.
    pub async fn repository(&self, namespace: &str) -> JobResult<Option<Arc<Repository>>> {
        let files = self.files(namespace);
        if self.is_read_only() && !namespace.is_empty() && !has_keys(Arc::clone(&files)).await? {
            return Ok(None);
        }

        let password = self.password(namespace).await?;
        Ok(blocking(move || Repository::open(files, &password.0)).await?.map(Arc::new))
    }

    /// The backups in a repository, the oldest first.
    pub async fn backups(&self, namespace: &str) -> JobResult<Vec<Manifest>> {
        match self.repository(namespace).await? {
            Some(repository) => blocking(move || repository.backups()).await,
            None => Ok(Vec::new()),
        }
    }

    /// The namespaces that have a repository, in order.
    pub async fn namespaces(&self) -> JobResult<Vec<String>> {
        let files = Arc::clone(&self.files);
        let listed = blocking(move || Ok(files.directories(namespace_repository("").trim_end_matches('/')))).await?;
        let listed = listed.map_err(|error| JobError::retry(format!("list the repositories: {error}")))?;
        let names = BTreeSet::from_iter(listed);

        let mut found = Vec::new();
        for name in names {
            // A repository that cannot be read is listed, so that its own job reports the failure.
            if keys::object_key(Kind::Namespace, "", &name).is_ok() && has_keys(self.files(&name)).await != Ok(false) {
                found.push(name);
            }
        }

        Ok(found)
    }

    pub fn limit_bytes(&self, namespace: &str) -> Option<u64> {
        bytes_of(&self.spec.namespace_limit).filter(|_| !namespace.is_empty())
    }

    /// Applies the destination's rate limit, which all jobs of this API server share.
    pub fn paced(&self, files: SharedStorage) -> SharedStorage {
        static RATE_LIMITERS: Mutex<BTreeMap<(String, u64), Arc<RateLimiter>>> = Mutex::new(BTreeMap::new());
        let Some(rate) = bytes_of(&self.spec.bytes_per_second) else { return files };
        let mut paces = lock(&RATE_LIMITERS);
        paces.retain(|_, pace| Arc::strong_count(pace) > 1);
        let pace = paces.entry((self.name.clone(), rate)).or_insert_with(|| RateLimiter::new(rate));
        minipod_backup::rate_limited(files, Arc::clone(pace))
    }

    /// Opens or creates the repository in `files`. The cluster repository is created first, because it is used to
    /// verify passwords later.
    pub async fn create_repository(&self, namespace: &str, files: SharedStorage) -> JobResult<Arc<Repository>> {
        if self.is_read_only() {
            return Err(read_only_error(&self.name));
        }

        let password = self.password(namespace).await?;
        let first_files = self.files("");
        let first_password = self.password("").await?;
        let repository = blocking(move || match Repository::open(Arc::clone(&files), &password.0)? {
            Some(repository) => Ok(repository),
            None => Repository::open_or_create(first_files, &first_password.0)
                .and_then(|first| first.repair_keys_and_config())
                .and_then(|_| Repository::open_or_create(files, &password.0)),
        });
        repository.await.map(Arc::new)
    }

    /// Records that this cluster writes backups to this location ([`location::to_json`]) of a destination.
    pub async fn mark_used(cluster: &Cluster, name: &str, location: &str) -> JobResult<()> {
        let note = |stored: &Object| {
            let mut next = stored.clone();
            let before =
                next.meta_mut().and_then(|meta| meta.annotations.insert(USED_LOCATION.into(), location.into()));
            Ok(if before.as_deref() == Some(location) { UpdateDecision::Keep } else { UpdateDecision::put(next) })
        };
        cluster.registry().modify_without_admission(Kind::BackupDestination, name, note).await?;
        Ok(())
    }
}

/// The size of a repository.
pub async fn used_bytes(files: SharedStorage) -> JobResult<u64> {
    let used = blocking(move || Ok(minipod_backup::used_bytes(&*files))).await?;
    used.map_err(|error| JobError::retry(format!("measure the repository: {error}")))
}

fn bytes_of(quantity: &str) -> Option<u64> {
    u64::try_from(quantity.parse::<Quantity>().ok()?.value_ceil()).ok().filter(|bytes| *bytes > 0)
}

fn derive(password: &str, namespace: &str) -> Password {
    Password(if namespace.is_empty() { password.to_owned() } else { namespace_password(password, namespace) })
}

fn stored(cluster: &Cluster, destination: &str) -> Option<String> {
    let password = secret(cluster, &password_secret(destination))?.get(PASSWORD_KEY).map(text);
    password.filter(|it| it.len() >= MIN_PASSWORD_CHARS)
}

/// The passwords of individual namespaces, if the destination lacks the cluster's password.
fn only_namespace_passwords(cluster: &Cluster, destination: &str) -> Option<Vec<String>> {
    let values = secret(cluster, &password_secret(destination))?;
    if values.contains_key(PASSWORD_KEY) {
        return None;
    }

    let lines = text(values.get(NAMESPACE_PASSWORDS_KEY)?);
    Some(lines.lines().map(str::to_owned).collect())
}

fn first_that_opens(files: &SharedStorage, passwords: Vec<String>) -> Result<Option<Password>, minipod_backup::Error> {
    for password in passwords {
        match Repository::open(Arc::clone(files), &password) {
            Ok(Some(_)) => return Ok(Some(Password(password))),
            Err(error) if !error.is_wrong_password() => return Err(error),
            Ok(None) | Err(_) => {}
        }
    }
    Ok(None)
}

fn password_error(message: String) -> JobError {
    JobError::fail(message).with_reason(ErrorReason::BackupPasswordInvalid)
}

fn unusable(destination: &str, mut error: JobError) -> JobError {
    if error.reason != Some(ErrorReason::BackupPasswordInvalid) {
        error.reason = Some(ErrorReason::BackupDestinationUnusable);
    }

    error.context(&format!("backupdestination {destination}"))
}

fn read_only_error(destination: &str) -> JobError {
    password_error(format!(
        "backupdestination {destination} is read-only, because it lacks the cluster's password. For new backups, give \
         it an empty directory or bucket: minictl backup destination {destination} --directory NODE:/PATH"
    ))
}

async fn connect(cluster: &Cluster, spec: &DestinationSpec) -> JobResult<(SharedStorage, Option<NodeTask>)> {
    if let Some(directory) = &spec.directory {
        let advice = "if its directory has a new place, name that with minictl backup destination";
        cluster
            .check_node(&directory.node)
            .map_err(|unavailable| JobError::wait(format!("{}: {advice}", unavailable.message())))?;
        let work = Work::ServeDirectory { path: directory.path.clone() };
        let mut agent = NodeTask::start(&cluster.tunnels, &directory.node, &work).await?;
        agent.passed().await?;
        let (input, output) = agent.blocking_reader_and_writer();
        return Ok((minipod_backup::remote(input, output), Some(agent)));
    }

    let S3Spec { endpoint, region, bucket, prefix, secret_name, host_style } = spec.s3.clone().unwrap_or_default();
    let values = secret(cluster, &secret_name).unwrap_or_default();
    let [access_key, secret_key, ca_pem] = S3_KEYS.map(|key| values.get(key).map(text).unwrap_or_default());
    if access_key.is_empty() || secret_key.is_empty() {
        let [id, key, _] = S3_KEYS;
        return Err(JobError::fail(format!("want a Secret {SECRETS_NAMESPACE}/{secret_name} with {id} and {key}")));
    }

    let session_token = values.get(S3_TOKEN_KEY).map(text).unwrap_or_default();
    let settings =
        S3Config { endpoint, region, bucket, prefix, access_key, secret_key, ca_pem, session_token, host_style };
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

/// Whether these files are a repository.
async fn has_keys(files: SharedStorage) -> JobResult<bool> {
    let keys = blocking(move || Ok(files.list("keys"))).await?;
    Ok(!keys.map_err(|error| JobError::retry(error.to_string()))?.is_empty())
}

/// Reads the destination's password. Creates one if the destination has neither a password nor backups.
async fn password(cluster: &Cluster, destination: &str, has_backups: bool) -> JobResult<String> {
    let name = password_secret(destination);
    if secret(cluster, &name).is_none() {
        if has_backups {
            let advice = "give it with minictl backup destination --password-file";
            return Err(password_error(format!(
                "the place has backups already, and their password is missing: {advice}"
            )));
        }

        let mut new = Secret::default();
        new.meta_mut().namespace = SECRETS_NAMESPACE.to_owned();
        new.meta_mut().name.clone_from(&name);
        PasswordExports::default().write(new.meta_mut());

        new.data.insert(PASSWORD_KEY.to_owned(), minipod_backup::new_password().into());
        cluster.chain.create_if_missing(new.into()).await?;
        cluster.registry().catch_up().await?;
    }

    stored(cluster, destination).ok_or_else(|| {
        let wanted = format!("the key {PASSWORD_KEY} with at least {MIN_PASSWORD_CHARS} random characters");
        password_error(format!("Secret {SECRETS_NAMESPACE}/{name}: want {wanted}"))
    })
}
