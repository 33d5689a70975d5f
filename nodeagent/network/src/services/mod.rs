//! Makes the packet rules for Services, in an nftables table of their own.
//!
//! | file | what it does |
//! |---|---|
//! | `frontends.rs` | decides which addresses lead to which endpoints on this node |
//! | `table.rs` | writes the commands for nft that make or change the table of Services |

mod frontends;
mod table;

use std::io;

use frontends::Frontends;
use minipod_proto::v1::ServiceRoute;
use table::Table;

use crate::{Cidr, NetError, Network, Protocol, conntrack, firewall, network::delete_connections};

/// The rules that this agent has given to the kernel. The kernel keeps them when the agent ends.
#[derive(Debug)]
pub struct ServiceRules {
    bridge: String,
    node: String,
    /// `None`: the kernel's table is not known, and has to be replaced.
    services: Option<Table>,
}

/// The names and ranges that the rules contain.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    bridge: String,
    pods: Cidr,
    cluster: Cidr,
}

impl ServiceRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str, node: &str) -> Self {
        Self { bridge: bridge.to_owned(), node: node.to_owned(), services: None }
    }

    /// Makes the kernel's rules match these objects, in one transaction. It runs nft only if something has changed.
    ///
    /// # Errors
    /// An error of nft. The old rules stay, and the next call replaces them all.
    pub fn apply<'a>(
        &mut self,
        network: &Network,
        services: impl Iterator<Item = &'a ServiceRoute>,
    ) -> Result<(), NetError> {
        let (pods, cluster) = network.ranges();
        let place = Place { bridge: self.bridge.clone(), pods, cluster: cluster.unwrap_or(pods) };
        let old = self.services.take();
        let (table, commands) =
            Table::after(old.as_ref(), place.clone(), Frontends::of(services, &self.node, frontends::own_ports));
        if !commands.is_empty() {
            firewall::nft(&commands).map_err(NetError::Rules)?;
        }
        if table.is_new
            && let Err(error) = firewall::nft(&table::failover(&place))
        {
            tracing::warn!(%error, "new connections to Services may fail in the seconds after a node has died");
        }
        old.iter().for_each(|old| cut_connections(&old.frontends, &table.frontends));
        self.services = Some(table);
        Ok(())
    }

    /// Checks whether another program has deleted the rules. Then the next [`ServiceRules::apply`] makes them again.
    ///
    /// # Errors
    /// An error of nft.
    pub fn check(&mut self) -> io::Result<()> {
        let is_gone =
            |end: &str| firewall::table_exists(&(firewall::table_name(&self.bridge) + end)).map(|exists| !exists);
        if let Some(table) = self.services.as_mut().filter(|table| !table.frontends.is_empty())
            && is_gone(firewall::SERVICES)?
        {
            table.frontends = Frontends::default();
        }
        Ok(())
    }
}

/// Makes the kernel decide again for the UDP and SCTP senders of a port that has lost an endpoint, or has got its first.
/// They would go on sending to the old place, because their connections have no end.
fn cut_connections(old: &Frontends, new: &Frontends) {
    let has_moved = |frontend: &&frontends::Frontend| match (old.targets.get(frontend), new.targets.get(frontend)) {
        (Some(old), Some(new)) => old.backends.iter().any(|backend| new.backends.binary_search(backend).is_err()),
        _ => true,
    };
    let all = old.targets.keys().chain(new.targets.keys()).filter(|frontend| frontend.protocol != Protocol::Tcp);
    let number = |protocol| if protocol == Protocol::Udp { conntrack::UDP } else { conntrack::SCTP };
    let moved: Vec<_> = all.filter(has_moved).map(|it| (it.address, number(it.protocol), it.port)).collect();
    if !moved.is_empty() {
        delete_connections(|it| [Some(it.to), None].into_iter().any(|to| moved.contains(&(to, it.protocol, it.port))));
    }
}
