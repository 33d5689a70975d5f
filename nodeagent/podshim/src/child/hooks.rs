//! Runs OCI `createContainer` hooks: host binaries that prepare a container's root file system for its devices.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use minipod_podshim::protocol::Hook;
use nix::errno::Errno;
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::report::{Context as _, SetupError, SetupResult};

/// The total timeout for all hooks of a container. The node agent's request to start the container times out after 30
/// s.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(2);
/// How many trailing bytes of a failed hook's output are included in the error.
const SHOWN_BYTES: usize = 512;

/// Runs the hooks in order, until one fails.
pub fn run_all(hooks: &[Hook]) -> SetupResult<()> {
    let began = Instant::now();
    for hook in hooks {
        let own = hook.timeout_ms.map_or(TIMEOUT, Duration::from_millis);
        let timeout = own.min(TIMEOUT.saturating_sub(began.elapsed()));
        if let Some(problem) = run(hook, timeout).or_container_error("run the hook", &hook.path)? {
            return Err(SetupError::container("run the hook", &hook.path, Errno::ECANCELED).because(&problem));
        }
    }
    Ok(())
}

/// Runs a hook. Returns an error message if it started but failed.
fn run(hook: &Hook, timeout: Duration) -> io::Result<Option<String>> {
    // Files never block, unlike pipes.
    let input = File::from(memfd_create(c"input", MFdFlags::MFD_CLOEXEC)?);
    let output = File::from(memfd_create(c"output", MFdFlags::MFD_CLOEXEC)?);
    input.write_all_at(hook.input.as_bytes(), 0)?;
    let mut command = Command::new(&hook.path);
    if let Some((name, args)) = hook.args.split_first() {
        command.arg0(name).args(args);
    }

    command.env_clear().envs(hook.env.iter().filter_map(|pair| pair.split_once('=')));
    let mut child = command.stdin(input).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
    let began = Instant::now();
    let end = loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(None),
            Some(status) => break status.to_string(),
            None if began.elapsed() < timeout => std::thread::sleep(POLL),
            None => {
                child.kill()?;
                break format!("it has not ended after {timeout:.0?}");
            }
        }
    };

    let mut tail = [0; SHOWN_BYTES];
    let length = output.read_at(&mut tail, output.metadata()?.len().saturating_sub(SHOWN_BYTES as u64))?;
    Ok(Some(format!("{end}; its output: {:?}", String::from_utf8_lossy(&tail[..length]).trim())))
}
