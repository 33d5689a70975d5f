//! Writes a namespace's API objects into a backup, together with the backup's manifest.

use std::{collections::BTreeSet, io::Cursor};

use minipod_backup::Manifest;
use minipod_identity::User;
use minipod_proto::{Kind, data_kinds::OBJECTS_FILE};

use super::run::BackupRun;
use crate::{
    backup::{
        logic::LockedRepository,
        saved_objects::{SavedObject, read_permission},
    },
    job_error::JobResult,
    jobs::cluster::pause_at_failpoint,
};

pub async fn save(run: &BackupRun, into: &LockedRepository, mut manifest: Manifest) -> JobResult<Manifest> {
    pause_at_failpoint("saved", &run.plan.metadata.name).await;
    manifest.objects_format = minipod_apiserver_migrate::FORMAT;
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
