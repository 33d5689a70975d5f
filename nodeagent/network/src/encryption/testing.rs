//! Machines, routers with NAT and an "internet" between them, for tests. Each of them is a network namespace without
//! outside connectivity. The tests need root, `ip` (iproute2), `nft` (nftables), and `wireguard-go` if the kernel lacks
//! WireGuard.
//!
//! Each *site* has a number S and one machine. Its public addresses are in 198.18.S.0/24 and 2001:db8:S::/64. A machine
//! behind NAT has an address in 192.168.S.0/24.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;
use std::thread;
use std::time::Duration;

use super::device;
use crate::Netns;
use crate::programs::{find_program, run};
use crate::tests::{BRIDGE, netns};

/// The last byte of the addresses of a machine.
const HOST: u8 = 10;

/// How a site is connected to the internet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uplink {
    /// The machine has public IPv4 and IPv6 addresses.
    Public,
    Ipv6Only,
    /// As in a cloud: the router forwards all packets for the public address to the machine.
    OneToOneNat,
    NatThatKeepsPorts,
    NatWithRandomPorts,
}

/// The router between all sites.
pub(crate) struct Internet {
    /// The link to site S has the name `siteS`.
    pub(crate) netns: Netns,
    sites: u8,
}

/// A machine with the link `eth0` and a default route.
pub(crate) struct Machine {
    pub(crate) netns: Netns,
    /// The machine's own address: an IPv4 address, if it has one.
    pub(crate) address: IpAddr,
    /// The addresses that the internet sees, IPv4 first.
    pub(crate) public_addresses: Vec<IpAddr>,
    site: u8,
    /// The router of a site behind NAT.
    nat: Option<Netns>,
    dir: tempfile::TempDir,
}

impl Internet {
    pub(crate) fn new() -> Self {
        Self { netns: router(), sites: 0 }
    }

    /// Creates a new site with its machine.
    pub(crate) fn machine(&mut self, uplink: Uplink) -> Machine {
        self.sites += 1;
        let site = self.sites;
        let netns = netns();
        let ipv6 = IpAddr::from(Ipv6Addr::new(0x2001, 0xdb8, site.into(), 0, 0, 0, 0, HOST.into()));
        let public = IpAddr::from([198, 18, site, HOST]);
        let (own, public_addresses) = match uplink {
            Uplink::Public => (vec![public, ipv6], vec![public, ipv6]),
            Uplink::Ipv6Only => (vec![ipv6], vec![ipv6]),
            _ => (vec![IpAddr::from([192, 168, site, HOST])], vec![public]),
        };
        let nat = (own != public_addresses).then(|| nat_router(site, uplink));

        if let Some(nat) = &nat {
            wire(&self.netns, site, [198, 18], nat, &[public]);
            wire(nat, site, [192, 168], &netns, &own);
        } else {
            wire(&self.netns, site, [198, 18], &netns, &own);
        }

        let dir = tempfile::tempdir().expect("a directory");
        Machine { netns, address: own[0], public_addresses, site, nat, dir }
    }

    /// Silently drops the fragments and the packets above `bytes` from and to the site of `machine`. A later call
    /// replaces the limit.
    pub(crate) fn narrow(&self, machine: &Machine, bytes: u32) {
        let site = machine.site;
        let rules = ["iifname", "oifname"].map(|direction| {
            let tests = [&format!("meta length > {bytes}"), "ip frag-off & 0x3fff != 0", "exthdr frag exists"];
            tests.map(|test| format!("{direction} site{site} {test} drop\n")).concat()
        });
        let chain = format!("chain forward {{ type filter hook forward priority 0;\n{} }}", rules.concat());
        let table = format!("table inet narrow{site}");
        nft(&self.netns, &format!("{table}\ndelete {table}\n{table} {{\n{chain}\n}}\n"));
    }

    /// Silently drops all packets from and to the site of `machine`.
    pub(crate) fn cut_off(&self, machine: &Machine) {
        self.narrow(machine, 0);
    }
}

impl Machine {
    /// Runs `work` on the machine. Threads and processes that it starts stay there.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.netns.run(work).expect("enter the machine")
    }

    /// A directory for the agent's data.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Gives the router of a site behind NAT another public address. The router forgets its connections.
    pub(crate) fn renumber(&mut self) {
        let site = self.site;
        let new = IpAddr::from([198, 18, self.site, 200]);
        let commands = format!("addr add {new}/24 dev eth0\nroute add default via 198.18.{site}.1");
        ip(self.nat.as_ref().expect("a site behind NAT"), &format!("addr flush dev eth0\n{commands}"));
        self.public_addresses = vec![new];
    }
}

impl Drop for Machine {
    /// wireguard-go keeps its namespace alive, and exits only when its device is deleted.
    fn drop(&mut self) {
        let _ = self.netns.run(|| device::remove(BRIDGE));
    }
}

fn router() -> Netns {
    let router = netns();
    let settings = [("ipv4/ip_forward", "1"), ("ipv6/conf/all/forwarding", "1"), ("ipv6/conf/default/accept_dad", "0")];
    for (name, value) in settings {
        router.run(|| std::fs::write(format!("/proc/sys/net/{name}"), value)).expect("enter").expect(name);
    }
    router
}

fn nat_router(site: u8, uplink: Uplink) -> Netns {
    let nat = router();
    let flags = if uplink == Uplink::NatWithRandomPorts { "fully-random" } else { "" };
    let inward = match uplink {
        Uplink::OneToOneNat => format!("iifname eth0 dnat to 192.168.{site}.{HOST}"),
        _ => String::new(),
    };

    // A home router drops unsolicited packets before conntrack confirms them. Otherwise such a packet would take the
    // port that the machine behind the router is about to use.
    let rules = format!(
        "table ip nat {{
            chain inward {{ type nat hook prerouting priority dstnat; {inward}
            }}
            chain outward {{ type nat hook postrouting priority srcnat; oifname eth0 masquerade {flags}; }}
            chain input {{ type filter hook input priority 0; iifname eth0 ct state new drop; }}
        }}\n"
    );
    nft(&nat, &rules);
    nat
}

/// Connects `inside` to a router, and gives it these addresses and default routes. `network` has the first two bytes of
/// the link's IPv4 addresses. Each packet crosses the wire at its real size.
fn wire(router: &Netns, site: u8, network: [u8; 2], inside: &Netns, addresses: &[IpAddr]) {
    let ipv4 = Ipv4Addr::new(network[0], network[1], site, 1);
    let ipv6 = format!("2001:db8:{site:x}::1");
    let netns_path = format!("/proc/{}/fd/{}", std::process::id(), inside.as_fd().as_raw_fd());
    let link = format!("link add site{site} up type veth peer name eth0 gso_max_segs 1 netns {netns_path}");
    ip(router, &format!("{link}\naddr add {ipv4}/24 dev site{site}\naddr add {ipv6}/64 dev site{site} nodad"));

    let settings = addresses.iter().map(|address| match address {
        IpAddr::V4(_) => format!("addr add {address}/24 dev eth0\nroute add default via {ipv4}"),
        IpAddr::V6(_) => format!("addr add {address}/64 dev eth0 nodad\nroute add default via {ipv6}"),
    });
    ip(inside, &format!("link set lo up\nlink set eth0 up\n{}", settings.collect::<Vec<_>>().join("\n")));
}

/// Runs `ip` commands, one per line.
pub(crate) fn ip(netns: &Netns, commands: &str) -> String {
    run_in(netns, "ip", &["-batch", "-"], &format!("{commands}\n"))
}

/// Runs an `nft` script.
pub(crate) fn nft(netns: &Netns, script: &str) -> String {
    run_in(netns, "nft", &["-f", "-"], script)
}

fn run_in(netns: &Netns, name: &str, arguments: &[&str], input: &str) -> String {
    let program = find_program(name).unwrap_or_else(|| panic!("the test needs the program {name}"));
    netns.run(|| run(&program, arguments, input)).expect("enter").unwrap_or_else(|error| panic!("{input}: {error}"))
}

/// Sends `data` by TCP from one namespace to an address of another one, and back. Returns the client's address as the
/// server sees it. TCP retransmits, so the path need not work immediately.
pub(crate) fn round_trip(from: &Netns, to: &Netns, address: Ipv4Addr, data: &[u8]) -> IpAddr {
    const TIMEOUT: Duration = Duration::from_secs(60);
    let listener = to.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))).expect("enter").expect("listen");
    let target = (address, listener.local_addr().expect("a port").port()).into();
    let client = from.run(|| TcpStream::connect_timeout(&target, TIMEOUT)).expect("enter");
    let client = client.unwrap_or_else(|error| panic!("connect to {target}: {error}"));
    let (server, seen) = listener.accept().expect("accept");

    for (mut sender, mut receiver) in [(&client, &server), (&server, &client)] {
        sender.set_write_timeout(Some(TIMEOUT)).and(receiver.set_read_timeout(Some(TIMEOUT))).expect("timeouts");
        let mut received = vec![0; data.len()];
        thread::scope(|scope| {
            scope.spawn(move || sender.write_all(data).expect("send"));
            receiver.read_exact(&mut received).unwrap_or_else(|error| panic!("data from or to {target}: {error}"));
        });
        assert!(received == data, "the data from or to {target} has changed");
    }

    seen.ip()
}
