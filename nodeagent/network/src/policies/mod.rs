//! Enforces NetworkPolicies with nftables.
//!
//! | file | what it does |
//! |---|---|
//! | `known.rs` | tracks the policies and the node's pods, and decides which policy selects which pod |
//! | `matches.rs` | formats addresses and ports as nftables matches |
//! | `table.rs` | generates the table that filters connections, and the commands that update it |
//! | `bridge_filter.rs` | generates the bridge table, which stops pods from bypassing the first one |
//! | `ipv6.rs` | extracts the rules for outgoing IPv6 connections |

pub(crate) mod bridge_filter;
mod ipv6;
mod known;
mod matches;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use bridge_filter::BridgeFilter;
pub(crate) use ipv6::Ipv6Policies;
pub use known::{Isolation, KnownPolicies};
use table::Table;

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

/// The rules that this agent has loaded into the kernel. The kernel keeps them when the agent exits.
#[derive(Debug)]
pub struct PolicyRules {
    bridge: String,
    /// `None`: the kernel's tables are not known, and have to be replaced.
    applied: Option<PolicyPlan>,
    /// Whether the kernel has refused the bridge table.
    lacks_bridge_filter: bool,
}

impl PolicyRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str) -> Self {
        Self { bridge: bridge.to_owned(), applied: None, lacks_bridge_filter: false }
    }

    /// Makes the kernel's rules match the plan, in one transaction. It runs nft only if something has changed.
    ///
    /// # Errors
    /// An error from nft. The old rules stay, and the next call replaces them all.
    pub fn apply(&mut self, plan: PolicyPlan) -> io::Result<()> {
        let old = self.applied.take();
        let has_changed = old.as_ref().is_some_and(|old| {
            let commands = self.changes(old, &plan);
            // This fails if another process has deleted the tables.
            commands.is_empty() || firewall::nft(&commands).is_ok()
        });
        if !has_changed {
            self.replace(&plan)?;
        }

        // Otherwise the next pod with such an address could take over the peer's connections.
        let was_peer = |address: &&Ipv4Addr| old.as_ref().is_some_and(|old| old.table.has_peer(**address));
        Self::forget_connections(&plan.freed.iter().filter(was_peer).copied().collect());
        self.applied = Some(plan);
        Ok(())
    }

    /// Checks whether another process has deleted the rules. Then the next [`PolicyRules::apply`] recreates them.
    pub fn check(&mut self) {
        let Some(applied) = &self.applied else { return };
        let name = table_name(&self.bridge);
        let is_whole = match &applied.bridge_filter {
            Some(bridge_filter) if self.lacks_bridge_filter => {
                self.lacks_bridge_filter =
                    firewall::nft(&bridge_filter::changes(&name, None, Some(bridge_filter))).is_err();
                true
            }
            Some(_) => bridge_filter::exists(&name),
            None => true,
        };
        if !is_whole || !(applied.table.is_empty() || firewall::table_exists(&name).unwrap_or(false)) {
            self.applied = None;
        }
    }

    /// Deletes the conntrack entries of these addresses, so that their next packets are evaluated against the rules.
    pub fn forget_connections(addresses: &BTreeSet<Ipv4Addr>) {
        if !addresses.is_empty()
            && let Err(error) = conntrack::delete_entries_of(addresses)
        {
            tracing::warn!(%error, "a new pod may inherit connections of the former pod with its address");
        }
    }

    fn changes(&self, old: &PolicyPlan, new: &PolicyPlan) -> String {
        let name = table_name(&self.bridge);
        let mut commands = new.table.changes_since(&old.table, &name, &self.bridge);
        if !self.lacks_bridge_filter && old.bridge_filter != new.bridge_filter {
            commands += &bridge_filter::changes(&name, old.bridge_filter.as_ref(), new.bridge_filter.as_ref());
        }
        commands
    }

    fn replace(&mut self, plan: &PolicyPlan) -> io::Result<()> {
        let name = table_name(&self.bridge);
        let table = firewall::delete_table(&name) + &plan.table.changes_since(&Table::default(), &name, &self.bridge);
        let Err(error) = firewall::nft(&(bridge_filter::changes(&name, None, plan.bridge_filter.as_ref()) + &table))
        else {
            self.lacks_bridge_filter = false;
            return Ok(());
        };

        firewall::nft(&table)?;
        if !std::mem::replace(&mut self.lacks_bridge_filter, true) {
            tracing::warn!(
                %error,
                "nftables cannot filter bridges here: NetworkPolicies do not stop multicast, IPv6 or forged packets"
            );
        }

        Ok(())
    }
}

/// The name of both tables.
fn table_name(bridge: &str) -> String {
    firewall::table_name(bridge) + firewall::POLICIES
}
