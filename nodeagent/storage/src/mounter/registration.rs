//! Implements the kubelet's plugin registration: registers each CSI driver that creates a socket in the registration
//! directory, and deregisters it when the socket disappears.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use super::Mounter;
use crate::csi::driver::Driver;
use crate::csi::registration::registration_client::RegistrationClient;
use crate::csi::registration::{Empty, Outcome, Plugin};
use crate::csi::registry::{self, Registered, Socket};
use crate::{csi, layout};

/// The node agent polls the directory instead of watching it, because inotify instances are scarce.
const SCAN_EVERY: Duration = Duration::from_millis(500);
/// How long running drivers have to register after agent startup, before they are reported as missing.
const START_GRACE: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The back-off after a failed registration. It doubles up to `MAX_RETRY_DELAY`.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

impl Mounter {
    pub(super) async fn run_registration(self: &Arc<Self>) {
        let dir = (self.on_machine)(Path::new(layout::REGISTRY));
        let began = Instant::now();

        // Each socket has its own task, so that a hanging driver does not block the others.
        let mut tasks: BTreeMap<Socket, JoinHandle<()>> = BTreeMap::new();
        loop {
            let present = registry::sockets(&dir);
            for (_, task) in tasks.extract_if(.., |socket, _| !present.contains(socket)) {
                task.abort();
            }
            if self.registry.retain(|socket| present.contains(socket)) {
                self.report_due.notify_one();
            }
            if self.registry.infos().len() == present.len() || began.elapsed() > START_GRACE {
                self.knows_drivers.send_replace(true);
            }
            for socket in present {
                tasks.entry(socket.clone()).or_insert_with(|| tokio::spawn(Arc::clone(self).register(socket)));
            }
            tokio::time::sleep(SCAN_EVERY).await;
        }
    }

    async fn register(self: Arc<Self>, socket: Socket) {
        let mut delay = FIRST_RETRY_DELAY;
        let mut logged = String::new();
        while let Err(error) = self.handshake(&socket).await {
            if error != logged {
                tracing::warn!(socket = %socket.path.display(), error, "a plugin is not registered");
                logged = error;
            }
            tokio::time::sleep(delay).await;
            delay = MAX_RETRY_DELAY.min(delay * 2);
        }
    }

    async fn handshake(&self, socket: &Socket) -> Result<(), String> {
        let mut client = RegistrationClient::new(csi::socket::channel(&socket.path));
        let plugin = await_response(client.get_info(Empty {})).await?;
        let admitted = self.admit(socket, plugin).await;
        let outcome = Outcome { is_registered: admitted.is_ok(), error: admitted.clone().err().unwrap_or_default() };
        // A rejected plugin logs the reason and exits, often without responding.
        let notified = await_response(client.notify_registration_status(outcome)).await;
        admitted.and(notified.map(drop))
    }

    async fn admit(&self, socket: &Socket, plugin: Plugin) -> Result<(), String> {
        if let Some(refusal) = registry::refusal(&plugin) {
            return Err(refusal);
        }

        let endpoint = match plugin.endpoint.trim_start_matches("unix://") {
            "" => socket.path.clone(),
            path => (self.on_machine)(Path::new(path)),
        };
        let driver = Driver { name: plugin.name.clone(), socket: endpoint };
        let info = driver.node_info().await.map_err(|error| error.to_string())?;
        self.registry.insert(socket.clone(), Registered { driver, info });

        // If no API server is reachable, the driver stays registered, so that pods can terminate. It is reported to the
        // API server later.
        let mut response = self.report().await.unwrap_or_default();
        self.report_due.notify_one();
        if let Some(refusal) = response.refused_drivers.remove(&plugin.name) {
            self.registry.retain(|other| other != socket);
            return Err(refusal);
        }

        tracing::info!(driver = plugin.name, "a CSI driver has registered");
        Ok(())
    }
}

async fn await_response<T>(call: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> Result<T, String> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(response) => response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned()),
        Err(_) => Err(format!("no response within {} s", CALL_TIMEOUT.as_secs())),
    }
}
