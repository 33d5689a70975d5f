//! Serves exec and attach. One connection carries up to five channels, see [`Channel`].
//!
//! With WebSocket, the first byte of each message is its channel number. With SPDY, the client opens a stream for each
//! channel that it needs, and the `streamtype` header identifies it.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, response};
use minipod_apiserver_nodes::pod_streams::{Detach, Outputs};
use minipod_apiserver_tunnels::streams::Output;
use minipod_proto::v1::{AttachStart, ExecFrame, ExecStart, TerminalSize, exec_frame::Frame};
use serde::Deserialize;
use serde_json::Value as Json;
use tokio_stream::StreamExt;

use super::{
    ToNode,
    framing::{UNNAMED, on_channel},
    link::{Link, SpdyReader, Upgrade},
    to_node,
};
use crate::spdy;
use crate::{KubernetesApi, Request};

const V4: &str = "v4.channel.k8s.io";
/// This version adds [`CLOSE`].
const V5: &str = "v5.channel.k8s.io";
/// In these versions, [`Channel::Outcome`] carries only an error message.
const FIRST_VERSIONS: [&str; 3] = ["channel.k8s.io", "base64.channel.k8s.io", UNNAMED];
const IN_WEBSOCKET: [&str; 6] =
    [V5, V4, "v4.base64.channel.k8s.io", FIRST_VERSIONS[0], FIRST_VERSIONS[1], FIRST_VERSIONS[2]];
/// A message that consists of this byte and a channel number closes that channel.
const CLOSE: u8 = 255;
/// Timeout for an SPDY client to open its streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of an input chunk sent to the node.
const INPUT_BYTES: usize = 32 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Channel {
    Stdin = 0,
    Stdout = 1,
    Stderr = 2,
    /// The server sends one `Status` at the end, with the exit code.
    Outcome = 3,
    /// The client sends its terminal size as JSON whenever it changes.
    Resize = 4,
}

impl KubernetesApi {
    pub(crate) async fn exec(&self, call: &ResourceRequest, mut request: Request) -> Result<HttpResponse, HttpError> {
        let user = crate::user(&request)?;
        let upgrade = Upgrade::accept(&mut request, &IN_WEBSOCKET, V4)?;
        let [stdin, stdout, stderr, tty] = ["stdin", "stdout", "stderr", "tty"].map(|name| call.query.is_on(name));
        let namespace = call.namespace.clone();
        let pod = call.name.clone();
        let container = call.query.text("container").into();
        let (to_node, input) = to_node();
        let outputs = Outputs { stdout, stderr, tty };
        let output = if call.subresource == "exec" {
            let command = call.query.all("command").map(str::to_owned).collect();
            let start = ExecStart { namespace, pod, container, command, stdin, tty, ..ExecStart::default() };
            self.pods.open_exec(&user, start, outputs, input).await?
        } else {
            let start = AttachStart { namespace, pod, container, stdin, size: None, from_start: true };
            self.pods.open_attach(&user, start, outputs, Detach::AfterInput, input).await?
        };

        let channels = [
            (Channel::Stdin, stdin),
            (Channel::Stdout, stdout),
            (Channel::Stderr, stderr && !tty),
            (Channel::Outcome, true),
            (Channel::Resize, tty),
        ];
        let channels = channels.into_iter().filter_map(|(channel, is_used)| is_used.then_some(channel)).collect();
        let process = Process {
            channels,
            output,
            is_attached: call.subresource == "attach",
            input: Input { to_node, sizes: Vec::new() },
        };
        Ok(match upgrade.websocket {
            Some(protocol) => upgrade.then(move |link| process.over_websocket(link, protocol)),
            None => upgrade.then(|link| process.over_spdy(link)),
        })
    }
}

/// The part of a `Status` that only a failure has.
#[derive(Deserialize)]
struct Failed {
    message: String,
}

/// The process that runs in the container, with its input and output.
struct Process {
    /// The channels that the client has asked for.
    channels: Vec<Channel>,
    output: Output<ExecFrame>,
    /// Whether this is an attach to the container's main process.
    is_attached: bool,
    input: Input,
}

impl Process {
    async fn over_websocket(self, Link { mut incoming, outgoing }: Link, protocol: &'static str) {
        let is_first_version = FIRST_VERSIONS.contains(&protocol);
        let Process { channels, mut output, is_attached, mut input } = self;
        let read = async {
            while let Some(message) = incoming.recv().await {
                match message[..] {
                    [CLOSE, 0] => input.send(Frame::StdinClosed(true)).await,
                    [0, ..] => input.take(Channel::Stdin, message.slice(1..)).await,
                    [4, ..] => input.take(Channel::Resize, message.slice(1..)).await,
                    _ => {}
                }
            }
        };

        let write = async {
            if is_first_version {
                // Terminals in browsers wait for this empty message before they send their size.
                let first = channels.iter().find(|channel| **channel != Channel::Stdin)?;
                outgoing.send(vec![*first as u8].into()).await.ok()?;
            }

            loop {
                let (channel, mut bytes) = next_output(&mut output, is_attached).await;
                if channel == Channel::Outcome && is_first_version {
                    bytes = serde_json::from_slice::<Failed>(&bytes).ok()?.message.into();
                }

                if channels.contains(&channel) {
                    for message in on_channel(channel as u8, &bytes) {
                        outgoing.send(message).await.ok()?;
                    }
                }

                if channel == Channel::Outcome {
                    return Some(());
                }
            }
        };
        tokio::select! {
            () = read => {}
            _ = write => {}
        }
    }

    async fn over_spdy(self, link: Link) {
        let Process { channels, mut output, is_attached, mut input } = self;
        let outgoing = link.outgoing.clone();
        let mut reader = SpdyReader::new(link);
        let Ok(Some(streams)) = tokio::time::timeout(OPEN_TIMEOUT, open_streams(&mut reader, &channels)).await else {
            return;
        };

        let channel_of = |stream| streams.iter().find(|(_, id)| **id == stream).map(|(channel, _)| *channel);
        let read = async {
            while let Some(frame) = reader.next().await {
                let spdy::Frame::Data { stream, bytes, is_last } = frame else { continue };
                let Some(channel) = channel_of(stream) else { continue };
                input.take(channel, bytes).await;
                if is_last && channel == Channel::Stdin {
                    input.send(Frame::StdinClosed(true)).await;
                }
            }
        };

        let write = async {
            loop {
                let (channel, bytes) = next_output(&mut output, is_attached).await;
                if let Some(stream) = streams.get(&channel) {
                    outgoing.send(spdy::data(*stream, &bytes, false)).await.ok()?;
                }
                if channel == Channel::Outcome {
                    break;
                }
            }

            for stream in streams.values() {
                outgoing.send(spdy::data(*stream, &[], true)).await.ok()?;
            }
            Some(())
        };
        tokio::select! {
            () = read => {}
            _ = write => {}
        }
    }
}

/// Waits until the client has opened a stream for each channel. Returns the id of each channel's stream; `None` if the
/// connection closes or a stream has an unknown type.
async fn open_streams(reader: &mut SpdyReader, channels: &[Channel]) -> Option<HashMap<Channel, u32>> {
    let mut streams = HashMap::new();
    while channels.iter().any(|channel| !streams.contains_key(channel)) {
        let spdy::Frame::Open(stream, headers) = reader.next().await? else { continue };
        let channel = match headers.get("streamtype") {
            "stdin" => Channel::Stdin,
            "stdout" => Channel::Stdout,
            "stderr" => Channel::Stderr,
            "error" => Channel::Outcome,
            "resize" => Channel::Resize,
            _ => return None,
        };
        streams.insert(channel, stream);
    }

    Some(streams)
}

/// Waits for the next bytes for the client, and returns them with their channel. Nothing follows the bytes of
/// [`Channel::Outcome`].
async fn next_output(output: &mut Output<ExecFrame>, is_attached: bool) -> (Channel, Bytes) {
    let outcome = loop {
        match output.next().await.map(|next| next.map(|next| next.frame)) {
            Some(Ok(Some(Frame::Stdout(bytes)))) => return (Channel::Stdout, bytes),
            Some(Ok(Some(Frame::Stderr(bytes)))) => return (Channel::Stderr, bytes),
            // `kubectl run` reads the exit code from the pod. After a failed attach, it would print the output again.
            Some(Ok(Some(Frame::ExitCode(_)))) if is_attached => break response::success(),
            Some(Ok(Some(Frame::ExitCode(code)))) => break exit_status(code),
            Some(Ok(Some(Frame::Error(why)))) => break HttpError::new(500, "InternalError", why).status(),
            Some(Ok(_)) => {}
            Some(Err(status)) => break HttpError::from(status).status(),
            None => {
                break HttpError::new(500, "InternalError", "the node has ended the stream without an exit code")
                    .status();
            }
        }
    };
    (Channel::Outcome, outcome.to_string().into())
}

fn exit_status(code: i32) -> Json {
    if code == 0 {
        return response::success();
    }
    let message = format!("command terminated with non-zero exit code: exit code {code}");
    HttpError::new(500, "NonZeroExitCode", message).with_cause("ExitCode", &code.to_string()).status()
}

/// Passes the client's input to the node.
struct Input {
    to_node: ToNode<ExecFrame>,
    /// Buffers an incomplete JSON message on the resize channel until the rest arrives.
    sizes: Vec<u8>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Size {
    #[serde(alias = "width")]
    width: u16,
    #[serde(alias = "height")]
    height: u16,
}

impl Input {
    async fn take(&mut self, channel: Channel, mut bytes: Bytes) {
        while channel == Channel::Stdin && !bytes.is_empty() {
            self.send(Frame::Stdin(bytes.split_to(bytes.len().min(INPUT_BYTES)))).await;
        }
        if channel != Channel::Resize {
            return;
        }

        self.sizes.extend(bytes.iter().take(INPUT_BYTES.saturating_sub(self.sizes.len())));
        while let Some(end) = self.sizes.iter().position(|byte| *byte == b'}') {
            let size = serde_json::from_slice(&self.sizes[..=end]);
            self.sizes.drain(..=end);
            if let Ok(Size { width, height }) = size {
                self.send(Frame::Resize(TerminalSize { rows: height.into(), columns: width.into() })).await;
            }
        }
    }

    async fn send(&self, frame: Frame) {
        // Sending fails once the process has exited. Ignore that, because its output must still reach the client.
        let _ = self.to_node.send(Ok(ExecFrame { frame: Some(frame) })).await;
    }
}
