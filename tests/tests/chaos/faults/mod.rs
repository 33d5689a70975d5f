//! The chaos faults, numbered as in `docs/development/chaos.md`. Each is a function that breaks a cluster under load,
//! and checks the expected consequences. Afterwards its test heals the cluster and checks all invariants.

mod alone;
pub mod certificates;
mod clock;
pub mod daemons;
pub mod disks;
mod gateway;
mod images;
mod input;
pub mod network;
mod paths;
mod processes;
mod store;
mod volumes;

use std::time::Duration;

use minipod_tests::world::WanCluster;
use minipod_tests::world::internet::Site;

use crate::case::{self, number_in};
use crate::claims::{self, ONE_SERVER, THREE_NODES, TWO_NODES};
use crate::disruptions::Disruption;
use crate::run::{Run, Setup};

const USUAL: Setup = Setup::USUAL;

macro_rules! faults {
    ($($(#[$attribute:meta])* $name:ident: $fault:path, $setup:expr;)*) => {$(
        #[test]
        $(#[$attribute])*
        fn $name() {
            case::passes(stringify!($name), &$setup, $fault);
        }
    )*};
}

faults! {
    f01_kill_api_server: daemons::kill_api_server, USUAL;
    f02_kill_scheduler: daemons::kill_scheduler, USUAL;
    f03_kill_agent: daemons::kill_agent, USUAL;
    f04_kill_agent_between_steps: daemons::kill_agent_between_steps, Setup { has_failpoints: true, ..USUAL };
    f05_kill_supervisor: processes::kill_supervisor, USUAL;
    f06_kill_pause: processes::kill_pause, USUAL;
    f07_kill_sidecar: processes::kill_sidecar, USUAL;
    f08_kill_during_init: processes::kill_during_init, USUAL;
    f09_stop_api_server: daemons::stop_api_server, USUAL;
    f10_stop_agent: daemons::stop_agent, USUAL;
    f11_stop_scheduler: daemons::stop_scheduler, USUAL;
    f12_kill_leader: store::kill_leader, USUAL;
    f13_cut_minority: store::cut_minority, USUAL;
    f14_lose_majority: store::lose_quorum, USUAL;
    f15_cut_node: network::cut_node, USUAL;
    f16_cut_one_way: network::cut_one_way, USUAL;
    f17_lose_packets: network::lose_packets, USUAL;
    f18_delay_packets: network::delay_packets, USUAL;
    f19_half_open_connections: network::half_open_connections, USUAL;
    #[ignore = "sets the clock, so it runs only in a virtual machine: cargo xtask chaos f20"]
    f20_clock_jumps: clock::jumps, Setup { nodes: 2, servers: 1, schedulers: 1, slowness: 20, ..USUAL };
    f21_store_disk_full: disks::store_is_full, Setup { server_flags: &["--store-quota=16Mi", "--keep-history=1s"], ..USUAL };
    f22_node_disk_full: disks::node_is_full, USUAL;
    f23_slow_syncs: disks::slow_syncs, USUAL;
    f24_failing_syncs: disks::failing_syncs, USUAL;
    f25_power_cut: disks::power_cut,
        Setup { has_failpoints: true, variable: Some(("MINIPOD_STORE_DISK", "volatile")), ..USUAL };
    f26_out_of_memory: processes::out_of_memory, USUAL;
    f27_reboot_node: processes::reboot_node, USUAL;
    f28_restart_everything: daemons::restart_everything, USUAL;
    f29_many_schedulers: daemons::many_schedulers, Setup { schedulers: 10, ..USUAL };
    f30_compaction: store::compaction, Setup { server_flags: &["--keep-history=1s"], ..USUAL };
    f31_bad_manifests: input::bad_manifests, USUAL;
    f32_many_connections: input::many_connections, USUAL;
    f33_delete_in_the_middle: images::delete_pods_mid_operation, USUAL;
    f34_bad_registry: images::bad_registry, USUAL;
    f35_expired_certificate: certificates::expired_certificate, USUAL;
    f37_kill_during_mounts: volumes::kill_between_steps, Setup { slowness: 4, ..USUAL };
    f38_faults_during_moves: claims::moves::disrupt_each_step, THREE_NODES;
    f39_faults_during_backups: claims::backups::disrupt_each_step, TWO_NODES;
    f40_faults_during_promotions: claims::promotions::disrupt_each_step, TWO_NODES;
    f41_full_disks_during_copies: claims::full_disks, ONE_SERVER;
    f42_faults_behind_the_gateway: gateway::disrupt_under_load, Setup { schedulers: 1, slowness: 4, ..USUAL };
    f45_read_only_disk: claims::failing_disks::read_only_disk, ONE_SERVER;
    f46_power_cuts_lose_the_page_cache: claims::failing_disks::power_cuts, ONE_SERVER;
    f47_boot_without_a_server: alone::boot_without_a_server, USUAL;
    #[ignore = "takes ten minutes: cargo xtask chaos outage"]
    outage: long_outage, USUAL;
}

// These faults need machines behind NAT, so they use a cluster on a simulated WAN.
#[test]
fn f43_relay_ends() {
    WanCluster::run(&[Site::Home, Site::Mobile, Site::Six], paths::disconnect_each_relay);
}

#[test]
fn f44_new_address_of_a_home() {
    WanCluster::run(&[Site::Cloud, Site::Home, Site::Mobile, Site::Cabin], paths::change_addresses);
}

/// All API servers are down for a long time. Only pods with failover enabled are terminated.
async fn long_outage(run: &mut Run) {
    run.allow_lost_leases();
    run.servers.clone().into_iter().for_each(|server| run.inject(&Disruption::Kill(server)));
    tokio::time::sleep(Duration::from_secs(60 * number_in("MINIPOD_CHAOS_MINUTES", 10))).await;
}
