//! Serves `exec` and `attach`. Input and output travel as frames (messages) on a tunnel, the connection to the API
//! server for this request. The pod's shim, the parent process of its containers, runs the command.

use std::sync::Arc;

use minipod_podshim::protocol::{Empty, Exec, Input, User, Window};
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{AttachStart, CustomCommand, ExecFrame, ExecStart, Pod, TerminalSize, TunnelFrame, exec_frame};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::tunnel::{Tunnel, blocking};
use super::{RunningContainer, copy, exec_user};
use crate::image::ResolvedUser;
use crate::pod::shim::{ExecOutput, ExecProcess, ExecStreams, ShimError};

/// The exit code of a shell for a command that exists, but cannot run.
const CANNOT_RUN: i32 = 126;

/// Runs a command in a container.
pub(super) async fn exec(
    tunnel: &mut Tunnel,
    container: &RunningContainer,
    pod: Arc<Pod>,
    start: &ExecStart,
) -> Result<(), Status> {
    if let Some(custom) = &start.custom {
        return exec_custom(tunnel, container, pod, start, custom).await;
    }
    if start.command.is_empty() {
        return Err(Status::invalid_argument("no command"));
    }

    let start_result =
        container.shim.exec(&container.name, container.attempt, &start.command, exec_streams(start)).await;
    if let Err(error) = &start_result
        && let Some(code) = error.shell_exit_code()
    {
        return fail_like_a_shell(tunnel, start, crate::report::chain(error), code).await;
    }

    forward_streams(tunnel, start_result).await
}

/// Runs a command that has its own environment, user or working directory, or is detached.
async fn exec_custom(
    tunnel: &mut Tunnel,
    container: &RunningContainer,
    pod: Arc<Pod>,
    start: &ExecStart,
    custom: &CustomCommand,
) -> Result<(), Status> {
    let ExecStreams { stdin, terminal } = exec_streams(start);
    let mut exec = Exec {
        name: container.name.clone(),
        attempt: container.attempt,
        argv: custom.command.clone(),
        stdin,
        terminal,
        env: custom.env.clone(),
        cwd: custom.working_dir.clone(),
        is_detached: custom.detach,
        ..Exec::default()
    };

    if !custom.user.is_empty() {
        let Some((root, _, _)) = copy::process_of(container).await? else {
            let message = format!("container {:?} is not running", container.name);
            return Err(ErrorReason::NotRunning.attach(Status::failed_precondition(message)));
        };

        let name = container.name.clone();
        let text = custom.user.clone();
        match blocking(move || exec_user::resolve(&root, &pod, &name, &text)).await? {
            Ok(ResolvedUser { uid, gid, groups, home }) => {
                exec.user = Some(User { uid, gid, groups });
                exec.home = home;
            }
            Err(error) => return fail_like_a_shell(tunnel, start, crate::report::chain(&error), CANNOT_RUN).await,
        }
    }

    match container.shim.exec_with_options(exec).await {
        Ok(_) if custom.detach => tunnel.send(exec_frame(exec_frame::Frame::ExitCode(0))).await,
        Err(error) if error.is_containers_fault() => {
            let code = error.shell_exit_code().unwrap_or(CANNOT_RUN);
            fail_like_a_shell(tunnel, start, crate::report::chain(&error), code).await
        }
        start_result => forward_streams(tunnel, start_result).await,
    }
}

/// Reports an error as a shell would, on stderr and with exit code 126 or 127, so that scripts recognise it.
async fn fail_like_a_shell(tunnel: &mut Tunnel, start: &ExecStart, message: String, code: i32) -> Result<(), Status> {
    let end = if start.tty { "\r\n" } else { "\n" };
    tunnel.send(exec_frame(exec_frame::Frame::Stderr(format!("error: {message}{end}").into()))).await?;
    tunnel.send(exec_frame(exec_frame::Frame::ExitCode(code))).await
}

/// Attaches a user to a container's main process.
pub(super) async fn attach(
    tunnel: &mut Tunnel,
    container: &RunningContainer,
    start: &AttachStart,
) -> Result<(), Status> {
    let RunningContainer { shim, name, attempt } = container;
    let streams = ExecStreams { stdin: start.stdin, terminal: start.size.map(window) };
    forward_streams(tunnel, shim.attach(name, *attempt, streams, start.from_start).await).await
}

/// Forwards a process's input and output until it exits or the user disconnects.
async fn forward_streams(tunnel: &mut Tunnel, start_result: Result<ExecProcess, ShimError>) -> Result<(), Status> {
    let mut process = match start_result {
        Ok(process) => process,
        Err(error @ ShimError::Refused { .. }) => {
            let text = crate::report::chain(&error);
            return tunnel.send(exec_frame(exec_frame::Frame::Error(text))).await;
        }
        Err(error @ ShimError::Unsupported) => {
            return Err(Status::failed_precondition(crate::report::chain(&error)));
        }
        Err(error) => return Err(Status::unavailable(crate::report::chain(&error))),
    };
    let inputs = process.inputs();

    loop {
        tokio::select! {
            // Cancel safe: output stays in the channel.
            output = process.next() => match output {
                Some(ExecOutput::Stdout(data)) => {
                    tunnel.send(exec_frame(exec_frame::Frame::Stdout(data.into()))).await?;
                }
                Some(ExecOutput::Stderr(data)) => {
                    tunnel.send(exec_frame(exec_frame::Frame::Stderr(data.into()))).await?;
                }
                Some(ExecOutput::InputWritten) => tunnel.send(Frame::Taken(0)).await?,
                Some(ExecOutput::Exited(code)) => {
                    return tunnel.send(exec_frame(exec_frame::Frame::ExitCode(code))).await;
                }
                None => return Err(Status::unavailable("the pod's supervisor ended")),
            },
            // Cancel safe: input is read only after a slot in the input queue is reserved, and `message` keeps a partly
            // read frame.
            input = next_input(&inputs, &mut tunnel.incoming) => match input {
                Some((permit, input)) => {
                    let bytes = if let Input::Stdin(data) = &input { data.len() } else { 0 };
                    permit.send(input);
                    tunnel.taken(bytes).await?;
                }
                // Returning drops `process`. If exec has started the process, this kills it.
                None => return Err(Status::cancelled("the user is gone")),
            },
            // Cancel safe: a closed channel stays closed. While the process reads no input, only this branch notices
            // that the user has disconnected.
            () = tunnel.sender.closed() => return Err(Status::cancelled("the user is gone")),
        }
    }
}

fn exec_streams(start: &ExecStart) -> ExecStreams {
    let terminal = start.tty.then(|| window(start.size.unwrap_or_default()));
    ExecStreams { stdin: start.stdin, terminal }
}

fn window(size: TerminalSize) -> Window {
    Window { rows: size.rows, columns: size.columns }
}

/// Waits for a free slot in the process's input queue, and then for the user's next input. `None` when the user has
/// disconnected.
async fn next_input<'a>(
    inputs: &'a mpsc::Sender<Input>,
    incoming: &mut Streaming<TunnelFrame>,
) -> Option<(mpsc::Permit<'a, Input>, Input)> {
    let permit = match inputs.reserve().await {
        Ok(permit) => permit,
        // The process accepts no more input, but it may still have output. So the request continues, and the user's
        // frames are ignored until the user disconnects.
        Err(_) => loop {
            incoming.message().await.ok().flatten()?;
        },
    };

    loop {
        let input = match incoming.message().await.ok().flatten()?.frame {
            Some(Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdin(data)) })) => Input::Stdin(data.into()),
            Some(Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::StdinClosed(_)) }) | Frame::End(_)) => {
                Input::StdinClosed(Empty {})
            }
            Some(Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Resize(size)) })) => {
                Input::Resize(window(size))
            }
            _ => continue,
        };
        return Some((permit, input));
    }
}

fn exec_frame(content: exec_frame::Frame) -> Frame {
    Frame::Exec(ExecFrame { frame: Some(content) })
}
