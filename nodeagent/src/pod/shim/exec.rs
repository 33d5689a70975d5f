//! Runs a command in a container (exec), or attaches to the container's main process. Each exec or attach has its own
//! connection to the supervisor (shim), the process that runs the pod's containers.

use std::path::Path;

use minipod_podshim::protocol::{
    self, ExecInput, Input, MAX_DATA_BYTES, Output, Request, RequestKind, ResponseKind, Window, put_frame,
};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};

use super::ShimError;
use super::connection::Frames;

/// Maximum number of queued input chunks. Each has at most 64 KiB, the size of one message from the user. If a process
/// does not read its input, the queue becomes full, and the user has to wait.
const INPUT_QUEUE: usize = 4;

/// The standard streams of an exec or attach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExecStreams {
    /// Whether the caller will send input. Otherwise the process has no stdin.
    pub stdin: bool,
    /// The size of the process's terminal. With a terminal, all output comes as stdout. `None` for pipes instead.
    pub terminal: Option<Window>,
}

/// The output of a process, or its exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// Bytes of its stdout.
    Stdout(Vec<u8>),
    /// Bytes of its stderr.
    Stderr(Vec<u8>),
    /// An attached container has received all input from this connection, and its stdin stays open.
    InputWritten,
    /// The process has exited, and all of its output came before this. If a signal killed the process, the code is 128
    /// plus the signal's number.
    Exited(i32),
}

/// A process in a container. If exec has started the process, dropping this kills it.
#[derive(Debug)]
pub struct ExecProcess {
    frames: Frames<OwnedReadHalf>,
    /// Dropping this sender stops the task that writes input, even while that task waits because the process does not
    /// read.
    _reader: oneshot::Sender<()>,
    inputs: mpsc::Sender<Input>,
}

impl ExecProcess {
    /// Opens a connection and sends `request`, which is an exec or an attach.
    pub(super) async fn begin(socket: &Path, request: RequestKind) -> Result<Self, ShimError> {
        let disconnected = |error: std::io::Error| ShimError::Gone(error.to_string());
        let (reader, mut writer) = UnixStream::connect(socket).await.map_err(disconnected)?.into_split();
        let mut bytes = Vec::new();
        put_frame(&Request { id: 1, kind: Some(request) }, &mut bytes)?;
        writer.write_all(&bytes).await.map_err(disconnected)?;

        let mut frames = Frames::new(reader);
        let reply = frames.next().await?.and_then(|response| response.kind);
        match reply {
            Some(ResponseKind::ExecOutput(protocol::ExecOutput { output: Some(Output::Started(_)) })) => {
                let (inputs, receiver) = mpsc::channel(INPUT_QUEUE);
                let (reader, reader_gone) = oneshot::channel();
                tokio::spawn(write_inputs(writer, receiver, reader_gone));
                Ok(Self { frames, _reader: reader, inputs })
            }
            Some(ResponseKind::Refused(refused)) => Err(ShimError::Refused(refused)),
            Some(_) => Err(ShimError::Unexpected { operation: "exec" }),
            None => Err(ShimError::Gone(String::new())),
        }
    }

    /// The input queue. It fills up while the process is not reading, and closes when the process stops accepting
    /// input.
    #[must_use]
    pub fn inputs(&self) -> mpsc::Sender<Input> {
        self.inputs.clone()
    }

    /// The next output. `None` when the supervisor has exited. Cancel safe.
    pub async fn next(&mut self) -> Option<ExecOutput> {
        loop {
            let response = self.frames.next().await.ok().flatten()?;
            let output = match response.kind {
                Some(ResponseKind::ExecOutput(output)) => output,
                Some(ResponseKind::Done(_)) => return Some(ExecOutput::InputWritten),
                _ => continue,
            };

            match output.output? {
                Output::Stdout(data) => return Some(ExecOutput::Stdout(data)),
                Output::Stderr(data) => return Some(ExecOutput::Stderr(data)),
                Output::Exited(code) => return Some(ExecOutput::Exited(code)),
                Output::Started(_) => {}
            }
        }
    }
}

/// Writes input to the connection until there is no more. The connection stays open afterwards, and closes when the
/// reading half is dropped.
async fn write_inputs(
    mut writer: OwnedWriteHalf,
    mut inputs: mpsc::Receiver<Input>,
    mut reader_gone: oneshot::Receiver<()>,
) {
    while let Some(input) = inputs.recv().await {
        let mut bytes = Vec::new();
        let mut put = |input| {
            let request = RequestKind::ExecInput(ExecInput { input: Some(input) });
            // This cannot fail: the chunks are much smaller than the largest frame.
            let _ = put_frame(&Request { id: 1, kind: Some(request) }, &mut bytes);
        };
        match input {
            Input::Stdin(data) => data.chunks(MAX_DATA_BYTES).for_each(|chunk| put(Input::Stdin(chunk.to_vec()))),
            other => put(other),
        }

        tokio::select! {
            // Not cancel safe. That does not matter here, because the function returns if the other branch completes
            // first.
            written = writer.write_all(&bytes) => if written.is_err() {
                return;
            },
            // Cancel safe. If a process does not read its input, `write_all` waits and the connection stays open.
            // Returning closes the connection, and the supervisor then kills the process.
            _ = &mut reader_gone => return,
        }
    }

    // Dropping the writer would shut down the socket's writing side. The supervisor would think that the agent is gone.
    writer.forget();
}
