//! Starts the Kubernetes side of the `whole-cluster` benchmark in its isolated set of Linux namespaces: Kubernetes'
//! control plane with etcd, and one node with kubelet, kube-proxy and containerd. The daemons keep their default paths,
//! because `/run` and `/var/lib` are private there.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use minipod_tests::cluster::{image, text};
use minipod_tests::plane::ControlPlane;
use minipod_tests::wait;
use serde_json::json;

/// The daemons that must still be running after a measurement.
pub const DAEMONS: &[&str] =
    &["etcd", "kube-apiserver", "kube-scheduler", "kube-controller-manager", "kubelet", "kube-proxy", "containerd"];

/// The configuration directory. It also appears in `containerd.toml`.
const CONFIG: &str = "/run/peer";
/// The node's address, from a documentation range (RFC 5737). The kubelet refuses a loopback address.
pub const NODE_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const POD_RANGE: &str = "10.244.0.0/24";

/// Starts etcd, the API server, the scheduler and the controller manager.
pub async fn start_control_plane() -> Result<ControlPlane, String> {
    let (mut plane, _) = ControlPlane::start_kubernetes_with_all_plugins(Path::new("/var/lib"), &[]).await?;
    let kubeconfig = plane.admin_kubeconfig();
    let root_ca = format!("--root-ca-file={}", kubeconfig.with_file_name("certs/cluster/ca.pem").display());
    plane.start_client("kube-scheduler", &[])?;
    // By default, the controller manager would create this directory on the host.
    plane.start_client("kube-controller-manager", &[&root_ca, "--flex-volume-plugin-dir=/var/lib/flex-volumes"])?;
    Ok(plane)
}

/// Starts the node's daemons, loads the images, and waits until kube-proxy has written its rules.
pub async fn start_node(plane: &mut ControlPlane) -> Result<(), String> {
    let runtime = std::env::var_os("MINIPOD_PEER_RUNTIME");
    let runtime = runtime.ok_or("MINIPOD_PEER_RUNTIME is not set: use `cargo xtask bench whole-cluster`")?;
    configure(Path::new(&runtime)).map_err(|error| format!("write the configuration to {CONFIG}: {error}"))?;
    output_of(Command::new("ip").args(["address", "add", &NODE_IP.to_string(), "dev", "lo"]))?;

    // containerd searches PATH for its shim.
    let path = format!("PATH={CONFIG}/runtime/usr/bin:{}", std::env::var("PATH").unwrap_or_default());
    let containerd = [path, "containerd".to_owned(), format!("--config={CONFIG}/containerd.toml")];
    plane.spawn("containerd", Path::new("env"), &containerd)?;
    for name in ["pause", "busybox"] {
        wait::until("containerd", || async { import(&image(name)) }).await;
    }

    let kubeconfig = format!("--kubeconfig={}", plane.admin_kubeconfig().display());
    let kubelet = [kubeconfig.clone(), format!("--config={CONFIG}/kubelet.yaml"), format!("--node-ip={NODE_IP}")];
    plane.spawn("kubelet", &ControlPlane::kubernetes_binary("kubelet")?, &kubelet)?;
    // By default, kube-proxy would change the host's conntrack limit.
    let proxy = [kubeconfig, "--conntrack-max-per-core=0".to_owned(), "--oom-score-adj=0".to_owned()];
    plane.spawn("kube-proxy", &ControlPlane::kubernetes_binary("kube-proxy")?, &proxy)?;
    let has_rules =
        || output_of(&mut Command::new("iptables-save")).is_ok_and(|rules| rules.contains("default/kubernetes"));
    wait::until_true("the rules of kube-proxy", has_rules).await;
    Ok(())
}

/// Writes the files in [`CONFIG`]. `runtime` contains the unpacked packages of containerd and the CNI plugins.
fn configure(runtime: &Path) -> io::Result<()> {
    let dir = Path::new(CONFIG);
    let addresses = json!({"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": "0.0.0.0/0"}]});
    let bridge = json!({"type": "bridge", "bridge": "pods", "isGateway": true, "ipam": addresses});
    fs::create_dir(dir)?;
    std::os::unix::fs::symlink(runtime, dir.join("runtime"))?;
    fs::write(
        dir.join("pods.conflist"),
        json!({"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}).to_string(),
    )?;
    fs::write(dir.join("containerd.toml"), include_str!("containerd.toml"))?;
    fs::write(dir.join("kubelet.yaml"), include_str!("kubelet.yaml"))
}

/// Loads an image into containerd.
pub fn import(archive: &Path) -> Result<String, String> {
    let mut ctr = Command::new(format!("{CONFIG}/runtime/usr/bin/ctr"));
    output_of(ctr.args(["--namespace=k8s.io", "images", "import"]).arg(archive))
}

fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("start {command:?}: {error}"))?;
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{command:?}: {}", text(&output.stderr)))
    }
}
