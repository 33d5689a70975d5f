//! Connects the user's input, output and terminal to a process in a container.

use std::io::{IsTerminal, Read, Write};

use bytes::Bytes;
use minipod_client::{Exec, ExecOutput, ExecStdin, ExecTerminal};
use minipod_proto::Resource;
use minipod_proto::v1::{AttachStart, Pod};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::connection::Connection;
use crate::console::{print_bytes, print_stderr};
use crate::containers::terminal::{self, RawMode, TerminationSignals};
use crate::error::CliError;
use crate::view::text;

/// Bytes read from standard input at a time.
const READ_BYTES: usize = 32 << 10;
/// Length of the queue between the thread that reads standard input and the connection. With two entries, one chunk can
/// be sent while the next is read.
const QUEUED_READS: usize = 2;

/// How a command attaches to a container.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AttachOptions {
    /// Whether the user wants to send standard input.
    pub stdin: bool,
    /// Whether the user expects a terminal.
    pub tty: bool,
    /// Whether this command has created the container. The user then wants all output since the container's start.
    pub from_start: bool,
    /// Whether to suppress minictl's own messages.
    pub is_quiet: bool,
}

/// Connects the user to the main process of a container until the process exits. The spec in `pod` decides whether the
/// container takes input and has a terminal.
pub(crate) async fn attach(
    connection: &Connection,
    pod: &Pod,
    container: &str,
    options: AttachOptions,
) -> Result<(), CliError> {
    let AttachOptions { stdin, tty, from_start, is_quiet } = options;
    let streams = streams_of(pod, container);

    // The API server rejects a container that does not exist, and notes about its manifest would mislead.
    let is_quiet = is_quiet || streams.is_none();
    let streams = streams.unwrap_or_default();
    let sends_input = stdin && streams.stdin;
    if stdin && !streams.stdin && !is_quiet {
        print_stderr!("container {:?} takes no input: its manifest has no stdin: true", text::line(container));
    }
    if tty && !streams.tty && !is_quiet {
        print_stderr!("container {:?} has no terminal: its manifest has no tty: true", text::line(container));
    }

    // In raw mode all keys go to the container. Without -i minictl sends no input, so the terminal stays as it is.
    let is_raw = streams.tty && sends_input && std::io::stdin().is_terminal();
    let start = AttachStart {
        namespace: connection.namespace.clone(),
        pod: pod.meta().name.clone(),
        container: container.to_owned(),
        stdin: sends_input,
        size: is_raw.then(terminal::size),
        from_start,
    };
    let attached = connection.client.attach(start, is_raw).await?;

    // A container that has just started will still print its prompt. A container that has run for longer printed its
    // prompt before minictl attached.
    if is_raw && !from_start && !is_quiet {
        print_stderr!("Attached. If there is no prompt, press enter.");
    }
    connect(attached).await
}

/// Whether a container's manifest gives it standard input and a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Streams {
    stdin: bool,
    tty: bool,
}

fn streams_of(pod: &Pod, container: &str) -> Option<Streams> {
    let spec = pod.spec();
    let debug = spec.ephemeral_containers.iter().find(|known| known.name == container);
    let of_debug = debug.map(|known| Streams { stdin: known.stdin, tty: known.tty });
    let own = spec.container(container).map(|known| Streams { stdin: known.stdin, tty: known.tty });
    own.or(of_debug)
}

/// Passes the streams between the user and the process until the process exits. An exit code other than 0 becomes
/// `CliError::Exit`, so that minictl exits with the same code.
pub async fn connect(mut process: Exec) -> Result<(), CliError> {
    // From here on, every return drops `_raw`, which restores the terminal.
    let (_raw, mut signals) = match process.take_terminal() {
        Some(remote) => {
            tokio::spawn(pass_size(remote));
            (Some(RawMode::begin()?), TerminationSignals::listen()?)
        }
        None => (None, TerminationSignals::default()),
    };

    if let Some(stdin) = process.take_stdin() {
        pass_stdin(stdin);
    }

    loop {
        // Both arms are cancel safe.
        let output = tokio::select! {
            output = process.next() => output?,
            code = signals.next() => return Err(CliError::Exit(code)),
        };

        match output {
            ExecOutput::Stdout(data) => print_bytes(&data)?,
            ExecOutput::Stderr(data) => {
                let mut err = std::io::stderr().lock();
                // If standard error does not work, there is no other place to report that.
                let _ = err.write_all(&data).and_then(|()| err.flush());
            }
            ExecOutput::Exit(0) => return Ok(()),
            ExecOutput::Exit(code) => return Err(CliError::Exit(code)),
        }
    }
}

/// Sends each new size of this terminal to the process's terminal.
async fn pass_size(remote: ExecTerminal) {
    let Ok(mut changes) = signal(SignalKind::window_change()) else { return };
    while changes.recv().await.is_some() && remote.resize(terminal::size()).await {}
}

/// Passes standard input to the remote process. A separate thread reads the input, because a read from a terminal
/// cannot be cancelled. The thread exits with minictl.
fn pass_stdin(stdin: ExecStdin) {
    let (sender, mut receiver) = mpsc::channel::<Bytes>(QUEUED_READS);
    std::thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        // On EOF or a read error, the remote process gets EOF on its stdin.
        while let Ok(length @ 1..) = std::io::stdin().read(&mut buffer) {
            if sender.blocking_send(Bytes::copy_from_slice(&buffer[..length])).is_err() {
                return;
            }
        }
    });
    tokio::spawn(async move {
        while let Some(data) = receiver.recv().await {
            if !stdin.write(data).await {
                return;
            }
        }
        stdin.close().await;
    });
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Container, EphemeralContainer};

    use super::*;

    #[test]
    fn streams_are_those_of_the_manifest() {
        let mut pod = Pod::default();
        pod.spec_mut().containers = vec![Container { name: "a".into(), stdin: true, ..Container::default() }];
        let debug = EphemeralContainer { name: "d".into(), tty: true, ..EphemeralContainer::default() };
        pod.spec_mut().ephemeral_containers = vec![debug];
        assert_eq!(streams_of(&pod, "a"), Some(Streams { stdin: true, tty: false }));
        assert_eq!(streams_of(&pod, "d"), Some(Streams { stdin: false, tty: true }));
        assert_eq!(streams_of(&pod, "x"), None);
    }
}
