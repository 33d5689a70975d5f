//! Serves the `healthCheckNodePort`s of Services, where an external load balancer checks whether this node has a ready
//! endpoint.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use minipod_proto::refused_ports;
use minipod_proto::v1::RefusedPort;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::lock;
use crate::connections::Connections;
use crate::net::ServiceHealth;

/// The timeout for reading a request's headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The smallest limit that hyper accepts.
const HEAD_LIMIT_BYTES: usize = 8 << 10;
/// Back-off after a failed `accept`. An error such as "too many open files" would recur immediately.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The open ports.
#[derive(Debug, Default)]
pub(super) struct HealthPorts {
    open: BTreeMap<u16, OpenPort>,
    /// All ports share one connection limit, so that many Services cannot use up the agent's file descriptors.
    connections: Arc<Mutex<Connections>>,
}

#[derive(Debug)]
struct OpenPort {
    report: watch::Sender<HealthReport>,
    accepting: AbortHandle,
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

#[derive(Debug)]
struct HealthReport {
    health: ServiceHealth,
    /// Whether the latest nftables rules for Services are loaded.
    has_rules: bool,
}

impl HealthPorts {
    /// Serves exactly these ports. Returns those that it cannot open; the next call tries them again. Call it within a
    /// Tokio runtime.
    pub fn reconcile(&mut self, wanted: BTreeMap<u16, ServiceHealth>, has_rules: bool) -> Vec<RefusedPort> {
        self.open.retain(|port, _| wanted.contains_key(port));
        let mut refused = Vec::new();
        for (port, health) in wanted {
            let report = HealthReport { health, has_rules };
            if let Some(open) = self.open.get(&port) {
                open.report.send_replace(report);
                continue;
            }

            match listen(port) {
                Ok(listener) => {
                    let (report, reports) = watch::channel(report);
                    let accepting = tokio::spawn(accept(listener, reports, Arc::clone(&self.connections)));
                    self.open.insert(port, OpenPort { report, accepting: accepting.abort_handle() });
                }
                Err(error) => refused.push(RefusedPort {
                    service: report.health.service,
                    request: refused_ports::NODE_PORT.to_owned(),
                    port: format!("TCP/{port}"),
                    cause: format!("the agent cannot open the healthCheckNodePort: {error}"),
                    ..RefusedPort::default()
                }),
            }
        }

        refused
    }
}

fn listen(port: u16) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

async fn accept(listener: TcpListener, reports: watch::Receiver<HealthReport>, connections: Arc<Mutex<Connections>>) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let task = tokio::spawn(serve(stream, reports.clone()));
                lock(&connections).add(client.ip(), task.abort_handle());
            }
            Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
        }
    }
}

/// Responds to one request, regardless of its method and path.
async fn serve(stream: TcpStream, reports: watch::Receiver<HealthReport>) {
    let service = service_fn(move |_| std::future::ready(Ok::<_, Infallible>(reports.borrow().response())));
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_LIMIT_BYTES);
    server.keep_alive(false).half_close(true);
    // An error concerns only this client.
    let _ = server.serve_connection(TokioIo::new(stream), service).await;
}

impl HealthReport {
    /// The JSON fields and the weight header match kube-proxy's, because load balancers read them.
    fn response(&self) -> Response<String> {
        let ServiceHealth { service, local_endpoints, wants_connections } = &self.health;
        let (namespace, name) = service.split_once('/').unwrap_or_default();
        let body = serde_json::json!({
            "service": {"namespace": namespace, "name": name},
            "localEndpoints": local_endpoints,
            "serviceProxyHealthy": self.has_rules,
        });
        let mut response = Response::new(format!("{body:#}\n"));
        if !(*wants_connections && self.has_rules) {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }

        // With weight 0, a load balancer would send no connection that could wake a workload that is scaled to zero.
        let weight = usize::from(*wants_connections).max(*local_endpoints);
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
        headers.insert("x-load-balancing-endpoint-weight", weight.into());
        response
    }
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn ask() -> io::Result<String> {
        let mut stream = TcpStream::connect("127.0.0.1:31000").await?;
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: node\r\n\r\n").await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }

    fn wanted(local_endpoints: usize, wants_connections: bool) -> BTreeMap<u16, ServiceHealth> {
        [(31_000, ServiceHealth { service: "shop/web".into(), local_endpoints, wants_connections })].into()
    }

    /// Needs root. The runtime has only the test's thread, and the network namespace is private to that thread.
    #[tokio::test]
    async fn a_health_port_opens_when_it_is_free_and_follows_its_service() {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
        let lo_up = std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(lo_up.expect("install iproute2").success());

        let mut ports = HealthPorts::default();
        let program = listen(31_000).expect("a free port");
        let refused = ports.reconcile(wanted(2, true), true);
        assert_eq!((refused[0].service.as_str(), refused[0].port.as_str()), ("shop/web", "TCP/31000"));

        drop(program);
        for (endpoints, wants_connections, has_rules, status, weight) in
            [(2, true, true, 200, 2), (0, false, true, 503, 0), (0, true, true, 200, 1), (2, true, false, 503, 2)]
        {
            assert_eq!(ports.reconcile(wanted(endpoints, wants_connections), has_rules), []);
            let _silent_client = TcpStream::connect("127.0.0.1:31000").await.expect("a connection");
            let response = ask().await.expect("an answer");
            let parts = [format!("1.1 {status}"), format!("weight: {weight}"), format!("Endpoints\": {endpoints}")];
            assert!(parts.iter().all(|part| response.contains(part)), "{response}");
        }

        ports.reconcile(BTreeMap::new(), true);
        assert!(ask().await.is_err());
    }
}
