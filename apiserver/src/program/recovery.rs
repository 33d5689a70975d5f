//! Tells the operator how to recover when the embedded datastore cannot be opened.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use minipod_apiserver_members::joining::{MemberRecord, MembershipError, has_log, saved_peer_urls};
use minipod_component_base::clock::wall_ms;
use minipod_identity::rbac::shell_quote;
use minipod_store::{
    admin,
    replica::{run::with_causes, snapshot_dir, wal_dir},
    service::StoreError,
};

use crate::{
    serve::{Replica, StartError, StoreBackend},
    tasks::snapshots::SnapshotDir,
};

/// The `--data-mark` of the systemd unit that `minictl init` manages: a marker file that records that this server has a
/// datastore.
const SERVICE_MARK: &str = "/etc/minipod/apiserver.data";
/// This file exists if the machine is a node too.
const AGENT_MARK: &str = "/etc/minipod/nodeagent.data";
/// The revision of a datastore without any write.
const EMPTY_REVISION: i64 = 1;

/// Whether the data is damaged, so that only another copy helps.
pub(super) fn is_damage(error: &StartError) -> bool {
    match error {
        StartError::Embedded { source: StoreError::Replica(error), .. } => error.is_damage(),
        StartError::Member(MembershipError::Lost { dir, .. }) => !has_log(dir),
        StartError::Member(MembershipError::Record { source, .. }) => {
            matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
        }
        _ => false,
    }
}

/// How the server is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Launcher {
    Service { has_node: bool },
    Other,
}

/// The information that determines the recovery advice.
pub(super) struct Recovery<'a> {
    store: &'a StoreBackend,
    launcher: Launcher,
    data_mark: Option<&'a Path>,
    /// `None` if the server has joined an unknown number of other members.
    other_members: Option<usize>,
    snapshot: Option<PathBuf>,
}

impl<'a> Recovery<'a> {
    /// Reads the data directory, and verifies the snapshots. The intact part of the data directory becomes a snapshot
    /// too, if it is newer.
    pub fn examine(store: &'a StoreBackend, saved_dir: PathBuf, data_mark: Option<&'a Path>) -> Self {
        let other_members = match store {
            StoreBackend::Replica(replica) => Some(replica.members.len().saturating_sub(1)),
            StoreBackend::Embedded(dir) if matches!(MemberRecord::read(dir), Ok(None)) => Some(0),
            StoreBackend::Embedded(dir) => saved_peer_urls(dir).map(|others| others.len()),
            StoreBackend::Etcd(_) => None,
        };
        let launcher = if data_mark == Some(Path::new(SERVICE_MARK)) {
            Launcher::Service { has_node: Path::new(AGENT_MARK).exists() }
        } else {
            Launcher::Other
        };

        let (saved, saved_revision) = SnapshotDir(saved_dir).newest_valid().unzip();
        let salvaged =
            if other_members == Some(0) { salvage(store, saved_revision.unwrap_or(EMPTY_REVISION)) } else { None };

        Recovery { store, launcher, data_mark, other_members, snapshot: salvaged.or(saved) }
    }

    pub fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// The advice for the operator. A restore command, if any, is alone on the last line.
    pub fn advice(&self) -> String {
        match (self.other_members, &self.snapshot) {
            (Some(0), Some(snapshot)) => format!(
                "This command restores the newest valid snapshot, without the changes made since. It keeps the \
                 snapshot and the damaged files:\n  {}",
                self.restore_command(snapshot)
            ),
            (Some(0), None) => format!(
                "This server has no valid snapshot. Take one from another place, or from a backup (minictl backup \
                 fetch), and run:\n  {}",
                self.restore_command(Path::new("/PATH/TO/SNAPSHOT.db"))
            ),
            (_, None) => self.member_remedy(),
            (_, Some(snapshot)) => format!(
                "{}\nIf no member has its data, the newest valid snapshot here is {}",
                self.member_remedy(),
                quote_path(snapshot)
            ),
        }
    }

    fn member_remedy(&self) -> String {
        if self.other_members == Some(1) {
            return "The other API server has the latest data, but no quorum. Run `minictl store snapshot FILE` there, \
                    and restore that file (docs/guides/restore.md#from-a-remaining-member)."
                .to_owned();
        }

        let steps = match (self.store, self.launcher) {
            (StoreBackend::Replica(replica), _) => {
                &format!("Run `{}`, and start this server again", self.set_aside_command(&replica.dir))
            }
            (_, Launcher::Service { .. }) => {
                "Run `minictl token create --for=apiserver` on one of them, and `minictl join TOKEN` here"
            }
            (_, Launcher::Other) => {
                "Move --data-dir and any --data-mark away, and start this server with a new --join token (minictl \
                 token create --for=apiserver)"
            }
        };
        format!("The other API servers have the data, so do not restore this one alone. {steps}.")
    }

    /// A member of a static list fetches the data by itself once its directory has none.
    fn set_aside_command(&self, dir: &Path) -> String {
        let former = quote_path(&dir.join(format!("former-{}", wall_ms())));
        let moved = [wal_dir(dir), snapshot_dir(dir)].map(|part| quote_path(&part)).join(" ");
        let unmark = self.data_mark.map(|mark| format!(" && rm -f {}", quote_path(mark))).unwrap_or_default();

        format!("mkdir -m 700 {former} && mv {moved} {former}{unmark}")
    }

    fn restore_command(&self, snapshot: &Path) -> String {
        let snapshot = quote_path(snapshot);
        let dir = quote_path(&self.store.dir().unwrap_or_default());
        let in_place = format!("minictl store restore {snapshot} --data-dir {dir} --set-aside");

        match (self.store, self.launcher) {
            (StoreBackend::Replica(replica), _) => format!("{in_place} {}", member_flags(replica)),
            (_, Launcher::Service { has_node: true }) => format!("minictl init --restore {snapshot}"),
            (_, Launcher::Service { has_node: false }) => format!("minictl init --restore {snapshot} --no-node"),
            (_, Launcher::Other) => in_place,
        }
    }
}

fn salvage(store: &StoreBackend, saved_revision: i64) -> Option<PathBuf> {
    admin::salvage(&store.dir()?, saved_revision).unwrap_or_else(|error| {
        tracing::warn!(error = with_causes(&error), "the intact part of the datastore is not saved");
        None
    })
}

/// Once the datastore works, a salvaged snapshot would only keep former values of Secrets.
pub(super) fn remove_salvaged(store: &StoreBackend) {
    if let Some(dir) = store.dir() {
        let _ = std::fs::remove_dir_all(admin::salvage_dir(&dir));
    }
}

/// The flags for a `--peers` list with one member.
fn member_flags(replica: &Replica) -> String {
    let peers: Vec<String> = replica.members.values().flatten().map(|url| format!("{}={url}", replica.name)).collect();

    format!("--name={} --peers={}", shell_quote(&replica.name), shell_quote(&peers.join(",")))
}

/// The path as a single shell argument that works from any directory.
fn quote_path(path: &Path) -> String {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());

    shell_quote(&absolute.to_string_lossy()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lone_server_is_told_to_restore_its_snapshot() {
        let store = StoreBackend::Embedded("/data".into());
        let service = Launcher::Service { has_node: true };

        for (launcher, other_members, expected) in [
            (service, Some(0), "\n  minictl init --restore '/a b.db'"),
            (Launcher::Service { has_node: false }, Some(0), "\n  minictl init --restore '/a b.db' --no-node"),
            (Launcher::Other, Some(0), "\n  minictl store restore '/a b.db' --data-dir /data --set-aside"),
            (service, Some(1), "`minictl store snapshot FILE` there"),
            (service, Some(2), "`minictl join TOKEN` here"),
            (service, None, "`minictl join TOKEN` here"),
            (Launcher::Other, Some(2), "a new --join token"),
        ] {
            let advice =
                Recovery { store: &store, launcher, data_mark: None, other_members, snapshot: Some("/a b.db".into()) }
                    .advice();

            assert!(advice.contains(expected), "{advice}");
            assert_eq!(advice.contains("\n  minictl"), other_members == Some(0), "{advice}");
        }
    }
}
