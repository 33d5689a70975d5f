//! Installs minipod directly from the build output, without packaging a release.

use std::os::unix::fs::symlink;
use std::path::Path;

use minipod_tests::cluster::{bin_dir, image};
use tempfile::TempDir;

use super::machine::{self, Machine, Network};

/// The nodes have no other registry. They share their disk with the host, so a full disk must not evict their pods.
pub const AGENT_OPTIONS: &str = "MINIPOD_FLAGS=\"--registry-mirror=docker.io=http://10.0.0.254:5000 \
    --eviction-hard=memory.available<50Mi --image-gc-high-threshold=100\"\n";

/// The files that the network of an [`installed`] machine must offer.
pub fn downloads() -> TempDir {
    let downloads = machine::temporary();
    let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd");
    let images = image("busybox").with_file_name("");
    let tools = images.join("../kubectl/usr/bin");
    for (name, dir) in [("release", bin_dir()), ("units", units), ("images", images), ("tools", tools)] {
        symlink(dir, downloads.path().join(name)).expect("a link");
    }
    downloads
}

/// A machine with this build's binaries and the systemd units. Packaging a release would take longer than the whole
/// test.
pub fn installed<'a>(network: &'a Network, name: &str, number: u8) -> Machine<'a> {
    let machine = Machine::new(network, name, number);
    machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
    machine.run(
        "apt-get install --yes --no-install-recommends nftables iproute2
         ln -s /root/release/{minictl,minipod-{apiserver,scheduler,nodeagent}} /usr/local/bin
         cp units/*.service /etc/systemd/system; systemctl daemon-reload",
    );
    machine
}
