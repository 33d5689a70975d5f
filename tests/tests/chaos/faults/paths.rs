//! Chaos faults in the encrypted paths between machines behind NAT. A `Site` is a machine's location on the simulated
//! internet, and a relay is a node that forwards packets between nodes without a direct path.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use minipod_tests::netns::Netns;
use minipod_tests::wait;
use minipod_tests::world::internet::Site;
use minipod_tests::world::{RELAYS, WanCluster, pod_of};

/// Traffic must recover within this time after a fault.
const LIMIT: Duration = Duration::from_secs(30);

/// The address and network namespace of each node's pod. Using them needs no API server.
struct Pods(BTreeMap<Site, (String, Netns)>);

impl Pods {
    fn of(world: &WanCluster) -> Pods {
        Pods(world.members.iter().map(|&site| (site, world.pod(&pod_of(site)))).collect())
    }

    /// Checks that each of the `senders` gets a reply from each of the `receivers` in time after the fault.
    fn assert_back(&self, senders: &[Site], receivers: &[Site], fault: Instant) {
        let pairs = senders.iter().flat_map(|&from| receivers.iter().map(move |&to| (from, to)));
        let mut missing: Vec<(Site, Site)> = pairs.filter(|(from, to)| from != to).collect();
        wait::at_most(LIMIT, "answers between all pods", || {
            missing = self.unanswered(&missing);
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
        });
        let took = fault.elapsed();
        eprintln!("traffic is back after {took:.1?}");
        assert!(took <= LIMIT, "traffic is back only after {took:.1?}");
    }

    /// Sends one echo request for each pair, all at the same time.
    fn unanswered(&self, pairs: &[(Site, Site)]) -> Vec<(Site, Site)> {
        std::thread::scope(|scope| {
            let pings =
                Vec::from_iter(pairs.iter().map(|&pair| scope.spawn(move || self.ping(pair).map_err(|_| pair))));
            pings.into_iter().filter_map(|ping| ping.join().expect("no ping panics").err()).collect()
        })
    }

    fn ping(&self, (from, to): (Site, Site)) -> Result<String, String> {
        self.0[&from].1.try_run(&format!("busybox ping -c 1 -W 1 {}", self.0[&to].0))
    }
}

fn members_except(world: &WanCluster, site: Site) -> Vec<Site> {
    world.members.iter().copied().filter(|&member| member != site).collect()
}

/// Cuts off the relay between the two machines behind NAT, and then the relay that has replaced it. One of these relays
/// also runs the API server.
pub fn disconnect_each_relay(world: &mut WanCluster) {
    let pods = Pods::of(world);
    let home = world.node(Site::Home).expect("the node");
    let paths = &home.network().expect("its network").paths;
    let path = paths.iter().find(|path| path.node == Site::Mobile.name()).expect("a relayed path");
    let mut relays = RELAYS;
    relays.sort_by_key(|relay| relay.name() != path.relay);

    for relay in relays {
        let others = members_except(world, relay);
        world.internet().cut(relay, true);
        pods.assert_back(&others, &others, Instant::now());
        world.internet().cut(relay, false);
        pods.assert_back(&[relay], &others, Instant::now());
        world.until_paths_work();
    }
}

/// The pods behind the router only reply, because an outgoing packet would immediately reveal the new address to the
/// others.
pub fn change_addresses(world: &mut WanCluster) {
    let pods = Pods::of(world);
    for home in [Site::Home, Site::Mobile] {
        world.internet().change_address(home);
        pods.assert_back(&members_except(world, home), &[home], Instant::now());
        world.until_paths_work();
    }
}
