//! Tells whether an nftables table is still the one that the agent has loaded, and whether it is in effect.
//!
//! A firewall service deletes all tables when it reloads. If its configuration was saved with `nft list ruleset`, it
//! then creates outdated copies of the agent's tables. So it is not enough that a table exists.
//!
//! The agent queries the kernel directly. For `nft list tables`, nft 1.0.6 reads every element of every map, which
//! takes seconds with 5,000 Services. The constants are those of linux/netfilter/nf_tables.h.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::Socket;

use crate::nfnetlink::{self, AF_INET, attribute, message_for_family, receive, text};
use crate::nftables::{NFT_MSG_GETRULE, NFT_MSG_GETTABLE, NFTA_RULE_CHAIN, NFTA_RULE_TABLE, NFTA_TABLE_NAME};

const NFTA_TABLE_FLAGS: u16 = 2;
const NFTA_TABLE_HANDLE: u16 = 4;
const NFT_TABLE_F_DORMANT: u32 = 1;

/// The number that the kernel gives a table. A table that is created again gets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TableHandle(u64);

/// Finds a table that is in effect. `None` if it is missing or dormant, or if one of `chains` has no rules, as after
/// `nft flush table`.
pub(crate) fn find(socket: &Socket, family: u8, table: &str, chains: &[&str]) -> io::Result<Option<TableHandle>> {
    for chain in chains {
        let filter = [text(NFTA_RULE_TABLE, table), text(NFTA_RULE_CHAIN, chain)].concat();
        if count_rules(socket, family, &filter)? == 0 {
            return Ok(None);
        }
    }

    let mut handle = None;
    socket.send(&message_for_family(family, NFT_MSG_GETTABLE, NLM_F_ACK, &text(NFTA_TABLE_NAME, table)), 0)?;
    match receive(socket, |reply| handle = parse_active_handle(reply)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        received => received.map(|()| handle),
    }
}

/// As [`find`], for an IPv4 table and with a socket of its own.
pub(crate) fn find_ipv4(table: &str, chain: &str) -> io::Result<Option<TableHandle>> {
    find(&nfnetlink::open()?, AF_INET, table, &[chain])
}

/// `filter` has the attributes that name a table, and optionally a chain.
pub(crate) fn count_rules(socket: &Socket, family: u8, filter: &[u8]) -> io::Result<usize> {
    socket.send(&message_for_family(family, NFT_MSG_GETRULE, NLM_F_DUMP, filter), 0)?;

    let mut count = 0;
    receive(socket, |_| count += 1)?;
    Ok(count)
}

fn parse_active_handle(table: &[u8]) -> Option<TableHandle> {
    let (flags, _) = attribute(table, NFTA_TABLE_FLAGS)?;
    if u32::from_be_bytes(flags.try_into().ok()?) & NFT_TABLE_F_DORMANT != 0 {
        return None;
    }

    let (handle, _) = attribute(table, NFTA_TABLE_HANDLE)?;
    Some(TableHandle(u64::from_be_bytes(handle.try_into().ok()?)))
}
