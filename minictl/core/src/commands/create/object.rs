//! Builds the namespaces, ConfigMaps and Secrets that `minictl create` generates from flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, Subcommand};
use minipod_proto::v1::{ConfigMap, Namespace, Object, Secret};
use minipod_proto::{Kind, base64};
use serde_json::json;

use crate::console::print_warning;
use crate::error::CliError;
use crate::manifests::encoding;

/// The objects that `create` can make without a manifest.
#[derive(Debug, Subcommand)]
pub enum NewObject {
    /// Create a namespace.
    #[command(visible_alias = "ns")]
    Namespace {
        /// Name of the namespace.
        name: String,
    },
    /// Create a ConfigMap from files, directories or literal values.
    #[command(name = "configmap", visible_alias = "cm")]
    ConfigMap(ValuesArgs),
    /// Create a Secret.
    #[command(subcommand)]
    Secret(NewSecret),
}

/// The types of Secrets.
#[derive(Debug, Subcommand)]
pub enum NewSecret {
    /// Create a Secret from files, directories or literal values.
    Generic {
        #[command(flatten)]
        values: ValuesArgs,
        /// Type of the Secret, such as kubernetes.io/basic-auth.
        #[arg(long = "type", value_name = "TYPE", default_value = "Opaque")]
        kind: String,
    },
    /// Create a Secret with registry credentials, for imagePullSecrets and `image pull --secret`.
    DockerRegistry(RegistryArgs),
    /// Create a TLS Secret from a certificate and its private key.
    Tls {
        /// Name of the Secret.
        name: String,
        /// PEM-encoded certificate file.
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// PEM-encoded private key file.
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
    },
}

#[derive(Debug, Args)]
pub struct ValuesArgs {
    /// Name of the resource.
    pub name: String,
    /// Key and literal value to add. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) from_literal: Vec<String>,
    /// File to add under KEY or its own name, or a directory whose files are all added. Can be repeated.
    #[arg(long, value_name = "[KEY=]FILE")]
    pub(crate) from_file: Vec<String>,
    /// File of KEY=VALUE lines. A line with only KEY takes its value from that environment variable. Can be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) from_env_file: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct RegistryArgs {
    /// Name of the Secret.
    pub name: String,
    /// Registry address, as HOST or HOST:PORT.
    #[arg(long = "docker-server", value_name = "REGISTRY", default_value = "https://index.docker.io/v1/")]
    pub registry: String,
    /// Registry username.
    #[arg(long = "docker-username", value_name = "NAME")]
    pub(crate) username: String,
    /// Registry password or token.
    #[arg(long = "docker-password", value_name = "PASSWORD")]
    pub password: String,
    /// Email address, for registries that require one.
    #[arg(long = "docker-email", value_name = "ADDRESS")]
    pub(crate) email: Option<String>,
}

/// Values by key.
type Data = BTreeMap<String, Bytes>;

/// The object that the command line describes.
pub fn make(wanted: &NewObject, namespace: &str) -> Result<Object, CliError> {
    let secret = |kind: &str, data: Data| Object::from(Secret { r#type: kind.to_owned(), data, ..Secret::default() });
    let (name, mut object): (&String, Object) = match wanted {
        NewObject::Namespace { name } => (name, Namespace::default().into()),
        NewObject::ConfigMap(values) => (&values.name, config_map(data(values)?).into()),
        NewObject::Secret(NewSecret::Generic { values, kind }) => (&values.name, secret(kind, data(values)?)),
        NewObject::Secret(NewSecret::DockerRegistry(registry)) => {
            let data = Data::from([(".dockerconfigjson".to_owned(), docker_config(registry))]);
            (&registry.name, secret("kubernetes.io/dockerconfigjson", data))
        }
        NewObject::Secret(NewSecret::Tls { name, cert, key }) => {
            let data = Data::from([("tls.crt".to_owned(), read(cert)?), ("tls.key".to_owned(), read(key)?)]);
            (name, secret("kubernetes.io/tls", data))
        }
    };
    let is_namespaced = object.kind_of().is_some_and(Kind::namespaced);

    if let Some(meta) = object.meta_mut() {
        name.clone_into(&mut meta.name);
        if is_namespaced {
            namespace.clone_into(&mut meta.namespace);
        }
    }

    Ok(object)
}

/// Puts values that are UTF-8 into `data`, and all others into `binaryData`.
fn config_map(values: Data) -> ConfigMap {
    let mut map = ConfigMap::default();
    for (key, value) in values {
        match std::str::from_utf8(&value) {
            Ok(text) => drop(map.data.insert(key, text.to_owned())),
            Err(_) => drop(map.binary_data.insert(key, value)),
        }
    }
    map
}

fn docker_config(options: &RegistryArgs) -> Bytes {
    let RegistryArgs { registry, username, password, email, .. } = options;
    let auth = base64::encode(format!("{username}:{password}").as_bytes());
    let mut entry = json!({"username": username, "password": password, "auth": auth});
    if let Some(email) = email {
        entry["email"] = json!(email);
    }
    json!({"auths": {registry: entry}}).to_string().into()
}

fn data(values: &ValuesArgs) -> Result<Data, CliError> {
    let mut found: Vec<(String, Bytes)> = Vec::new();
    for pair in &values.from_literal {
        found.push(split("--from-literal", pair)?);
    }
    for source in &values.from_file {
        found.extend(files(source)?);
    }

    for path in &values.from_env_file {
        let text = encoding::read(path)?;
        let origin = path.display().to_string();
        for line in text.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            found.push(if line.contains('=') { split(&origin, line)? } else { inherited(&origin, line.trim_end()) });
        }
    }

    let mut data = Data::new();
    for (key, value) in found {
        let name = key.clone();
        if data.insert(key, value).is_some() {
            return Err(CliError::usage(format!("{name:?} is given twice"), "KEY=FILE gives a file another key"));
        }
    }

    Ok(data)
}

/// A key without a value inherits it from the environment variable of the same name, as in kubectl and docker.
fn inherited(origin: &str, name: &str) -> (String, Bytes) {
    let value = std::env::var_os(name).map(OsString::into_vec).unwrap_or_else(|| {
        print_warning!("{origin}: {name:?} has no value, and there is no such variable here: it becomes empty");
        Vec::new()
    });
    (name.to_owned(), value.into())
}

fn split(origin: &str, pair: &str) -> Result<(String, Bytes), CliError> {
    let (key, value) = pair.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| {
        let shown: String = pair.chars().take(20).collect();
        CliError::usage(format!("{origin}: {shown:?} has no KEY=VALUE"), "such as colour=red")
    })?;
    Ok((key.to_owned(), value.to_owned().into()))
}

/// Reads the files for one `--from-file` value: `FILE`, `KEY=FILE` or a directory. Returns each file's key and
/// contents. Subdirectories are skipped.
fn files(source: &str) -> Result<Vec<(String, Bytes)>, CliError> {
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let (key, path) = match source.split_once('=') {
        Some((key, path)) => (Some(key.to_owned()), Path::new(path)),
        None => (None, Path::new(source)),
    };
    if key.is_some() || !path.is_dir() {
        return Ok(vec![(key.unwrap_or_else(|| name(path)), read(path)?)]);
    }

    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).map_err(CliError::file("read directory", path))? {
        let file = entry.map_err(CliError::file("read directory", path))?.path();
        if file.is_file() {
            found.push((name(&file), read(&file)?));
        }
    }

    Ok(found)
}

fn read(path: &Path) -> Result<Bytes, CliError> {
    std::fs::read(path).map(Bytes::from).map_err(CliError::file("read", path))
}
