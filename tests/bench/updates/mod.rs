//! The `updates` benchmark: what the users of the reference app notice when it is updated. minipod runs the app from
//! its Compose file and from its manifests, beside Docker Compose and Kubernetes. `docs/reference/benchmarks.md`
//! describes the method.
//!
//! This file starts each side. [`site`] updates the app there, and [`rows`] and [`lost_node`] measure.

mod lost_node;
mod rows;
mod site;

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use minipod_tests::cluster::{Cluster, image};
use minipod_tests::plane::ControlPlane;
use minipod_tests::port::free_port;
use minipod_tests::{docker, filebox, web};

use self::site::Site;
use crate::whole_cluster::{kubernetes, machine, with_logs_on_failure};

/// The node ports in `app/common/kustomization.yaml`.
const WEB_NODE_PORT: u16 = 30_080;
const BACKEND_NODE_PORT: u16 = 30_051;
const GATEWAY_PORT: u16 = 80;
/// The directories in `app/kubernetes/volumes.yaml`.
const KUBERNETES_VOLUMES: [&str; 2] = ["/var/lib/first", "/var/lib/second"];

#[derive(Debug, Args)]
pub struct Flags {
    /// What to measure [default: everything].
    rows: Vec<Row>,
    /// Where to measure it [default: everywhere].
    #[arg(long = "side", value_name = "SIDE")]
    sides: Vec<Side>,
    /// The program of Docker Compose [default: the one that the tests install].
    #[arg(long, value_name = "PROGRAM")]
    peer: Option<PathBuf>,
}

/// The rows run in this order, because the last two change the app and the cluster for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Row {
    /// Connections that are refused during an update of a service with a volume.
    Gap,
    /// Versions that pass their probes, fail their requests, and are promoted.
    BadVersions,
    /// The time from an undo until the app serves without failures.
    Undo,
    /// Containers that restart because their neighbour has changed.
    Neighbours,
    /// How long calls hang after the pod of a lost node is removed. Only the side `manifests` has two nodes.
    LostNode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Side {
    /// minipod, with the Compose file.
    Compose,
    /// Docker Compose.
    Docker,
    /// minipod, with the manifests.
    Manifests,
    /// Kubernetes, with the manifests.
    Kubernetes,
}

pub async fn run(flags: &Flags) -> Result<(), String> {
    let rows = chosen(&flags.rows);
    for side in chosen(&flags.sides) {
        if rows == [Row::LostNode] && side != Side::Manifests {
            continue;
        }

        let measured = match side {
            Side::Compose => measure_compose(&rows).await,
            Side::Docker => measure_docker(&rows, &flags.peer.clone().unwrap_or_else(docker::compose_program)),
            Side::Manifests => measure_manifests(&rows).await,
            Side::Kubernetes if machine::is_private() => measure_kubernetes(&rows).await,
            Side::Kubernetes => repeat_in_private_machine(&rows).await,
        };
        measured.map_err(|error| format!("{}: {error}", name_of(&side)))?;
    }
    Ok(())
}

/// The named values in the order of their declaration, or all if none is named.
fn chosen<T: ValueEnum + PartialEq>(named: &[T]) -> Vec<T> {
    T::value_variants().iter().filter(|value| named.is_empty() || named.contains(value)).cloned().collect()
}

fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

async fn measure_compose(rows: &[Row]) -> Result<(), String> {
    let cluster = Cluster::start(&[("a", "8Gi")]).await;
    let node = web::node_ip(&cluster, 0);
    let mut site = Site::compose("compose", "minictl compose", "", (node, 8080).into(), (node, 50_051).into());
    site.web.set_port(GATEWAY_PORT);

    site.use_cluster(&cluster)?;
    rows::measure(&mut site, rows)?;
    cluster.local.stop().map_err(|error| error.to_string())
}

fn measure_docker(rows: &[Row], program: &Path) -> Result<(), String> {
    for name in filebox::IMAGES {
        docker::load(&image(name));
    }

    let tool = format!("{} -p minipod-bench-{}", program.display(), std::process::id());
    let [web, backend] = [free_port(), free_port()].map(|port| (Ipv4Addr::LOCALHOST, port).into());
    let mut site = Site::compose("docker", &tool, "127.0.0.1:", web, backend);
    site.on_drop("compose down --volumes --timeout 1");
    rows::measure(&mut site, rows)
}

async fn measure_manifests(rows: &[Row]) -> Result<(), String> {
    let cluster = Cluster::start(&[("a", "8Gi"), ("b", "8Gi")]).await;
    let node = web::node_ip(&cluster, 0);
    let mut site = Site::manifests("manifests", "minictl", node, GATEWAY_PORT);

    site.use_cluster(&cluster)?;
    site.set("DEFINITIONS", &web::definitions());
    site.run(r#"echo "$DEFINITIONS" | minictl apply -f -; minictl cordon b"#)?;
    rows::measure(&mut site, rows)?;
    if rows.contains(&Row::LostNode) {
        lost_node::measure(&site, &cluster).await?;
    }
    cluster.local.stop().map_err(|error| error.to_string())
}

async fn repeat_in_private_machine(rows: &[Row]) -> Result<(), String> {
    let mut arguments = vec!["updates".to_owned(), "--side=kubernetes".to_owned()];
    arguments.extend(rows.iter().map(name_of));
    print!("{}", machine::run(&arguments).await?);
    Ok(())
}

async fn measure_kubernetes(rows: &[Row]) -> Result<(), String> {
    let mut plane = kubernetes::start_control_plane().await?;
    let kubeconfig = plane.admin_kubeconfig();
    let kubectl = ControlPlane::kubernetes_binary("kubectl")?;
    let tool = format!("{} --kubeconfig={} --cache-dir=/run/kubectl", kubectl.display(), kubeconfig.display());

    with_logs_on_failure(&kubeconfig, async {
        kubernetes::start_node(&mut plane).await?;
        for name in filebox::IMAGES {
            kubernetes::import(&image(name))?;
        }
        for dir in KUBERNETES_VOLUMES {
            let created =
                fs::create_dir(dir).and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o777)));
            created.map_err(|error| format!("create {dir}: {error}"))?;
        }

        rows::measure(&mut Site::manifests("kubernetes", &tool, kubernetes::NODE_IP, WEB_NODE_PORT), rows)
    })
    .await
}
