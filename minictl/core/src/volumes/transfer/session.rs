//! Runs one import or export: connects this machine's end, if there is one, to the API server's stream, and shows the
//! progress.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use minipod_client::VolumeTransfer;
use minipod_component_base::blocking_pipe::{Reader, Writer};
use minipod_proto::v1::volume_transfer_frame::Frame;
use minipod_proto::v1::{VolumeTransferFrame, VolumeTransferReady, VolumeTransferResult, VolumeTransferStart};
use minipod_proto::volume_work::FRAME_BYTES;
use tokio::sync::{mpsc, oneshot};

use super::end::{ByteCounts, LocalEnd, LocalOutcome};
use crate::connection::Connection;
use crate::console::{ProgressLine, print_stderr};
use crate::error::CliError;
use crate::view::text;
use crate::volumes::view::copying::{self, Speed};

/// How many frames are queued for this machine's end: 2 MiB.
const QUEUED_FRAMES: usize = 8;
const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const NON_TERMINAL_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for the server's error after this machine's sender has failed. If the failure began at the
/// receiver, that error explains it better.
const SERVER_ERROR_TIMEOUT: Duration = Duration::from_millis(500);

/// This machine's end on its thread.
struct RunningEnd {
    input: mpsc::Sender<Bytes>,
    outcome: oneshot::Receiver<Result<LocalOutcome, CliError>>,
}

pub async fn run(
    connection: &Connection,
    start: VolumeTransferStart,
    local: Option<LocalEnd>,
) -> Result<VolumeTransferResult, CliError> {
    let name = format!("PVC {}", text::line(&start.claim));
    let mut transfer = connection.client.transfer_volume(start).await?;

    let counts = Arc::new(ByteCounts::default());
    let mut line = ProgressLine::default();
    // The progress never completes.
    let result = tokio::select! {
        result = exchange(&mut transfer, local, &counts) => result,
        never = show_progress(&name, &counts, &mut line) => match never {},
    };

    line.clear();
    result
}

async fn exchange(
    transfer: &mut VolumeTransfer,
    mut local: Option<LocalEnd>,
    counts: &Arc<ByteCounts>,
) -> Result<VolumeTransferResult, CliError> {
    let is_receiving = matches!(local, Some(LocalEnd::Target(_)));
    let mut running: Option<RunningEnd> = None;
    let mut outcome = None;

    let mut result = loop {
        // Both reads are cancel safe.
        let frame = tokio::select! {
            frame = transfer.next() => frame?,
            ended = outcome_of(running.as_mut()) => {
                running = None;
                match ended {
                    Ok(ended) => outcome = Some(ended),
                    Err(error) if is_receiving => return Err(error),
                    Err(error) => return Err(best_error(transfer, error).await),
                }
                continue;
            }
        };

        match frame {
            Some(Frame::Ready(ready)) => running = local.take().map(|end| spawn(end, ready, transfer, counts)),
            Some(Frame::Data(chunk)) => {
                if let Some(running) = &running {
                    // If the thread has ended, its outcome gives the reason.
                    let _ = running.input.send(chunk).await;
                }
            }
            Some(Frame::TotalBytes(bytes)) => counts.total.store(bytes, Ordering::Relaxed),
            Some(Frame::DoneBytes(bytes)) => counts.done.store(bytes, Ordering::Relaxed),
            Some(Frame::Result(result)) => break result,
            Some(Frame::Start(_)) | None => return Err(ended_early()),
        }
    };

    if let Some(RunningEnd { input, outcome: pending_outcome }) = running {
        drop(input);
        outcome = Some(pending_outcome.await.map_err(|_| ended_early())??);
    }

    match outcome {
        Some(LocalOutcome::Sent(totals)) => {
            result.files = totals.files;
            result.bytes = totals.bytes;
            result.sent_bytes = totals.sent_bytes;
            result.reduced_files = totals.reduced_files;
        }
        Some(LocalOutcome::Received { is_complete, aside }) => {
            result.is_complete = is_complete;
            result.aside_path = aside.unwrap_or_default().to_string_lossy().into_owned();
        }
        None => {}
    }
    Ok(result)
}

fn spawn(end: LocalEnd, ready: VolumeTransferReady, transfer: &VolumeTransfer, counts: &Arc<ByteCounts>) -> RunningEnd {
    let (input, chunks) = mpsc::channel(QUEUED_FRAMES);
    let (done, outcome) = oneshot::channel();
    let wrap = |chunk| VolumeTransferFrame { frame: Some(Frame::Data(chunk)) };
    let output = Writer { messages: transfer.sender(), wrap, chunk_bytes: FRAME_BYTES };
    let counts = Arc::clone(counts);

    // The runtime would wait for its blocking pool when minictl exits.
    std::thread::spawn(move || drop(done.send(end.run(&ready, Reader::new(chunks), output, &counts))));
    RunningEnd { input, outcome }
}

async fn outcome_of(running: Option<&mut RunningEnd>) -> Result<LocalOutcome, CliError> {
    match running {
        Some(running) => (&mut running.outcome).await.map_err(|_| ended_early())?,
        None => pending().await,
    }
}

async fn best_error(transfer: &mut VolumeTransfer, local: CliError) -> CliError {
    match tokio::time::timeout(SERVER_ERROR_TIMEOUT, transfer.next()).await {
        Ok(Err(remote)) => remote.into(),
        _ => local,
    }
}

fn ended_early() -> CliError {
    CliError::failed("the transfer has ended early", "the same command continues it")
}

async fn show_progress(name: &str, counts: &ByteCounts, line: &mut ProgressLine) -> std::convert::Infallible {
    let has_terminal = ProgressLine::has_terminal();
    let begun = Instant::now();

    loop {
        tokio::time::sleep(if has_terminal { TERMINAL_INTERVAL } else { NON_TERMINAL_INTERVAL }).await;
        let done = counts.done.load(Ordering::Relaxed);
        let progress = match counts.total.load(Ordering::Relaxed) {
            0 if done == 0 => "comparing".to_owned(),
            0 => text::size(done),
            total if done >= total => format!("{}, verifying", text::size(done)),
            total => copying::line(done, total, Speed { bytes: done, time: begun.elapsed() }),
        };

        if has_terminal {
            line.show(&format!("{name}: {progress}"));
        } else {
            print_stderr!("{name}: {progress}");
        }
    }
}
