//! Enforces NetworkPolicies with nftables.
//!
//! | file | what it does |
//! |---|---|
//! | `known.rs` | tracks the policies and the node's pods, and decides which policy selects which pod |
//! | `matches.rs` | formats addresses and ports as nftables matches |
//! | `table.rs` | generates the table that filters connections, and the commands that update it |
//! | `bridge_filter.rs` | generates the bridge table, which stops pods from bypassing the first one |
//! | `transaction.rs` | describes a change to both tables |
//! | `kernel.rs` | changes set elements and checks the tables over netlink, without nft |
//! | `ipv6.rs` | extracts the rules for outgoing IPv6 connections |

pub(crate) mod bridge_filter;
mod ipv6;
mod kernel;
mod known;
mod matches;
mod table;
#[cfg(test)]
mod tests;
mod transaction;

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use bridge_filter::BridgeFilter;
pub(crate) use ipv6::Ipv6Policies;
use kernel::{Connection, Fingerprint, Generation};
pub use known::{Isolation, KnownPolicies};
use table::Table;
use transaction::{Family, Transaction};

use crate::table_handle::TableHandle;
use crate::{conntrack, firewall};

/// The rules that the kernel should have.
#[derive(Debug)]
pub struct PolicyPlan {
    table: Table,
    /// `None` in a cluster without policies.
    bridge_filter: Option<BridgeFilter>,
    /// The addresses of policy peers (pods) that have terminated since the last plan.
    freed: BTreeSet<Ipv4Addr>,
    ipv6: Ipv6Policies,
}

impl PolicyPlan {
    pub(crate) fn ipv6(&self) -> &Ipv6Policies {
        &self.ipv6
    }
}

/// Addresses whose conntrack entries can only be found with a dump of the whole table. That is slow, so the caller
/// should unlock the [`PolicyRules`] first.
#[derive(Debug, Default)]
#[must_use = "the connections stay until `delete` is called"]
pub struct StaleConnections {
    addresses: BTreeSet<Ipv4Addr>,
}

impl StaleConnections {
    /// Deletes the entries, in this thread's network namespace.
    pub fn delete(self) {
        if !self.addresses.is_empty()
            && let Err(error) = conntrack::delete_entries_of(&self.addresses)
        {
            tracing::warn!(%error, "a new pod may inherit connections of the former pod with its address");
        }
    }
}

/// The handles of the two tables. A table that is missing or has been emptied has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Handles {
    table: Option<TableHandle>,
    bridge_filter: Option<TableHandle>,
}

/// The fingerprints of the two tables. A table that cannot be read has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Fingerprints {
    table: Option<Fingerprint>,
    bridge_filter: Option<Fingerprint>,
}

/// The rules that this agent has loaded into the kernel. The kernel keeps them when the agent exits.
#[derive(Debug)]
pub struct PolicyRules {
    bridge: String,
    /// `None`: the kernel's tables are not known, and have to be replaced.
    applied: Option<PolicyPlan>,
    /// As they were after the last run of nft.
    handles: Handles,
    /// From the same time. They take longer to read, so a change of elements does not check them.
    fingerprints: Fingerprints,
    /// The ruleset in which the tables last had the right contents.
    verified: Option<Generation>,
    /// Whether the kernel has refused the bridge table.
    lacks_bridge_filter: bool,
    connection: Connection,
}

impl PolicyRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str) -> Self {
        Self {
            bridge: bridge.to_owned(),
            applied: None,
            handles: Handles::default(),
            fingerprints: Fingerprints::default(),
            verified: None,
            lacks_bridge_filter: false,
            connection: Connection::default(),
        }
    }

    /// Makes the kernel's rules match the plan, in one transaction. It does not run nft if only pods and peers have
    /// changed. Returns the connections of terminated peers that the caller still has to delete.
    ///
    /// # Errors
    /// An error from nft. The old rules stay, and the next call replaces them all.
    pub fn apply(&mut self, plan: PolicyPlan) -> io::Result<StaleConnections> {
        let old = self.applied.take();
        let is_updated = old.as_ref().is_some_and(|old| {
            let changes = self.changes(old, &plan);
            changes.is_empty() || (self.can_update(old, &changes) && self.commit(&changes).is_ok())
        });
        if !is_updated {
            self.replace(&plan)?;
        }

        // Otherwise the next pod with such an address could take over the peer's connections.
        let was_peer = |address: &&Ipv4Addr| old.as_ref().is_some_and(|old| old.table.has_peer(**address));
        let stale = self.forget_connections(plan.freed.iter().filter(was_peer).copied().collect());
        self.applied = Some(plan);
        Ok(stale)
    }

    /// Checks whether another process has changed the tables. Then the next [`PolicyRules::apply`] recreates them.
    pub fn check(&mut self) {
        let Some(applied) = self.applied.take() else { return };
        if self.lacks_bridge_filter && applied.bridge_filter.is_some() {
            let mut load = Transaction::default();
            bridge_filter::add_changes(&table_name(&self.bridge), None, applied.bridge_filter.as_ref(), &mut load);

            // Only the bridge table may get a new handle and fingerprint here.
            let table = (self.handles.table, self.fingerprints.table);
            self.lacks_bridge_filter = self.commit(&load).is_err();
            (self.handles.table, self.fingerprints.table) = table;
        }

        if self.verify(&applied).unwrap_or(false) {
            self.applied = Some(applied);
        }
    }

    /// Deletes the conntrack entries of these addresses, so that their next packets are evaluated against the rules.
    /// If the kernel has no fast way, it leaves them to the caller.
    pub fn forget_connections(&mut self, addresses: BTreeSet<Ipv4Addr>) -> StaleConnections {
        let is_done = addresses.is_empty()
            || self.connection.with_socket(|socket| Ok(conntrack::try_flush(socket, &addresses))).unwrap_or(false);
        if is_done { StaleConnections::default() } else { StaleConnections { addresses } }
    }

    /// Whether the tables are intact and unedited, and have the plan's set elements and number of rules. It reads them
    /// only if the ruleset has changed since the last time.
    fn verify(&mut self, applied: &PolicyPlan) -> io::Result<bool> {
        // Read first, so that the next call notices a transaction that overlaps with this one.
        let generation = self.connection.generation()?;
        if self.verified == Some(generation) {
            return Ok(true);
        }

        let name = table_name(&self.bridge);
        let bridge_filter = applied.bridge_filter.as_ref().map(BridgeFilter::contents).unwrap_or_default();
        let is_right = self.is_intact(applied)
            && self.read_fingerprints() == self.fingerprints
            && self.connection.has_contents(Family::Ip, &name, &applied.table.contents())?
            && (self.lacks_bridge_filter || self.connection.has_contents(Family::Bridge, &name, &bridge_filter)?);
        self.verified = is_right.then_some(generation);
        Ok(is_right)
    }

    /// Whether `changes` can build on the kernel's tables. After a run of nft, an earlier edit by other software would
    /// be part of the new fingerprints.
    fn can_update(&mut self, applied: &PolicyPlan, changes: &Transaction) -> bool {
        self.is_intact(applied) && (!needs_nft(changes) || self.read_fingerprints() == self.fingerprints)
    }

    /// Whether the kernel still has the tables that were loaded for this plan. A successful change of elements does not
    /// prove that: the sets survive `nft flush table`, and a firewall may restore a saved copy with outdated ones.
    fn is_intact(&mut self, applied: &PolicyPlan) -> bool {
        let Ok(found) = self.read_handles() else { return false };
        found == self.handles
            && (found.table.is_some() || applied.table.is_empty())
            && (found.bridge_filter.is_some() || applied.bridge_filter.is_none() || self.lacks_bridge_filter)
    }

    fn read_handles(&mut self) -> io::Result<Handles> {
        let name = table_name(&self.bridge);
        Ok(Handles {
            table: self.connection.find_table(Family::Ip, &name, &table::BASE_CHAINS)?,
            bridge_filter: self.connection.find_table(Family::Bridge, &name, &bridge_filter::BASE_CHAINS)?,
        })
    }

    fn read_fingerprints(&mut self) -> Fingerprints {
        if self.handles == Handles::default() {
            return Fingerprints::default();
        }

        let name = table_name(&self.bridge);
        Fingerprints {
            table: self.connection.fingerprint(Family::Ip, &name, &table::BASE_CHAINS).ok(),
            bridge_filter: self.connection.fingerprint(Family::Bridge, &name, &bridge_filter::BASE_CHAINS).ok(),
        }
    }

    fn changes(&self, old: &PolicyPlan, new: &PolicyPlan) -> Transaction {
        let name = table_name(&self.bridge);
        let mut changes = Transaction::default();
        new.table.add_changes(&old.table, &name, &self.bridge, &mut changes);
        if !self.lacks_bridge_filter && (old.bridge_filter.is_some() || new.bridge_filter.is_some()) {
            bridge_filter::add_changes(&name, old.bridge_filter.as_ref(), new.bridge_filter.as_ref(), &mut changes);
        }
        changes
    }

    fn commit(&mut self, transaction: &Transaction) -> io::Result<()> {
        let name = table_name(&self.bridge);
        if !needs_nft(transaction) {
            return self.connection.change_elements(&name, &transaction.elements);
        }

        firewall::nft(&transaction.to_text(&name))?;
        // After an error, the tables do not count as intact.
        self.handles = self.read_handles().unwrap_or_default();
        self.fingerprints = self.read_fingerprints();
        Ok(())
    }

    fn replace(&mut self, plan: &PolicyPlan) -> io::Result<()> {
        let name = table_name(&self.bridge);
        let mut both = self.replacement_of_table(plan);
        bridge_filter::add_changes(&name, None, plan.bridge_filter.as_ref(), &mut both);
        let Err(error) = self.commit(&both) else {
            self.lacks_bridge_filter = false;
            return Ok(());
        };

        self.commit(&self.replacement_of_table(plan))?;
        if !std::mem::replace(&mut self.lacks_bridge_filter, true) {
            tracing::warn!(
                %error,
                "nftables cannot filter bridges here: NetworkPolicies do not stop multicast, IPv6 or forged packets"
            );
        }

        Ok(())
    }

    /// Loads the table that filters connections, whatever the kernel has.
    fn replacement_of_table(&self, plan: &PolicyPlan) -> Transaction {
        let name = table_name(&self.bridge);
        let mut load = Transaction::default();
        if plan.table.is_empty() {
            load.commands = firewall::delete_table(&name);
        }
        plan.table.add_changes(&Table::default(), &name, &self.bridge, &mut load);
        load
    }
}

/// Whether a transaction changes more than a few set elements.
fn needs_nft(transaction: &Transaction) -> bool {
    let element_count: usize = transaction.elements.iter().map(|change| change.members.len()).sum();
    !transaction.commands.is_empty() || element_count > kernel::MAX_ELEMENTS
}

/// The name of both tables.
fn table_name(bridge: &str) -> String {
    firewall::table_name(bridge) + firewall::POLICIES
}
