//! The arguments of the commands for local clusters: `minictl up`, `down` and `demo`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// The agent flags that isolate nodes on one machine from each other, and let `minictl down` find what a node created.
const OWN_AGENT_OPTIONS: [&str; 9] =
    ["server", "kubeconfig", "name", "run-dir", "data-dir", "cgroup-root", "bridge", "node-ip", "pod-user-ids"];

/// The arguments of `minictl up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Cluster name, for `minictl down NAME` [default: only a number].
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    pub name: Option<String>,
    /// Directory with the minipod binaries [default: minictl's directory].
    #[arg(long, value_name = "DIR")]
    pub bin_dir: Option<PathBuf>,
    /// Node to start, as NAME or NAME=RESOURCES, such as node-a=cpu=2,memory=2Gi. Can be repeated [default: node-a,
    /// node-b].
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Start only the API server and its controllers on 127.0.0.1, to test operators and manifests. Needs no root and
    /// runs no pods. Pass the output to your shell's eval.
    #[arg(long, conflicts_with_all = ["nodes", "images", "keep_data", "kubelet_port", "agent_options"])]
    pub no_nodes: bool,
    /// Number of API servers. Three or more give high availability: any one may fail.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub apiservers: u8,
    /// Number of schedulers.
    #[arg(long, default_value_t = 1)]
    pub schedulers: usize,
    /// Datastore backend.
    #[arg(long, value_enum, default_value = "embedded")]
    pub store: Store,
    /// Directory of image archives (*.tar) to load [default: the installed example images, or target/images].
    #[arg(long, value_name = "DIR")]
    pub images: Option<PathBuf>,
    /// Keep resources, images and volumes across `down` and reboots. `up` with the same --name reuses them. Without
    /// --name, the cluster is named default.
    #[arg(long)]
    pub keep_data: bool,
    /// Let the nodes, pods and control plane reach only this machine, and leave IP forwarding unchanged. Other
    /// addresses and names fail at once.
    #[arg(long, conflicts_with = "no_nodes")]
    pub isolated: bool,
    /// Serve kubelet metrics on port 10250 of each node, for monitoring systems that scrape nodes directly.
    #[arg(long)]
    pub kubelet_port: bool,
    /// Flag to pass to every node agent, such as --agent-option=--label=disk=ssd. Overrides the value that `up` would
    /// set. Can be repeated.
    #[arg(long = "agent-option", value_name = "--NAME=VALUE", allow_hyphen_values = true, value_parser = agent_option)]
    pub agent_options: Vec<String>,
}

/// Checks the syntax of a node agent flag. The agent itself validates the name and value when it starts.
fn agent_option(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("--").and_then(|rest| rest.split_once('=')).map(|(name, _)| name);
    match name {
        None | Some("") => Err("want --NAME=VALUE, such as --label=disk=ssd".to_owned()),
        Some(name) if OWN_AGENT_OPTIONS.contains(&name) => {
            Err(format!("`minictl up` chooses --{name} for each node: leave it out"))
        }
        Some(_) => Ok(text.to_owned()),
    }
}

/// Parses a cluster name. It must begin with a letter, because `minictl down` also accepts cluster numbers.
fn cluster_name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let begins = text.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase());
    if begins && text.len() <= 63 && text.bytes().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err("want at most 63 lower case letters, digits and dashes, a letter first".to_owned())
}

/// The store for the cluster's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Store {
    /// An external etcd, as packaged by Debian.
    Etcd,
    /// The datastore embedded in the API servers.
    #[default]
    Embedded,
}

/// The arguments of `minictl down`.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// Clusters to stop, by name or number [default: all, including leftovers of crashed ones; prompts on a terminal if
    /// there are several].
    #[arg(value_name = "NAME")]
    pub clusters: Vec<String>,
    /// Stop all clusters without prompting.
    #[arg(long, conflicts_with = "clusters")]
    pub all: bool,
    /// Also delete the data of the named clusters, if they were started with `up --keep-data`.
    #[arg(long, requires = "clusters")]
    pub delete_data: bool,
}

/// The arguments of `minictl demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Leave the cluster running afterwards.
    #[arg(long)]
    pub keep: bool,
    /// Don't pause between steps.
    #[arg(long)]
    pub fast: bool,
    /// Directory with the minipod binaries [default: minictl's directory].
    #[arg(long, value_name = "DIR")]
    pub bin_dir: Option<PathBuf>,
    /// Directory with the image archives [default: the installed ones, or target/images].
    #[arg(long, value_name = "DIR")]
    pub images: Option<PathBuf>,
    /// Directory with the example manifests [default: the installed ones, or deploy/examples].
    #[arg(long, value_name = "DIR")]
    pub examples: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_agents_have_a_name_and_a_value() {
        assert_eq!(agent_option("--eviction-hard=").as_deref(), Ok("--eviction-hard="));
        for (text, advice) in [
            ("label=a=b", "want --NAME=VALUE"),
            ("--label", "want --NAME=VALUE"),
            ("--=a", "want --NAME=VALUE"),
            ("--data-dir=/", "chooses --data-dir"),
        ] {
            assert!(agent_option(text).is_err_and(|error| error.contains(advice)), "{text}");
        }
    }
}
