//! `minictl create token` and `create kubeconfig`: print credentials for a ServiceAccount. The cluster keeps no copy.

use std::time::Duration;

use clap::{Args, Subcommand};
use minipod_client::{Kubeconfig, Servers};
use minipod_identity::user::USER_LABEL;
use minipod_proto::v1::{CanIRequest, ConfigMap, CreateTokenRequest};
use minipod_proto::{Kind, manifest};
use serde_json::json;

use crate::args::{SimpleFormat, duration, seconds};
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::network::address;

/// The `create` subcommands that print credentials.
#[derive(Debug, Subcommand)]
pub enum CredentialsCommand {
    /// Request a ServiceAccount token. For join tokens, see `minictl token create`.
    Token(TokenArgs),
    /// Print a kubeconfig with the server address, its CA and a ServiceAccount token, for a person or a tool.
    Kubeconfig(KubeconfigArgs),
}

#[derive(Debug, Args)]
pub struct TokenArgs {
    /// Name of the ServiceAccount.
    name: String,
    /// Audience of the token. Can be repeated [default: the API server].
    #[arg(long)]
    audience: Vec<String>,
    /// Lifetime of the token, at least 10m.
    #[arg(long, value_parser = duration, default_value = "1h")]
    duration: Duration,
    /// Kind of an object to bind the token to. The token becomes invalid when the object is deleted.
    #[arg(long, value_name = "KIND", value_parser = ["Pod", "Secret", "Node"], requires = "bound_object_name")]
    bound_object_kind: Option<String>,
    /// Name of the object to bind the token to.
    #[arg(long, value_name = "NAME", requires = "bound_object_kind")]
    bound_object_name: Option<String>,
    /// UID that the bound object must have.
    #[arg(long, value_name = "UID", requires = "bound_object_kind")]
    bound_object_uid: Option<String>,
}

#[derive(Debug, Args)]
pub struct KubeconfigArgs {
    /// Name of the ServiceAccount.
    name: String,
    /// Lifetime of the credentials, at least 10m.
    #[arg(long, value_parser = duration, default_value = "720h")]
    duration: Duration,
    /// Server URLs (https://) to write, comma-separated [default: the API's virtual IP, the server that this command
    /// uses, and the other API servers].
    #[arg(long, value_name = "URL")]
    address: Option<String>,
}

/// Prints the token or the kubeconfig.
pub async fn run(
    connection: &Connection,
    wanted: &CredentialsCommand,
    format: Option<SimpleFormat>,
) -> Result<(), CliError> {
    print(&match wanted {
        CredentialsCommand::Token(options) => token(connection, options, format).await?,
        CredentialsCommand::Kubeconfig(options) => kubeconfig(connection, options).await?,
    })
}

fn request(connection: &Connection, name: &str, lifetime: Duration) -> CreateTokenRequest {
    let namespace = connection.namespace.clone();
    let name = name.to_owned();
    CreateTokenRequest { namespace, name, expiration_seconds: seconds(lifetime), ..CreateTokenRequest::default() }
}

async fn token(connection: &Connection, options: &TokenArgs, format: Option<SimpleFormat>) -> Result<String, CliError> {
    let request = CreateTokenRequest {
        audiences: options.audience.clone(),
        bound_kind: options.bound_object_kind.clone().unwrap_or_default(),
        bound_name: options.bound_object_name.clone().unwrap_or_default(),
        bound_uid: options.bound_object_uid.clone().unwrap_or_default(),
        ..request(connection, &options.name, options.duration)
    };
    let issued = connection.client.create_token(&request).await?;
    let object = json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "metadata": {"name": request.name, "namespace": request.namespace},
        "spec": {"audiences": request.audiences, "expirationSeconds": request.expiration_seconds},
        "status": {"token": issued.token, "expirationTimestamp": issued.expires},
    });
    Ok(match format {
        Some(SimpleFormat::Json) => format!("{object:#}\n"),
        Some(SimpleFormat::Yaml) => manifest::value_to_yaml(object),
        _ => format!("{}\n", issued.token),
    })
}

/// Reads the cluster's CA certificate from the namespace's `kube-root-ca.crt` ConfigMap. A new namespace gets this
/// ConfigMap shortly after it is created, so this waits up to 5 s.
async fn ca_certificate(connection: &Connection) -> Result<String, CliError> {
    let start = std::time::Instant::now();
    loop {
        match connection.client.get::<ConfigMap>(&connection.namespace, "kube-root-ca.crt").await {
            Err(error) if error.is_not_found() && start.elapsed().as_secs() < 5 => {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
            found => return Ok(found?.data.remove("ca.crt").unwrap_or_default()),
        }
    }
}

/// Labels the account as a person's, so that its own roles give it no root on a node. A user who may only request its
/// tokens leaves it unchanged.
async fn mark_as_user(connection: &Connection, name: &str) -> Result<(), CliError> {
    let Connection { client, namespace, .. } = connection;
    let request = CanIRequest {
        verb: "patch".into(),
        resource: Kind::ServiceAccount.plural().into(),
        namespace: namespace.clone(),
        name: name.into(),
        ..CanIRequest::default()
    };

    if client.can_i(&request).await?.allowed {
        let patch = json!({"metadata": {"labels": {USER_LABEL: "true"}}});
        client.patch_object(Kind::ServiceAccount, namespace, name, &patch.to_string()).await?;
    }
    Ok(())
}

async fn kubeconfig(connection: &Connection, options: &KubeconfigArgs) -> Result<String, CliError> {
    let Connection { client, namespace, .. } = connection;
    let servers: Servers = options.address.clone().unwrap_or_else(|| client.servers()).parse()?;
    if let Some(plain) = servers.as_slice().iter().find(|server| !server.starts_with("https://")) {
        let message = format!("a kubeconfig needs the secure port, not {plain}");
        return Err(CliError::usage(message, "name it: --address=https://HOST:6443"));
    }

    let mut servers = servers.as_slice().to_vec();
    if options.address.is_none() {
        // The kubeconfig also works with a single server, so failing to list the others is not an error.
        let mut others = client.cluster_servers().await.unwrap_or_default();
        others.retain(|other| !servers.contains(other));
        servers.extend(others);

        // kubectl uses only the first server, so the API's virtual IP goes first. Only administrators may read it.
        if let Some(address) = address::read_pool(client).await.ok().and_then(|pool| pool.api) {
            let port = servers.last().and_then(|server| server.rsplit_once(':')).map_or("443", |(_, port)| port);
            let moving = format!("https://{address}:{port}");
            servers.retain(|server| *server != moving);
            servers.insert(0, moving);
        }
    }

    let issued = client.create_token(&request(connection, &options.name, options.duration)).await?;
    mark_as_user(connection, &options.name).await?;

    let ca = ca_certificate(connection).await?;
    let name = &options.name;
    let end = issued.expires.unwrap_or_default();
    print_stderr!("the credentials expire at {end}, or with: minictl delete serviceaccount {name} -n {namespace}");
    Ok(Kubeconfig::with_token(&servers, &ca, name, issued.token, namespace).to_yaml())
}
