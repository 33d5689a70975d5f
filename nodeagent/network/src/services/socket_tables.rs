//! Parses the kernel's socket tables in `/proc/net`. The fuzz target `socket_tables` includes this file, so it uses
//! only the standard library.

use std::net::IpAddr;

/// The LISTEN state.
pub(super) const TCP_LISTENS: &str = "0A";
/// The CLOSE state, which an unconnected UDP socket is in.
pub(super) const UDP_LISTENS: &str = "07";

/// A line of the kernel's list of sockets.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Bound {
    pub address: IpAddr,
    pub port: u16,
    pub inode: u32,
}

/// Reads a line of `/proc/net/tcp` or of a file like it; `None` if the socket is not in this state.
pub(super) fn parse_socket(line: &str, state: &str) -> Option<Bound> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    if fields.nth(1)? != state {
        return None;
    }

    // The kernel prints each four bytes of the address as a number in the machine's byte order.
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }

    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?),
    };
    Some(Bound { address, port: u16::from_str_radix(port, 16).ok()?, inode: fields.nth(5)?.parse().ok()? })
}

/// Reads a line of `/proc/net/sctp/eps`, and returns each address of a listening endpoint with the port. The fourth
/// field is the state, the sixth the port, and the addresses begin at the ninth.
pub(super) fn parse_sctp(line: &str) -> Vec<(IpAddr, u16)> {
    const LISTEN: &str = "10";
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, _, _, LISTEN, _, port, _, _, addresses @ ..] = &fields[..] else { return Vec::new() };
    let Ok(port) = port.parse::<u16>() else { return Vec::new() };
    addresses.iter().filter_map(|address| Some((address.parse::<IpAddr>().ok()?, port))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sctp_endpoints_are_read() {
        for (line, want) in [
            (" ENDPT     SOCK   STY SST HBKT LPORT   UID INODE LADDRS", ""),
            ("       0        0 2   10  29   2905      0 41 0.0.0.0 ", "0.0.0.0:2905"),
            ("       0        0 2   10  29   2905      0 41 127.0.0.1 192.0.2.1 ", "127.0.0.1:2905 192.0.2.1:2905"),
            ("       0        0 2   7   29   2905      0 41 0.0.0.0 ", ""),
        ] {
            let found: Vec<String> = parse_sctp(line).into_iter().map(|(ip, port)| format!("{ip}:{port}")).collect();
            assert_eq!(found.join(" "), want, "{line}");
        }
    }

    #[test]
    fn any_address_round_trips_and_truncated_lines_are_ignored() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let bytes = rng.u128(..).to_be_bytes();
            let (address, length) = match rng.bool() {
                true => (IpAddr::from(bytes), 16),
                false => (IpAddr::from(*bytes.first_chunk::<4>().expect("four bytes")), 4),
            };
            let (words, _) = bytes[..length].as_chunks::<4>();
            let hex = words.iter().fold(String::new(), |hex, word| format!("{hex}{:08X}", u32::from_ne_bytes(*word)));
            let port = rng.u16(..);
            let line = format!("  0: {hex}:{port:04X} 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 7");
            assert_eq!(parse_socket(&line, TCP_LISTENS), Some(Bound { address, port, inode: 7 }), "seed {seed}");
            assert_eq!(parse_socket(&line[..rng.usize(..line.len())], TCP_LISTENS), None, "seed {seed}");
            assert_eq!(parse_sctp(&format!("0 0 2 10 29 {port} 0 41 {address} ")), [(address, port)], "seed {seed}");
        }
    }
}
