//! Serves port-forward. Each connection to a pod port has one channel for data, and one for an error message.
//!
//! With SPDY, the client opens two streams for each connection, at any time. kubectl may tunnel SPDY through a
//! WebSocket. Client libraries use WebSocket alone: the URL lists the ports, each port gets one connection, and the
//! first byte of each message is its channel number.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest};
use minipod_apiserver_tunnels::streams::Input;
use minipod_identity::User;
use minipod_proto::v1::{PortFrame, PortStart, port_frame::Frame};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::StreamExt;

use super::{
    ToNode,
    framing::{OUTPUT_BYTES, UNNAMED},
    link::{Link, SpdyReader, Upgrade},
    to_node,
};
use crate::spdy;
use crate::{KubernetesApi, Request, user};

const IN_SPDY: &str = "portforward.k8s.io";
const SPDY_IN_WEBSOCKET: &str = "SPDY/3.1+portforward.k8s.io";
const IN_WEBSOCKET: [&str; 4] = [SPDY_IN_WEBSOCKET, "v4.channel.k8s.io", "v4.base64.channel.k8s.io", UNNAMED];
/// Maximum number of ports in a URL. Each port uses two channels, and a channel number must fit into one byte.
const MAX_PORTS: usize = 127;
/// Maximum number of open connections per SPDY client.
const MAX_CONNECTIONS: usize = 4_096;
/// Maximum size of a data chunk sent to the node.
const INPUT_BYTES: usize = 32 << 10;

impl KubernetesApi {
    pub(crate) fn port_forward(
        self: Arc<Self>,
        call: ResourceRequest,
        mut request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let user = user(&request)?;
        let upgrade = Upgrade::accept(&mut request, &IN_WEBSOCKET, IN_SPDY)?;
        let ports = call.query.all("ports").flat_map(|ports| ports.split(','));
        let ports = ports.map(|port| port.parse().map_err(|_| HttpError::found("ports", port, "a number up to 65535")));
        let ports: Vec<u16> = ports.collect::<Result<_, _>>()?;
        let pod = Pod { api: self, user, namespace: call.namespace, name: call.name };

        match upgrade.websocket {
            None | Some(SPDY_IN_WEBSOCKET) => Ok(upgrade.then(|link| pod.over_spdy(link))),
            Some(_) if !(1..=MAX_PORTS).contains(&ports.len()) => {
                Err(HttpError::bad_request(format!("ports: found {} ports: want 1 to {MAX_PORTS}", ports.len())))
            }
            Some(_) => Ok(upgrade.then(|link| pod.over_channels(ports, link))),
        }
    }
}

/// The pod whose ports are forwarded.
#[derive(Clone)]
struct Pod {
    api: Arc<KubernetesApi>,
    user: Arc<User>,
    namespace: String,
    name: String,
}

impl Pod {
    async fn over_channels(self, ports: Vec<u16>, Link { mut incoming, outgoing }: Link) {
        let mut connections = JoinSet::new();
        let mut inputs = Vec::new();
        for (number, port) in (0_u8..).step_by(2).zip(ports) {
            let ((to_node, input), pod, outgoing) = (to_node(), self.clone(), outgoing.clone());
            inputs.push(to_node);
            connections.spawn(async move {
                let message = |channel: u8, bytes: &[u8]| Bytes::from([&[channel], bytes].concat());
                // Both channels start with the port number.
                for channel in [number, number + 1] {
                    outgoing.send(message(channel, &port.to_le_bytes())).await.ok()?;
                }
                let why =
                    pod.connect(port, input, &outgoing, |data| data.map(|data| message(number, data))).await.err()?;
                outgoing.send(message(number + 1, why.as_bytes())).await.ok()
            });
        }

        let read = async {
            while let Some(message) = incoming.recv().await {
                let channel = message.first().filter(|channel| *channel % 2 == 0);
                if let Some(to_node) = channel.and_then(|channel| inputs.get(usize::from(channel / 2))) {
                    send_data(to_node, message.slice(1..)).await;
                }
            }
        };
        tokio::select! {
            () = read => {}
            _ = connections.join_all() => {}
        }
    }

    async fn over_spdy(self, link: Link) {
        let outgoing = link.outgoing.clone();
        let mut reader = SpdyReader::new(link);
        let mut connections = JoinSet::new();

        // The client opens the error stream first. Its id is kept here, under its header `requestid`, until the data
        // stream with the same `requestid` opens.
        let mut error_streams: HashMap<String, u32> = HashMap::new();
        let mut open: HashMap<u32, (ToNode<PortFrame>, tokio::task::AbortHandle)> = HashMap::new();
        while let Some(frame) = reader.next().await.filter(|_| open.len() + error_streams.len() < MAX_CONNECTIONS) {
            match frame {
                spdy::Frame::Open(stream, headers) if headers.get("streamtype") == "error" => {
                    error_streams.insert(headers.get("requestid").chars().take(64).collect(), stream);
                }
                spdy::Frame::Open(stream, headers) => {
                    let Some(errors) = error_streams.remove(headers.get("requestid")) else { return };
                    let (port, (to_node, input)) = (headers.get("port").parse().unwrap_or(0), to_node());
                    let connection = self.clone().connect_streams(port, input, (stream, errors), outgoing.clone());
                    open.insert(stream, (to_node, connections.spawn(connection)));
                }
                spdy::Frame::Data { stream, bytes, is_last } => {
                    let Some((to_node, _)) = open.get(&stream) else { continue };
                    send_data(to_node, bytes).await;
                    if is_last {
                        let _ = to_node.send(Ok(PortFrame { frame: Some(Frame::Closed(true)) })).await;
                    }
                }
                spdy::Frame::Reset(stream) => open.remove(&stream).into_iter().for_each(|(_, task)| task.abort()),
                spdy::Frame::Ping(_) => {}
            }

            while let Some(ended) = connections.try_join_next() {
                open.remove(&ended.unwrap_or(0));
            }
        }
    }

    /// Serves one connection on two SPDY streams, and returns the id of the data stream.
    async fn connect_streams(
        self,
        port: u16,
        input: impl Input<PortFrame>,
        (stream, errors): (u32, u32),
        outgoing: mpsc::Sender<Bytes>,
    ) -> u32 {
        // When the pod closes its side, both the data stream and the error stream end, because kubectl waits for both.
        let end =
            |why: &str| Bytes::from([spdy::data(stream, &[], true), spdy::data(errors, why.as_bytes(), true)].concat());
        let mut has_ended = false;
        let encode = |data: Option<&[u8]>| {
            has_ended = data.is_none();
            Some(data.map_or_else(|| end(""), |data| spdy::data(stream, data, false)))
        };
        let outcome = self.connect(port, input, &outgoing, encode).await;
        if !has_ended {
            // Ignore the error if the client has disconnected.
            let _ = outgoing.send(end(&outcome.err().unwrap_or_default())).await;
        }

        stream
    }

    /// Serves one connection until it closes. `encode` creates the client's message from the pod's data. It is called
    /// with `None` when the pod has closed its side, and returns `None` if the protocol has no message for that.
    async fn connect(
        &self,
        port: u16,
        input: impl Input<PortFrame>,
        outgoing: &mpsc::Sender<Bytes>,
        mut encode: impl FnMut(Option<&[u8]>) -> Option<Bytes>,
    ) -> Result<(), String> {
        let start = PortStart { namespace: self.namespace.clone(), pod: self.name.clone(), port: port.into() };
        let mut output = self.api.pods.open_port(&self.user, start, input).await.map_err(|error| error.to_string())?;
        while let Some(next) = output.next().await {
            let messages: Vec<Bytes> = match next.map_err(|status| status.message().to_owned())?.frame {
                Some(Frame::Data(data)) => data.chunks(OUTPUT_BYTES).filter_map(|chunk| encode(Some(chunk))).collect(),
                Some(Frame::Closed(_)) => {
                    let Some(message) = encode(None) else {
                        // This protocol has no half-close, so close the whole connection.
                        output.close();
                        continue;
                    };
                    vec![message]
                }
                _ => continue,
            };
            for message in messages {
                outgoing.send(message).await.map_err(|_| "the client is gone")?;
            }
        }

        Ok(())
    }
}

async fn send_data(to_node: &ToNode<PortFrame>, mut bytes: Bytes) {
    while !bytes.is_empty() {
        let chunk = bytes.split_to(bytes.len().min(INPUT_BYTES));
        // Sending fails when the connection has closed. The connection's task reports that to the client.
        let _ = to_node.send(Ok(PortFrame { frame: Some(Frame::Data(chunk)) })).await;
    }
}
