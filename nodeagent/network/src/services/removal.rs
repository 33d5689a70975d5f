//! Empties an nftables table except for some of its sets. Deleting the whole table would lose their elements.

use std::fmt::Write as _;
use std::io;

use netlink_packet_core::NLM_F_DUMP;

use crate::nfnetlink::{self, NFNL_SUBSYS_NFTABLES};

/// From linux/netfilter/nf_tables.h.
const NFT_MSG_GETCHAIN: u16 = NFNL_SUBSYS_NFTABLES << 8 | 4;
const NFT_MSG_GETSET: u16 = NFNL_SUBSYS_NFTABLES << 8 | 10;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_SET_NAME: u16 = 2;
/// Both `NFTA_CHAIN_TABLE` and `NFTA_SET_TABLE`.
const NFTA_TABLE: u16 = 1;
/// The name prefix of an anonymous set, which is defined inside a rule and deleted with it.
const ANONYMOUS: &str = "__";

/// The nft commands that remove all rules, chains and maps of a table, and the sets that are not kept.
///
/// # Errors
/// An error from netlink.
pub(super) fn clear_table_commands(table: &str, is_kept: impl Fn(&str) -> bool) -> io::Result<String> {
    let mut commands = format!("table ip {table}\nflush table ip {table}\n");
    // The maps come first, because their elements refer to chains.
    for set in names(table, NFT_MSG_GETSET, NFTA_SET_NAME)? {
        if !set.starts_with(ANONYMOUS) && !is_kept(&set) {
            let _ = writeln!(commands, "delete set ip {table} {set}");
        }
    }

    for chain in names(table, NFT_MSG_GETCHAIN, NFTA_CHAIN_NAME)? {
        let _ = writeln!(commands, "delete chain ip {table} {chain}");
    }
    Ok(commands)
}

/// Queries the kernel directly, because `nft list` in version 1.0.6 reads all elements of all maps.
fn names(table: &str, request_kind: u16, name_attribute: u16) -> io::Result<Vec<String>> {
    let socket = nfnetlink::open()?;
    socket.send(&nfnetlink::message(request_kind, NLM_F_DUMP, &[]), 0)?;
    let mut names = Vec::new();
    nfnetlink::receive(&socket, |attributes| {
        let text = |kind| str::from_utf8(nfnetlink::attribute(attributes, kind)?.0.strip_suffix(b"\0")?).ok();
        if text(NFTA_TABLE) == Some(table) {
            names.extend(text(name_attribute).map(str::to_owned));
        }
    })?;
    Ok(names)
}
