//! Writes a namespace's API objects into a backup, together with the backup's manifest.

use std::{collections::BTreeSet, io::Cursor};

use minipod_apiserver_auth::permissions::Permission;
use minipod_backup::Manifest;
use minipod_identity::User;
use minipod_proto::{Kind, data_kinds::OBJECTS_FILE};
use serde::{Deserialize, Serialize};

use super::run::BackupRun;
use crate::{cluster::pause_at_failpoint, error::JobResult, protect::LockedRepository};

/// One line of a backup's objects file. The group and resource determine which permission a reader needs.
#[derive(Serialize, Deserialize)]
pub struct SavedObject {
    pub group: String,
    pub resource: String,
    pub object: serde_json::Value,
}

impl SavedObject {
    /// The permission needed to read this object in a namespace.
    pub fn permission(&self, namespace: &str) -> Permission {
        read_permission(&self.group, &self.resource, namespace)
    }
}

pub fn read_permission(group: &str, resource: &str, namespace: &str) -> Permission {
    let is_namespace = group.is_empty() && resource == Kind::Namespace.plural();
    let (verb, name) = if is_namespace { ("get", namespace) } else { ("list", "") };
    Permission { namespace: namespace.to_owned(), name: name.to_owned(), ..Permission::new(verb, group, resource) }
}

pub async fn save(run: &BackupRun, into: &LockedRepository, mut manifest: Manifest) -> JobResult<Manifest> {
    pause_at_failpoint("saved", &run.plan.metadata.name).await;
    let lines = Cursor::new(objects(run, &run.author()?, &mut manifest));
    into.call(move |repository| repository.finish(&manifest, vec![(OBJECTS_FILE.to_owned(), Box::new(lines))])).await
}

/// The objects that the plan's author may read, one per line. A backup of selected PVCs contains only those PVCs.
fn objects(run: &BackupRun, author: &User, manifest: &mut Manifest) -> Vec<u8> {
    let cache = run.cluster.cache();
    let namespace = manifest.namespace.clone();
    let own = (Kind::Namespace, Vec::from_iter(cache.get(Kind::Namespace, &namespace)));
    let mut lines = Vec::new();
    let mut denied = BTreeSet::new();

    for (kind, entries) in
        [own].into_iter().chain(cache.in_namespace(&namespace)).filter(|(kind, _)| *kind != Kind::Event)
    {
        for entry in entries {
            let name = &entry.object.meta().name;
            let is_chosen = run.plan.spec.claims.contains(name)
                || manifest.missing.contains(name)
                || manifest.claims.iter().any(|it| it.name == *name);
            if manifest.is_partial && !(kind == Kind::PersistentVolumeClaim && is_chosen) {
                continue;
            }

            let api = run.cluster.chain.extensions.resource_of(kind, &entry.key);
            if run
                .cluster
                .chain
                .access
                .check(author, &[read_permission(api.group(), api.plural(), &namespace)])
                .is_err()
            {
                denied.insert(api.plural().to_owned());
                continue;
            }

            let saved = SavedObject {
                group: api.group().to_owned(),
                resource: api.plural().to_owned(),
                object: api.encode(&entry.object),
            };
            lines.extend(serde_json::to_vec(&saved).unwrap_or_default());
            lines.push(b'\n');
            manifest.objects += 1;
        }
    }

    manifest.lacks_kinds = !denied.is_empty();
    let author = &author.name;
    manifest
        .left_out
        .extend(denied.iter().map(|it| format!("{author} may not list {it} in {namespace}, so the backup lacks them")));
    lines
}
