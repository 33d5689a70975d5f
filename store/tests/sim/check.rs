//! The invariants that must hold in every simulated Raft cluster.

use super::machine::HashChain;
use minipod_store::machine::Member;
use minipod_store::replica::Core;
use raft::StateRole;
use raft::eraftpb::ConfState;
use std::collections::BTreeMap;

/// The state on which all replicas must agree after the same entry.
#[derive(Debug, Clone, PartialEq)]
struct ReplicaState {
    hash: u64,
    conf: ConfState,
    members: Vec<Member>,
}

/// Remembers the states of all replicas and the responses to all clients.
#[derive(Debug, Default)]
pub struct Checker {
    /// The state after each log index, from the first replica that was checked there.
    states: BTreeMap<u64, ReplicaState>,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The log index of each operation, as acknowledged to its client.
    pub acknowledged: BTreeMap<u64, u64>,
    /// The index at which any replica has applied an operation.
    applied: BTreeMap<u64, u64>,
    /// The highest index in any acknowledgement.
    pub highest_acknowledged: u64,
}

impl Checker {
    /// Checks a replica's invariants after a simulation step.
    pub fn check_replica(&mut self, core: &Core<HashChain, u64>) -> Result<(), String> {
        let id = core.id();
        let machine = core.machine();
        if let Some(violations) = machine.violations.first() {
            return Err(format!("member {id}: {violations}"));
        }

        if machine.applied != core.applied() && core.applied() > 1 {
            return Err(format!(
                "member {id}: the machine is at {}, the replica at {}",
                machine.applied,
                core.applied()
            ));
        }

        if core.raft().state == StateRole::Leader {
            let leader = *self.leaders.entry(core.raft().term).or_insert(id);
            if leader != id {
                return Err(format!("term {} has two leaders, {leader} and {id}", core.raft().term));
            }
        }

        if core.is_only_voter_and_current() && core.applied() < self.highest_acknowledged {
            return Err(format!(
                "member {id} would read at {} without asking, and {} was acknowledged",
                core.applied(),
                self.highest_acknowledged
            ));
        }

        if core.applied() == 0 {
            return Ok(());
        }

        let mut conf = core.conf_state().clone();
        conf.voters.sort_unstable();
        conf.learners.sort_unstable();
        let replica_state = ReplicaState { hash: machine.hash, conf, members: core.members().list() };
        match self.states.get(&core.applied()) {
            Some(seen) if *seen != replica_state => Err(format!(
                "member {id} differs after entry {}: {replica_state:?}, and elsewhere {seen:?}",
                core.applied()
            )),
            Some(_) => Ok(()),
            None => {
                self.states.insert(core.applied(), replica_state);
                for (operation, index) in &machine.operations {
                    let elsewhere = *self.applied.entry(*operation).or_insert(*index);
                    if elsewhere != *index {
                        return Err(format!(
                            "operation {operation} was applied at {elsewhere} and on member {id} at {index}"
                        ));
                    }
                }
                Ok(())
            }
        }
    }

    /// Records that a client got an acknowledgement: its operation took effect at `index`.
    pub fn acknowledge(&mut self, operation: u64, index: u64) -> Result<(), String> {
        self.highest_acknowledged = self.highest_acknowledged.max(index);
        match self.acknowledged.insert(operation, index) {
            Some(before) => Err(format!("operation {operation} was acknowledged twice, at {before} and {index}")),
            None => Ok(()),
        }
    }

    /// Checks a replica that has applied everything.
    pub fn check_final_state(&self, core: &Core<HashChain, u64>) -> Result<(), String> {
        for (operation, index) in &self.acknowledged {
            let found = core.machine().operations.get(operation);
            if found != Some(index) {
                return Err(format!(
                    "operation {operation} was acknowledged at {index}, and member {} has it at {found:?}",
                    core.id()
                ));
            }
        }

        Ok(())
    }
}
