//! Admin commands that run during the all-features chaos test: node drains, volume moves, app updates, and waking idle
//! apps. A fault may make one fail, but once the cluster is healed the same command must succeed.

use minipod_client::Query;
use minipod_proto::data_kinds::{Phase, VolumeMove};
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_proto::{Kind, Resource};
use minipod_tests::wait;
use tokio::task::JoinHandle;

use super::apps::{APPS, NAMESPACE, WITH_DATA};
use super::user::User;
use crate::run::Run;

pub struct AdminCommand {
    line: String,
    drained: Option<String>,
    attempt: JoinHandle<Result<String, String>>,
}

impl AdminCommand {
    /// A drain or a move.
    pub fn begin_with_claims(run: &mut Run, user: &User) -> AdminCommand {
        if run.rng.bool() {
            let node = run.any_node();
            let admin_command =
                AdminCommand::begin(run, user, format!("drain {node} --force --pod-selector team=shop"));
            return AdminCommand { drained: Some(node), ..admin_command };
        }
        let app = run.rng.choice(WITH_DATA).expect("an app");
        AdminCommand::begin(run, user, format!("volume move {}", app.claims[0]))
    }

    /// Starts an update, or wakes an app without client traffic.
    pub fn begin_with_app(run: &mut Run, user: &User) -> AdminCommand {
        let command = if run.rng.bool() { "rollout restart" } else { "wake --for 5s" };
        let app = run.rng.choice(APPS).expect("an app");
        AdminCommand::begin(run, user, format!("{command} {}", app.argument()))
    }

    fn begin(run: &Run, user: &User, line: String) -> AdminCommand {
        run.journal.note(format_args!("minictl {line}"));
        let user = user.clone();
        AdminCommand { line: line.clone(), drained: None, attempt: tokio::spawn(async move { user.once(&line).await }) }
    }

    pub fn is_drain(&self) -> bool {
        self.drained.is_some()
    }

    pub async fn finish(self, run: &Run, user: &User) {
        let AdminCommand { line, drained, attempt } = self;
        // A drain also succeeds if it leaves behind volumes that fit on no other node.
        let check_outcome = async |outcome: Result<String, String>| {
            let said = outcome?;
            let query = Query::namespace(NAMESPACE);
            let claims = wait::until("the claims", || run.client().list::<PersistentVolumeClaim>(&query)).await.items;
            let left = claims.iter().find(|claim| drained.is_some() && claim.node() == drained.as_deref());
            left.map_or(Ok(()), |claim| Err(format!("minictl {line} has left the claim {}: {said}", claim.name())))
        };
        if let Err(error) = check_outcome(attempt.await.unwrap_or_else(|error| panic!("{error}"))).await {
            run.journal.note(error.trim());
            finished_moves(run).await;
            check_outcome(user.once(&line).await).await.unwrap_or_else(|error| panic!("C: after the healing, {error}"));
        }

        if let Some(node) = &drained {
            user.run(&format!("uncordon {node}")).await;
        }
        run.journal.note(format_args!("minictl {line} has succeeded"));
    }
}

/// Deletes the round's VolumeMoves. Returns whether one of them failed over to the volume's replica.
pub async fn has_failed_over(run: &Run, user: &User) -> bool {
    let moves = finished_moves(run).await;
    for VolumeMove { metadata, status, .. } in &moves {
        run.journal.note(format_args!("the move {} has {:?}: {}", metadata.name, status.phase, status.message));
        user.run(&format!("delete volumemove {} --ignore-not-found", metadata.name)).await;
    }
    moves.iter().any(|one| one.spec.promote && one.status.phase == Phase::Succeeded)
}

async fn finished_moves(run: &Run) -> Vec<VolumeMove> {
    wait::until("C: the end of all moves", || async {
        let list = run.client().list_objects(Kind::VolumeMove, &Query::all()).await.map_err(|it| it.to_string())?;
        let moves: Vec<VolumeMove> = list.items.iter().filter_map(VolumeMove::read).collect();
        match moves.iter().find(|one| !one.status.phase.is_finished()) {
            Some(open) => Err(format!("{:?} {:?}", open.spec, open.status)),
            None => Ok(moves),
        }
    })
    .await
}
