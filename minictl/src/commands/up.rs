//! `up`: starts a cluster on this machine that keeps running. `demo` starts its cluster with the same functions.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use minipod_client::Client;
use minipod_proto::v1::ImageLoadStart;

use super::image;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::local::{LocalCluster, NodeOptions, Options, Store};

/// The resources of a node if the user names none.
const RESOURCES: &str = "cpu=4,memory=2Gi";

#[derive(Debug, Args)]
pub struct UpArgs {
    /// Name the cluster, for `minictl down NAME` [default: it has only a number].
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    pub name: Option<String>,
    /// The directory with minipod's programs [default: that of minictl].
    #[arg(long, value_name = "DIR")]
    pub bin_dir: Option<PathBuf>,
    /// A node as NAME or NAME=RESOURCES, such as node-a=cpu=2,memory=2Gi; may be given several times [default: node-a,
    /// node-b].
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Number of API servers. With three or more, any one may fail.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub apiservers: u8,
    /// Number of schedulers.
    #[arg(long, default_value_t = 1)]
    pub schedulers: usize,
    /// The store for the cluster's objects.
    #[arg(long, value_enum, default_value = "embedded")]
    pub store: StoreArg,
    /// A directory of image archives (*.tar) to load.
    #[arg(long, value_name = "DIR")]
    pub images: Option<PathBuf>,
}

/// A name begins with a letter, because `minictl down` also accepts numbers.
fn cluster_name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let begins = text.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase());
    if begins && text.len() <= 63 && text.bytes().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err("want at most 63 lower case letters, digits and dashes, a letter first".to_owned())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StoreArg {
    /// Debian's etcd.
    Etcd,
    /// The API servers' own.
    Embedded,
}

/// Starts a cluster and leaves it running.
pub async fn run(options: &UpArgs) -> Result<(), CliError> {
    let nodes =
        if options.nodes.is_empty() { vec!["node-a".to_owned(), "node-b".to_owned()] } else { options.nodes.clone() };
    let store = match options.store {
        StoreArg::Etcd => Store::Etcd,
        StoreArg::Embedded => Store::Embedded,
    };
    let cluster = Options {
        name: options.name.clone().unwrap_or_default(),
        apiservers: options.apiservers.into(),
        schedulers: options.schedulers,
        store,
        ..Options::new(
            bin_dir(options.bin_dir.as_deref())?,
            nodes.iter().map(|text| node(text)).collect::<Result<_, _>>()?,
        )
    };
    print_stderr!(
        "starting: {}, {} API server(s), {} scheduler(s), nodes {}",
        if store == Store::Etcd { "etcd" } else { "embedded store" },
        options.apiservers,
        options.schedulers,
        nodes.join(" ")
    );
    let cluster = until_interrupted(LocalCluster::start(cluster)).await??;
    if let Some(dir) = &options.images {
        until_interrupted(load_images(cluster.client(), dir)).await??;
    }
    let usage = usage(&cluster, options.images.is_some())?;
    cluster.keep()?;
    print_stderr!("the cluster is up; its nodes are network namespaces of this machine");
    print(&usage)
}

/// The commands with which the user can use the running cluster and end it. They work even if minictl is not in PATH.
/// `has_images`: whether the nodes have the images of the examples already.
pub fn usage(cluster: &LocalCluster, has_images: bool) -> Result<String, CliError> {
    let (server, name) = (cluster.server(), &cluster.options().name);
    let handle = if name.is_empty() { cluster.names()?.number().to_string() } else { name.clone() };
    let own = std::env::current_exe().map_or_else(|_| "minictl".to_owned(), |path| path.display().to_string());
    let admin = cluster.admin_kubeconfig()?.display().to_string();
    let images = if has_images {
        ""
    } else {
        "cargo xtask images\nminictl image load target/images/busybox.oci.tar\nminictl image load target/images/toolbox.oci.tar\n"
    };
    Ok(format!(
        "export MINIPOD_SERVER={server}\nalias minictl={own}\nminictl get nodes\n{images}minictl apply -f deploy/examples/helloworld.yaml\n\
         docker save IMAGE | minictl image load -   # one of yours: these nodes reach no registry\n\
         minictl --kubeconfig {admin} auth whoami   # the secure port; users other than root need a copy of this file\n\
         minictl down {handle}   # ends this cluster and no other\n"
    ))
}

/// The directory with minipod's programs: that of `--bin-dir`, else the directory of this program.
pub fn bin_dir(flag: Option<&Path>) -> Result<PathBuf, CliError> {
    if let Some(dir) = flag {
        return Ok(dir.to_owned());
    }
    let own = std::env::current_exe().map_err(CliError::file("find", "this executable"))?;
    Ok(own.parent().map(Path::to_owned).unwrap_or_default())
}

fn node(text: &str) -> Result<NodeOptions, CliError> {
    let (name, allocatable) = text.split_once('=').unwrap_or((text, RESOURCES));
    if name.is_empty() || allocatable.is_empty() {
        return Err(CliError::usage(
            format!("node {text:?} has no name or no resources"),
            "want NAME or NAME=cpu=2,memory=2Gi",
        ));
    }
    Ok(NodeOptions { name: name.to_owned(), allocatable: allocatable.to_owned(), ..NodeOptions::default() })
}

/// Loads all archives of a directory into all nodes. Returns the names of the images.
pub async fn load_images(client: &Client, dir: &Path) -> Result<Vec<String>, CliError> {
    let entries = std::fs::read_dir(dir).map_err(CliError::file("read directory", dir))?;
    let mut archives: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    archives.retain(|path| path.extension().is_some_and(|extension| extension == "tar") && path.is_file());
    archives.sort();
    if archives.is_empty() {
        let message = format!("{} has no image archives", dir.display());
        return Err(CliError::usage(message, "build them: cargo xtask images"));
    }
    let mut names = Vec::new();
    for archive in archives {
        let summary = image::load(client, &archive, ImageLoadStart::default(), false).await?;
        if summary.nodes.is_empty() {
            return Err(CliError::usage(
                format!("{} was loaded into no node", archive.display()),
                "see: minictl get nodes",
            ));
        }
        for node in summary.nodes {
            if !node.error.is_empty() {
                let message = format!("{}: node {}: {}", archive.display(), node.node, node.error);
                return Err(CliError::usage(message, "is it an OCI layout as a tar file?"));
            }
            names.extend(node.images.into_iter().flat_map(|image| image.names));
        }
    }
    names.sort();
    names.dedup();
    Ok(names)
}

/// Runs `work`. Ctrl-C drops it, which removes everything that it has started.
pub async fn until_interrupted<T>(work: impl Future<Output = T>) -> Result<T, CliError> {
    tokio::select! {
        // After Ctrl-C nothing polls `work` again. Dropping it cleans up.
        done = work => Ok(done),
        _ = tokio::signal::ctrl_c() => Err(CliError::usage("interrupted", "what was started has been taken down")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_by_word() {
        let shown = |text: &str| node(text).map(|node| format!("{} {}", node.name, node.allocatable)).ok();
        assert_eq!(shown("a").as_deref(), Some("a cpu=4,memory=2Gi"));
        assert_eq!(shown("a=cpu=1,memory=1Gi").as_deref(), Some("a cpu=1,memory=1Gi"));
        assert_eq!(shown("=cpu=1"), None);
        assert_eq!(shown("a="), None);
    }
}
