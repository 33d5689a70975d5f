//! Moves the cluster through the stages of enabling or disabling WireGuard encryption between nodes (`Off`, `Prepared`,
//! `Sending`, `On`), as decided by [`super::steps`].

use std::time::Duration;

use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::encryption::{EncryptionChoice, is_absent};
use minipod_proto::v1::{EncryptionStage, Node};
use tokio::time::{Instant, sleep};

use super::steps::{self, BlockerKind, EncryptionRequest, TransitionBlocker, TransitionStep};
use crate::console::{ProgressLine, print, print_warning};
use crate::error::CliError;
use crate::network::view::{NetworkReports, listed};
use crate::view::text;

/// The default timeout per stage. Nodes without a direct connection find a relay node within 30 s. The `--timeout` help
/// text repeats this value.
pub const STAGE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long the API server may reject a step that seems due. Its view of the nodes can differ for a moment.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The base polling interval. Each poll lists all nodes, so the interval grows with the node count.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL_PER_NODE: Duration = Duration::from_millis(2);

/// The result of [`turn_on`].
#[derive(Debug)]
pub enum EncryptOutcome {
    /// The network is encrypted.
    On,
    /// The network has stayed unencrypted. The message lists the affected nodes and the fix.
    Unencrypted(String),
}

/// The outcome of a transition between encryption stages.
enum TransitionOutcome {
    Completed(Vec<Node>),
    /// The transition was blocked, and the cluster remains in this stage.
    Stopped(EncryptionStage, TransitionBlocker),
}

/// Turns encryption on as `network encrypt` does, except that a cluster that stays unencrypted is not an error. It has
/// the problem `NetworkUnencrypted` then.
pub async fn turn_on(client: &Client) -> Result<EncryptOutcome, CliError> {
    super::record_choice(client, EncryptionChoice::On).await?;

    let request = EncryptionRequest { goal: EncryptionStage::On, ignores_absent_nodes: false, is_forced: false };
    match run_transition(client, request, STAGE_TIMEOUT).await? {
        TransitionOutcome::Stopped(EncryptionStage::Off, blocker) => {
            Ok(EncryptOutcome::Unencrypted(blocker.lines.join("; ")))
        }
        end => conclude(request, end).map(|()| EncryptOutcome::On),
    }
}

/// Moves the cluster to the requested stage, records that choice, and prints the result.
pub async fn change(client: &Client, request: EncryptionRequest, stage_timeout: Duration) -> Result<(), CliError> {
    let outcome = run_transition(client, request, stage_timeout).await?;
    if matches!(outcome, TransitionOutcome::Completed(_)) {
        let choice = if request.goal == EncryptionStage::On { EncryptionChoice::On } else { EncryptionChoice::Off };
        super::record_choice(client, choice).await?;
    }

    conclude(request, outcome)
}

fn conclude(request: EncryptionRequest, end: TransitionOutcome) -> Result<(), CliError> {
    let nodes = match end {
        TransitionOutcome::Completed(nodes) => nodes,
        TransitionOutcome::Stopped(stage, blocker) => return Err(failure(stage, &blocker)),
    };
    let away = nodes.iter().filter(|node| is_absent(node) && node.encryption_stage() != request.goal);
    let away: Vec<&str> = away.map(Resource::name).collect();
    if !away.is_empty() {
        print_warning!("the pods of {} are cut off until the agent there is back", listed(&away));
    }
    if request.goal == EncryptionStage::Off {
        return print("the network between the nodes is not encrypted\n");
    }

    super::print_findings(NetworkReports::new(&nodes).findings());
    print("the network between the nodes is encrypted\n")
}

fn failure(stage: EncryptionStage, blocker: &TransitionBlocker) -> CliError {
    let lines: Vec<_> = blocker.lines.iter().map(|line| text::line(line)).collect();
    let state = match stage {
        EncryptionStage::Off => "the network stays unencrypted".to_owned(),
        EncryptionStage::On => "the network stays encrypted".to_owned(),
        between => format!("the cluster stays in the stage {}", between.name()),
    };
    CliError::failed(lines.join("\n  "), format!("{state}; correct the cause, and run the command again"))
}

async fn run_transition(
    client: &Client,
    request: EncryptionRequest,
    stage_timeout: Duration,
) -> Result<TransitionOutcome, CliError> {
    let mut progress = ProgressLine::default();
    let end = perform_steps(client, request, stage_timeout, &mut progress).await;
    progress.clear();
    end
}

async fn perform_steps(
    client: &Client,
    mut request: EncryptionRequest,
    stage_timeout: Duration,
    progress: &mut ProgressLine,
) -> Result<TransitionOutcome, CliError> {
    let mut entered = Instant::now();
    let mut refused_since = None;
    let mut rollback_cause: Option<TransitionBlocker> = None;
    loop {
        let stage = client.encryption_stage().await?;
        // A concurrent command has advanced the stage. A rollback must not return to plaintext from there.
        if let Some(cause) = rollback_cause.take_if(|_| stage.sends_encrypted()) {
            return Ok(TransitionOutcome::Stopped(stage, cause));
        }

        let nodes = client.list::<Node>(&Query::all()).await?.items;
        let pause = POLL_INTERVAL + POLL_INTERVAL_PER_NODE * u32::try_from(nodes.len()).unwrap_or_default();
        let mut step = steps::next_step(request, stage, &nodes, entered.elapsed() >= stage_timeout);
        if let TransitionStep::Set(next) = step {
            step = match client.set_encryption_stage(stage, next, request.ignores_absent_nodes).await {
                Ok(()) => {
                    (entered, refused_since) = (Instant::now(), None);
                    continue;
                }
                Err(ClientError::Refused { message, .. }) => {
                    let blocker = TransitionBlocker { kind: BlockerKind::Lasting, lines: vec![message] };
                    let is_late = refused_since.get_or_insert_with(Instant::now).elapsed() >= REJECTION_TIMEOUT;
                    if is_late { steps::give_up(request, stage, blocker) } else { TransitionStep::Wait(blocker) }
                }
                Err(error) => return Err(error.into()),
            };
        }

        match step {
            TransitionStep::Done => {
                return Ok(rollback_cause
                    .map_or(TransitionOutcome::Completed(nodes), |cause| TransitionOutcome::Stopped(stage, cause)));
            }
            TransitionStep::Fail(blocker) => {
                return Ok(TransitionOutcome::Stopped(stage, rollback_cause.unwrap_or(blocker)));
            }
            TransitionStep::RollBack(blocker) => {
                (request.goal, rollback_cause) = (EncryptionStage::Off, Some(blocker));
                (entered, refused_since) = (Instant::now(), None);
            }
            TransitionStep::Set(_) | TransitionStep::Wait(_) => {
                progress.show(&format!("stage {}: waiting for the nodes", stage.name()));
                sleep(pause).await;
            }
        }
    }
}
