//! `minictl backup restore --path`: restores one file or directory into a PVC that has data.

use std::path::Path;

use minictl_core::console::{print_escaped, print_note, print_warning};
use minictl_core::error::CliError;
use minictl_core::projects;
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minipod_compose::data_layout::{SAVED_FILES_SECRET, normalized};
use minipod_proto::Kind;
use minipod_proto::data_kinds::{RestoreSpec, RestoredClaim};
use minipod_proto::v1::{BackupSummary, Time};

use super::RestoreRun;
use super::namespace::no_copy;
use super::objects::FailureCounter;
use super::startup::{self, WatchedApps};
use crate::repository;

impl RestoreRun<'_> {
    /// `target` is the namespace to restore into. Without a PVC in `chosen`, `path` is a host path.
    pub(super) async fn part(&self, target: &str, chosen: &[&str], path: &Path) -> Result<(), CliError> {
        let from = self.connection.namespace.as_str();
        let all = self.backups(from).await?;
        let named = self.backup.map(|name| repository::find(&all, name)).transpose()?;

        let (claim, path) = match chosen {
            [claim] => (*claim, path.strip_prefix(".").unwrap_or(path).components().collect()),
            [] => {
                let path = normalized(&std::path::absolute(path).map_err(CliError::file("find", path))?);
                let backups = named.map_or(&all[..], std::slice::from_ref);
                match claim_with(backups, &path) {
                    Some(claim) => (claim, path),
                    None => return Err(self.no_such_host_path(backups, &path).await),
                }
            }
            _ => return Err(CliError::usage("--path is in one PVC, but --claim names several", "name one")),
        };
        // An empty path would mean the whole PVC.
        let Some(path) = path.to_str().filter(|path| !path.is_empty()) else {
            let message = format!("--path: found \"{}\", want a path in UTF-8 such as photos/2024", path.display());
            return Err(CliError::usage(message, "for the whole PVC, omit --path"));
        };

        // A folder that has vanished is missing from the newest backups.
        let mut candidates = all.clone();
        if chosen.is_empty() {
            candidates.retain(|backup| claim_with(std::slice::from_ref(backup), Path::new(path)) == Some(claim));
        }

        let source = self.source(&candidates, claim).ok_or_else(|| no_copy(&all, named, claim))?;
        if !source.copy.excluded.is_empty() {
            print_warning!(
                "the backup lacks the paths that its plan has left out: {}",
                source.copy.excluded.join(", ")
            );
        }

        let spec = RestoreSpec {
            destination: self.destination.to_owned(),
            backup: source.backup.name.clone(),
            claims: vec![RestoredClaim { name: claim.to_owned(), from: String::new() }],
            overwrite: self.overwrites,
            from_namespace: if target == from { String::new() } else { from.to_owned() },
            path: path.to_owned(),
            ..RestoreSpec::default()
        };
        let started = self.start(target, &spec, None).await?;
        let ended = operations::follow(self.connection, Kind::VolumeRestore, &started, self.limit).await?;

        let time = Time::from_unix_ms(source.copy.time_ms);
        let subject = projects::read_names(self.connection, &[target]).await.data(target, claim).subject();
        let line = format!("{subject}, as of {time}: {}", operations::progress(&ended).message);
        print_escaped(&format!("{}\n", text::line(&line)))?;

        let mut failures = FailureCounter::default();
        if self.overwrites {
            print_note!("to undo this: minictl volume undo {claim} -n {target}");
            let apps = WatchedApps::Of { namespace: target, objects: &[], claims: [claim].into() };
            startup::check(self, &apps, &mut failures).await?;
        }
        failures.result()
    }

    async fn no_such_host_path(&self, backups: &[BackupSummary], path: &Path) -> CliError {
        let namespace = &self.connection.namespace;
        let newest = backups.last().into_iter().flat_map(|backup| &backup.claims);
        let choices = newest.map(|copy| match &copy.host_paths[..] {
            [] => format!("--claim {} with a path inside it", copy.name),
            paths => paths.join(", "),
        });
        let mut hint = match Vec::from_iter(choices).join(", ") {
            none if none.is_empty() => "check --namespace; see: minictl backup list".to_owned(),
            choices => format!("name one of these, or a path below it: {}", text::line(&choices)),
        };

        let secret = operations::named(namespace, SAVED_FILES_SECRET);
        if let Ok(Some(_)) = operations::find(self.connection, Kind::Secret, &secret).await {
            hint = format!(
                "the Compose files, .env and copied configuration are saved with the project. For those of its last \
                 `up`, move yours aside and run: minictl compose -p {namespace} data recover. For data, {hint}"
            );
        }
        CliError::failed(format!("--path {}: the backup has no such host path", path.display()), hint)
    }
}

/// The PVC that has a host path in the newest of these backups.
fn claim_with<'a>(backups: &'a [BackupSummary], path: &Path) -> Option<&'a str> {
    let mut copies = backups.iter().rev().flat_map(|backup| &backup.claims);
    let copy = copies.find(|copy| copy.host_paths.iter().any(|saved| path.starts_with(saved)))?;

    Some(&copy.name)
}
