//! `minictl gateway`: administers the built-in proxy that serves Ingresses and Gateways. The commands read and update
//! ConfigMaps in `kube-system`.

mod check;
mod hosts;
mod renew;
mod settings;
pub mod sites;
pub mod view;

use std::collections::BTreeMap;

use clap::Subcommand;
use minipod_proto::v1::ConfigMap;
use minipod_routing::certificate_names::{CA_CONFIG_MAP, CA_KEY};
use minipod_routing::{HOSTS, NAMESPACE, SETTINGS};
use serde_json::json;

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_escaped, print_json_items, print_note, print_table_or};
use crate::error::{CliError, if_found};
use crate::volumes::operations;
use settings::Change;

/// The subcommands of `minictl gateway`.
#[derive(Debug, Subcommand)]
pub enum GatewayCommand {
    /// Print the CA certificate for private hostnames, such as shop.localhost and shop.internal.
    Ca,
    /// Check Ingresses from another ingress controller for compatibility, and suggest changes.
    Check(check::CheckArgs),
    /// List hostnames and the namespaces that own them.
    Hosts(JsonArgs),
    /// Assign a hostname to a namespace. Ingresses in other namespaces can no longer use it.
    Give {
        /// Hostname, a wildcard such as *.example.org, or * for rules without a host and for default backends.
        #[arg(value_parser = hosts::parse)]
        host: String,
        /// Namespace to assign it to.
        #[arg(value_name = "NAMESPACE", value_parser = hosts::namespace)]
        owner: String,
    },
    /// Release a hostname from its namespace. The next Ingress that uses it takes ownership.
    Release {
        /// Hostname, as listed by `minictl gateway hosts`.
        #[arg(value_parser = hosts::parse)]
        host: String,
    },
    /// Renew a host's TLS certificate now. The current one is served until the new one is issued.
    Renew {
        /// Hostname, or a wildcard from the default-certificate setting.
        #[arg(value_parser = hosts::parse)]
        host: String,
    },
    /// List the gateway settings with their values and descriptions.
    Settings(JsonArgs),
    /// Set or unset gateway settings.
    Set {
        /// KEY=VALUE, KEY=@FILE to read the value from a file, or KEY- to unset.
        #[arg(required = true, value_name = "KEY=VALUE")]
        changes: Vec<String>,
    },
}

/// Runs a subcommand of `gateway`.
pub async fn run(connection: &Connection, command: &GatewayCommand) -> Result<(), CliError> {
    match command {
        GatewayCommand::Ca => match read(connection, CA_CONFIG_MAP).await?.get(CA_KEY) {
            Some(certificate) => print_escaped(certificate),
            None => Err(CliError::failed(
                "the gateway has no CA yet",
                "the cluster makes it with the first certificate: minictl expose deployment/NAME --host NAME.localhost",
            )),
        },
        GatewayCommand::Check(args) => check::run(connection, args).await,
        GatewayCommand::Hosts(output) if output.is_json() => {
            print_json_items(hosts::json(&read(connection, HOSTS).await?))
        }
        GatewayCommand::Hosts(_) => {
            print_table_or(&hosts::table(&read(connection, HOSTS).await?), "no namespace has a host name")
        }
        GatewayCommand::Give { host, owner } => give(connection, host, owner).await,
        GatewayCommand::Release { host } => release(connection, host).await,
        GatewayCommand::Renew { host } => renew::run(connection, host).await,
        GatewayCommand::Settings(output) if output.is_json() => {
            print_json_items(settings::json(&read(connection, SETTINGS).await?))
        }
        GatewayCommand::Settings(_) => print(&settings::table(&read(connection, SETTINGS).await?).render(true)),
        GatewayCommand::Set { changes } => set(connection, changes).await,
    }
}

async fn give(connection: &Connection, host: &str, owner: &str) -> Result<(), CliError> {
    // A mistyped namespace would take a working hostname away from its owner.
    connection.client.get_object(minipod_proto::Kind::Namespace, "", owner).await?;
    let key = hosts::key(host);
    let before = read(connection, HOSTS).await?.remove(&key);
    write(connection, HOSTS, &[Change { key, value: Some(owner.to_owned()) }]).await?;
    if let Some(former) = before.as_deref().and_then(hosts::owner).filter(|former| former != owner) {
        print_note!("the namespace {former} loses the host");
    }
    print(&format!("host {host} given to namespace {owner}\n"))
}

async fn release(connection: &Connection, host: &str) -> Result<(), CliError> {
    let key = hosts::key(host);
    let Some(record) = read(connection, HOSTS).await?.remove(&key) else {
        return Err(CliError::failed(format!("no namespace has the host {host}"), "see all: minictl gateway hosts"));
    };
    write(connection, HOSTS, &[Change { key, value: None }]).await?;
    if hosts::is_in_use(&record) {
        print_note!("an Ingress still uses the host, and may take it again. To move it: minictl gateway give");
    }
    print(&format!("host {host} released\n"))
}

async fn set(connection: &Connection, words: &[String]) -> Result<(), CliError> {
    let changes = words.iter().map(|word| Change::parse(word)).collect::<Result<Vec<_>, _>>()?;
    write(connection, SETTINGS, &changes).await?;
    let line =
        |Change { key, value }: &Change| format!("setting {key} {}\n", if value.is_some() { "set" } else { "removed" });
    print(&changes.iter().map(line).collect::<String>())
}

/// The data of a ConfigMap; empty if it does not exist.
async fn read(connection: &Connection, name: &str) -> Result<BTreeMap<String, String>, CliError> {
    Ok(if_found(connection.client.get::<ConfigMap>(NAMESPACE, name).await)?.unwrap_or_default().data)
}

/// Changes some keys of a ConfigMap in one write. Creates the ConfigMap if a key needs it.
async fn write(connection: &Connection, name: &str, changes: &[Change]) -> Result<(), CliError> {
    let data: BTreeMap<&String, &Option<String>> = changes.iter().map(|change| (&change.key, &change.value)).collect();
    let patch = json!({"data": data}).to_string();
    let send_patch = || connection.client.patch::<ConfigMap>(NAMESPACE, name, &patch);
    match send_patch().await {
        Err(error) if error.is_not_found() => {}
        patched => return Ok(patched.map(drop)?),
    }

    let data = data.into_iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
    let new = ConfigMap { metadata: Some(operations::named(NAMESPACE, name)), data, ..ConfigMap::default() };
    if new.data.is_empty() {
        return Ok(());
    }
    match connection.client.create(new).await {
        Err(error) if error.is_already_exists() => Ok(send_patch().await.map(drop)?),
        created => Ok(created.map(drop)?),
    }
}
