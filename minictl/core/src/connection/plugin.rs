//! Runs a kubeconfig's credential plugin: once before the command, and again whenever its credentials have expired or
//! were rejected.

use std::io::{self, ErrorKind, IsTerminal, Read};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use minipod_client::{Credentials, TokenSource};
use minipod_identity::credentials::Secret;
use minipod_identity::kubeconfig::{CredentialPlugin, InteractiveMode, PluginCredentials};
use minipod_identity::tls::OwnCertificate;
use minipod_proto::v1::Time;

use crate::console::print_warning;
use crate::error::CliError;
use crate::view::text;

/// Limit for a plugin's output. A certificate chain with its key has a few kilobytes.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// A plugin that fails, or prints expired or rejected credentials, runs at most this often.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the plugin before a command begins, when standard input is still free for its prompts.
pub(super) fn run_first(plugin: &CredentialPlugin) -> Result<PluginCredentials, CliError> {
    run(plugin, io::stdin().is_terminal())
}

fn run(plugin: &CredentialPlugin, has_terminal: bool) -> Result<PluginCredentials, CliError> {
    let failed = |why: &dyn std::fmt::Display, hint: &str| {
        CliError::failed(format!("credential plugin {:?}: {why}", plugin.command), hint)
    };
    let check_hint = "check the user's exec field in the kubeconfig, or pass --token";
    if plugin.interactive_mode == InteractiveMode::Always && !has_terminal {
        let hint = "run minictl with a terminal as its standard input, or pass --token";
        return Err(failed(&"it has interactiveMode Always, but no terminal is available", hint));
    }

    let is_interactive = has_terminal && plugin.interactive_mode != InteractiveMode::Never;
    let spawned = Command::new(&plugin.command)
        .args(&plugin.args)
        .envs(plugin.env.iter().map(|variable| (&variable.name, &variable.value)))
        .env("KUBERNETES_EXEC_INFO", plugin.exec_info(is_interactive))
        .stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .spawn();
    let mut child = match spawned {
        Ok(child) => child,
        Err(error) if error.kind() == ErrorKind::NotFound && !plugin.install_hint.trim().is_empty() => {
            return Err(failed(&"it is not installed", &text::block(plugin.install_hint.trim())));
        }
        Err(error) => return Err(failed(&error, check_hint)),
    };

    // Closing the pipe stops a plugin that prints more than the limit.
    let mut output = Vec::new();
    let read = child.stdout.take().map(|stdout| stdout.take(MAX_OUTPUT_BYTES).read_to_end(&mut output));
    let status = child.wait().map_err(|error| failed(&error, check_hint))?;
    read.transpose().map_err(|error| failed(&error, check_hint))?;
    if !status.success() {
        return Err(failed(&format!("it failed with {status}"), check_hint));
    }

    plugin.parse_output(&output).map_err(|error| failed(&error, check_hint))
}

/// Keeps a plugin's credentials valid during a long command.
///
/// It renews them at the first request after they expire, and not earlier, because plugins return a cached token until
/// then. Credentials need not state when they expire, so a rejection by the server counts too. The plugin gets no
/// terminal, because the command may be using it.
#[derive(Debug)]
pub(super) struct Renewal {
    plugin: CredentialPlugin,
    /// The certificate that new connections present.
    certificate: Option<Arc<OwnCertificate>>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    credentials: PluginCredentials,
    last_failure: Option<Instant>,
    /// Whether a server has rejected `credentials`.
    is_rejected: bool,
    /// When the plugin last ran because of a rejection.
    last_replacement: Option<Instant>,
}

impl Renewal {
    /// `first` is the result of [`run_first`], and `in_use` its form in the client.
    pub(super) fn new(plugin: CredentialPlugin, first: PluginCredentials, in_use: Option<&Credentials>) -> Renewal {
        Renewal {
            plugin,
            certificate: in_use.and_then(|credentials| credentials.own.clone()),
            state: Mutex::new(State {
                credentials: first,
                last_failure: None,
                is_rejected: false,
                last_replacement: None,
            }),
        }
    }

    fn renew(&self) -> Result<PluginCredentials, CliError> {
        let credentials = run(&self.plugin, false)?;
        if let Some((in_use, new)) = self.certificate.as_ref().zip(credentials.certificate.as_ref()) {
            in_use.replace(new).map_err(|error| CliError::FailedWithoutHint(error.to_string()))?;
        }
        Ok(credentials)
    }
}

impl TokenSource for Renewal {
    fn token(&self) -> Option<Secret> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if is_long_ago(state.last_failure) && (state.is_rejected || has_expired(&state.credentials)) {
            match self.renew() {
                Ok(credentials) => state.credentials = credentials,
                Err(error) => print_warning!("your credentials are no longer valid: {}", error.message_with_causes()),
            }
            if std::mem::take(&mut state.is_rejected) {
                state.last_replacement = Some(Instant::now());
            }
            state.last_failure = has_expired(&state.credentials).then(Instant::now);
        }

        state.credentials.token.clone().map(Secret)
    }

    fn rejected(&self) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        // Concurrent requests with the old credentials fail one after another, and must not each run the plugin.
        state.is_rejected |= is_long_ago(state.last_replacement);
    }
}

fn is_long_ago(time: Option<Instant>) -> bool {
    time.is_none_or(|time| time.elapsed() >= RETRY_INTERVAL)
}

fn has_expired(credentials: &PluginCredentials) -> bool {
    let now = Time::from(minipod_clock::now());
    credentials.expires.is_some_and(|expires| expires.unix_ms() <= now.unix_ms())
}
