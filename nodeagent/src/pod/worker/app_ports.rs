//! Waits until a new pod listens, for clients that wait for it after sleep (scale to zero) or in a planned gap.
//!
//! A sidecar proxy may own the Service's port, and would return an error while the app behind it starts. Such an app
//! often listens only on 127.0.0.1, so the agent inspects its sockets.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::v1::{Container, PodSpec};

use super::Worker;
use crate::pod::execute::listener::{declared_ports, has_listener};
use crate::pod::probe::expedited_interval_ms;
use crate::security::unprivileged;

/// The timeout for a declared port, which the app may never open. It is half the default time that a client waits.
const DECLARED_WAIT: Duration = Duration::from_secs(30);
/// The timeout for an app that declares no port, and so may never listen at all.
const UNDECLARED_WAIT: Duration = Duration::from_secs(10);
/// A Service may have a port that the app never opens. The other ports therefore only get this long once the first is
/// open.
const OTHER_PORTS_WAIT: Duration = Duration::from_secs(3);
/// The time in which a port must accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// One of these containers has to listen on one of these ports. Without ports, any will do.
#[derive(Debug, PartialEq, Eq)]
struct Listener {
    containers: Vec<String>,
    ports: Vec<u16>,
}

fn awaited(spec: &PodSpec, service_ports: &[u16]) -> Vec<Listener> {
    let has_sidecar = spec.init_containers.iter().any(|container| container.restart_policy == "Always");
    if !has_sidecar && spec.containers.len() == 1 {
        return Vec::new();
    }

    let mut all: Vec<Listener> =
        spec.containers.iter().filter_map(|app| declared_listener(app, service_ports)).collect();
    if all.is_empty() && has_sidecar && !spec.containers.iter().any(has_probe) {
        let containers = spec.containers.iter().map(|app| app.name.clone()).collect();
        all.push(Listener { containers, ports: Vec::new() });
    }

    all
}

pub(super) fn has_probe(app: &Container) -> bool {
    app.readiness_probe.is_some() || app.startup_probe.is_some()
}

/// The listener to wait for, if the app declares ports but has no probe.
fn declared_listener(app: &Container, service_ports: &[u16]) -> Option<Listener> {
    let ports = declared_ports(app);
    if ports.is_empty() || has_probe(app) {
        return None;
    }

    Some(Listener { containers: vec![app.name.clone()], ports: [&ports[..], service_ports].concat() })
}

impl Worker {
    /// Resolves when the app containers behind a sidecar proxy are listening, or have timed out.
    pub(super) fn until_proxied_containers_listen(&self, service_ports: &[u16]) -> impl Future<Output = ()> + use<> {
        self.until_containers_listen(awaited(self.pod.spec(), service_ports), UNDECLARED_WAIT)
    }

    /// Resolves when a container listens on any port, or after `limit`.
    pub(super) fn until_any_container_listens(&self, limit: Duration) -> impl Future<Output = ()> + use<> {
        let containers = self.pod.spec().all_containers().map(|container| container.name.clone()).collect();
        self.until_containers_listen(vec![Listener { containers, ports: Vec::new() }], limit)
    }

    /// Resolves when each of these containers listens on a port, or after `limit`.
    pub(super) fn until_each_listens(
        &self,
        containers: &BTreeSet<String>,
        limit: Duration,
    ) -> impl Future<Output = ()> + use<> {
        let listeners = containers.iter().map(|name| Listener { containers: vec![name.clone()], ports: Vec::new() });
        self.until_containers_listen(listeners.collect(), limit)
    }

    /// The name of the cgroup of a container's newest run.
    pub(super) fn run_cgroup_name(&self, container: &str) -> String {
        format!("{container}.{}", self.observed.container(container).run.as_ref().map_or(0, |run| run.attempt))
    }

    fn until_containers_listen(
        &self,
        mut listeners: Vec<Listener>,
        undeclared_wait: Duration,
    ) -> impl Future<Output = ()> + use<> {
        for name in listeners.iter_mut().flat_map(|listener| &mut listener.containers) {
            *name = self.run_cgroup_name(name);
        }

        let host = self.host.clone();
        let uid = self.uid.clone();
        async move {
            let began = Instant::now();
            for Listener { containers, ports } in listeners {
                let Ok(cgroups) = Cgroups::detect() else { return };
                let pod_cgroup = cgroups.pod(host.cgroup_root(), &uid.0);
                let limit = if ports.is_empty() { undeclared_wait } else { DECLARED_WAIT };

                while began.elapsed() < limit {
                    let groups: Vec<_> = containers.iter().map(|name| pod_cgroup.child(name)).collect();
                    let ports = ports.clone();
                    let check = move || groups.iter().any(|group| has_listener(&group.processes(), &ports));
                    if tokio::task::spawn_blocking(check).await.unwrap_or(true) {
                        break;
                    }
                    let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                    tokio::time::sleep(Duration::from_millis(expedited_interval_ms(waited_ms))).await;
                }
            }
        }
    }
}

/// Resolves when these ports accept connections, or after `limit`.
pub(super) async fn until_listening(address: String, mut ports: Vec<u16>, limit: Duration) {
    let began = Instant::now();
    let mut deadline = began + limit;
    while Instant::now() < deadline {
        for port in std::mem::take(&mut ports) {
            match tokio::time::timeout(CONNECT_TIMEOUT, unprivileged::connect(&address, port)).await {
                Ok(Ok(_)) => deadline = deadline.min(Instant::now() + OTHER_PORTS_WAIT),
                _ => ports.push(port),
            }
        }

        if ports.is_empty() {
            return;
        }

        let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        tokio::time::sleep(Duration::from_millis(expedited_interval_ms(waited_ms))).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_app_without_a_probe_that_may_be_behind_a_proxy_is_awaited() {
        let proxy = json!({"name": "proxy", "restartPolicy": "Always"});
        let declaring = json!({"name": "app", "ports": [{"containerPort": 90}]});
        let probed = json!({"name": "app", "ports": [{"containerPort": 90}], "readinessProbe": {}});
        for (spec, ports) in [
            (json!({"containers": [declaring]}), None),
            (json!({"containers": [proxy, declaring]}), Some(vec![90, 80])),
            (json!({"initContainers": [proxy], "containers": [declaring]}), Some(vec![90, 80])),
            (json!({"initContainers": [proxy], "containers": [{"name": "app"}]}), Some(vec![])),
            (json!({"initContainers": [proxy], "containers": [probed]}), None),
        ] {
            let wanted = Vec::from_iter(ports.map(|ports| Listener { containers: vec!["app".into()], ports }));
            assert_eq!(awaited(&serde_json::from_value(spec.clone()).expect("a spec"), &[80]), wanted, "{spec}");
        }
    }
}
