//! Limits the number of connections to one of the agent's listeners. Any pod can connect without authenticating. So at
//! the limit, the client address with the most connections loses its oldest one, and cannot lock the others out.

use std::net::IpAddr;

use tokio::task::AbortHandle;

/// Prometheus keeps one connection per endpoint. Each may buffer a response of several megabytes while its client
/// reads.
const MAX_CONNECTIONS: usize = 64;

/// The open connections with their clients, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Connections(Vec<(IpAddr, AbortHandle)>);

impl Connections {
    pub fn add(&mut self, client: IpAddr, task: AbortHandle) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push((client, task));
        if self.0.len() <= MAX_CONNECTIONS {
            return;
        }
        let count = |index: &usize| self.0.iter().filter(|(client, _)| *client == self.0[*index].0).count();
        if let Some(oldest) = (0..self.0.len()).rev().max_by_key(count) {
            self.0.remove(oldest).1.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_with_many_connections_loses_only_its_own() {
        let mut connections = Connections::default();
        let mut open = |host: u8| {
            let task = tokio::spawn(std::future::pending::<()>());
            connections.add([192, 0, 2, host].into(), task.abort_handle());
            task
        };
        let early = open(1);
        let mut many: Vec<_> = (0..2 * MAX_CONNECTIONS).map(|_| open(2)).collect();
        let late = open(3);
        assert_eq!(connections.0.len(), MAX_CONNECTIONS);

        let is_kept = |id| connections.0.iter().any(|(_, task)| task.id() == id);
        assert!(is_kept(early.id()) && is_kept(late.id()) && !is_kept(many[0].id()));
        assert!(many.remove(0).await.is_err_and(|error| error.is_cancelled()));
    }
}
