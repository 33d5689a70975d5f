//! Moves the cluster through the stages of encryption, by the decisions of [`super::steps`].

use std::time::Duration;

use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::encryption::is_absent;
use minipod_proto::v1::{EncryptionStage, Node};
use tokio::time::{Instant, sleep};

use super::steps::{self, Obstacle, ObstacleKind, Step, Wish};
use crate::console::{ProgressLine, print, print_warning};
use crate::error::CliError;
use crate::view::network::{Survey, listed};
use crate::view::text;

/// The default time to wait in one stage. Nodes find a relay within 30 s. The help of `--timeout` names this value.
pub const PATIENCE: Duration = Duration::from_secs(40);
/// How long the API server may refuse a step that seems due. Its view of the nodes can differ for a moment.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(3);
/// The pause between two looks. Each look lists all nodes, so each node adds a little.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_NODE: Duration = Duration::from_millis(2);

/// The result of [`turn_on`].
#[derive(Debug)]
pub enum EncryptOutcome {
    On,
    /// The network has stayed plain. The text names the nodes and has the remedy.
    Plain(String),
}

/// The end of a walk.
enum End {
    Arrived(Vec<Node>),
    /// With the stage in which the cluster stays.
    Stopped(EncryptionStage, Obstacle),
}

/// Turns encryption on as `network encrypt` does, except that a cluster that stays plain is no error.
pub async fn turn_on(client: &Client) -> Result<EncryptOutcome, CliError> {
    let wish = Wish { goal: EncryptionStage::On, ignores_absent_nodes: false, is_forced: false };
    match walk(client, wish, PATIENCE).await? {
        End::Stopped(EncryptionStage::Off, obstacle) => Ok(EncryptOutcome::Plain(obstacle.lines.join("; "))),
        end => conclude(wish, end).map(|()| EncryptOutcome::On),
    }
}

/// Brings the cluster to the goal, and prints the result. `patience` is the time to wait in one stage.
pub async fn change(client: &Client, wish: Wish, patience: Duration) -> Result<(), CliError> {
    conclude(wish, walk(client, wish, patience).await?)
}

fn conclude(wish: Wish, end: End) -> Result<(), CliError> {
    let nodes = match end {
        End::Arrived(nodes) => nodes,
        End::Stopped(stage, obstacle) => return Err(failure(stage, &obstacle)),
    };
    let away = nodes.iter().filter(|node| is_absent(node) && node.encryption_stage() != wish.goal);
    let away: Vec<&str> = away.map(Resource::name).collect();
    if !away.is_empty() {
        print_warning!("the pods of {} are cut off until the agent there is back", listed(&away));
    }
    if wish.goal == EncryptionStage::Off {
        return print("the network between the nodes is not encrypted\n");
    }

    super::print_remarks(Survey::new(&nodes).remarks());
    print("the network between the nodes is encrypted\n")
}

fn failure(stage: EncryptionStage, obstacle: &Obstacle) -> CliError {
    let lines: Vec<_> = obstacle.lines.iter().map(|line| text::line(line)).collect();
    let state = match stage {
        EncryptionStage::Off => "the network stays plain".to_owned(),
        EncryptionStage::On => "the network stays encrypted".to_owned(),
        between => format!("the cluster stays in the stage {}", between.name()),
    };
    CliError::failed(lines.join("\n  "), format!("{state}; correct the cause, and run the command again"))
}

async fn walk(client: &Client, wish: Wish, patience: Duration) -> Result<End, CliError> {
    let mut progress = ProgressLine::default();
    let end = perform_steps(client, wish, patience, &mut progress).await;
    progress.clear();
    end
}

async fn perform_steps(
    client: &Client,
    mut wish: Wish,
    patience: Duration,
    progress: &mut ProgressLine,
) -> Result<End, CliError> {
    let mut entered = Instant::now();
    let mut refused_since = None;
    let mut cause_of_retreat: Option<Obstacle> = None;
    loop {
        let stage = client.encryption_stage().await?;
        // Another command has gone on meanwhile. A retreat must not lead back to plain packets from there.
        if let Some(cause) = cause_of_retreat.take_if(|_| stage.sends_encrypted()) {
            return Ok(End::Stopped(stage, cause));
        }

        let nodes = client.list::<Node>(&Query::all()).await?.items;
        let pause = PAUSE + PAUSE_PER_NODE * u32::try_from(nodes.len()).unwrap_or_default();
        let mut step = steps::next_step(wish, stage, &nodes, entered.elapsed() >= patience);
        if let Step::Set(next) = step {
            step = match client.set_encryption_stage(stage, next, wish.ignores_absent_nodes).await {
                Ok(()) => {
                    (entered, refused_since) = (Instant::now(), None);
                    continue;
                }
                Err(ClientError::Refused { message, .. }) => {
                    let obstacle = Obstacle { kind: ObstacleKind::Lasting, lines: vec![message] };
                    let is_late = refused_since.get_or_insert_with(Instant::now).elapsed() >= REFUSAL_PATIENCE;
                    if is_late { steps::give_up(wish, stage, obstacle) } else { Step::Wait(obstacle) }
                }
                Err(error) => return Err(error.into()),
            };
        }

        match step {
            Step::Done => {
                return Ok(cause_of_retreat.map_or(End::Arrived(nodes), |cause| End::Stopped(stage, cause)));
            }
            Step::Fail(obstacle) => return Ok(End::Stopped(stage, cause_of_retreat.unwrap_or(obstacle))),
            Step::Retreat(obstacle) => {
                (wish.goal, cause_of_retreat) = (EncryptionStage::Off, Some(obstacle));
                (entered, refused_since) = (Instant::now(), None);
            }
            Step::Set(_) | Step::Wait(_) => {
                progress.show(&format!("stage {}: waiting for the nodes", stage.name()));
                sleep(pause).await;
            }
        }
    }
}
