//! Runs scripts on a machine through the system's `ssh`, so that the user's configuration, agent and known hosts apply.
//! All scripts share one connection, and sudo's password is requested at most once.

use std::io::{self, IsTerminal, Write};
use std::process::{Output, Stdio};

use minipod_release::Version;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use super::shell::{Destination, command_line};
use crate::error::CliError;

/// ssh's exit code for its own errors.
const SSH_FAILED: i32 = 255;
/// How long the shared connection outlives a minictl that was killed, in seconds.
const IDLE_SECONDS: u32 = 60;
const PASSWORD_ATTEMPTS: usize = 3;
/// Separates a script's output from whatever the login shell's startup files print.
const OUTPUT_MARKER: &str = "minictl-output-follows";
/// sudo's default path lacks this directory on some systems.
const SET_PATH: &str = "PATH=$PATH:/usr/local/bin;";

/// Prints the seven lines that [`Facts::parse`] reads. `-k` ignores a cached sudo password, which could expire.
const PROBE: &str = r#"uname -s; uname -m; id -u;
    if command -v minictl >/dev/null; then echo yes; else echo no; fi;
    if [ "$(id -u)" = 0 ] || ! command -v sudo >/dev/null; then echo none;
    elif sudo -k -n sh -c true 2>/dev/null; then echo free;
    else echo password; fi;
    program=$(readlink -f "$(command -v minictl)" 2>/dev/null);
    echo "$(sed -n 's/^# version //p' "${program%/bin/*}/share/minipod/release" 2>/dev/null)";
    if systemctl is-active --quiet minipod-apiserver minipod-nodeagent 2>/dev/null; then echo yes; else echo no; fi"#;

/// What minictl needs to know about a machine.
#[derive(Debug, PartialEq, Eq)]
pub struct Facts {
    system: String,
    /// The architecture, as release files name it.
    pub architecture: String,
    /// Whether minictl is installed.
    pub has_minipod: bool,
    /// The installed release, from version 0.1.3 on.
    pub release: Option<Version>,
    /// Whether the machine runs an API server or a node.
    pub is_in_cluster: bool,
    root_access: RootAccess,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RootAccess {
    Direct,
    Sudo,
    SudoWithPassword,
    Missing,
}

impl Facts {
    fn parse(output: &str) -> Option<Facts> {
        let [system, processor, user_id, minictl, sudo, release, services] = output.lines().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let architecture = match processor {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let root_access = match (user_id, sudo) {
            ("0", _) => RootAccess::Direct,
            (_, "free") => RootAccess::Sudo,
            (_, "password") => RootAccess::SudoWithPassword,
            _ => RootAccess::Missing,
        };

        Some(Facts {
            system: system.to_owned(),
            architecture: architecture.to_owned(),
            has_minipod: minictl == "yes",
            release: release.parse().ok(),
            is_in_cluster: services == "yes",
            root_access,
        })
    }
}

/// A connection to a machine. Dropping it disconnects.
pub struct Session {
    pub destination: Destination,
    /// Holds ssh's control socket.
    socket_dir: TempDir,
    /// The command that makes a script run as root.
    sudo: &'static [&'static str],
    /// The line that sudo reads from standard input before a script begins, or nothing.
    password_line: String,
}

impl Session {
    /// Logs in, and inspects the machine. Changes nothing there.
    pub async fn open(destination: &Destination) -> Result<(Session, Facts), CliError> {
        // A socket's path is limited to about 100 bytes, which TMPDIR may exceed.
        let socket_dir = tempfile::Builder::new()
            .prefix("minictl-")
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .tempdir_in("/tmp")
            .map_err(CliError::file("make a directory in", "/tmp"))?;
        let session = Session { destination: destination.clone(), socket_dir, sudo: &[], password_line: String::new() };

        let output = session.output("inspect the machine", PROBE, &[], tokio::io::empty()).await?;
        let hint = "minipod runs on Linux machines with a POSIX shell";
        match Facts::parse(&output) {
            Some(facts) if facts.system == "Linux" => Ok((session, facts)),
            Some(facts) => Err(CliError::failed(format!("{destination} runs {:.40?}", facts.system), hint)),
            None => Err(CliError::failed(format!("{destination}: unexpected output {output:.200?}"), hint)),
        }
    }

    /// Makes all further scripts run as root.
    pub async fn become_root(&mut self, facts: &Facts) -> Result<(), CliError> {
        match facts.root_access {
            RootAccess::Direct => {}
            RootAccess::Sudo => self.sudo = &["sudo", "-n"],
            RootAccess::SudoWithPassword => {
                // With `-k`, sudo always consumes the password, so it never reaches a script.
                self.sudo = &["sudo", "-k", "-S", "-p", ""];
                self.ask_for_password().await?;
            }
            RootAccess::Missing => {
                let message = format!("{}: the user is not root, and the machine has no sudo", self.destination);
                return Err(CliError::failed(message, "log in as root, or install sudo there"));
            }
        }
        Ok(())
    }

    async fn ask_for_password(&mut self) -> Result<(), CliError> {
        if !io::stdin().is_terminal() {
            return Err(CliError::failed(
                format!("{}: sudo needs a password, and standard input is not a terminal", self.destination),
                "run the command on a terminal, log in as root, or give the user NOPASSWD in sudoers",
            ));
        }

        for _ in 0..PASSWORD_ATTEMPTS {
            let prompt = format!("sudo password for {}: ", self.destination);
            let password = read_password(&prompt).await.map_err(CliError::file("read", "standard input"))?;
            if password.is_empty() {
                break;
            }

            self.password_line = format!("{password}\n");
            if self.execute("true", &[], tokio::io::empty(), Stdio::null()).await?.status.success() {
                return Ok(());
            }
        }

        let message = format!("{}: sudo has refused to run a command as root", self.destination);
        Err(CliError::failed(message, "check the password, and that sudoers allows this user to run sh"))
    }

    /// Runs a script, whose output goes to the user. `what` names the step in errors.
    pub async fn run(
        &self,
        what: &str,
        script: &str,
        arguments: &[String],
        input: impl AsyncRead + Unpin,
    ) -> Result<(), CliError> {
        let output = self.execute(script, arguments, input, Stdio::inherit()).await?;
        self.require_success(what, &output)
    }

    /// Like [`Session::run`], but returns the script's standard output.
    pub async fn output(
        &self,
        what: &str,
        script: &str,
        arguments: &[String],
        input: impl AsyncRead + Unpin,
    ) -> Result<String, CliError> {
        let script = format!("echo {OUTPUT_MARKER}; {script}");
        let output = self.execute(&script, arguments, input, Stdio::piped()).await?;
        self.require_success(what, &output)?;

        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.split_once(&format!("{OUTPUT_MARKER}\n")).map_or(&*text, |(_, rest)| rest).to_owned())
    }

    async fn execute(
        &self,
        script: &str,
        arguments: &[String],
        input: impl AsyncRead + Unpin,
        stdout: Stdio,
    ) -> Result<Output, CliError> {
        let cannot_run = |error| CliError::failed(format!("run ssh: {error}"), "--ssh needs the OpenSSH client");

        // A terminal would echo the password and corrupt the release, so `-T` overrides the user's configuration.
        let mut child = Command::new("ssh")
            .args(["-T", "-o", "RemoteCommand=none", "-o", "ControlMaster=auto", "-o"])
            .arg(format!("ControlPersist={IDLE_SECONDS}"))
            .args(self.target())
            .arg(command_line(self.sudo, &format!("{SET_PATH} {script}"), arguments))
            .stdin(Stdio::piped())
            .stdout(stdout)
            .kill_on_drop(true)
            .spawn()
            .map_err(cannot_run)?;

        let stdin = child.stdin.take();
        let send = async {
            if let Some(mut stdin) = stdin {
                // A script that fails stops reading. Its exit code reports that.
                let _ = tokio::io::copy(&mut self.password_line.as_bytes().chain(input), &mut stdin).await;
            }
        };
        let ((), output) = tokio::join!(send, child.wait_with_output());
        let output = output.map_err(cannot_run)?;

        if output.status.code() == Some(SSH_FAILED) {
            return Err(CliError::failed(
                format!("the ssh connection to {} has failed", self.destination),
                format!("check that `ssh {}` works, and run the command again", self.destination),
            ));
        }
        Ok(output)
    }

    fn require_success(&self, what: &str, output: &Output) -> Result<(), CliError> {
        if output.status.success() {
            return Ok(());
        }
        Err(CliError::failed(
            format!("{}: {what}: failed with {}", self.destination, output.status),
            "fix the cause above, and run the command again to complete it",
        ))
    }

    /// The arguments that select the shared connection.
    fn target(&self) -> [String; 4] {
        let socket = format!("ControlPath={}/ssh", self.socket_dir.path().display());
        ["-o".to_owned(), socket, "--".to_owned(), self.destination.to_string()]
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // This fails if there was no connection.
        let _ = std::process::Command::new("ssh")
            .args(["-O", "exit"])
            .args(self.target())
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .status();
    }
}

/// Restores the terminal's modes when dropped, which includes an interrupted prompt.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> io::Result<HiddenInput> {
        let before = tcgetattr(io::stdin())?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
        Ok(HiddenInput(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
        let _ = writeln!(io::stderr());
    }
}

async fn read_password(prompt: &str) -> io::Result<String> {
    let _hidden = HiddenInput::begin()?;
    write!(io::stderr(), "{prompt}")?;

    let line = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await?;
    Ok(line.transpose()?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_tells_the_architecture_and_the_way_to_root() {
        for (output, architecture, has_minipod, root_access) in [
            ("Linux\nx86_64\n0\nyes\nnone\n", "amd64", true, RootAccess::Direct),
            ("Linux\naarch64\n1000\nno\nfree\n", "arm64", false, RootAccess::Sudo),
            ("Linux\nriscv64\n1000\nno\npassword\n", "riscv64", false, RootAccess::SudoWithPassword),
            ("Linux\nx86_64\n1000\nno\nnone\n", "amd64", false, RootAccess::Missing),
        ] {
            let version = if has_minipod { "0.2.0" } else { "" };
            let release = version.parse().ok();
            let expected = Facts {
                system: "Linux".into(),
                architecture: architecture.into(),
                has_minipod,
                release,
                is_in_cluster: false,
                root_access,
            };
            assert_eq!(Facts::parse(&format!("{output}{version}\nno\n")), Some(expected));
        }
        assert_eq!(Facts::parse("This account is not available.\n"), None);
    }
}
