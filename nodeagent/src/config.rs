//! The agent's command-line flags, their parsers, and the settings that are derived from them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser};
use minipod_client::Servers;
use minipod_identity::join::JoinToken;
use minipod_proto::boot_record::DEFAULT_RUN_DIR;
use minipod_proto::publishing::{POLICY_ALL, POLICY_LABEL, POLICY_REQUESTED};
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::Taint;
use minipod_proto::{duration, encryption};

use crate::image::gc;
use crate::image::pull::{Address, DEFAULT_CERTS_DIR, Registries};
use crate::kubelet_dirs::View;
use crate::logs::retained::RetentionLimits;
use crate::node::allocatable::LimitSettings;
use crate::node::pressure::eviction;
use crate::node::pressure::thresholds::{EvictionLimits, GracePeriods, thresholds};
use crate::security::sysctls::SysctlPattern;
use crate::security::users::IdPool;

/// The node agent of minipod: runs the pods of one machine.
#[derive(Debug, Clone, Parser)]
#[command(name = "minipod-nodeagent", version = minipod_component_base::version::full())]
pub struct Config {
    /// Comma-separated API server addresses, https://HOST:PORT or http://HOST:PORT. The agent connects to one of them
    /// and fails over to another. If the node has a kubeconfig, its addresses are the default.
    #[arg(long, default_value = minipod_client::DEFAULT_SERVER, env = minipod_client::SERVER_VARIABLE)]
    pub server: Servers,
    /// Join token from `minictl token create`. The agent needs it only once, to join the cluster, and then uses the
    /// credentials in --kubeconfig.
    #[arg(long, env = "MINIPOD_JOIN", hide_env_values = true, value_name = "TOKEN")]
    pub join: Option<JoinToken>,
    /// Kubeconfig file with the node's credentials. The agent renews the client certificate in it [default: node.conf
    /// in the data directory].
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// The node's name [default: the host name].
    #[arg(long, env = "MINIPOD_NODE_NAME")]
    pub name: Option<String>,
    /// Resources that pods may use, such as cpu=2,memory=1.25Gi,pods=110 [default: the resources of the
    /// machine or container, less a reserve].
    #[arg(long, value_delimiter = ',', value_parser = parse_quantity)]
    pub allocatable: Vec<(String, Quantity)>,
    /// Directory for state that need not survive a reboot. Keep its path short, because it contains sockets, and their
    /// paths are limited to 107 bytes.
    #[arg(long, default_value = DEFAULT_RUN_DIR)]
    pub run_dir: PathBuf,
    /// Directory for images, volumes and logs.
    #[arg(long, default_value = "/var/lib/minipod")]
    pub data_dir: PathBuf,
    /// Marker file on another disk, which the agent writes once it has credentials. If this file exists but the agent's
    /// files are missing from --data-dir, the agent waits for them instead of starting empty.
    #[arg(long, env = "MINIPOD_DATA_MARK", value_name = "FILE")]
    pub data_mark: Option<PathBuf>,
    /// Which /var/lib/kubelet, /var/log/pods and /var/log/containers the node and its pods use. Drain the node before
    /// you change this.
    #[arg(long, value_enum, default_value = "auto")]
    pub kubelet_dirs: View,
    /// Name of the cgroup that contains all pods.
    #[arg(long, default_value = "minipod")]
    pub cgroup_root: String,
    /// Name of the bridge that connects the pods.
    #[arg(long, default_value = "minipod0")]
    pub bridge: String,
    /// When to send traffic for pods on other nodes through a VXLAN tunnel. Use the same value on all nodes.
    #[arg(long, value_enum, default_value_t)]
    pub tunnel: crate::net::Tunnel,
    /// UDP port of the tunnel. Use the same port on all nodes. The agent accepts packets on it from other nodes only.
    #[arg(long, default_value_t = 7659, value_parser = clap::value_parser!(u16).range(1..))]
    pub tunnel_port: u16,
    /// UDP port for WireGuard, which encrypts the packets between nodes. Each node may use a different port.
    #[arg(long, env = "MINIPOD_WIREGUARD_PORT", value_name = "PORT", default_value_t = encryption::DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub wireguard_port: u16,
    /// Path MTU of the network between the nodes, from 1280 to 65535 [default: the MTU of the machine's interface, or
    /// less where probing finds a smaller one].
    #[arg(long, env = "MINIPOD_PATH_MTU", value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1_280..=65_535))]
    pub path_mtu: Option<u32>,
    /// Send keepalive packets, so that this node stays reachable behind a stateful firewall. The API server detects NAT
    /// without this flag.
    #[arg(long, env = "MINIPOD_BEHIND_NAT", value_parser = clap::builder::BoolishValueParser::new())]
    pub behind_nat: bool,
    /// Address for /metrics and /healthz. Port 0: any free port.
    #[arg(long, default_value = "127.0.0.1:0")]
    pub metrics_listen: SocketAddr,
    /// The flags for the kubelet's port.
    #[command(flatten)]
    pub kubelet_port: crate::kubelet_port::KubeletPortArgs,
    /// A label of the node, KEY=VALUE. May be given several times. Only an administrator can set labels that begin with
    /// node-restriction.kubernetes.io/, and the label minipod.dev/relay.
    #[arg(long = "label", value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
    /// Which Services the node publishes on its addresses: all, or only those that ask for it. The node's label
    /// minipod.dev/publish takes precedence once it is set.
    #[arg(long, env = "MINIPOD_PUBLISH", value_name = "SERVICES", default_value = POLICY_ALL, value_parser = [POLICY_ALL, POLICY_REQUESTED])]
    pub publish: String,
    /// A taint that the node has when it first registers, KEY[=VALUE]:EFFECT. May be given several times.
    #[arg(long = "taint", value_parser = parse_taint)]
    pub taints: Vec<Taint>,
    /// The node's IP address [default: the one that it uses to reach the first API server].
    #[arg(long, env = "MINIPOD_NODE_IP")]
    pub node_ip: Option<IpAddr>,
    /// File with the nameservers and search domains for pods that use the node's DNS settings. With /dev/null, names
    /// outside the cluster do not exist.
    #[arg(long, default_value = "/etc/resolv.conf")]
    pub resolv_conf: PathBuf,
    /// Maximum back-off before a crash-looping container is restarted, in milliseconds.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1..=300_000))]
    pub max_restart_backoff_ms: u64,
    /// Maximum age of a pod's ServiceAccount token, in milliseconds. The agent renews a token at this age or after half
    /// of its lifetime, whichever comes first.
    #[arg(long, default_value_t = 86_400_000, value_parser = clap::value_parser!(u64).range(100..))]
    pub max_token_age_ms: u64,
    /// A registry, `HOST[:PORT]`, that the agent contacts without TLS. May be given several times.
    #[arg(long = "registry-http", value_parser = parse_plain)]
    pub registry_http: Vec<String>,
    /// Whether the agent may use plain HTTP for registries on this machine (localhost, 127.0.0.1) that have no TLS.
    /// This depends on the registry in the image's name. false: only for those of --registry-http.
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set)]
    pub registry_http_localhost: bool,
    /// A mirror that the agent tries before the registry, REGISTRY=MIRROR. May be given several times; the agent tries
    /// the mirrors in this order. MIRROR is `[http://]HOST[:PORT][/PATH]`. The mirror has the registry's images under
    /// names that begin with PATH.
    #[arg(long = "registry-mirror", value_parser = parse_mirror)]
    pub registry_mirrors: Vec<(String, Vec<Address>)>,
    /// File with the node's credentials for registries, in the format of docker's config.json. The agent reads it for
    /// each pull.
    #[arg(long)]
    pub registry_credentials: Option<PathBuf>,
    /// Directory with TLS certificates for registries. `HOST[:PORT]/*.crt` are trusted in addition to the system CAs;
    /// `NAME.cert` and `NAME.key` are the agent's client certificate and its key. The agent reads them for each pull.
    #[arg(long, default_value = DEFAULT_CERTS_DIR)]
    pub registry_certs: PathBuf,
    /// Directories with the CDI specs of devices, separated by commas. A later one overrides an earlier one.
    #[arg(long, value_delimiter = ',', default_value = "/etc/cdi,/var/run/cdi")]
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Timeout for calls to a device plugin, in milliseconds.
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(100..=600_000))]
    pub device_plugin_timeout_ms: u64,
    /// Sysctls that pods may set in addition to the safe ones, such as net.core.somaxconn,kernel.msg*.
    #[arg(long, value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<SysctlPattern>,
    /// Maximum number of processes and threads in one pod [default: half of those that all pods may have].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub pod_pids_limit: Option<u64>,
    /// Which processes the node's allocatable resources limit. pods: all pods together; none: no processes.
    #[arg(long, default_value = "pods", value_parser = ["pods", "none"])]
    pub enforce_node_allocatable: String,
    /// Whether containers without a seccomp profile in their manifest get the profile RuntimeDefault. false: they get
    /// none, as in Kubernetes.
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set)]
    pub seccomp_default: bool,
    /// Directory with the seccomp profiles of type Localhost [default: seccomp in the data directory].
    #[arg(long)]
    pub seccomp_profile_root: Option<PathBuf>,
    /// User and group ids of this machine for pods with hostUsers: false, as FIRST-LAST. Each pod gets 65536 of them.
    /// Agents on the same machine need different ranges.
    #[arg(long, default_value_t)]
    pub pod_user_ids: IdPool,
    /// Thresholds at which the agent evicts pods immediately, such as memory.available<100Mi,nodefs.available<10%. The
    /// signals are memory.available, nodefs.available, nodefs.inodesFree, imagefs.available, imagefs.inodesFree and
    /// pid.available. Empty: never [default:
    /// memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,pid.available<2000, but at most 10% of the
    /// memory and 20% of the process ids].
    #[arg(long)]
    pub eviction_hard: Option<EvictionLimits>,
    /// Thresholds at which the agent evicts pods after a delay. Same format as --eviction-hard; the delays are in
    /// --eviction-soft-grace-period.
    #[arg(long, default_value = "")]
    pub eviction_soft: EvictionLimits,
    /// How long each soft threshold has to be crossed before the agent evicts a pod, such as memory.available=1m30s.
    #[arg(long, default_value = "")]
    pub eviction_soft_grace_period: GracePeriods,
    /// Longest grace period of an evicted pod, in seconds. A pod gets less if the resource would run out meanwhile.
    #[arg(long, default_value_t = 30)]
    pub eviction_max_pod_grace_period: u64,
    /// How long the conditions MemoryPressure, DiskPressure and PIDPressure stay after the last threshold was crossed,
    /// such as 5m.
    #[arg(long = "eviction-pressure-transition-period", default_value = "5m", value_parser = duration::parse_ms)]
    pub eviction_pressure_transition_period_ms: u64,
    /// Total time that pods get to terminate when the machine shuts down, such as 45s. SIGPWR notifies the agent of the
    /// shutdown. SIGTERM stops only the agent.
    #[arg(long = "shutdown-grace-period", value_name = "TIME", default_value = "45s", value_parser = duration::parse_ms)]
    pub shutdown_grace_period_ms: u64,
    /// The part of --shutdown-grace-period that is reserved for critical pods, which terminate last [default: a third].
    #[arg(long = "shutdown-grace-period-critical-pods", value_name = "TIME", value_parser = duration::parse_ms)]
    pub shutdown_grace_period_critical_pods_ms: Option<u64>,
    /// Disk usage, in percent, at which garbage collection of unused images starts. 100: never.
    #[arg(long, default_value_t = 85, value_parser = clap::value_parser!(u64).range(0..=100))]
    pub image_gc_high_threshold: u64,
    /// Disk usage, in percent, at which image garbage collection stops. Must be below the high threshold.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u64).range(0..=100))]
    pub image_gc_low_threshold: u64,
    /// Images that were used or pulled within this time are not removed, such as 2m.
    #[arg(long = "image-minimum-gc-age", default_value = "2m", value_parser = duration::parse_ms)]
    pub image_minimum_gc_age_ms: u64,
    /// Images that were unused for longer than this are removed even if the disk has free space, such as 720h. 0s:
    /// never.
    #[arg(long = "image-maximum-gc-age", default_value = "0s", value_parser = duration::parse_ms)]
    pub image_maximum_gc_age_ms: u64,
    /// Size at which a container's log file is rotated, such as 10Mi. At least 128Ki.
    #[arg(long = "container-log-max-size", value_name = "SIZE", default_value = "10Mi", value_parser = parse_log_size)]
    pub container_log_max_bytes: u64,
    /// Number of log files that are kept of each run of a container, including the current one.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..=100))]
    pub container_log_max_files: u32,
    /// How long the node retains the logs of a deleted pod, such as 72h. 0s disables retention.
    #[arg(long = "kept-logs-time", value_name = "TIME", default_value = "24h", value_parser = duration::parse_ms)]
    pub kept_logs_time_ms: u64,
    /// Total disk space for the retained logs of deleted pods. At least 128Ki.
    #[arg(long = "kept-logs-max-size", value_name = "SIZE", default_value = "256Mi", value_parser = parse_log_size)]
    pub kept_logs_max_bytes: u64,
    /// Maximum number of deleted pods whose logs the node retains.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub kept_logs_max_pods: u64,
    /// How much of the tail of each container's log the node retains. At least 128Ki.
    #[arg(long = "kept-logs-tail-size", value_name = "SIZE", default_value = "256Ki", value_parser = parse_log_size)]
    pub kept_logs_tail_bytes: u64,
    /// How often the agent measures the disk use of pods, and the machine's memory and disk, in milliseconds.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..=3_600_000))]
    pub housekeeping_interval_ms: u64,
    /// The podshim binary [default: in the same directory as the agent].
    #[arg(long)]
    pub podshim: Option<PathBuf>,
    /// The pause binary [default: in the same directory as the agent].
    #[arg(long)]
    pub pause: Option<PathBuf>,
    /// Instead of running pods, kill all pods on this machine, remove what the agent has created, and exit. The agent
    /// must be stopped. Pass the same other flags as to the agent.
    #[arg(long, value_enum, value_name = "EXTENT")]
    pub reset: Option<ResetExtent>,
    /// With --reset=all, also delete the data of all volumes.
    #[arg(long, requires = "reset")]
    pub delete_volumes: bool,
    /// Instead of running pods, validate the options and the machine, run a trial container, print a report as JSON,
    /// and exit. Leaves nothing behind, and does not disturb a running agent.
    #[arg(long, conflicts_with = "reset")]
    pub check: bool,

    /// For tests: divides the time after which the gateway's failed requests are forgotten.
    #[arg(long, env = "MINIPOD_PROBLEM_HASTE", hide = true, default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub problem_haste: u32,
}

/// How much `--reset` removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ResetExtent {
    /// Processes, cgroups, mounts and the pod network, as a reboot does.
    Pods,
    /// Also the files: images, logs and the node's credentials. Volumes need --delete-volumes.
    All,
}

/// How long pods get to terminate when the machine shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutdownPeriods {
    /// The grace period for non-critical pods.
    pub ordinary_ms: u64,
    /// The grace period for critical pods, after the others have terminated.
    pub critical_ms: u64,
}

impl Config {
    /// Parses the command line, and exits if it is invalid. The `bool` says whether the command line or the environment
    /// sets `--server`.
    #[must_use]
    pub fn read(words: Vec<std::ffi::OsString>) -> (Config, bool) {
        let matches = Config::command().get_matches_from(words);
        let has_servers = matches.value_source("server") != Some(ValueSource::DefaultValue);
        (Config::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()), has_servers)
    }

    /// The node's name on a machine with this host name.
    #[must_use]
    pub fn node_name(&self, hostname: &str) -> String {
        self.name.clone().unwrap_or_else(|| hostname.to_lowercase())
    }

    /// The labels with which the node registers.
    #[must_use]
    pub fn node_labels(&self) -> Vec<(String, String)> {
        let mut labels = self.labels.clone();
        if self.publish == POLICY_REQUESTED {
            labels.push((POLICY_LABEL.to_owned(), POLICY_REQUESTED.to_owned()));
        }
        labels
    }

    /// Which kubelet directories to use. Only one agent on a machine can have the default run directory, so by default
    /// no two agents use the host's directories.
    #[must_use]
    pub fn kubelet_view(&self) -> View {
        match self.kubelet_dirs {
            View::Auto if self.run_dir != std::path::Path::new(DEFAULT_RUN_DIR) => View::Own,
            view => view,
        }
    }

    /// The kubeconfig file with the node's credentials.
    #[must_use]
    pub fn kubeconfig_path(&self) -> PathBuf {
        self.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("node.conf"))
    }

    /// The path of a companion binary: from the flag, or else `name` in the directory of this executable.
    ///
    /// # Errors
    /// When the file does not exist.
    pub fn companion_binary(flag: Option<&PathBuf>, name: &str) -> Result<PathBuf, String> {
        let path = match flag {
            Some(path) => path.clone(),
            None => {
                std::env::current_exe().map_err(|error| format!("find this executable: {error}"))?.with_file_name(name)
            }
        };
        if path.is_file() { Ok(path) } else { Err(format!("{} is missing: is it installed?", path.display())) }
    }

    /// The configuration for registries.
    ///
    /// # Errors
    /// When the file with credentials cannot be read.
    pub fn registries(&self) -> Result<Registries, String> {
        let credentials_file = self.registry_credentials.clone();
        let credentials = credentials_file.as_deref().map(Registries::read_credentials).transpose();
        let credentials = credentials.map_err(|error| format!("--registry-credentials {error}"))?.unwrap_or_default();
        for (registry, helper) in credentials.helpers() {
            tracing::warn!(
                registry,
                helper,
                "the registry's credentials are kept by a credential helper, which the agent does not run"
            );
        }

        let mut mirrors: BTreeMap<String, Vec<Address>> = BTreeMap::new();
        for (registry, mirror) in &self.registry_mirrors {
            mirrors.entry(registry.clone()).or_default().extend(mirror.iter().cloned());
        }

        Ok(Registries {
            plain_http: self.registry_http.clone(),
            plain_http_on_loopback: self.registry_http_localhost,
            mirrors,
            credentials,
            credentials_file,
            certs_dir: self.registry_certs.clone(),
            ..Registries::default()
        })
    }

    /// The limits for the retained logs of deleted pods.
    #[must_use]
    pub fn log_retention_limits(&self) -> RetentionLimits {
        RetentionLimits {
            seconds: self.kept_logs_time_ms.div_ceil(1000).cast_signed(),
            bytes: self.kept_logs_max_bytes,
            pods: self.kept_logs_max_pods,
            run_bytes: self.kept_logs_tail_bytes,
        }
    }

    /// The settings for the limits on pods.
    #[must_use]
    pub fn limit_settings(&self) -> LimitSettings {
        LimitSettings {
            cgroup_root: self.cgroup_root.clone(),
            is_enforced: self.enforce_node_allocatable == "pods",
            pod_pids_limit: self.pod_pids_limit,
        }
    }

    /// The rules for evicting pods.
    ///
    /// # Errors
    /// When a soft threshold has no grace period.
    pub fn eviction_rules(&self) -> Result<eviction::Rules, String> {
        let hard = self.eviction_hard.clone().unwrap_or_else(EvictionLimits::default_hard);

        Ok(eviction::Rules {
            thresholds: thresholds(&hard, &self.eviction_soft, &self.eviction_soft_grace_period)?,
            transition_ms: self.eviction_pressure_transition_period_ms,
            max_pod_grace_ms: self.eviction_max_pod_grace_period.saturating_mul(1000),
        })
    }

    /// The rules for removing images.
    ///
    /// # Errors
    /// When the low threshold is not below the high one.
    pub fn image_rules(&self) -> Result<gc::GcPolicy, String> {
        let high = self.image_gc_high_threshold;
        let low = self.image_gc_low_threshold;
        if low >= high {
            return Err(format!("--image-gc-low-threshold: {low}, want less than the high threshold of {high}"));
        }

        Ok(gc::GcPolicy {
            high_percent: high,
            low_percent: low,
            min_age_ms: self.image_minimum_gc_age_ms,
            max_age_ms: self.image_maximum_gc_age_ms,
        })
    }

    /// How long pods get to terminate when the machine shuts down.
    ///
    /// # Errors
    /// When the time for the critical pods is longer than the whole grace period.
    pub fn shutdown_periods(&self) -> Result<ShutdownPeriods, String> {
        let all_ms = self.shutdown_grace_period_ms;
        let critical_ms = self.shutdown_grace_period_critical_pods_ms.unwrap_or(all_ms / 3);
        let ordinary_ms = all_ms.checked_sub(critical_ms).ok_or_else(|| {
            let [critical, all] = [critical_ms, all_ms].map(Duration::from_millis);
            let wanted = format!("at most the --shutdown-grace-period of {all:?}");
            format!("--shutdown-grace-period-critical-pods: {critical:?}, want {wanted}")
        })?;
        Ok(ShutdownPeriods { ordinary_ms, critical_ms })
    }

    /// The resources of `--allocatable` by name.
    #[must_use]
    pub fn configured_allocatable(&self) -> BTreeMap<String, Quantity> {
        self.allocatable.iter().cloned().collect()
    }
}

fn parse_quantity(text: &str) -> Result<(String, Quantity), String> {
    let (name, value) = text.split_once('=').ok_or("want RESOURCE=QUANTITY, such as memory=2Gi")?;
    let quantity: Quantity = value.parse().map_err(|error| format!("{error}"))?;
    if name.is_empty() || quantity.sign() < 0 {
        return Err("want a resource's name and a quantity that is not negative".to_owned());
    }
    Ok((name.to_owned(), quantity))
}

/// Parses the size at which a log is rotated. It must be at least 128 KiB, because the pod supervisor (shim) writes up
/// to 128 KiB of lines at once.
fn parse_log_size(text: &str) -> Result<u64, String> {
    let size: Quantity = text.parse().map_err(|error| format!("{error}"))?;
    u64::try_from(size.value_ceil())
        .ok()
        .filter(|bytes| *bytes >= 128 << 10)
        .ok_or_else(|| "want 128Ki or more".to_owned())
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("want KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn parse_plain(text: &str) -> Result<String, String> {
    let Address { host, tls, .. } = Address::parse_host(text)?;
    if tls == Some(true) { Err("want a registry without TLS, and https:// has it".to_owned()) } else { Ok(host) }
}

fn parse_mirror(text: &str) -> Result<(String, Vec<Address>), String> {
    let (registry, mirror) =
        text.split_once('=').ok_or("want REGISTRY=MIRROR, such as docker.io=mirror.example:5000")?;
    Ok((Address::parse_host(registry)?.host, Address::parse_mirror(mirror)?))
}

fn parse_taint(text: &str) -> Result<Taint, String> {
    let wrong = "want KEY[=VALUE]:NoSchedule, :PreferNoSchedule or :NoExecute";
    let (pair, effect) = text.rsplit_once(':').ok_or(wrong)?;
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    if key.is_empty() || !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect) {
        return Err(wrong.to_owned());
    }
    Ok(Taint { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned(), time_added: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Config, String> {
        let all = std::iter::once("minipod-nodeagent").chain(args.iter().copied());
        Config::try_parse_from(all).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_are_read_and_checked() {
        let config =
            parse(&["--allocatable", "cpu=2,memory=1.25Gi,pods=110", "--taint", "a=b:NoSchedule"]).expect("fine");
        assert_eq!(config.configured_allocatable()["memory"].value_ceil(), 5 << 28);
        assert_eq!((config.container_log_max_bytes, config.container_log_max_files), (10 << 20, 5));
        assert_eq!((config.taints[0].key.as_str(), config.taints[0].value.as_str()), ("a", "b"));
        assert_eq!((config.wireguard_port, config.path_mtu, config.behind_nat), (7657, None, false));
        assert!(parse(&["--behind-nat", "--path-mtu", "1280"]).expect("fine").behind_nat);

        for bad in [
            &["--allocatable", "cpu=-1"][..],
            &["--allocatable", "cpu"],
            &["--allocatable", "memory=1Gb"],
            &["--taint", "a=b"],
            &["--taint", ":NoSchedule"],
            &["--label", "a"],
            &["--publish", "none"],
            &["--wireguard-port", "0"],
            &["--path-mtu", "1279"],
            &["--path-mtu", "65536"],
            &["--max-restart-backoff-ms", "0"],
            &["--eviction-hard", "memory<1Gi"],
            &["--eviction-soft", "nodefs.available<200%"],
            &["--eviction-pressure-transition-period", "1m5"],
            &["--pod-user-ids", "0-65535"],
            &["--allowed-unsafe-sysctls", "vm.swappiness"],
            &["--pod-pids-limit", "0"],
            &["--enforce-node-allocatable", "all"],
            &["--container-log-max-size", "10MB"],
            &["--container-log-max-size", "10"],
            &["--container-log-max-files", "1"],
            &["--kept-logs-time", "a day"],
            &["--kept-logs-max-size", "256"],
            &["--kept-logs-max-pods", "0"],
            &["--server", "http://a:1,"],
            &["--server", "http://a:x"],
            &["--registry-http", "https://a:5000"],
            &["--registry-http", "a:5000/team"],
            &["--registry-mirror", "docker.io"],
            &["--registry-mirror", "docker.io="],
            &["--registry-mirror", "docker.io/library=a"],
            &["--registry-mirror", "docker.io=ftp://a"],
        ] {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn critical_pods_get_a_share_of_the_shutdown_grace_period() {
        let periods = |args: &[&str]| parse(args)?.shutdown_periods().map(|got| (got.ordinary_ms, got.critical_ms));
        assert_eq!(periods(&[]), Ok((30_000, 15_000)));
        assert_eq!(periods(&["--shutdown-grace-period=6s"]), Ok((4_000, 2_000)));
        assert_eq!(periods(&["--shutdown-grace-period-critical-pods=0s"]), Ok((45_000, 0)));
        let refused = periods(&["--shutdown-grace-period-critical-pods=1m"]).expect_err("too long");
        assert!(refused.ends_with("60s, want at most the --shutdown-grace-period of 45s"), "{refused}");
    }

    #[test]
    fn registries_may_be_written_as_urls() {
        let config = parse(&[
            "--registry-http=http://a:5000/",
            "--registry-http=b",
            "--registry-mirror=https://index.docker.io/v1/=http://a:5000",
            "--registry-mirror=docker.io=b/cache",
        ]);
        let registries = config.and_then(|config| config.registries()).expect("fine");
        assert_eq!(registries.plain_http, ["a:5000", "b"]);

        let mirrors = ["http://a:5000", "b/cache", "b/cache/v2"].map(|text| Address::parse(text).expect(text));
        assert_eq!(registries.mirrors["docker.io"], mirrors);
        assert!(registries.plain_http_on_loopback);
    }
}
