//! Adds the nftables rule that sends packets to the node agent's NFQUEUE, where they wait for a paused or
//! scaled-to-zero workload to wake.
//!
//! Some kernels lack nft's own `queue` statement, and have only the iptables NFQUEUE target. nft cannot express that,
//! so the agent then sends the rule over netlink itself. The constants are those of linux/netfilter/nf_tables.h.

use std::io;

use super::queue::number_of;
use crate::firewall;
use crate::nfnetlink::{batch, encode, request, text};
use crate::nftables::{expression, insert_rule, number};

/// The chain of a table that gets the rule.
pub(crate) const CHAIN: &str = "waiting";

const NFTA_TARGET_NAME: u16 = 1;
const NFTA_TARGET_REV: u16 = 2;
const NFTA_TARGET_INFO: u16 = 3;

/// What happens to a packet while no agent reads the queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WithoutAgent {
    Drop,
    Pass,
}

/// Puts the rule at the top of [`CHAIN`].
pub(crate) fn insert(table: &str, bridge: &str, without_agent: WithoutAgent) -> io::Result<()> {
    let number = number_of(bridge);
    let bypass = if without_agent == WithoutAgent::Pass { " bypass" } else { "" };
    firewall::nft(&format!("insert rule ip {table} {CHAIN} queue num {number}{bypass}\n"))
        .or_else(|_| insert_target(table, number, without_agent))
        .map_err(|error| io::Error::new(error.kind(), format!("the kernel needs nft_queue or xt_NFQUEUE: {error}")))
}

fn insert_target(table: &str, queue: u16, without_agent: WithoutAgent) -> io::Result<()> {
    // `struct xt_NFQ_info_v3`: the first queue, the number of queues and the flags. Its padding follows.
    let info = [queue, 1, u16::from(without_agent == WithoutAgent::Pass), 0].map(u16::to_ne_bytes).concat();
    let target = [text(NFTA_TARGET_NAME, "NFQUEUE"), number(NFTA_TARGET_REV, 3), encode(NFTA_TARGET_INFO, &info)];
    request(&batch(vec![insert_rule(table, CHAIN, &[expression("target", &target)])]))
}
