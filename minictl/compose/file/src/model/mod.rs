//! The typed model of a Compose project after interpolation and merges, with every short syntax in its long form. Paths
//! on the user's machine are absolute. Each key of the Compose specification has a field or appears as an
//! [`UntypedKey`]. Keys that begin with `x-` are dropped, except `x-minipod`.

mod parts;
mod service;

use std::{collections::BTreeMap, path::PathBuf};

pub use parts::*;
pub use service::*;

use crate::problem::{ComposeProblem, FileLocation};

/// A value with its source location.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Located<T> {
    /// The value.
    pub value: T,
    /// The line of its key, or of its item in a list.
    pub location: FileLocation,
    /// Whether a part of the value came from a variable or an `env_file`. Messages must not show such a value, which
    /// may be secret. The default in `${NAME:-default}` does not count, because the compose file shows it.
    pub from_variable: bool,
}

/// A YAML value that the model has no type for, after interpolation and merging.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UntypedValue {
    /// No value.
    Null,
    /// A string, a number or a boolean. An unquoted boolean is `true` or `false`, and a number is decimal.
    Text(String),
    /// A list.
    List(Vec<Located<UntypedValue>>),
    /// A map, in the order of files and lines.
    Map(Vec<(String, Located<UntypedValue>)>),
}

/// A key from the Compose specification that the model has no field for. Keys with a null, false or empty value are
/// omitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UntypedKey {
    /// The path relative to the service or other top-level entry, without list indices and network names, such as
    /// `logging`, `deploy.endpoint_mode`, `networks.ipv4_address` or `volumes.bind.propagation`.
    pub key: String,
    /// Its value and line.
    pub value: Located<UntypedValue>,
}

/// A whole project. It has only those volumes, networks, configs and secrets that an active service uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeProject {
    /// Lower-case letters, digits, `-` and `_`. It begins with a letter or a digit.
    pub name: String,
    /// The base directory for relative paths.
    pub directory: PathBuf,
    /// The Compose files, excluding those referenced by `include` and `extends`.
    pub files: Vec<PathBuf>,
    /// The services without profiles, and those with an active profile.
    pub services: BTreeMap<String, ComposeService>,
    /// The names of the other services. They are still defined, so `minictl compose up` must not remove them.
    pub inactive_services: Vec<String>,
    /// `COMPOSE_IGNORE_ORPHANS`, from the environment or `.env`.
    pub ignores_orphans: bool,
    /// `COMPOSE_REMOVE_ORPHANS`, from the environment or `.env`.
    pub removes_orphans: bool,
    /// Named volumes.
    pub volumes: BTreeMap<String, ComposeVolume>,
    /// Networks, with `default` if a service uses it.
    pub networks: BTreeMap<String, ComposeNetwork>,
    /// Configs.
    pub configs: BTreeMap<String, ComposeContent>,
    /// Secrets.
    pub secrets: BTreeMap<String, ComposeContent>,
    /// `x-minipod`.
    pub minipod: Option<Located<UntypedValue>>,
    /// `models`.
    pub untyped: Vec<UntypedKey>,
    /// Warnings, such as variables that are not set.
    pub warnings: Vec<ComposeProblem>,
}

/// An entry of the project's `volumes`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeVolume {
    /// The line of its key.
    pub location: FileLocation,
    /// `name`, or the older `external.name`.
    pub name: Option<Located<String>>,
    /// The volume exists outside of the project.
    pub external: bool,
    /// `driver`.
    pub driver: Option<Located<String>>,
    /// `driver_opts`.
    pub driver_opts: BTreeMap<String, Located<String>>,
    /// `labels`.
    pub labels: BTreeMap<String, Located<String>>,
    /// `x-minipod`.
    pub minipod: Option<Located<UntypedValue>>,
}

/// An entry of the project's `networks`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeNetwork {
    /// The line of its key. For the implicit `default` network, the first file without a line number.
    pub location: FileLocation,
    /// `name`, or the older `external.name`.
    pub name: Option<Located<String>>,
    /// The network exists outside of the project.
    pub external: bool,
    /// The network has no external connectivity.
    pub internal: bool,
    /// `driver`.
    pub driver: Option<Located<String>>,
    /// `x-minipod`.
    pub minipod: Option<Located<UntypedValue>>,
    /// `attachable`, `driver_opts`, `enable_ipv4`, `enable_ipv6`, `ipam`, `labels`.
    pub untyped: Vec<UntypedKey>,
}

/// An entry of the project's `configs` or `secrets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComposeContent {
    /// The line of its key.
    pub location: FileLocation,
    /// `name`, or the older `external.name`.
    pub name: Option<Located<String>>,
    /// The source of its bytes.
    pub source: Located<ContentSource>,
    /// `driver`, `driver_opts`, `labels`, `template_driver`.
    pub untyped: Vec<UntypedKey>,
}

/// The source of a config or a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContentSource {
    /// `file`. This crate does not read it.
    File(PathBuf),
    /// `content`, or the value of the variable that `environment` specifies.
    Text(String),
    /// `external`, or a secret that has only a `driver`.
    External,
}
