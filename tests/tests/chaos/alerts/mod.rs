//! Tests that every persistent fault raises an alert. A *round* adds an alert target (a webhook receiver), breaks the
//! cluster, and heals it. The target must see each alert fire once and resolve once, and nothing else. These clusters
//! have no background load.
//!
//! | file | what it does |
//! |---|---|
//! | `faults.txt` | lists the alerts of each fault; `table.rs` parses it |
//! | `round.rs` | adds the target, and checks its notifications |
//! | `servers.rs` | breaks API servers, the datastore and the schedulers |
//! | `machines.rs` | breaks nodes and their network |
//! | `work.rs` | breaks apps and their data, or uses them normally; `app.rs` has their manifests |

mod app;
mod machines;
mod round;
mod servers;
mod table;
mod work;

use std::time::Duration;

use self::app::{App, FAILS};
use self::round::Round;
use crate::case;
use crate::disruptions::Disruption;
use crate::run::{Run, Setup};

/// A pod gets 50 s to start and a scheduler 15 s to consider it, so a busy machine causes no false alerts.
const ONE_SERVER: Setup = Setup {
    nodes: 2,
    servers: 1,
    schedulers: 1,
    server_flags: &["--problem-haste=12"],
    has_load: false,
    ..Setup::USUAL
};

/// If an alert resolves by mistake, the notification arrives within this time.
const UNTIL_END: Duration = Duration::from_secs(15);

#[test]
fn a_crash_loop_and_a_lost_node_raise_alerts() {
    let setup = Setup { server_flags: &["--problem-haste=20", "--node-grace=6s"], ..ONE_SERVER };
    case::passes("a_crash_loop_and_a_lost_node_raise_alerts", &setup, async |run: &mut Run| {
        let round = Round::begin(run, "crash-and-loss").await;
        run.apply(&[App { of_pod: "nodeName: node-a,", script: FAILS, ..App::new("web") }.manifest()]).await;
        run.inject(&Disruption::Cut("node-b".to_owned()));
        round.until_firing(run, Duration::ZERO).await;
        run.heal();
        run.minictl(&["delete", "deployment/web"]).await;
        round.until_ended(run).await;
    });
}

/// Only `cargo xtask test --all` runs these.
mod long {
    use super::{ONE_SERVER, machines, servers, work};
    use crate::case::passes;
    use crate::run::Setup;

    /// With this grace period, a server polls the datastore members every 4 s, so an election finishes before it can
    /// raise an alert.
    const THREE_SERVERS: Setup =
        Setup { nodes: 1, servers: 3, server_flags: &["--problem-haste=10", "--node-grace=6s"], ..ONE_SERVER };

    #[test]
    fn a_lost_sender_raises_an_alert() {
        passes("a_lost_sender_raises_an_alert", &THREE_SERVERS, servers::lose_sender);
    }

    #[test]
    fn a_server_that_exits_raises_an_alert() {
        passes("a_server_that_exits_raises_an_alert", &THREE_SERVERS, servers::fail_servers);
    }

    #[test]
    fn a_server_without_quorum_raises_an_alert() {
        passes("a_server_without_quorum_raises_an_alert", &THREE_SERVERS, servers::lose_quorum);
    }

    #[test]
    fn dead_schedulers_and_a_full_store_raise_alerts() {
        let server_flags = &["--problem-haste=10", "--node-grace=6s", "--store-quota=16Mi", "--keep-history=1s"];
        let setup = Setup { schedulers: 2, server_flags, ..THREE_SERVERS };
        passes("dead_schedulers_and_a_full_store_raise_alerts", &setup, servers::kill_schedulers_and_fill_store);
    }

    #[test]
    fn broken_nodes_raise_alerts() {
        passes("broken_nodes_raise_alerts", &Setup { nodes: 7, ..ONE_SERVER }, machines::break_each_node);
    }

    #[test]
    fn a_broken_encrypted_path_raises_an_alert() {
        passes("a_broken_encrypted_path_raises_an_alert", &Setup { nodes: 3, ..ONE_SERVER }, machines::break_paths);
    }

    #[test]
    fn a_read_only_disk_raises_an_alert() {
        passes("a_read_only_disk_raises_an_alert", &ONE_SERVER, machines::break_disk);
    }

    #[test]
    fn broken_apps_raise_alerts() {
        passes("broken_apps_raise_alerts", &ONE_SERVER, work::break_apps);
    }

    #[test]
    fn unprotected_data_raises_an_alert() {
        passes("unprotected_data_raises_an_alert", &ONE_SERVER, work::break_protection);
    }

    #[test]
    fn a_healthy_cluster_raises_no_alert() {
        passes("a_healthy_cluster_raises_no_alert", &Setup { nodes: 3, ..ONE_SERVER }, work::update_drain_and_sleep);
    }
}
