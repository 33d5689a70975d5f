//! For `minictl backup recover` and `backup fetch`: detects that a password decrypts only namespace backups and no
//! cluster backup. They can be restored only into a new cluster.

use minictl_core::error::CliError;
use minipod_backup::{
    CLUSTER_REPOSITORY, Repository, SharedStorage, namespace_password, namespace_repository, subdirectory,
};
use minipod_proto::Kind;
use minipod_proto::data_kinds::{OBJECTS_FILE, PlanSpec};
use serde::Deserialize;

use crate::repository::DEFAULT;

/// The backups that a password decrypts, if none of them is a cluster backup.
#[derive(Debug, PartialEq, Eq)]
pub struct NamespaceBackups {
    /// The namespaces that have backups, sorted.
    pub namespaces: Vec<String>,
    /// False for the password of one namespace, which cannot write backups.
    pub has_cluster_password: bool,
    /// The name by which their schedules know the destination.
    pub destination: String,
}

/// A line of a backup's objects, if it is a BackupPlan.
#[derive(Deserialize)]
struct SavedPlan {
    resource: String,
    object: PlanObject,
}

#[derive(Deserialize)]
struct PlanObject {
    metadata: PlanName,
    spec: PlanSpec,
}

#[derive(Deserialize)]
struct PlanName {
    name: String,
}

impl NamespaceBackups {
    /// `None` if the password decrypts a cluster backup or no backup at all, or if the storage cannot be read.
    /// Blocking.
    pub fn find(storage: &SharedStorage, password: &str) -> Option<NamespaceBackups> {
        match has_backups(storage, CLUSTER_REPOSITORY, password) {
            Ok(true) => return None,
            Err(error) if !error.is_wrong_password() => return None,
            Ok(false) | Err(_) => {}
        }

        let mut stored = storage.directories(namespace_repository("").trim_end_matches('/')).ok()?;
        stored.retain(|name| Kind::Namespace.check_name(name).is_ok());
        stored.sort();

        let mut namespaces = Vec::new();
        let mut destination = None;
        for namespace in stored {
            let dir = namespace_repository(&namespace);
            let derived = namespace_password(password, &namespace);
            if has_backups(storage, &dir, &derived).unwrap_or(false) {
                destination = destination.or_else(|| destination_name(storage, &dir, &derived));
                namespaces.push(namespace);
            } else if has_backups(storage, &dir, password).unwrap_or(false) {
                let destination = destination_name(storage, &dir, password).unwrap_or_else(|| DEFAULT.to_owned());
                return Some(NamespaceBackups {
                    namespaces: vec![namespace],
                    has_cluster_password: false,
                    destination,
                });
            }
        }

        let destination = destination.unwrap_or_else(|| DEFAULT.to_owned());
        (!namespaces.is_empty()).then_some(NamespaceBackups { namespaces, has_cluster_password: true, destination })
    }

    /// `options` are the location and password file flags for the suggested `backup destination` command.
    pub fn to_error(&self, options: &str) -> CliError {
        let names = self.namespaces.join(", ");
        let message = if self.has_cluster_password {
            format!("this place has no backup of the whole cluster, but backups of these namespaces: {names}")
        } else {
            format!("this is the password of namespace {names}, which cannot recover a whole cluster")
        };

        let namespace = if let [only] = &self.namespaces[..] { only.as_str() } else { "NAMESPACE" };
        let hint = format!(
            "restore into a running cluster instead: minictl backup destination {} {options} && {}",
            self.destination,
            restore_command(&self.destination, namespace)
        );
        CliError::failed(message, hint)
    }
}

fn has_backups(storage: &SharedStorage, dir: &str, password: &str) -> Result<bool, minipod_backup::Error> {
    match Repository::open(subdirectory(SharedStorage::clone(storage), dir), password)? {
        Some(repository) => Ok(!repository.backups()?.is_empty()),
        None => Ok(false),
    }
}

/// The destination of the plan that has made the newest full backup, or else of any plan in it.
fn destination_name(storage: &SharedStorage, dir: &str, password: &str) -> Option<String> {
    let repository = Repository::open(subdirectory(SharedStorage::clone(storage), dir), password).ok()??;
    let backup = repository.backups().ok()?.into_iter().rfind(|backup| !backup.is_partial)?;
    let mut objects = Vec::new();
    repository.read_file(&backup.name, OBJECTS_FILE, &mut objects).ok()?;

    let lines = objects.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<SavedPlan>(line).ok());
    let plans = lines.filter(|saved| saved.resource == Kind::BackupPlan.plural()).map(|saved| saved.object);
    let name = plans.max_by_key(|plan| plan.metadata.name == backup.plan)?.spec.destination;
    minipod_proto::names::dns_label(&name).is_ok().then_some(name)
}

pub(crate) fn restore_command(destination: &str, namespace: &str) -> String {
    format!("minictl backup restore latest --from {destination} -n {namespace}")
}

#[cfg(test)]
mod tests {
    use minipod_backup::Manifest;

    use super::*;

    fn create(storage: &SharedStorage, dir: &str, password: &str) -> Repository {
        Repository::open_or_create(subdirectory(SharedStorage::clone(storage), dir), password).expect("a repository")
    }

    fn back_up(repository: &Repository) {
        let manifest = Manifest { format: 1, name: "manual".into(), ..Manifest::default() };
        repository.finish(&manifest, Vec::new()).expect("a backup");
    }

    #[test]
    fn each_password_finds_the_namespaces_that_it_restores() {
        let dir = tempfile::tempdir().expect("a directory");
        let storage = minipod_backup::directory(dir.path());
        let cluster = create(&storage, CLUSTER_REPOSITORY, "all");
        let of_shop = namespace_password("all", "shop");
        back_up(&create(&storage, "namespaces/shop", &of_shop));
        back_up(&create(&storage, "namespaces/bank", &namespace_password("all", "bank")));
        create(&storage, "namespaces/empty", &namespace_password("all", "empty"));

        let both = NamespaceBackups {
            namespaces: vec!["bank".into(), "shop".into()],
            has_cluster_password: true,
            destination: DEFAULT.into(),
        };
        assert_eq!(NamespaceBackups::find(&storage, "all"), Some(both));
        assert_eq!(NamespaceBackups::find(&storage, "wrong"), None);

        back_up(&cluster);
        let shop = NamespaceBackups {
            namespaces: vec!["shop".into()],
            has_cluster_password: false,
            destination: DEFAULT.into(),
        };
        assert_eq!(NamespaceBackups::find(&storage, &of_shop), Some(shop));
        assert_eq!(NamespaceBackups::find(&storage, "all"), None);
    }
}
