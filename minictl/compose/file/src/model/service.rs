//! The typed model of a Compose service.

use std::{collections::BTreeMap, time::Duration};

use super::{Located, UntypedKey, UntypedValue, parts::*};
use crate::problem::FileLocation;

/// A service. An undocumented field corresponds to the Compose key of the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ComposeService {
    /// The line of the service's name.
    pub location: FileLocation,
    /// A service has `image`, `build` or both, unless it has `provider`, which is kept in `untyped`.
    pub image: Option<Located<String>>,
    pub build: Option<Located<ImageBuild>>,
    /// `always`, `never`, `missing` (also for `if_not_present`), `build`, `refresh`, `daily`, `weekly` or `every_...`.
    pub pull_policy: Option<Located<String>>,
    pub platform: Option<Located<String>>,
    pub profiles: Vec<String>,

    /// A string is split as a shell splits it. An empty list removes the image's command.
    pub command: Option<Located<Vec<String>>>,
    /// Same format as `command`.
    pub entrypoint: Option<Located<Vec<String>>>,
    /// If a part of `command` came from a variable: its text in the file, which has `${NAME}` in place of the value.
    pub written_command: Option<String>,
    /// The same for `entrypoint`.
    pub written_entrypoint: Option<String>,
    /// `environment` merged over `env_file`. A name without a value takes it from the environment, and is omitted if
    /// unset.
    pub environment: BTreeMap<String, Located<String>>,
    pub working_dir: Option<Located<String>>,
    /// `USER` or `USER:GROUP`, each a name or a number.
    pub user: Option<Located<String>>,
    pub group_add: Vec<Located<String>>,
    pub init: Option<Located<bool>>,
    pub tty: Option<Located<bool>>,
    pub stdin_open: Option<Located<bool>>,
    pub stop_signal: Option<Located<String>>,
    pub stop_grace_period: Option<Located<Duration>>,
    pub pre_start: Vec<Located<StartStep>>,
    pub post_start: Vec<Located<LifecycleHook>>,
    pub pre_stop: Vec<Located<LifecycleHook>>,
    pub healthcheck: Option<Located<Healthcheck>>,
    /// `deploy.restart_policy`, or else `restart`.
    pub restart: Option<Located<RestartRule>>,
    /// Includes the services that `links`, `volumes_from` and `service:NAME` imply. All of them are active, and form no
    /// cycle.
    pub depends_on: BTreeMap<String, Located<ServiceDependency>>,

    /// One entry for each port of a range.
    pub ports: Vec<Located<PortMapping>>,
    /// One entry for each port of a range. Only `target` and `protocol` are set.
    pub expose: Vec<Located<PortMapping>>,
    /// The networks, each with the service's aliases in it. Contains `default` if the service specifies neither a
    /// network nor a `network_mode`.
    pub networks: BTreeMap<String, Located<Vec<String>>>,
    /// Such as `host`, `none`, `bridge`, `service:NAME` or `container:NAME`.
    pub network_mode: Option<Located<String>>,
    pub links: Vec<Located<ServiceLink>>,
    pub container_name: Option<Located<String>>,
    pub hostname: Option<Located<String>>,
    pub domainname: Option<Located<String>>,
    pub extra_hosts: Vec<Located<ExtraHost>>,
    pub dns: Vec<Located<String>>,
    pub dns_search: Vec<Located<String>>,
    pub dns_opt: Vec<Located<String>>,

    /// `volumes`, and then `tmpfs`. Each target appears once.
    pub mounts: Vec<Located<ServiceMount>>,
    /// `SERVICE` or `container:NAME`, optionally with `:ro` or `:rw`.
    pub volumes_from: Vec<Located<String>>,
    pub configs: Vec<Located<ContentMount>>,
    pub secrets: Vec<Located<ContentMount>>,
    pub devices: Vec<Located<DeviceMapping>>,
    pub shm_size_bytes: Option<Located<u64>>,

    pub privileged: Option<Located<bool>>,
    pub read_only: Option<Located<bool>>,
    /// As written, such as `NET_ADMIN`, `CAP_NET_ADMIN` or `all`.
    pub cap_add: Vec<Located<String>>,
    pub cap_drop: Vec<Located<String>>,
    pub security_opt: Vec<Located<String>>,
    pub sysctls: BTreeMap<String, Located<String>>,
    pub ulimits: BTreeMap<String, Located<UlimitPair>>,
    pub pid: Option<Located<String>>,
    pub ipc: Option<Located<String>>,

    /// `scale` or `deploy.replicas`.
    pub replicas: Option<Located<u32>>,
    /// `cpus` and `mem_limit`, or `deploy.resources.limits`.
    pub limits: ResourceAmounts,
    /// `mem_reservation`, or `deploy.resources.reservations`.
    pub reservations: ResourceAmounts,
    /// `pids_limit` or `deploy.resources.limits.pids`. -1 means no limit.
    pub pids_limit: Option<Located<i64>>,
    /// `gpus` and `deploy.resources.reservations.devices`.
    pub device_requests: Vec<Located<DeviceRequest>>,
    pub deploy: DeploySettings,

    /// `labels` merged over `label_file`.
    pub labels: BTreeMap<String, Located<String>>,
    pub annotations: BTreeMap<String, Located<String>>,
    /// `x-minipod`.
    pub minipod: Option<Located<UntypedValue>>,
    /// The keys that have no field of their own. [`UNTYPED_SERVICE_KEYS`] lists all that can appear.
    pub untyped: Vec<UntypedKey>,
}

/// Every key that [`ComposeService::untyped`] can have.
pub const UNTYPED_SERVICE_KEYS: &[&str] = &[
    "attach",
    "blkio_config",
    "build.entitlements",
    "build.isolation",
    "build.privileged",
    "build.provenance",
    "build.sbom",
    "build.ulimits",
    "cgroup",
    "cgroup_parent",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "cpu_shares",
    "cpuset",
    "credential_spec",
    "deploy.labels",
    "deploy.placement.max_replicas_per_node",
    "deploy.placement.preferences",
    "deploy.resources.reservations.devices.options",
    "deploy.resources.reservations.generic_resources",
    "deploy.restart_policy.delay",
    "deploy.restart_policy.window",
    "deploy.rollback_config",
    "deploy.update_config.delay",
    "deploy.update_config.max_failure_ratio",
    "develop",
    "device_cgroup_rules",
    "external_links",
    "gpus.options",
    "isolation",
    "logging",
    "mac_address",
    "mem_swappiness",
    "memswap_limit",
    "models",
    "networks.driver_opts",
    "networks.gw_priority",
    "networks.interface_name",
    "networks.ipv4_address",
    "networks.ipv6_address",
    "networks.link_local_ips",
    "networks.mac_address",
    "networks.priority",
    "oom_kill_disable",
    "oom_score_adj",
    "post_start.environment",
    "post_start.privileged",
    "pre_stop.environment",
    "pre_stop.privileged",
    "provider",
    "pull_refresh_after",
    "runtime",
    "storage_opt",
    "use_api_socket",
    "userns_mode",
    "uts",
    "volumes.bind.propagation",
    "volumes.bind.recursive",
    "volumes.bind.selinux",
    "volumes.consistency",
    "volumes.volume.labels",
];
