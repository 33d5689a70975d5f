//! An nginx workload and its clients, for testing and benchmarking sleep, which freezes idle apps or scales them to
//! zero.

use std::io;
use std::net::SocketAddr;

use minipod_client::Query;
use minipod_proto::sleep::{Depth, Sleeping, State};
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::{wait, web};

/// The command that runs nginx. Each response is the pod's name.
pub const NGINX: &str = r#"echo "$CONFIG" >/etc/nginx/nginx.conf; exec nginx"#;

/// A workload with one pod, and a Service of the same name with a node port.
#[derive(Clone)]
pub struct SleepingApp {
    /// Deployment or StatefulSet.
    pub kind: Kind,
    /// Also the value of the label `app`.
    pub name: String,
    /// The sleep mode: `Freeze` or `Stop`.
    pub depth: Depth,
    /// The idle time after which it sleeps.
    pub after: &'static str,
    /// Its `minipod.dev/wake-timeout`.
    pub wake_timeout: &'static str,
    /// The Service's node port.
    pub node_port: u16,
    /// The container's shell command.
    pub command: String,
    /// Extra pod spec fields in YAML flow style, each with a trailing comma.
    pub of_pod: String,
    /// The same for the container.
    pub of_container: String,
}

impl SleepingApp {
    /// A Deployment that sleeps after a second.
    #[must_use]
    pub fn new(name: &str, depth: Depth, node_port: u16) -> SleepingApp {
        SleepingApp {
            kind: Kind::Deployment,
            name: name.to_owned(),
            depth,
            after: "1s",
            wake_timeout: "2m",
            node_port,
            command: NGINX.to_owned(),
            of_pod: String::new(),
            of_container: String::new(),
        }
    }

    /// The workload and its Service.
    #[must_use]
    pub fn manifest(&self) -> String {
        let SleepingApp { kind, name, depth, after, wake_timeout, node_port, command, of_pod, of_container } = self;
        format!(
            r#"apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{type: NodePort, selector: {{app: {name}}}, ports: [{{port: 80, targetPort: http, nodePort: {node_port}}}]}}
---
apiVersion: apps/v1
kind: {kind}
metadata:
  name: {name}
  annotations:
    minipod.dev/sleep-after: {after}
    minipod.dev/sleep-depth: {depth:?}
    minipod.dev/wake-timeout: {wake_timeout}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec: {{{of_pod} containers: [{{{of_container} name: web, image: minipod.local/nginx, imagePullPolicy: Never,
      command: [sh, -c, '{command}'], ports: [{{name: http, containerPort: 8080}}],
      env: [{{name: CONFIG, value: 'daemon off; events {{ worker_connections 4096; }} http {{ access_log off;
        keepalive_timeout 1h; client_header_timeout 1h; server {{ listen 8080 backlog=2048; return 200 $hostname; }} }}'}}]}}]}}
"#
        )
    }

    /// Waits until the workload has this state, and returns the message of its condition.
    pub async fn until(&self, cluster: &Cluster, state: State) -> String {
        wait::until(&format!("{} to be {state:?}", self.name), || self.is(cluster, state)).await
    }

    /// The message of the workload's condition.
    ///
    /// # Errors
    /// When the workload is in a different state.
    pub async fn is(&self, cluster: &Cluster, state: State) -> Result<String, String> {
        let stored =
            cluster.client().get_object(self.kind, "default", &self.name).await.map_err(|it| it.to_string())?;
        match Sleeping::of(&stored.to_json()["status"]) {
            Some(sleeping) if sleeping.state == state => Ok(sleeping.message),
            other => Err(format!("{other:?}")),
        }
    }

    /// Waits until the workload is asleep and, in `Stop` mode, has no pods.
    pub async fn until_asleep(&self, cluster: &Cluster) {
        if self.depth == Depth::Freeze {
            self.until(cluster, State::Frozen).await;
            return;
        }

        self.until(cluster, State::Stopped).await;
        wait::until("the end of the pods", async || {
            let pods = self.pods(cluster).await;
            pods.first().map_or(Ok(()), |pod| Err(pod.key()))
        })
        .await;
    }

    /// The workload's pods.
    pub async fn pods(&self, cluster: &Cluster) -> Vec<Pod> {
        let query = Query::namespace("default").with_labels(format!("app={}", self.name));
        wait::until("a list of pods", || cluster.client().list::<Pod>(&query)).await.items
    }

    /// The node port's address on the node with this index.
    #[must_use]
    pub fn address(&self, cluster: &Cluster, node: usize) -> SocketAddr {
        (web::node_ip(cluster, node), self.node_port).into()
    }
}

/// Sends one request on a new connection, and returns the response body. It never retries.
///
/// # Errors
/// When the connection fails, or the status is not 200.
pub async fn get(address: SocketAddr) -> io::Result<String> {
    ask(TcpStream::connect(address).await?).await
}

/// As [`get`], on an open connection.
///
/// # Errors
/// As [`get`].
pub async fn ask(mut stream: TcpStream) -> io::Result<String> {
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    tokio::time::timeout(wait::WAIT_TIMEOUT, stream.read_to_string(&mut response)).await??;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.trim_end().to_owned()),
        _ => Err(io::Error::other(format!("the response is {response:?}"))),
    }
}
