//! `--check`: the validation that a start performs, without opening the datastore, a port or a log file.

use std::path::Path;

use minipod_apiserver_auth::{
    audit::{AuditArgs, AuditLog},
    oidc::Provider,
};
use minipod_apiserver_members::joining::{MemberRecord, has_log};
use minipod_preflight::{Check, DaemonReport, Finding, Port, PortUse};

use super::{Config, StartError, StoreBackend, advertise, store};

/// Adds the configuration's errors, ports and directories to the report. `has_token` says whether `--join` is set.
pub fn check(config: &Config, has_token: bool, report: &mut DaemonReport) {
    if config.listen.is_none() && config.secure.is_none() {
        report.check_option::<()>(Err(StartError::NoPort));
    }
    check_audit(&config.audit, report);
    report.check_option(Provider::new(&config.oidc));
    if let Some(files) = &config.pki.given {
        report.check_option(files.read());
    }

    let plaintext = config.listen;
    let identity = report.check_option(advertise::identity(config, plaintext, config.secure.map(|port| port.address)));
    report.advertised = identity.map(|(identity, _)| identity.secure).filter(|address| !address.is_empty());

    report.ports.extend(plaintext.map(|address| Port::required(address, "--listen")));
    report.ports.extend(config.metrics_listen.map(|address| Port::required(address, "--metrics-listen")));
    if let Some(secure) = config.secure {
        let port = Port::required(secure.address, "--secure-listen");
        report.ports.push(Port { used_for: PortUse::Api, is_required: !secure.or_any_port, ..port });
    }
    if let Some(wanted) = &config.store_listen {
        report.check_option(store::client_tls(wanted));
        report.ports.push(Port::required(wanted.address, "--store-listen"));
    }
    report.ports.extend(peer_port(config, has_token));

    report.directories.push(config.store.dir().unwrap_or_else(|| config.pki.dir.clone()));
}

/// Warns of a file whose directory is missing. This is no error, because systemd may create the directory.
pub fn check_parent(flag: &str, file: &Path, report: &mut DaemonReport) {
    if let Some(dir) = file.parent().filter(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()) {
        let message = format!("{flag} {}: {} is not a directory", file.display(), dir.display());
        report.findings.push(Finding::warning(Check::Options, message, "create it, or correct the option"));
    }
}

fn check_audit(audit: &AuditArgs, report: &mut DaemonReport) {
    let Some(path) = &audit.audit_log_path else { return };
    check_parent("--audit-log-path", path, report);

    // A log on standard output validates the policy, and creates no file.
    report.check_option(AuditLog::open(&AuditArgs { audit_log_path: Some("-".into()), ..audit.clone() }));
}

fn peer_port(config: &Config, has_token: bool) -> Option<Port> {
    let (address, is_required) = match &config.store {
        StoreBackend::Etcd(_) => return None,
        StoreBackend::Replica(replica) => (replica.listen, true),
        StoreBackend::Embedded(dir) => {
            // A sole member opens the port only when a second one joins.
            let record = MemberRecord::read_unrepaired(dir);
            let is_joined = record.is_some() || (has_token && !has_log(dir));
            (store::peer_listen(&record.unwrap_or_default(), config), is_joined)
        }
    };

    Some(Port { used_for: PortUse::Peers, is_required, ..Port::required(address, "--peer-listen") })
}
