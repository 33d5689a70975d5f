//! The control socket, over which the node agent queries the gateway (the node's ingress proxy) for metrics, logs and
//! status.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use minipod_component_base::lock;
use minipod_routing::control::{GatewayQuery, PONG};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{metrics, traffic};
use crate::{accept::WorkerCommand, table_watcher::TableProgress, worker::Shared};

/// The maximum size of a request.
const MAX_REQUEST_BYTES: u64 = 4_096;
/// The timeout for a request and its response.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The back-off after `accept` fails, for example because the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The state that the responses come from.
pub struct ControlState {
    /// The counters, the logs and the routing table.
    pub shared: Arc<Shared>,
    /// The command channel of each worker. They are weak, because a worker drains when its channel closes.
    pub inboxes: Vec<mpsc::WeakUnboundedSender<WorkerCommand>>,
    /// The open connections of each worker.
    pub connections: Vec<Arc<AtomicUsize>>,
    /// The loading of the routing table.
    pub table: TableProgress,
}

/// Serves control requests. Never returns.
pub async fn serve(listener: UnixListener, sources: ControlState) {
    let sources = Arc::new(sources);
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(timeout(TIME_LIMIT, handle_request(stream, Arc::clone(&sources))))),
            Err(_) => sleep(ACCEPT_BACKOFF).await,
        }
    }
}

/// An unknown request gets no response.
async fn handle_request(mut stream: UnixStream, sources: Arc<ControlState>) -> io::Result<()> {
    let mut line = Vec::new();
    BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).read_until(b'\n', &mut line).await?;
    let shared = &sources.shared;
    let response = match serde_json::from_slice(&line)? {
        GatewayQuery::Metrics => {
            let connections = sources.connections.iter().map(|count| count.load(Ordering::Relaxed)).sum();
            let lost = shared.lines.lost.load(Ordering::Relaxed);
            metrics::render(&shared.registry, &shared.table.get(), connections, lost).into()
        }
        GatewayQuery::Problem => lock(&shared.table.problem).clone().into(),
        GatewayQuery::Ping => {
            ping_workers(&sources.inboxes).await;
            PONG.into()
        }
        GatewayQuery::AwaitTable => {
            sources.table.until_current().await;
            Vec::new()
        }
        GatewayQuery::Traffic { prefix } => serde_json::to_vec(&traffic::report(shared, &prefix))?,
        GatewayQuery::FailureStreaks => serde_json::to_vec(&traffic::failure_streaks(shared))?,
        GatewayQuery::Samples { backends, max_age_ms, limit } => {
            serde_json::to_vec(&traffic::samples(shared, &backends, Duration::from_millis(max_age_ms), limit))?
        }
        GatewayQuery::LogLines => shared.lines.take(),
        GatewayQuery::AccessLog { source, cursor } => {
            serde_json::to_vec(&shared.registry.access_log(&source, &cursor))?
        }
    };
    stream.write_all(&response).await
}

/// Waits until each worker has handled a message, or has begun to drain.
async fn ping_workers(inboxes: &[mpsc::WeakUnboundedSender<WorkerCommand>]) {
    for inbox in inboxes {
        let (pong, received) = oneshot::channel();
        let is_sent = inbox.upgrade().is_some_and(|inbox| inbox.send(WorkerCommand::Ping(pong)).is_ok());
        if is_sent {
            // An error means that the worker has finished draining.
            let _ = received.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_ping_waits_for_each_worker() {
        let (working, mut inbox) = mpsc::unbounded_channel();
        let (hung, _unread) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(WorkerCommand::Ping(pong)) = inbox.recv().await {
                let _ = pong.send(());
            }
        });

        let inboxes = [working.downgrade(), hung.downgrade()];
        ping_workers(&inboxes[..1]).await;
        assert!(timeout(Duration::from_millis(20), ping_workers(&inboxes)).await.is_err());
    }
}
