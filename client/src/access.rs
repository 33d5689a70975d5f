//! Calls for a container's logs, processes and files, and for images on nodes.
//!
//! Exec, attach, copy and port forwarding are bidirectional gRPC streams. A *frame* is one message of such a stream.
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use minipod_proto::v1::images_client::ImagesClient;
use minipod_proto::v1::pod_access_client::PodAccessClient;
use minipod_proto::v1::{
    AttachStart, CopyFrame, CopyStart, ExecFrame, ExecStart, ImageChunk, ImageListRequest, ImageListSummary,
    ImageLoadRequest, ImageLoadStart, ImageLoadSummary, ImagePruneRequest, ImagePullNews, ImagePullRequest,
    ImageRemoveRequest, ImageSaveRequest, LogChunk, LogsRequest, PortFrame, PortStart, TerminalSize, copy_frame,
    exec_frame, image_load_request, port_frame,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;
use crate::transport::Transport;

/// The send queue length for each exec, port forward or copy. A frame is at most a few tens of KiB, so a few frames
/// keep the connection busy. When the queue is full, the sender waits.
pub(crate) const SEND_QUEUE_FRAMES: usize = 8;
/// Timeout for image calls. A node reads all layers of an image before it sends the first byte, and a slow disk needs
/// time to remove many images. The server gives each node half an hour. If the server itself is gone, the connection
/// breaks much earlier.
pub(crate) const IMAGES_TIMEOUT: Duration = Duration::from_secs(3_600);

/// A log that is being read. Dropping it closes the stream.
#[derive(Debug)]
pub struct Logs {
    stream: ResponseStream<LogChunk>,
    missed_lines: u64,
}

impl Logs {
    pub(crate) fn new(stream: ResponseStream<LogChunk>) -> Logs {
        Logs { stream, missed_lines: 0 }
    }

    /// The next bytes; `None` at the end. Cancel safe.
    ///
    /// # Errors
    /// When the log's node goes away, the log cannot be read or the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(chunk) = self.stream.next().await? else { return Ok(None) };
        self.missed_lines += chunk.missed_lines;
        Ok(Some(chunk.data))
    }

    /// Returns how many lines log rotation has deleted before they were read, counted since the last call of this
    /// function. The missing lines came after the bytes that [`Logs::next`] returned last.
    pub fn take_missed_lines(&mut self) -> u64 {
        std::mem::take(&mut self.missed_lines)
    }
}

/// An image archive that is being read. Dropping it closes the stream.
#[derive(Debug)]
pub struct ImageArchive {
    stream: ResponseStream<ImageChunk>,
}

impl ImageArchive {
    /// The next bytes; `None` when the archive is complete. Cancel safe.
    ///
    /// # Errors
    /// When the image's node goes away, the node cannot read the image, or the connection breaks. Then the archive is
    /// incomplete and cannot be used.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        Ok(self.stream.next().await?.map(|chunk| chunk.data))
    }
}

/// An image pull on several nodes. Dropping it cancels the pull.
#[derive(Debug)]
pub struct ImagePull {
    stream: ResponseStream<ImagePullNews>,
}

impl ImagePull {
    /// The next message about any node: its progress, the pulled image or an error. `None` when all nodes have
    /// finished. Cancel safe.
    ///
    /// # Errors
    /// When the connection breaks. The failure of a single node is not an error here: it arrives as a message.
    pub async fn next(&mut self) -> Result<Option<ImagePullNews>, ClientError> {
        self.stream.next().await
    }
}

/// Output from a process, or its exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// Bytes of its standard output.
    Stdout(Bytes),
    /// Bytes of its standard error.
    Stderr(Bytes),
    /// The process has exited with this exit code, or 128 + signal if a signal killed it. This is the last event.
    Exit(i32),
}

/// A process in a container. Dropping it closes the process's standard streams.
#[derive(Debug)]
pub struct Exec {
    frames: ResponseStream<ExecFrame>,
    stdin: Option<mpsc::Sender<ExecFrame>>,
    terminal: Option<mpsc::Sender<ExecFrame>>,
    /// Keeps the request stream open for a client that attaches without input. See [`Client::attach`].
    _idle_sender: Option<mpsc::Sender<ExecFrame>>,
}

/// The standard input of a process in a container. Dropping it closes that input.
#[derive(Debug)]
pub struct ExecStdin {
    frames: mpsc::Sender<ExecFrame>,
}

impl ExecStdin {
    /// Sends bytes, and waits while the process does not read. Returns `false` when the process is gone.
    pub async fn write(&self, data: Bytes) -> bool {
        self.frames.send(frame(exec_frame::Frame::Stdin(data))).await.is_ok()
    }

    /// Closes the input.
    pub async fn close(self) {
        // An error means that the process is gone.
        let _ = self.frames.send(frame(exec_frame::Frame::StdinClosed(true))).await;
    }
}

/// The terminal of a process in a container. The process's input stays open while this exists.
#[derive(Debug)]
pub struct ExecTerminal {
    frames: mpsc::Sender<ExecFrame>,
}

impl ExecTerminal {
    /// Sets the terminal's size. Returns `false` when the process is gone.
    pub async fn resize(&self, size: TerminalSize) -> bool {
        self.frames.send(frame(exec_frame::Frame::Resize(size))).await.is_ok()
    }
}

impl Exec {
    /// The process's terminal; `None` if the process has none, or the terminal has already been taken.
    pub fn take_terminal(&mut self) -> Option<ExecTerminal> {
        self.terminal.take().map(|frames| ExecTerminal { frames })
    }

    /// The process's standard input; `None` if the process has none, or the input has already been taken.
    pub fn take_stdin(&mut self) -> Option<ExecStdin> {
        self.stdin.take().map(|frames| ExecStdin { frames })
    }

    /// The next event of the process. Do not call this again after [`ExecOutput::Exit`]. Cancel safe.
    ///
    /// # Errors
    /// `Refused`, with the reason, if the process could not start. Any other error means that the connection broke.
    pub async fn next(&mut self) -> Result<ExecOutput, ClientError> {
        while let Some(ExecFrame { frame }) = self.frames.next().await? {
            // This build skips frames of unknown kinds.
            let Some(frame) = frame else { continue };
            match frame {
                exec_frame::Frame::Stdout(data) => return Ok(ExecOutput::Stdout(data)),
                exec_frame::Frame::Stderr(data) => return Ok(ExecOutput::Stderr(data)),
                exec_frame::Frame::ExitCode(code) => return Ok(ExecOutput::Exit(code)),
                exec_frame::Frame::Error(message) => {
                    return Err(ClientError::Refused { operation: self.frames.operation.clone(), message });
                }
                // Only clients send these frames.
                exec_frame::Frame::Start(_)
                | exec_frame::Frame::Attach(_)
                | exec_frame::Frame::Stdin(_)
                | exec_frame::Frame::StdinClosed(_)
                | exec_frame::Frame::Resize(_) => {}
            }
        }

        let message = "the stream ended before the process did".to_owned();
        Err(ClientError::Answer { operation: self.frames.operation.clone(), message })
    }
}

/// An event on a port-forward connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortEvent {
    /// Bytes from the process.
    Data(Bytes),
    /// The process has closed its output. It may still read.
    Closed,
}

/// Reads from a process in a pod. Dropping it closes the connection.
#[derive(Debug)]
pub struct PortReader {
    frames: ResponseStream<PortFrame>,
}

impl PortReader {
    /// The next event; `None` when both directions are closed. Cancel safe.
    ///
    /// # Errors
    /// When nothing listens on the port, or the connection broke.
    pub async fn next(&mut self) -> Result<Option<PortEvent>, ClientError> {
        while let Some(PortFrame { frame }) = self.frames.next().await? {
            match frame {
                Some(port_frame::Frame::Data(data)) => return Ok(Some(PortEvent::Data(data))),
                Some(port_frame::Frame::Closed(_)) => return Ok(Some(PortEvent::Closed)),
                // Only clients send a start. This build skips frames of unknown kinds.
                Some(port_frame::Frame::Start(_)) | None => {}
            }
        }
        Ok(None)
    }
}

/// Writes to a process in a pod. Dropping it half-closes the connection.
#[derive(Debug)]
pub struct PortWriter {
    frames: mpsc::Sender<PortFrame>,
}

impl PortWriter {
    /// Sends bytes, and waits while the process does not read. Returns `false` when the connection is closed.
    pub async fn send(&self, data: Bytes) -> bool {
        self.frames.send(port_frame(port_frame::Frame::Data(data))).await.is_ok()
    }

    /// Half-closes the connection. The process may still send.
    pub async fn close(self) {
        // An error means that the connection is closed.
        let _ = self.frames.send(port_frame(port_frame::Frame::Closed(true))).await;
    }
}

/// A file copy to or from a container. Dropping it cancels the copy.
#[derive(Debug)]
pub struct Copy {
    frames: ResponseStream<CopyFrame>,
    sender: Option<mpsc::Sender<CopyFrame>>,
}

/// Sends files into a container. Dropping it before the frame `complete` cancels the copy.
#[derive(Debug)]
pub struct CopySender {
    frames: mpsc::Sender<CopyFrame>,
}

impl CopySender {
    /// Sends a frame of the file tree, and waits while the node does not read. Returns `false` when the copy has
    /// stopped; [`Copy::next`] then returns the reason.
    pub async fn send(&self, frame: copy_frame::Frame) -> bool {
        self.frames.send(CopyFrame { frame: Some(frame) }).await.is_ok()
    }

    /// Like [`CopySender::send`], for a thread outside of the runtime.
    pub fn blocking_send(&self, frame: copy_frame::Frame) -> bool {
        self.frames.blocking_send(CopyFrame { frame: Some(frame) }).is_ok()
    }
}

impl Copy {
    /// The sender; `None` if it has already been taken.
    pub fn take_sender(&mut self) -> Option<CopySender> {
        self.sender.take().map(|frames| CopySender { frames })
    }

    /// The next frame; `None` at the end. Cancel safe.
    ///
    /// # Errors
    /// When the copy failed, or the connection broke.
    pub async fn next(&mut self) -> Result<Option<copy_frame::Frame>, ClientError> {
        while let Some(CopyFrame { frame }) = self.frames.next().await? {
            // This build skips frames of unknown kinds.
            if frame.is_some() {
                return Ok(frame);
            }
        }
        Ok(None)
    }
}

impl Client {
    /// Opens a bidirectional stream. `first` is the client's first frame. If a server cannot be reached, the next
    /// server gets the same first frame. Returns the server's frames, and the sender for the client's later frames.
    async fn open_duplex<F, A, Fut>(
        &self,
        operation: Operation,
        first: F,
        begin: impl Fn(PodAccessClient<Transport>, ReceiverStream<F>) -> Fut,
    ) -> Result<(ResponseStream<A>, mpsc::Sender<F>), ClientError>
    where
        F: Clone,
        Fut: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let call = |channel| {
            let (sender, receiver) = mpsc::channel(SEND_QUEUE_FRAMES);
            // The channel is new and empty, so it has room for the first frame.
            let _ = sender.try_send(first.clone());
            let begun = begin(PodAccessClient::new(channel), ReceiverStream::new(receiver));
            async move { Ok(begun.await?.map(|frames| (frames, sender))) }
        };
        let (stream, sender) = self.call(operation.clone(), Retry::NeverSent, call).await?;
        Ok((ResponseStream { stream, operation }, sender))
    }

    /// Copies files to or from a running container.
    ///
    /// # Errors
    /// `NotFound` for the pod or container, `Invalid` if a container must be specified, and the errors common to all
    /// calls.
    pub async fn copy(&self, start: CopyStart) -> Result<Copy, ClientError> {
        let what = format!("Pod {}/{}", start.namespace, start.pod);
        let operation = Operation::new(if start.upload { "copy to" } else { "copy from" }, what);
        let first = CopyFrame { frame: Some(copy_frame::Frame::Start(start)) };
        let (frames, sender) =
            self.open_duplex(operation, first, |mut access, frames| async move { access.copy(frames).await }).await?;
        Ok(Copy { frames, sender: Some(sender) })
    }

    /// Connects to a port of a pod's loopback interface. If nothing listens there, the first [`PortReader::next`]
    /// returns the error.
    ///
    /// # Errors
    /// `NotFound` for the pod, and the errors common to all calls.
    pub async fn port_forward(&self, start: PortStart) -> Result<(PortReader, PortWriter), ClientError> {
        let what = format!("Pod {}/{}", start.namespace, start.pod);
        let operation = Operation::new("connect to a port of", what);
        let first = port_frame(port_frame::Frame::Start(start));
        let (frames, sender) = self
            .open_duplex(operation, first, |mut access, frames| async move { access.port_forward(frames).await })
            .await?;
        Ok((PortReader { frames }, PortWriter { frames: sender }))
    }

    /// Reads a container's log.
    ///
    /// # Errors
    /// `NotFound` for the pod or container, `Invalid` if a container must be specified, and the errors common to all
    /// calls.
    pub async fn logs(&self, request: LogsRequest) -> Result<Logs, ClientError> {
        let operation = Operation::new("read the logs of", format!("Pod {}/{}", request.namespace, request.pod));
        let call = |channel| async { PodAccessClient::new(channel).logs(request.clone()).await };
        let stream = self.call(operation.clone(), Retry::Always, call).await?;
        Ok(Logs::new(ResponseStream { stream, operation }))
    }

    /// Starts a process in a container. With `start.stdin` its input comes from [`Exec::take_stdin`].
    ///
    /// # Errors
    /// `NotFound` for the pod or container, `Invalid` if a container must be specified, and the errors common to all
    /// calls.
    pub async fn exec(&self, start: ExecStart) -> Result<Exec, ClientError> {
        let operation = Operation::new("run a command in", format!("Pod {}/{}", start.namespace, start.pod));
        let with_stdin = start.stdin;
        let with_terminal = start.tty;
        let first = frame(exec_frame::Frame::Start(start));
        let (frames, stdin) =
            self.open_duplex(operation, first, |mut access, frames| async move { access.exec(frames).await }).await?;
        let terminal = with_terminal.then(|| stdin.clone());
        Ok(Exec { frames, stdin: with_stdin.then_some(stdin), terminal, _idle_sender: None })
    }

    /// Attaches to the streams of a container's main process. The output begins now; with `start.from_start` it also
    /// includes earlier output. The events are the same as for [`Client::exec`]. Dropping the result does not terminate
    /// the process. `tty` says whether the container has a terminal; [`Exec::take_terminal`] can then change its size.
    ///
    /// # Errors
    /// `NotFound` for the pod or container, `Invalid` if a container must be specified, and the errors common to all
    /// calls.
    pub async fn attach(&self, start: AttachStart, tty: bool) -> Result<Exec, ClientError> {
        let operation = Operation::new("attach to", format!("Pod {}/{}", start.namespace, start.pod));
        let with_stdin = start.stdin;
        let first = frame(exec_frame::Frame::Attach(start));
        let (frames, sender) =
            self.open_duplex(operation, first, |mut access, frames| async move { access.attach(frames).await }).await?;
        let terminal = tty.then(|| sender.clone());

        // When the client's stream closes, the API server closes the process's input. So the sender is kept even if the
        // client sends no input.
        let (stdin, idle_sender) = if with_stdin { (Some(sender), None) } else { (None, Some(sender)) };
        Ok(Exec { frames, stdin, terminal, _idle_sender: idle_sender })
    }

    /// Loads an image archive into nodes. `data` yields the file's bytes in chunks of at most a few hundred KiB. If
    /// `data` yields an error, the load is cancelled and no node stores anything.
    ///
    /// # Errors
    /// `Input` when `data` fails, and the errors common to all calls. The summary has per-node errors.
    pub async fn load_image(
        &self,
        start: ImageLoadStart,
        data: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<ImageLoadSummary, ClientError> {
        let operation = Operation::new("load", "image");
        self.choose_for_stream().await;
        let (failed, failure) = oneshot::channel();
        let mut failed = Some(failed);
        let message = |message| ImageLoadRequest { message: Some(message) };
        let first = message(image_load_request::Message::Start(start));
        let chunks = data.flat_map(move |chunk| match chunk {
            Ok(data) => stream::once(ready(message(image_load_request::Message::Data(data)))).left_stream(),
            Err(error) => {
                if let Some(failed) = failed.take() {
                    let _ = failed.send(error);
                }
                // If reading fails, the request must not look complete. So it stays open until the `select!` below
                // drops it.
                stream::pending().right_stream()
            }
        });

        // A tonic server cannot distinguish a cancelled request from a complete one. Only this message says that the
        // file is complete.
        let last = message(image_load_request::Message::Complete(true));
        let chunks = stream::once(ready(first)).chain(chunks).chain(stream::once(ready(last)));
        let mut api = images_client(self.channel());
        let call = api.load(chunks);
        tokio::select! {
            // Cancel safe: a oneshot keeps its value. If the file was read to its end, the channel closes without a
            // value, and only the other arm remains.
            Ok(source) = failure => Err(ClientError::Input { operation, source: Arc::new(source) }),
            // If the other arm wins, dropping this call resets the stream, and the server discards the data.
            response = call => response.map(Response::into_inner).map_err(|status| self.failure(operation, status)),
        }
    }

    /// Lists the images that `nodes` store. If `nodes` is empty, lists the images of every ready node.
    ///
    /// # Errors
    /// The errors common to all calls. The summary has per-node errors.
    pub async fn list_images(&self, nodes: Vec<String>) -> Result<ImageListSummary, ClientError> {
        let request = ImageListRequest { nodes };
        let call = |channel| async { images_client(channel).list(request.clone()).await };
        self.call_for(IMAGES_TIMEOUT, Operation::new("list", "images"), Retry::Always, call).await
    }

    /// Removes images that no pod on their node uses. Tagged images are removed only if `all` is true. If `nodes` is
    /// empty, this happens on every ready node.
    ///
    /// # Errors
    /// The errors common to all calls. The summary has the removed images and per-node errors.
    pub async fn prune_images(&self, nodes: Vec<String>, all: bool) -> Result<ImageListSummary, ClientError> {
        self.prune_images_with(ImagePruneRequest { nodes, all, force: false }).await
    }

    /// As [`Client::prune_images`], with all options.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn prune_images_with(&self, request: ImagePruneRequest) -> Result<ImageListSummary, ClientError> {
        let call = |channel| async { images_client(channel).prune(request.clone()).await };
        self.call_for(IMAGES_TIMEOUT, Operation::new("prune", "images"), Retry::Always, call).await
    }

    /// Untags images. An image that loses its last name is removed too. If `nodes` is empty, this happens on every
    /// ready node.
    ///
    /// # Errors
    /// The errors common to all calls. The summary has the removed names and per-node errors, such as an image in use.
    pub async fn remove_images(
        &self,
        nodes: Vec<String>,
        images: Vec<String>,
    ) -> Result<ImageListSummary, ClientError> {
        self.remove_images_with(ImageRemoveRequest { nodes, images, force: false }).await
    }

    /// As [`Client::remove_images`], with all options.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn remove_images_with(&self, request: ImageRemoveRequest) -> Result<ImageListSummary, ClientError> {
        let operation = Operation::new("remove", format!("images {}", request.images.join(", ")));
        let call = |channel| async { images_client(channel).remove(request.clone()).await };
        // A second call would fail, because it would not find the image.
        self.call_for(IMAGES_TIMEOUT, operation, Retry::NeverSent, call).await
    }

    /// Reads an image as one tar file. It comes from the first of `nodes` that has the image. If `nodes` is empty, all
    /// ready nodes are searched.
    ///
    /// # Errors
    /// `NotFound` when no node has the image, and the errors common to all calls.
    pub async fn save_image(&self, nodes: Vec<String>, image: &str) -> Result<ImageArchive, ClientError> {
        self.save_images(nodes, vec![image.to_owned()]).await
    }

    /// Reads several images as one tar file. They come from the first of `nodes` that has all of them. If `nodes` is
    /// empty, all ready nodes are searched.
    ///
    /// # Errors
    /// `NotFound` when no node has all of the images, and the errors common to all calls.
    pub async fn save_images(&self, nodes: Vec<String>, images: Vec<String>) -> Result<ImageArchive, ClientError> {
        let operation = Operation::new("save", format!("image {}", images.join(", ")));
        let request = ImageSaveRequest { nodes, images, image: String::new() };
        let call = |channel| async { images_client(channel).save(request.clone()).await };
        let stream = self.call_for(IMAGES_TIMEOUT, operation.clone(), Retry::Always, call).await?;
        Ok(ImageArchive { stream: ResponseStream { stream, operation } })
    }

    /// Makes nodes pull an image from its registry. If `request.nodes` is empty, every ready node pulls it.
    ///
    /// # Errors
    /// The errors common to all calls. Per-node errors arrive as progress messages (`ImagePullNews`).
    pub async fn pull_image(&self, request: ImagePullRequest) -> Result<ImagePull, ClientError> {
        let operation = Operation::new("pull", format!("image {}", request.image));
        let call = |channel| async { images_client(channel).pull(request.clone()).await };
        let stream = self.call(operation.clone(), Retry::Always, call).await?;
        Ok(ImagePull { stream: ResponseStream { stream, operation } })
    }
}

/// A client with a larger message limit, because one response has the images of all nodes, some tens of KiB for each
/// node.
fn images_client(channel: Transport) -> ImagesClient<Transport> {
    ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

fn port_frame(frame: port_frame::Frame) -> PortFrame {
    PortFrame { frame: Some(frame) }
}

fn frame(frame: exec_frame::Frame) -> ExecFrame {
    ExecFrame { frame: Some(frame) }
}
