//! Sends the frequent requests about the tables of NetworkPolicies over one netlink socket, which stays open. Starting
//! nft takes several milliseconds. Closing any netfilter socket after a deletion takes even longer, because the kernel
//! then waits for an RCU grace period.
//!
//! The constants are those of linux/netfilter/nf_tables.h.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher as _};
use std::io;

use minipod_proto::policies::Member;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP};
use netlink_sys::Socket;

use super::transaction::{Contents, ElementChange, Family, Verb};
use crate::nfnetlink::{self, NESTED, NFNL_SUBSYS_NFTABLES, attribute, encode, message_for_family, receive, text};
use crate::nftables::{
    NFT_MSG_GETRULE, NFT_MSG_GETTABLE, NFTA_CHAIN_NAME, NFTA_CHAIN_TABLE, NFTA_LIST_ELEM, NFTA_RULE_TABLE,
    NFTA_SET_ELEM_KEY, NFTA_SET_ELEM_LIST_ELEMENTS, NFTA_SET_ELEM_LIST_SET, NFTA_SET_ELEM_LIST_TABLE, NFTA_TABLE_NAME,
    data, element_key, for_each_element,
};
use crate::table_handle::{self, TableHandle, count_rules};

/// The most elements in one batch. More might not fit into an attribute (64 KiB) or the socket's send buffer.
pub(super) const MAX_ELEMENTS: usize = 512;

const NFT_MSG_GETCHAIN: u16 = NFNL_SUBSYS_NFTABLES << 8 | 4;
const NFT_MSG_NEWSETELEM: u16 = NFNL_SUBSYS_NFTABLES << 8 | 12;
const NFT_MSG_DELSETELEM: u16 = NFNL_SUBSYS_NFTABLES << 8 | 14;
const NFT_MSG_GETGEN: u16 = NFNL_SUBSYS_NFTABLES << 8 | 16;
const NFTA_GEN_ID: u16 = 1;

/// A hash of everything in a table except its set elements: its flags, its base chains with their default verdicts, and
/// its rules. No rule has a counter, so packets do not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

/// The number of the namespace's ruleset. Each transaction of any process changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Generation(u32);

/// The socket. It belongs to the network namespace of the thread that sends the first request.
#[derive(Debug, Default)]
pub(super) struct Connection {
    socket: Option<Socket>,
}

impl Connection {
    /// Runs requests on the socket. An error closes it, because replies may be left unread.
    pub fn with_socket<T>(&mut self, requests: impl FnOnce(&Socket) -> io::Result<T>) -> io::Result<T> {
        let socket = self.socket.take().map_or_else(nfnetlink::open, Ok)?;
        let result = requests(&socket)?;
        self.socket = Some(socket);
        Ok(result)
    }

    /// Changes the elements of existing sets, in one transaction.
    pub fn change_elements(&mut self, table: &str, changes: &[ElementChange]) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }

        let batch = nfnetlink::batch(changes.iter().map(|change| element_message(table, change)).collect());
        self.with_socket(|socket| {
            socket.send(&batch, 0)?;
            receive(socket, |_| {})
        })
    }

    /// See [`table_handle::find`].
    pub fn find_table(&mut self, family: Family, table: &str, chains: &[&str]) -> io::Result<Option<TableHandle>> {
        self.with_socket(|socket| table_handle::find(socket, family_number(family), table, chains))
    }

    /// A missing table or chain is an error.
    pub fn fingerprint(&mut self, family: Family, table: &str, base_chains: &[&str]) -> io::Result<Fingerprint> {
        let mut requests = vec![
            (NFT_MSG_GETTABLE, NLM_F_ACK, text(NFTA_TABLE_NAME, table)),
            (NFT_MSG_GETRULE, NLM_F_DUMP, text(NFTA_RULE_TABLE, table)),
        ];
        for chain in base_chains {
            let name = [text(NFTA_CHAIN_TABLE, table), text(NFTA_CHAIN_NAME, chain)].concat();
            requests.push((NFT_MSG_GETCHAIN, NLM_F_ACK, name));
        }

        self.with_socket(|socket| {
            let mut hasher = DefaultHasher::new();
            for (kind, flags, attributes) in requests {
                socket.send(&message_for_family(family_number(family), kind, flags, &attributes), 0)?;
                receive(socket, |reply| hasher.write(reply))?;
            }
            Ok(Fingerprint(hasher.finish()))
        })
    }

    pub fn generation(&mut self) -> io::Result<Generation> {
        self.with_socket(|socket| {
            let mut generation = None;
            socket.send(&nfnetlink::message(NFT_MSG_GETGEN, NLM_F_ACK, &[]), 0)?;
            receive(socket, |reply| generation = parse_generation(reply))?;
            generation.ok_or_else(|| io::Error::other("the kernel did not report the ruleset's generation"))
        })
    }

    /// Whether a table has exactly these contents. A missing set is an error.
    pub fn has_contents(&mut self, family: Family, table: &str, wanted: &Contents) -> io::Result<bool> {
        let family = family_number(family);
        self.with_socket(|socket| {
            for (set, kind, members) in &wanted.sets {
                let keys: BTreeSet<Vec<u8>> = members.iter().map(|member| kind.key(Member::unpack(*member))).collect();
                if read_keys(socket, family, table, set)? != keys {
                    return Ok(false);
                }
            }

            Ok(count_rules(socket, family, &text(NFTA_RULE_TABLE, table))? == wanted.rule_count)
        })
    }
}

fn family_number(family: Family) -> u8 {
    match family {
        Family::Ip => nfnetlink::AF_INET,
        Family::Bridge => nfnetlink::AF_BRIDGE,
    }
}

fn read_keys(socket: &Socket, family: u8, table: &str, set: &str) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut keys = BTreeSet::new();
    for_each_element(socket, family, table, set, |element| {
        // An element without a key matches everything. It gets an empty key, which no member has.
        keys.insert(element_key(element).unwrap_or_default().to_vec());
    })?;
    Ok(keys)
}

fn parse_generation(reply: &[u8]) -> Option<Generation> {
    let (value, _) = attribute(reply, NFTA_GEN_ID)?;
    Some(Generation(u32::from_be_bytes(value.try_into().ok()?)))
}

fn element_message(table: &str, change: &ElementChange) -> Vec<u8> {
    let mut elements = Vec::new();
    for member in &change.members {
        elements.extend(encode(NFTA_LIST_ELEM | NESTED, &data(NFTA_SET_ELEM_KEY, &change.kind.key(*member))));
    }

    let attributes = [
        text(NFTA_SET_ELEM_LIST_TABLE, table),
        text(NFTA_SET_ELEM_LIST_SET, &change.set),
        encode(NFTA_SET_ELEM_LIST_ELEMENTS | NESTED, &elements),
    ];
    let (kind, flags) = match change.verb {
        Verb::Add => (NFT_MSG_NEWSETELEM, NLM_F_CREATE),
        Verb::Delete => (NFT_MSG_DELSETELEM, 0),
    };
    message_for_family(family_number(change.kind.family()), kind, flags, &attributes.concat())
}
