//! Support for the `KUBECONFIG` environment variable. It may point to a production Kubernetes cluster, so minictl first
//! checks that the server is minipod, with a version request that carries no certificate, token or user name.
//! A credential plugin runs only after that.

use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_client::{
    Client, ClientError, Credentials, Kubeconfig, KubeconfigError, Operation, Options, ResolvedContext,
};

use super::{ContextAndPlugin, known_servers};
use crate::error::{CliError, KUBECTL_VARIABLE};

/// The current context of the files in `KUBECONFIG`; `None` if there is none. `token` replaces its credentials (its
/// "login").
///
/// # Errors
/// When a file is invalid, or the server cannot be confirmed as minipod within `timeout`.
pub(super) fn context(token: Option<&str>, timeout: Duration) -> Result<Option<ContextAndPlugin>, CliError> {
    let list = std::env::var_os(KUBECTL_VARIABLE).unwrap_or_default();
    let paths: Vec<PathBuf> = std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect();
    let wrong = |error: KubeconfigError| {
        CliError::usage(error.to_string(), "correct the files of KUBECONFIG, or name another one with --kubeconfig")
    };
    let merged = Kubeconfig::merge(&paths).map_err(wrong)?;
    if merged.current_context().is_none() {
        return Ok(None);
    }

    let name = Path::new(KUBECTL_VARIABLE);
    let anonymous = merged.resolve_anonymous(None, name).map_err(wrong)?;
    if let Err(reason) = check_is_minipod(&anonymous, timeout) {
        let operation = Operation::new("use", KUBECTL_VARIABLE);
        return Err(ClientError::Unreachable { operation, servers: anonymous.servers().join(","), reason }.into());
    }

    merged.resolve_with_plugin(None, name, token).map(Some).map_err(wrong)
}

fn check_is_minipod(anonymous: &ResolvedContext, timeout: Duration) -> Result<(), String> {
    let options = Options {
        servers: known_servers::with_remembered(anonymous),
        credentials: Some(Credentials::of(&anonymous.login).map_err(|error| error.to_string())?),
        proxy: anonymous.proxy.clone(),
        ..Options::default()
    };
    let ask = async {
        match tokio::time::timeout(timeout, async { Client::new(&options)?.kubernetes_version().await }).await {
            Ok(Ok(version)) if version.contains("+minipod") => Ok(()),
            Ok(Ok(version)) => Err(format!("the server there is not minipod, but has the version {version:.40?}")),
            Ok(Err(ClientError::Unreachable { reason, .. })) => Err(reason),
            Ok(Err(error)) => Err(format!("the server there does not say that it is minipod ({error})")),
            Err(_) => Err(format!("no response within {} s", timeout.as_secs())),
        }
    };

    // The caller's thread belongs to a runtime already, so it cannot drive a second one.
    let drive = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let response = runtime.block_on(ask);
        // A thread may still be blocked in a DNS lookup.
        runtime.shutdown_background();
        response
    };
    std::thread::scope(|scope| scope.spawn(drive).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
