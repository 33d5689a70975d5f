//! Simulates the links and routers between the machines of a [`WanCluster`](super::WanCluster). All of it is in the
//! network namespaces of one cluster, and has no route to the outside.
//!
//! A site is one machine's network location. Site N has the public addresses 198.18.N.10 and 2001:db8:N::10 (RFC 2544,
//! RFC 3849). Behind a router, its machine has 192.168.N.10.

use std::net::Ipv4Addr;

use minictl_machine::local::ClusterSlot;

use crate::netns::Netns;

/// Where a machine is located, which determines its connectivity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    /// Public, with IPv4 and IPv6. It runs the API server.
    Hub,
    /// Public, with IPv4 and IPv6. Its path to `Cloud` carries only [`NARROW_BYTES`], and drops fragments.
    Rented,
    /// Behind 1:1 NAT.
    Cloud,
    /// Behind port-preserving NAT.
    Home,
    /// Behind NAT with random ports.
    Mobile,
    /// Public, with IPv6 only.
    Six,
    /// Behind port-preserving NAT, like `Home`.
    Cabin,
}

/// The largest packet between `Rented` and `Cloud`. Larger ones are silently dropped.
pub const NARROW_BYTES: i32 = 1_280;
/// Router namespaces are numbered from here up, so that cluster teardown finds them.
const FIRST_ROUTER: usize = 100;

impl Site {
    /// All sites, by their numbers.
    pub const ALL: [Site; 7] = [Site::Hub, Site::Rented, Site::Cloud, Site::Home, Site::Mobile, Site::Six, Site::Cabin];

    /// The name of the site's node.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["hub", "rented", "cloud", "home", "mobile", "six", "cabin"][self as usize]
    }

    /// The site's initial public IPv4 address. `Six` has none.
    #[must_use]
    pub fn public_address(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self as u8, 10)
    }

    /// The address of a machine behind a router.
    #[must_use]
    pub fn private_address(self) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, self as u8, 10)
    }

    /// Whether the two sites cannot reach each other directly, so that a third node must relay their packets.
    #[must_use]
    pub fn needs_relay_to(self, other: Site) -> bool {
        use Site::{Cabin, Cloud, Home, Mobile, Six};
        let pair = (self.min(other), self.max(other));
        matches!(pair, (Cloud | Home | Mobile, Six) | (Six | Mobile, Cabin) | (Home, Mobile))
    }

    /// The router's NAT rules for inbound and outbound connections. `None` if the site has no router.
    fn translations(self) -> Option<(String, &'static str)> {
        match self {
            Site::Hub | Site::Rented | Site::Six => None,
            Site::Cloud => Some((format!("iifname wan dnat to {}", self.private_address()), "masquerade")),
            Site::Home | Site::Cabin => Some((String::new(), "masquerade")),
            Site::Mobile => Some((String::new(), "masquerade fully-random")),
        }
    }
}

/// The network of a cluster whose nodes are the sites.
#[derive(Debug, Clone, Copy)]
pub struct Internet<'a>(pub(super) &'a ClusterSlot);

impl Internet<'_> {
    /// The router between all sites.
    #[must_use]
    pub fn backbone(self) -> Netns {
        Netns::named(&self.0.switch_netns())
    }

    /// The machine of a site.
    #[must_use]
    pub fn machine(self, site: Site) -> Netns {
        Netns::named(&self.0.netns(site as usize))
    }

    /// The router of a site that has one. A client there reaches the machine without crossing the internet.
    #[must_use]
    pub fn router(self, site: Site) -> Netns {
        Netns::named(&self.router_name(site))
    }

    fn router_name(self, site: Site) -> String {
        self.0.netns(FIRST_ROUTER + site as usize)
    }

    /// Turns the cluster's switch into the backbone, separates it from this machine, and connects all sites.
    pub(super) fn create(self) {
        let narrow = format!("{{ line{}, line{} }}", Site::Rented as u8, Site::Cloud as u8);
        self.backbone().run(&format!(
            "ip link delete host
            echo 1 >/proc/sys/net/ipv4/ip_forward
            echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
            echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
            nft 'table inet internet {{
                set cut {{ type ifname; }}
                chain arriving {{
                    type filter hook prerouting priority raw
                    iifname lo accept
                    ip saddr != 198.18.0.0/15 drop
                    ip daddr != 198.18.0.0/15 drop
                }}
                chain passing {{
                    type filter hook forward priority filter
                    iifname @cut drop
                    oifname @cut drop
                    iifname {narrow} oifname {narrow} meta length > {NARROW_BYTES} drop
                    iifname {narrow} oifname {narrow} ip frag-off & 0x3fff != 0 drop
                }}
            }}'"
        ));

        for site in Site::ALL {
            if let Some((inwards, outwards)) = site.translations() {
                self.create_router(site, &inwards, outwards);
            }
            self.connect_machine(site);
        }
    }

    /// Creates the site's NAT router. In its rules, a `visitor` is a test client in the router's own namespace.
    fn create_router(self, site: Site, inwards: &str, outwards: &str) {
        let name = self.router_name(site);
        let made = std::process::Command::new("ip").args(["netns", "add", &name]).status();
        assert!(made.expect("ip starts").success(), "ip netns add {name}");

        self.create_uplink(site, &name);
        let machine = site.private_address();
        self.router(site).run(&format!(
            "echo 1 >/proc/sys/net/ipv4/ip_forward
            nft 'table ip router {{
                chain inwards {{
                    type nat hook prerouting priority dstnat
                    {inwards}
                }}
                chain outwards {{ type nat hook postrouting priority srcnat; oifname wan {outwards}; }}
                chain own {{ type filter hook input priority filter; iifname wan drop; }}
                # While the machine is unplugged, packets of a visitor at this router would take the default route.
                chain visitor {{ type filter hook output priority filter; oifname wan ip daddr {machine} drop; }}
                chain passing {{ type filter hook forward priority filter; iifname wan ct state new ct status ! dnat drop; }}
            }}'"
        ));
    }

    /// Connects the backbone to the link `wan` of the site's first namespace. The backbone's end is named `lineN`.
    fn create_uplink(self, site: Site, netns: &str) {
        let number = site as u8;
        self.backbone().run(&format!(
            "ip link add line{number} type veth peer name wan netns {netns}
            ip address add 198.18.{number}.1/24 dev line{number}
            ip address add 2001:db8:{number}::1/64 dev line{number}
            ip link set line{number} up"
        ));

        let end = Netns::named(netns);
        end.run("echo 0 >/proc/sys/net/ipv6/conf/wan/accept_dad; ip link set wan up");
        if site != Site::Six {
            end.run(&format!(
                "ip address add {}/24 dev wan; ip route add default via 198.18.{number}.1",
                site.public_address()
            ));
        }

        if site.translations().is_none() {
            end.run(&format!(
                "ip address add 2001:db8:{number}::10/64 dev wan; ip route add default via 2001:db8:{number}::1"
            ));
        }
    }

    /// Connects a machine that has just got a new namespace. Its link to the former switch stays, without an address.
    pub(super) fn connect_machine(self, site: Site) {
        let number = site as u8;
        let name = self.0.netns(site as usize);
        let machine = self.machine(site);
        machine.run("ip link set eth0 down; ip address flush dev eth0");
        if site.translations().is_none() {
            return self.create_uplink(site, &name);
        }

        self.router(site).run(&format!(
            "ip link add lan type veth peer name wan netns {name}
            ip address add 192.168.{number}.1/24 dev lan
            ip link set lan up"
        ));
        machine.run(&format!(
            "ip address add {}/24 dev wan; ip link set wan up; ip route add default via 192.168.{number}.1",
            site.private_address()
        ));
    }

    /// Starts or stops dropping all packets to and from a site.
    pub fn cut(self, site: Site, is_cut: bool) {
        let verb = if is_cut { "add" } else { "delete" };
        self.backbone().run(&format!("nft '{verb} element inet internet cut {{ line{} }}'", site as u8));
    }

    /// Gives a site's router a new public address. The router forgets its connections, and the machine is not notified.
    pub fn change_address(self, site: Site) {
        let number = site as u8;
        self.router(site).run(&format!(
            "ip address delete {}/24 dev wan
            ip address add 198.18.{number}.20/24 dev wan
            ip route add default via 198.18.{number}.1",
            site.public_address()
        ));
    }
}
