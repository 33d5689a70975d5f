//! `upgrade finish`: raises the cluster's level, which enables the release's new stored formats, and deletes the
//! previous release. From level 2, it also encrypts the network.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt};
use minipod_client::Client;
use minipod_proto::encryption::EncryptionChoice;
use minipod_proto::publishing::CLOSED_LEVEL;
use minipod_proto::v1::machine_request::Action;
use minipod_proto::v1::{EncryptionStage, PruneReleases, RaiseClusterLevelRequest};

use super::survey::{MAX_CALLS, Machine, Survey};
use super::{ScopeArgs, checks, plan};
use crate::console::{print, print_warning};
use crate::error::CliError;
use crate::network::{self, EncryptOutcome};

pub(super) async fn run(client: &Client, scope: &ScopeArgs, acknowledged: u32) -> Result<(), CliError> {
    let survey = Survey::take_when_settled(client, scope).await?;
    let managed: Vec<&Machine> = survey.machines.iter().filter(|machine| machine.current().is_some()).collect();

    let mut blockers = plan::absence_blockers(&survey, scope.ignore_absent_nodes);
    let versions = BTreeSet::from_iter(managed.iter().map(|machine| machine.status.current.clone()));
    if versions.len() > 1 {
        let versions = plan::list(&Vec::from_iter(versions));
        blockers.push(format!("the machines run different releases ({versions}): complete the upgrade, or undo it"));
    }
    checks::refuse("finish the upgrade", &blockers)?;

    let present = client.cluster_level().await?;
    let level = present.supported.map_or(present.level, |supported| supported.highest).max(present.level);
    let request = RaiseClusterLevelRequest {
        level,
        ignores_absent_nodes: scope.ignore_absent_nodes,
        dry_run: scope.dry_run,
        acknowledged,
    };
    client.raise_cluster_level(request).await?;

    let formats = match (level > present.level, scope.dry_run) {
        (true, true) => format!("the cluster would go from level {} to {level}", present.level),
        (true, false) => format!("the cluster is at level {level}, and uses the new stored formats"),
        (false, _) => format!("the cluster stays at level {level}: the release has no new stored formats"),
    };
    print(&format!("{formats}\n"))?;
    if scope.dry_run {
        return print("nothing has changed (dry run)\n");
    }

    let is_newly_closed = present.level < CLOSED_LEVEL && level >= CLOSED_LEVEL;
    if should_encrypt(client.encryption_choice().await?, is_newly_closed)
        && client.encryption_stage().await? != EncryptionStage::On
        && let EncryptOutcome::Unencrypted(why) = network::turn_on(client).await?
    {
        print_warning!("the network stays unencrypted: {why}. Correct that, and run: minictl network encrypt");
    }

    if managed.iter().all(|machine| machine.status.previous.is_empty() && machine.status.releases.len() <= 1) {
        return print("no machine has another release to delete\n");
    }

    let prune = Action::Prune(PruneReleases {});
    let calls = futures_util::stream::iter(managed).map(|machine| machine.call(client, &prune));
    calls.buffer_unordered(MAX_CALLS).try_collect::<Vec<_>>().await?;

    print("the upgrade is finished: the other releases and the snapshots in /opt/minipod are deleted\n")
}

/// Without a choice on record, only the step whose list of changes has announced it encrypts. A rerun continues.
fn should_encrypt(choice: Option<EncryptionChoice>, is_newly_closed: bool) -> bool {
    choice.map_or(is_newly_closed, |choice| choice == EncryptionChoice::On)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finishing_encrypts_unless_an_administrator_has_declined() {
        for (choice, is_newly_closed, want) in [
            (None, true, true),
            (Some(EncryptionChoice::Off), true, false),
            (None, false, false),
            (Some(EncryptionChoice::On), false, true),
        ] {
            assert_eq!(should_encrypt(choice, is_newly_closed), want, "{choice:?} {is_newly_closed}");
        }
    }
}
