//! The types of a Compose service's fields. An undocumented field corresponds to the Compose key of the same name.
#![allow(missing_docs)]

use std::{collections::BTreeMap, net::IpAddr, ops::RangeInclusive, path::PathBuf, time::Duration};

use super::Located;

/// `build`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageBuild {
    /// An absolute path or a repository URL.
    pub context: String,
    /// As written: absolute, or relative to the context.
    pub dockerfile: Option<String>,
    pub dockerfile_inline: Option<String>,
    /// An argument without a value takes it from the environment, and is omitted if the variable is unset.
    pub args: BTreeMap<String, Located<String>>,
    pub target: Option<String>,
    pub labels: BTreeMap<String, Located<String>>,
    /// Absolute paths, URLs, or `service:NAME`.
    pub additional_contexts: BTreeMap<String, Located<String>>,
    /// `default`, or `ID=PATH`.
    pub ssh: Vec<String>,
    /// `target` is the secret's id in the Dockerfile.
    pub secrets: Vec<Located<ContentMount>>,
    pub cache_from: Vec<String>,
    pub cache_to: Vec<String>,
    pub tags: Vec<String>,
    pub platforms: Vec<String>,
    pub extra_hosts: Vec<Located<ExtraHost>>,
    pub network: Option<String>,
    pub shm_size_bytes: Option<u64>,
    pub no_cache: bool,
    /// The stages that are built without the cache.
    pub no_cache_filter: Vec<String>,
    pub pull: bool,
}

/// An entry of `pre_start`: a container that must succeed before the service starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartStep {
    pub image: Option<Located<String>>,
    pub command: Option<Located<Vec<String>>>,
    pub entrypoint: Option<Located<Vec<String>>>,
    pub user: Option<Located<String>>,
    pub working_dir: Option<Located<String>>,
    /// Added to the service's variables.
    pub environment: BTreeMap<String, Located<String>>,
    pub privileged: bool,
    pub per_replica: bool,
}

/// An entry of `post_start` or `pre_stop`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LifecycleHook {
    pub command: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
}

/// `healthcheck`. Docker's defaults are not filled in: 30 s for `interval` and `timeout`, and 3 for `retries`. A value
/// of 0 selects the default, so it is `None` here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Healthcheck {
    pub test: HealthTest,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
    pub retries: Option<u32>,
}

/// The command of a healthcheck.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum HealthTest {
    /// No `test`: the image's command applies.
    #[default]
    OfImage,
    /// `disable: true` or `NONE`.
    Disabled,
    /// `CMD`, with at least one word.
    Command(Vec<String>),
    /// `CMD-SHELL` or a string: the arguments after `/bin/sh -c`, at least one.
    Shell(Vec<String>),
}

/// `restart`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartRule {
    No,
    Always,
    UnlessStopped,
    OnFailure { max_retries: Option<u32> },
}

/// An entry of `depends_on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceDependency {
    pub condition: DependencyCondition,
    /// If false, a failure of the other service is only a warning.
    pub required: bool,
    /// Restart this service when the dependency changes.
    pub restart: bool,
    /// Whether it only follows from another key, such as `network_mode`.
    pub is_implied: bool,
}

/// The state of another service that a service waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DependencyCondition {
    Started,
    Healthy,
    CompletedSuccessfully,
}

/// One port of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortMapping {
    /// The container port, at least 1.
    pub target: u16,
    /// The host port. With a range, any one of its ports will do. `None` means any free port.
    pub published: Option<RangeInclusive<u16>>,
    pub host_ip: Option<IpAddr>,
    pub protocol: PortProtocol,
    pub name: Option<String>,
    pub app_protocol: Option<String>,
    /// `mode: host`.
    pub is_host_mode: bool,
}

/// The protocol of a port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortProtocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

/// An entry of `links`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceLink {
    pub service: String,
    pub alias: Option<String>,
}

/// An entry of `extra_hosts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtraHost {
    pub host: String,
    /// An IP address without brackets, or `host-gateway`. This crate does not check it.
    pub address: String,
}

/// An entry of `volumes` or `tmpfs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceMount {
    pub source: MountSource,
    /// The normalized, absolute path in the container. Docker resolves a relative path against `/`.
    pub target: String,
    pub read_only: bool,
}

/// The content of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// An entry of the project's `volumes`, or an anonymous volume if `name` is `None`.
    Volume { name: Option<String>, subpath: Option<String>, nocopy: bool },
    /// A path on the user's machine. `is_relative`: it was written as `./x`, `../x` or `~/x`, and not as `/x`.
    /// `create_host_path`: Docker creates a missing directory.
    Bind { path: PathBuf, is_relative: bool, create_host_path: bool },
    /// `options` holds the remaining `tmpfs` options, such as `noexec` or `uid=1000`.
    Tmpfs { size_bytes: Option<u64>, mode: Option<u32>, options: Vec<String> },
    /// The files of an image.
    Image { image: String, subpath: Option<String> },
    /// The type `npipe` or `cluster`.
    Other { kind: String },
}

/// An entry of a service's `configs` or `secrets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentMount {
    /// A key of the project's `configs` or `secrets`.
    pub source: String,
    /// The absolute path in the container. The default is `/SOURCE` for a config, and `/run/secrets/SOURCE` for a
    /// secret.
    pub target: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
}

/// An entry of `devices`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceMapping {
    /// A host path, or a Container Device Interface (CDI) name such as `nvidia.com/gpu=all`.
    pub source: String,
    pub target: String,
    /// Any combination of `r`, `w` and `m`.
    pub permissions: String,
}

/// A request for devices such as GPUs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceRequest {
    pub driver: Option<String>,
    /// `None` means all, or those of `device_ids`.
    pub count: Option<u32>,
    pub device_ids: Vec<String>,
    /// Includes `gpu` if the request comes from the `gpus` key.
    pub capabilities: Vec<String>,
}

/// An entry of `ulimits`. -1 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UlimitPair {
    pub soft: i64,
    pub hard: i64,
}

/// Limits or reservations. A value of 0 means none, so it is `None` here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceAmounts {
    pub cpu_millis: Option<Located<u64>>,
    pub memory_bytes: Option<Located<u64>>,
}

/// The keys of `deploy` that have no service-level equivalent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeploySettings {
    /// `replicated`, `global`, `replicated-job` or `global-job`.
    pub mode: Option<Located<String>>,
    /// `vip` or `dnsrr`.
    pub endpoint_mode: Option<Located<String>>,
    /// `placement.constraints`, such as `node.labels.disk == ssd`.
    pub constraints: Vec<Located<String>>,
    /// `update_config.order`: `start-first` or `stop-first`.
    pub update_order: Option<Located<String>>,
    /// `update_config.parallelism`.
    pub update_parallelism: Option<Located<u32>>,
    /// `update_config.failure_action`: `continue`, `rollback` or `pause`.
    pub update_failure_action: Option<Located<String>>,
    /// `update_config.monitor`.
    pub update_monitor: Option<Located<Duration>>,
}
