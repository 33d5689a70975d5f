//! `minictl up`: starts a local cluster in the background. `demo` starts its cluster with the same functions.

use std::path::{Path, PathBuf};

use minictl_core::commands::machine::UpArgs;
use minictl_core::console::{print, print_note, print_stderr, print_warning};
use minictl_core::error::{CliError, KUBECTL_VARIABLE};
use minictl_core::{acceptance, images, network};
use minipod_client::{Client, KUBECONFIG_VARIABLE, SERVER_VARIABLE};
use minipod_identity::rbac::shell_quote;
use minipod_installation::{Installation, Link};
use minipod_proto::Resource;
use minipod_proto::encryption::EncryptionChoice;
use minipod_proto::node_pages::KUBELET_PORT;
use minipod_proto::v1::ImageLoadStart;

use crate::built_in;
use crate::local::{self, LocalCluster, NodeOptions, Options, SitePorts, Store};

/// The default resources of a node.
const RESOURCES: &str = "cpu=4,memory=2Gi";

/// Starts a cluster and leaves it running.
pub async fn run(options: &UpArgs) -> Result<(), CliError> {
    let has_default_nodes = options.nodes.is_empty() && !options.no_nodes;
    let nodes = if has_default_nodes { vec!["node-a".to_owned(), "node-b".to_owned()] } else { options.nodes.clone() };
    let mut agent_options = options.agent_options.clone();
    if options.kubelet_port && !agent_options.iter().any(|option| option.starts_with("--kubelet-listen=")) {
        agent_options.push(format!("--kubelet-listen=0.0.0.0:{KUBELET_PORT}"));
    }

    let cluster = Options {
        name: options.name.clone().or_else(|| options.keep_data.then(|| "default".to_owned())).unwrap_or_default(),
        keeps_data: options.keep_data,
        has_uplink: !options.isolated && !options.no_nodes,
        is_on_loopback: options.no_nodes,
        apiservers: options.apiservers.into(),
        schedulers: options.schedulers,
        store: options.store,
        ..Options::new(
            bin_dir(options.bin_dir.as_deref())?,
            nodes.iter().map(|text| node(text, &agent_options)).collect::<Result<_, _>>()?,
        )
    };

    print_stderr!(
        "starting: {}, {} API server(s), {} scheduler(s), {}",
        if options.store == Store::Etcd { "etcd" } else { "embedded datastore" },
        options.apiservers,
        options.schedulers,
        if options.no_nodes { "no nodes".to_owned() } else { format!("nodes {}", nodes.join(" ")) }
    );

    let cluster = until_interrupted(LocalCluster::start(cluster)).await??;
    if options.no_nodes {
        return keep_without_nodes(cluster);
    }

    cluster.warnings().iter().for_each(|warning| print_stderr!("warning: {warning}"));
    // The nodes' traffic never leaves this machine.
    if cluster.client().encryption_choice().await?.is_none() {
        network::record_choice(cluster.client(), EncryptionChoice::Off).await?;
    }

    let waiting = acceptance::waiting_nodes(cluster.client()).await?;
    for node in &waiting {
        print_warning!("node {}: {}", node.name(), node.condition("Ready").map_or("", |ready| &ready.message));
    }

    let archives = match &options.images {
        // Such a node takes no images, and has them from the last run.
        _ if !waiting.is_empty() => Vec::new(),
        Some(dir) => archives_in(dir)?,
        None => built_in::images(&cluster.options().bin_dir).unwrap_or_else(|lack| {
            print_note!("{lack}; to load an image: minictl image load FILE");
            Vec::new()
        }),
    };
    let images = until_interrupted(load_images(cluster.client(), &archives)).await??;

    // The "site ports" are loopback ports that forward Ingress traffic. This minictl serves them, because the one in
    // --bin-dir may be a different version.
    let ports = cluster.open_site_ports(&bin_dir(None)?).map_err(CliError::from);
    let ports = ports
        .inspect_err(|error| print_stderr!("warning: no port leads to the gateways: {}", error.message_with_causes()));
    let usage = usage(&cluster, &images, ports.ok())?;
    cluster.keep()?;
    print_stderr!("the cluster is up; its nodes are network namespaces of this machine");
    print(&usage)
}

/// Leaves the cluster running, and prints only lines that a shell can evaluate.
fn keep_without_nodes(cluster: LocalCluster) -> Result<(), CliError> {
    let admin = cluster.admin_kubeconfig().display().to_string();
    let handle = handle(&cluster);
    let variables = [
        (KUBECTL_VARIABLE, admin.as_str()),
        (KUBECONFIG_VARIABLE, &admin),
        (SERVER_VARIABLE, cluster.server()),
        ("MINIPOD_CLUSTER", &handle),
    ];
    let lines = variables.map(|(name, value)| format!("export {name}={}\n", shell_quote(value))).concat();
    cluster.keep()?;
    print_stderr!("the cluster is up, and runs no pods; end it with: minictl down {handle}");
    print(&lines)
}

/// The name or number by which `minictl down` finds the cluster.
fn handle(cluster: &LocalCluster) -> String {
    let name = &cluster.options().name;
    if name.is_empty() { cluster.names().number().to_string() } else { name.clone() }
}

/// Example commands for using and stopping the cluster. They work even if minictl is not in PATH. `images` are the
/// names of the images that the nodes have.
pub fn usage(cluster: &LocalCluster, images: &[String], ports: Option<SitePorts>) -> Result<String, CliError> {
    let Options { has_uplink, bin_dir: programs, .. } = cluster.options();
    let handle = handle(cluster);
    let mut lines = vec![format!("export MINIPOD_SERVER={}", cluster.server())];
    let own = std::env::current_exe().map_err(CliError::file("find", "this executable"))?;
    let own = if own.ends_with("minipod") { own.with_file_name("minictl") } else { own };
    if local::find("minictl").and_then(|found| found.canonicalize().ok()) != own.canonicalize().ok() {
        lines.push(format!("alias minictl={}", lasting_path(&own).display()));
    }

    lines.push("minictl get nodes".to_owned());
    lines.push("minictl dashboard   # shows the cluster in your browser".to_owned());
    if images.iter().any(|image| image.starts_with("minipod.local/busybox")) {
        let example = lasting_path(&built_in::examples(programs).join("helloworld.yaml"));
        lines.push(format!("minictl apply -f {}   # needs no registry", example.display()));
    }

    lines.push(if *has_uplink && cluster.warnings().is_empty() {
        "minictl run web --image=nginx   # from a registry".to_owned()
    } else {
        "docker save IMAGE | minictl image load -   # one of yours: these nodes reach no registry".to_owned()
    });
    if let Some(SitePorts { http, https }) = ports {
        let urls = format!("http://shop.localhost:{http} or https://shop.localhost:{https}");
        lines.push(format!("minictl expose deployment/NAME --host shop.localhost   # then open {urls}"));
    }

    let admin = cluster.admin_kubeconfig().display().to_string();
    lines.push(format!("minictl --kubeconfig {admin} auth whoami   # users other than root need a copy of this file"));
    lines.push(format!("minictl down {handle}   # ends this cluster and no other\n"));
    Ok(lines.join("\n"))
}

/// For a file of an installed release, the path that still works after an upgrade.
fn lasting_path(path: &Path) -> PathBuf {
    let installation = Installation::of_this_machine();
    let in_release = installation
        .release_of(path)
        .and_then(|version| path.strip_prefix(installation.release_dir(&version).canonicalize().ok()?).ok());

    in_release.map_or_else(|| path.to_owned(), |file| installation.link_path(Link::Current).join(file))
}

/// The directory with minipod's binaries: the value of `--bin-dir`, or else the directory of this executable.
pub fn bin_dir(flag: Option<&Path>) -> Result<PathBuf, CliError> {
    if let Some(dir) = flag {
        return Ok(dir.to_owned());
    }
    let own = std::env::current_exe().map_err(CliError::file("find", "this executable"))?;
    Ok(own.parent().map(Path::to_owned).unwrap_or_default())
}

fn node(text: &str, flags: &[String]) -> Result<NodeOptions, CliError> {
    let (name, allocatable) = text.split_once('=').unwrap_or((text, RESOURCES));
    if name.is_empty() || allocatable.is_empty() {
        return Err(CliError::usage(
            format!("node {text:?} has no name or no resources"),
            "want NAME or NAME=cpu=2,memory=2Gi",
        ));
    }

    Ok(NodeOptions {
        name: name.to_owned(),
        allocatable: allocatable.to_owned(),
        flags: flags.to_vec(),
        ..NodeOptions::default()
    })
}

/// The image archives (`*.tar`) in a directory. Fails if there are none.
pub fn archives_in(dir: &Path) -> Result<Vec<PathBuf>, CliError> {
    let entries = std::fs::read_dir(dir).map_err(CliError::file("read directory", dir))?;
    let mut archives: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    archives.retain(|path| path.extension().is_some_and(|extension| extension == "tar") && path.is_file());
    archives.sort();
    if archives.is_empty() {
        let message = format!("{} has no image archives", dir.display());
        return Err(CliError::usage(message, "build them: cargo xtask images"));
    }
    Ok(archives)
}

/// Loads archives into all nodes. Returns the names of the images.
pub async fn load_images(client: &Client, archives: &[PathBuf]) -> Result<Vec<String>, CliError> {
    let mut names = Vec::new();
    for archive in archives {
        let summary = images::load(client, archive, ImageLoadStart::default(), false).await?;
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
    fn node_arguments_are_parsed() {
        let shown = |text: &str| node(text, &[]).map(|node| format!("{} {}", node.name, node.allocatable)).ok();
        assert_eq!(shown("a").as_deref(), Some("a cpu=4,memory=2Gi"));
        assert_eq!(shown("a=cpu=1,memory=1Gi").as_deref(), Some("a cpu=1,memory=1Gi"));
        assert_eq!(shown("=cpu=1"), None);
        assert_eq!(shown("a="), None);
    }
}
