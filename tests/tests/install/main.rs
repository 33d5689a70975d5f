//! Runs the commands of docs/guides/install.md and of the other pages in `page.rs`, on clean Debian machines with a
//! real systemd. So it also tests `cargo xtask dist`, the scripts in deploy/package and the units in deploy/systemd.

mod accounts;
mod alone;
mod anywhere;
mod changes;
mod cluster;
mod debian_13;
mod laptop;
mod load;
mod machine;
mod page;
mod previous_release;
mod recovery;
mod releases;
mod round_trip;
mod script;
mod servers;
mod troubles;
mod unpacked;
mod upgrades;

use std::path::Path;

use machine::{Machine, Network};
use page::Page;

/// This documented command runs only in `cargo xtask install-test`, because it rebuilds everything.
const CARGO_INSTALL: &str = "cargo install --locked --git URL minipod";
/// The version of this build.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The version under which the tests pack this build again, to upgrade to it. It is above every real one.
const NEXT_VERSION: &str = "99.0.0";

#[test]
fn the_commands_of_the_installation_work() {
    let page = Page::default();
    let downloads = machine::temporary();
    releases::pack_two(downloads.path());
    page.take("xtask dist");
    check_sbom(&downloads.path().join("release"));

    let network = Network::new(downloads.path());
    std::thread::scope(|scope| {
        for scenario in [cluster::run, servers::run, alone::install_debian_package] {
            let page = &page;
            let network = &network;
            scope.spawn(move || scenario(page, network));
        }
    });

    // That restore needs PVCs and a backup. `volume_data::whole_cluster` runs it after the loss of a node.
    assert_eq!(page.left(), [CARGO_INSTALL, "minictl backup restore latest --cluster"]);
}

#[test]
#[ignore = "needs the programs that `cargo xtask install-test` builds"]
fn binaries_from_cargo_install_run_pods() {
    let installed = std::env::var("MINIPOD_CARGO_ROOT").expect("run `cargo xtask install-test`");
    let downloads = machine::temporary();
    std::fs::create_dir(downloads.path().join("release")).expect("a directory");
    std::os::unix::fs::symlink(installed, downloads.path().join("cargo")).expect("a link");
    alone::with_cargo(&Network::new(downloads.path()));
}

fn check_sbom(dir: &Path) {
    let mut files = std::fs::read_dir(dir).expect("a release").flatten().map(|file| file.path());
    let sbom = std::fs::read(files.find(|file| file.extension() == Some("json".as_ref())).expect("an SBOM"));
    let sbom: serde_json::Value = serde_json::from_slice(&sbom.expect("read")).expect("JSON");
    let named = |name: &str| sbom["components"].as_array().expect("a list").iter().find(|part| part["name"] == name);
    assert_eq!(named("tokio").map(|part| &part["licenses"][0]["expression"]), Some(&"MIT".into()));
    assert!(named("busybox-static").is_some() && named("kube").is_none(), "{sbom:#}");
}

/// `command` is `reboot` or `poweroff`. After either, the machine stays off until the test boots it.
fn switch_off(machine: &mut Machine, command: &str) {
    // The shutdown may kill the command before it returns.
    let _ = machine.try_run(command);
    machine.until_off();
}
