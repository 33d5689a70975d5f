//! Chooses and disrupts a component while volume operations are paused at their breakpoints. The *sender* is the node
//! with the data, and the *receiver* is the node that gets a copy.

use std::path::PathBuf;
use std::time::Duration;

use minipod_proto::v1::Node;
use minipod_tests::wait;

use super::disk::SmallDisk;
use super::steps::Breakpoints;
use crate::case::number_in;
use crate::disruptions::Disruption;
use crate::run::Run;

/// How long the operations are exposed to a fault before it is healed.
const FAULT_TIME: Duration = Duration::from_secs(3);
/// Another API server takes over 10 s after the leader's last sign of life.
const TAKEOVER_TIME: Duration = Duration::from_secs(10);

/// The part of the cluster that a disruption hits. The *leader* is the API server that performs the operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    Nobody,
    SenderAgent,
    ReceiverAgent,
    SenderPower,
    ReceiverPower,
    /// Unlike `SenderPower`, this loses the page cache. The node needs a failing disk.
    SenderPowerCut,
    ReceiverPowerCut,
    SenderLink,
    ReceiverLink,
    SenderDisk,
    ReceiverDisk,
    AllServers,
    Leader,
    /// The leader reaches the nodes, but no other API server.
    LeaderLink,
}

impl Victim {
    /// The disks are in neither list, because they need a cluster with a [`SmallDisk`] for each node.
    pub const OF_SENDER: [Victim; 3] = [Victim::SenderAgent, Victim::SenderPower, Victim::SenderLink];
    pub const OTHERS: [Victim; 6] = [
        Victim::ReceiverAgent,
        Victim::ReceiverPower,
        Victim::ReceiverLink,
        Victim::AllServers,
        Victim::Leader,
        Victim::LeaderLink,
    ];

    /// Whether an operation may end as Failed. After all other disruptions it must resume by itself.
    pub fn is_disk(self) -> bool {
        matches!(self, Victim::SenderDisk | Victim::ReceiverDisk)
    }
}

/// The number of rounds to run: all of them under `cargo xtask chaos`, and `in_ci` in CI.
pub fn rounds_wanted(in_ci: u64) -> usize {
    number_in("MINIPOD_CHAOS_ROUNDS", in_ci) as usize
}

/// The victims of a test's rounds, in an order determined by the seed.
pub fn choose(run: &mut Run, mut victims: Vec<Victim>, in_ci: u64) -> Vec<Victim> {
    run.rng.shuffle(&mut victims);
    victims.truncate(rounds_wanted(in_ci));
    victims
}

/// The nodes of a round.
pub struct Route {
    pub sender: String,
    pub receiver: String,
    /// The directory that gets the data.
    pub receiver_dir: PathBuf,
}

impl Route {
    /// The route from the node with this index to the next one.
    pub fn from_node(run: &Run, index: usize) -> Route {
        let [from, to] = [index, index + 1].map(|index| index % run.nodes.len());
        let [sender, receiver] = [from, to].map(|index| run.nodes[index].clone());
        Route { sender, receiver, receiver_dir: run.slot().node_data_dir(to) }
    }

    /// Disrupts the victim, lets the operations run into the fault, and heals the cluster. The receiver's disk stays
    /// full until `failure` has seen the first operation fail.
    pub async fn inject(&self, run: &mut Run, victim: Victim, mut stops: Breakpoints, failure: impl AsyncFnOnce(&Run)) {
        let disk = match victim {
            Victim::SenderDisk => Some(SmallDisk::at(&run.slot().node_data_dir(run.machine(&self.sender)))),
            Victim::ReceiverDisk => Some(SmallDisk::at(&self.receiver_dir)),
            _ => None,
        };
        run.journal.note(format_args!("the victim is {victim:?}, between {} and {}", self.sender, self.receiver));
        disk.iter().for_each(SmallDisk::fill);
        self.disruptions(run, victim, &stops).iter().for_each(|disruption| run.inject(disruption));

        // The other operations would free space for the first: a move discards its copy, and a backup releases reserved
        // space.
        let others = if victim == Victim::ReceiverDisk { stops.split_off_others() } else { Breakpoints::default() };
        stops.release(run);
        match victim {
            Victim::SenderLink => until_node_unreachable(run, &self.sender).await,
            Victim::ReceiverLink => until_node_unreachable(run, &self.receiver).await,
            Victim::Leader | Victim::LeaderLink => tokio::time::sleep(TAKEOVER_TIME).await,
            Victim::ReceiverDisk => failure(run).await,
            _ => {}
        }
        others.release(run);

        tokio::time::sleep(FAULT_TIME).await;
        disk.iter().for_each(SmallDisk::free);
        run.heal();
    }

    fn disruptions(&self, run: &mut Run, victim: Victim, stops: &Breakpoints) -> Vec<Disruption> {
        let disruption = match victim {
            Victim::Nobody | Victim::SenderDisk | Victim::ReceiverDisk => return Vec::new(),
            Victim::AllServers => return run.servers.iter().cloned().map(Disruption::Kill).collect(),
            Victim::SenderAgent => Disruption::Kill(self.sender.clone()),
            Victim::ReceiverAgent => Disruption::Kill(self.receiver.clone()),
            Victim::SenderPower => Disruption::PowerOff(self.sender.clone()),
            Victim::ReceiverPower => Disruption::PowerOff(self.receiver.clone()),
            Victim::SenderPowerCut => Disruption::PowerCut(self.sender.clone()),
            Victim::ReceiverPowerCut => Disruption::PowerCut(self.receiver.clone()),
            Victim::SenderLink => Disruption::Cut(self.sender.clone()),
            Victim::ReceiverLink => Disruption::Cut(self.receiver.clone()),
            Victim::Leader => Disruption::Kill(stops.leader(run)),
            Victim::LeaderLink => Disruption::CutFromStore(stops.leader(run)),
        };
        vec![disruption]
    }
}

pub async fn until_node_unreachable(run: &Run, name: &str) {
    wait::until(&format!("{name} to be silent"), || async {
        let node = run.client().get::<Node>("", name).await.map_err(|error| error.to_string())?;
        if node.is_ready() { Err("it is ready".to_owned()) } else { Ok(()) }
    })
    .await;
}
