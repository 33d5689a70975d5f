//! Lets VolumeRestores fill claims.

use minipod_proto::Kind;
use minipod_proto::data_kinds::{MoveSpec, RestoreSpec, VolumeRestore, new_object};
use minipod_proto::v1::{ObjectMeta, Time};

use super::RestoreRun;
use super::objects::Tally;
use crate::console::print_progress;
use crate::error::CliError;
use crate::operations;
use crate::view::text;

/// The restore of the claims that were saved at one instant.
pub struct GroupFill {
    pub namespace: String,
    pub spec: RestoreSpec,
    pub time: Time,
}

/// The backups from which the data comes.
pub fn backups(fills: &[GroupFill]) -> impl Iterator<Item = String> {
    fills.iter().map(|fill| fill.spec.backup.clone())
}

/// The claim whose standby copy has made the API server refuse a restore. Only the copy's node knows its real age.
fn with_newer_standby(refusal: &CliError) -> Option<String> {
    Some(refusal.sentence().split_once("minictl volume promote ")?.1.split_once(',')?.0.to_owned())
}

impl RestoreRun<'_> {
    /// Starts all restores, and waits for them. Returns whether all have succeeded.
    pub(super) async fn fill(&self, fills: &[GroupFill], tally: &mut Tally) -> bool {
        let mut started = Vec::new();
        for fill in fills {
            started.extend(tally.count(self.start(fill).await).map(|meta| (fill, meta)));
        }
        let mut succeeded = 0;
        for (GroupFill { namespace, spec, time }, meta) in started {
            let ended = operations::follow(self.connection, Kind::VolumeRestore, &meta, self.limit).await;
            if let Some(claim) = ended.as_ref().err().and_then(with_newer_standby).filter(|_| self.promotes) {
                succeeded += usize::from(tally.count(self.promote(namespace, claim).await).is_some());
                continue;
            }
            let Some(ended) = tally.count(ended) else { continue };
            let claims = Vec::from_iter(spec.claims.iter().map(|claim| format!("{namespace}/{}", claim.name)));
            let line = format!(
                "claim {} restored on node {} from backup {}, with every write before {time}",
                claims.join(", "),
                operations::progress(&ended).to_node,
                spec.backup
            );
            print_progress!("{}", text::line(&line));
            succeeded += 1;
        }
        succeeded == fills.len()
    }

    async fn promote(&self, namespace: &str, claim: String) -> Result<(), CliError> {
        let spec = MoveSpec { claim, promote: true, ..MoveSpec::default() };
        let started = operations::start_move(self.connection, namespace, &spec).await?;
        let ended = operations::follow(self.connection, Kind::VolumeMove, &started.metadata, self.limit).await?;
        print_progress!("claim {namespace}/{}: {}", spec.claim, text::line(&operations::progress(&ended).message));
        Ok(())
    }

    /// Starts a VolumeRestore, or finds the one that an earlier run has started.
    async fn start(&self, GroupFill { namespace, spec, .. }: &GroupFill) -> Result<ObjectMeta, CliError> {
        let meta = operations::named(namespace, spec.claims.first().map_or("", |claim| &claim.name));
        let object = new_object(Kind::VolumeRestore, &meta, spec);
        let running = operations::start(self.connection, Kind::VolumeRestore, &object).await;
        let hint = format!("finished ones count for a day; delete some of: minictl get volumerestores -n {namespace}");
        let running = running.map_err(|error| match error.to_string() {
            message if message.contains("count/volumerestores") => CliError::failed(message, hint),
            _ => error.into(),
        })?;
        if VolumeRestore::read(&running).is_none_or(|running| running.spec != *spec) {
            return Err(CliError::failed(
                format!("volumerestore/{} is not finished, and has another backup or other options", meta.name),
                format!("wait for its end, or stop it: minictl delete volumerestore {} -n {namespace}", meta.name),
            ));
        }
        Ok(running.meta().clone())
    }
}
