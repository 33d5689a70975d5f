//! Encodes nftables requests for the IPv4 family. Most rules are loaded with nft instead, but it takes several
//! milliseconds to start, and cannot express everything. The constants are those of linux/netfilter/nf_tables.h.

use std::io;

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP};
use netlink_sys::Socket;

use crate::nfnetlink::{
    NESTED, NFNL_SUBSYS_NFTABLES, attribute, attributes, encode, message, message_for_family, receive, text,
};

const NFT_MSG_NEWTABLE: u16 = NFNL_SUBSYS_NFTABLES << 8;
pub(crate) const NFT_MSG_GETTABLE: u16 = NFNL_SUBSYS_NFTABLES << 8 | 1;
const NFT_MSG_NEWCHAIN: u16 = NFNL_SUBSYS_NFTABLES << 8 | 3;
const NFT_MSG_NEWRULE: u16 = NFNL_SUBSYS_NFTABLES << 8 | 6;
pub(crate) const NFT_MSG_GETRULE: u16 = NFNL_SUBSYS_NFTABLES << 8 | 7;
const NFT_MSG_DELRULE: u16 = NFNL_SUBSYS_NFTABLES << 8 | 8;
const NFT_MSG_GETSETELEM: u16 = NFNL_SUBSYS_NFTABLES << 8 | 13;

pub(crate) const NFTA_TABLE_NAME: u16 = 1;
pub(crate) const NFTA_CHAIN_TABLE: u16 = 1;
pub(crate) const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_CHAIN_TYPE: u16 = 7;
const NFTA_HOOK_HOOKNUM: u16 = 1;
const NFTA_HOOK_PRIORITY: u16 = 2;
pub(crate) const NFTA_RULE_TABLE: u16 = 1;
pub(crate) const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_EXPRESSIONS: u16 = 4;
pub(crate) const NFTA_LIST_ELEM: u16 = 1;
const NFTA_DATA_VALUE: u16 = 1;
pub(crate) const NFTA_SET_ELEM_LIST_TABLE: u16 = 1;
pub(crate) const NFTA_SET_ELEM_LIST_SET: u16 = 2;
pub(crate) const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
pub(crate) const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_SET_ELEM_EXPR: u16 = 7;
const NFTA_COUNTER_PACKETS: u16 = 2;

const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_CMP_SREG: u16 = 1;
const NFTA_CMP_OP: u16 = 2;
const NFTA_CMP_DATA: u16 = 3;
const NFTA_IMMEDIATE_DREG: u16 = 1;
const NFTA_IMMEDIATE_DATA: u16 = 2;
const NFTA_META_DREG: u16 = 1;
const NFTA_META_KEY: u16 = 2;
const NFTA_PAYLOAD_DREG: u16 = 1;
const NFTA_PAYLOAD_BASE: u16 = 2;
const NFTA_PAYLOAD_OFFSET: u16 = 3;
const NFTA_PAYLOAD_LEN: u16 = 4;
const NFTA_PAYLOAD_SREG: u16 = 5;
const NFTA_PAYLOAD_CSUM_TYPE: u16 = 6;
const NFTA_PAYLOAD_CSUM_OFFSET: u16 = 7;
const NFTA_PAYLOAD_CSUM_FLAGS: u16 = 8;

const NFT_REG_1: u32 = 1;
const NFT_CMP_EQ: u32 = 0;
const NFT_META_L4PROTO: u32 = 16;
const NFT_PAYLOAD_NETWORK_HEADER: u32 = 1;
const NFT_PAYLOAD_TRANSPORT_HEADER: u32 = 2;
const NFT_PAYLOAD_CSUM_NONE: u32 = 0;
const NFT_PAYLOAD_CSUM_INET: u32 = 1;
const NFT_PAYLOAD_L4CSUM_PSEUDOHDR: u32 = 1;

/// Where a base chain sees packets (`NF_INET_LOCAL_IN` and `NF_INET_LOCAL_OUT`).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Hook {
    Input = 1,
    Output = 3,
}

/// A transport protocol, with its IP protocol number.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Transport {
    Tcp = 6,
    Udp = 17,
}

/// A field of a packet. The offsets are in bytes from the start of its header.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Field {
    header: u32,
    offset: u32,
    length: u32,
    /// The position of the header's checksum. `None` for UDP, where 0 means "no checksum" and has to stay 0.
    checksum_offset: Option<u32>,
}

impl Field {
    pub(crate) const SOURCE: Self =
        Self { header: NFT_PAYLOAD_NETWORK_HEADER, offset: 12, length: 4, checksum_offset: Some(10) };
    pub(crate) const DESTINATION: Self = Self { offset: 16, ..Self::SOURCE };

    pub(crate) fn source_port(transport: Transport) -> Self {
        let checksum_offset = match transport {
            Transport::Tcp => Some(16),
            Transport::Udp => None,
        };
        Self { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 2, checksum_offset }
    }

    pub(crate) fn destination_port(transport: Transport) -> Self {
        Self { offset: 2, ..Self::source_port(transport) }
    }

    /// The expressions that match packets with this value, in network byte order.
    pub(crate) fn matches(self, value: &[u8]) -> Vec<u8> {
        [expression("payload", &[number(NFTA_PAYLOAD_DREG, NFT_REG_1), self.position()]), equals(value)].concat()
    }

    /// The expressions that overwrite the field, and update the packet's checksums.
    pub(crate) fn set(self, value: &[u8]) -> Vec<u8> {
        // With this flag, the kernel updates the checksum of TCP or UDP by that protocol's rules. Both cover the
        // addresses too.
        let needs_flag = self.header == NFT_PAYLOAD_NETWORK_HEADER || self.checksum_offset.is_none();
        let flags = if needs_flag { NFT_PAYLOAD_L4CSUM_PSEUDOHDR } else { 0 };
        let checksum_type = if self.checksum_offset.is_some() { NFT_PAYLOAD_CSUM_INET } else { NFT_PAYLOAD_CSUM_NONE };
        let load = [number(NFTA_IMMEDIATE_DREG, NFT_REG_1), data(NFTA_IMMEDIATE_DATA, value)];
        let store = [
            number(NFTA_PAYLOAD_SREG, NFT_REG_1),
            self.position(),
            number(NFTA_PAYLOAD_CSUM_TYPE, checksum_type),
            number(NFTA_PAYLOAD_CSUM_OFFSET, self.checksum_offset.unwrap_or(0)),
            number(NFTA_PAYLOAD_CSUM_FLAGS, flags),
        ];
        [expression("immediate", &load), expression("payload", &store)].concat()
    }

    fn position(self) -> Vec<u8> {
        [
            number(NFTA_PAYLOAD_BASE, self.header),
            number(NFTA_PAYLOAD_OFFSET, self.offset),
            number(NFTA_PAYLOAD_LEN, self.length),
        ]
        .concat()
    }
}

impl Transport {
    /// The expressions that match packets of this protocol.
    pub(crate) fn matches(self) -> Vec<u8> {
        let load = [number(NFTA_META_DREG, NFT_REG_1), number(NFTA_META_KEY, NFT_META_L4PROTO)];
        [expression("meta", &load), equals(&[self as u8])].concat()
    }
}

/// Creates a table unless it exists.
pub(crate) fn add_table(table: &str) -> Vec<u8> {
    message(NFT_MSG_NEWTABLE, NLM_F_CREATE, &text(NFTA_TABLE_NAME, table))
}

/// Deletes all rules of a table.
pub(crate) fn flush_table(table: &str) -> Vec<u8> {
    message(NFT_MSG_DELRULE, 0, &text(NFTA_RULE_TABLE, table))
}

/// Creates a base chain unless it exists. It accepts by default. `kind` is `filter` or `route`.
pub(crate) fn add_base_chain(table: &str, chain: &str, kind: &str, hook: Hook, priority: i32) -> Vec<u8> {
    let hook = [number(NFTA_HOOK_HOOKNUM, hook as u32), encode(NFTA_HOOK_PRIORITY, &priority.to_be_bytes())];
    let attributes = [
        text(NFTA_CHAIN_TABLE, table),
        text(NFTA_CHAIN_NAME, chain),
        encode(NFTA_CHAIN_HOOK | NESTED, &hook.concat()),
        text(NFTA_CHAIN_TYPE, kind),
    ];
    message(NFT_MSG_NEWCHAIN, NLM_F_CREATE, &attributes.concat())
}

/// Adds a rule at the end of a chain.
pub(crate) fn append_rule(table: &str, chain: &str, expressions: &[Vec<u8>]) -> Vec<u8> {
    new_rule(table, chain, expressions, NLM_F_CREATE | NLM_F_APPEND)
}

/// Adds a rule at the top of a chain.
pub(crate) fn insert_rule(table: &str, chain: &str, expressions: &[Vec<u8>]) -> Vec<u8> {
    new_rule(table, chain, expressions, NLM_F_CREATE)
}

fn new_rule(table: &str, chain: &str, expressions: &[Vec<u8>], flags: u16) -> Vec<u8> {
    let expressions = encode(NFTA_RULE_EXPRESSIONS | NESTED, &expressions.concat());
    message(NFT_MSG_NEWRULE, flags, &[text(NFTA_RULE_TABLE, table), text(NFTA_RULE_CHAIN, chain), expressions].concat())
}

/// One step of a rule.
pub(crate) fn expression(name: &str, attributes: &[Vec<u8>]) -> Vec<u8> {
    let parts = [text(NFTA_EXPR_NAME, name), encode(NFTA_EXPR_DATA | NESTED, &attributes.concat())];
    encode(NFTA_LIST_ELEM | NESTED, &parts.concat())
}

/// Ends the rule unless the value that was loaded last is this one.
fn equals(value: &[u8]) -> Vec<u8> {
    expression("cmp", &[number(NFTA_CMP_SREG, NFT_REG_1), number(NFTA_CMP_OP, NFT_CMP_EQ), data(NFTA_CMP_DATA, value)])
}

/// An attribute whose value is a number.
pub(crate) fn number(kind: u16, value: u32) -> Vec<u8> {
    encode(kind, &value.to_be_bytes())
}

/// An attribute whose value is a constant or the key of a set element.
pub(crate) fn data(kind: u16, value: &[u8]) -> Vec<u8> {
    encode(kind | NESTED, &encode(NFTA_DATA_VALUE, value))
}

/// Reads a set from the kernel, and passes the attributes of each element to `on_element`.
pub(crate) fn for_each_element(
    socket: &Socket,
    family: u8,
    table: &str,
    set: &str,
    mut on_element: impl FnMut(&[u8]),
) -> io::Result<()> {
    let filter = [text(NFTA_SET_ELEM_LIST_TABLE, table), text(NFTA_SET_ELEM_LIST_SET, set)].concat();
    socket.send(&message_for_family(family, NFT_MSG_GETSETELEM, NLM_F_DUMP, &filter), 0)?;

    receive(socket, |reply| {
        let Some((elements, _)) = attribute(reply, NFTA_SET_ELEM_LIST_ELEMENTS) else { return };
        attributes(elements).for_each(|(_, element, _)| on_element(element));
    })
}

/// `None` for the element that matches everything.
pub(crate) fn element_key(element: &[u8]) -> Option<&[u8]> {
    let (key, _) = attribute(element, NFTA_SET_ELEM_KEY)?;
    Some(attribute(key, NFTA_DATA_VALUE)?.0)
}

/// The packets of an element whose only expression is a counter.
pub(crate) fn element_packets(element: &[u8]) -> Option<u64> {
    let (expression, _) = attribute(element, NFTA_SET_ELEM_EXPR)?;
    let (counter, _) = attribute(expression, NFTA_EXPR_DATA)?;
    let (packets, _) = attribute(counter, NFTA_COUNTER_PACKETS)?;

    Some(u64::from_be_bytes(packets.try_into().ok()?))
}
