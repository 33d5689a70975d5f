//! Generates the contents of a pod's /etc/hosts, /etc/hostname and /etc/resolv.conf. The caller reads the node's files
//! and writes the pod's.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};

pub use minipod_proto::v1::HostAlias;

/// Limit of a host name without dots (RFC 1123).
const MAX_LABEL_BYTES: usize = 63;
/// Limit of the UTS namespace (uname(2): 65 with the final NUL).
const MAX_UTS_BYTES: usize = 64;
/// This constant and the next two limit the entries of a resolv.conf. They are the limits of the C libraries
/// (resolv.conf(5)) and of Kubernetes.
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;
/// The lines of /etc/hosts for the machine itself and for the well-known IPv6 addresses. Applications use the first
/// line to detect that they run in a pod.
const LOCAL_HOSTS: &str = "# Kubernetes-managed hosts file.\n\
    127.0.0.1\tlocalhost\n\
    ::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\n\
    ff02::1\tip6-allnodes\n\
    ff02::2\tip6-allrouters\n";

/// The inputs for a pod's host name.
#[derive(Debug, Clone, Default)]
pub struct HostnameInput<'a> {
    /// metadata.name.
    pub pod_name: &'a str,
    /// metadata.namespace.
    pub namespace: &'a str,
    /// spec.hostname, may be empty.
    pub hostname: &'a str,
    /// spec.subdomain, may be empty.
    pub subdomain: &'a str,
    /// spec.setHostnameAsFQDN.
    pub set_hostname_as_fqdn: bool,
    /// The cluster's DNS domain, such as `cluster.local`.
    pub cluster_domain: &'a str,
    /// The machine's host name, for a pod on the host network. Such a pod has this name, whatever its manifest says.
    pub of_machine: Option<&'a str>,
}

/// A pod's names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hostnames {
    /// The short name, at most 63 bytes.
    pub hostname: String,
    /// `subdomain.namespace.svc.domain`, empty without subdomain.
    pub domain: String,
    /// The name in `uname -n` and /etc/hostname.
    pub uts: String,
}

/// Computes the pod's names.
///
/// # Errors
/// A message for the pod's status when the full name is longer than the kernel's 64 bytes.
pub fn hostnames(input: &HostnameInput<'_>) -> Result<Hostnames, String> {
    if let Some(name) = input.of_machine {
        return Ok(Hostnames { hostname: name.to_owned(), domain: String::new(), uts: name.to_owned() });
    }

    let hostname = match input.hostname {
        // A pod's name may be longer than a host name and may have dots. The truncated name must not end in a hyphen or
        // a dot.
        "" => input.pod_name[..input.pod_name.floor_char_boundary(MAX_LABEL_BYTES)]
            .trim_end_matches(['-', '.'])
            .to_owned(),
        explicit => explicit.to_owned(),
    };

    let domain = match input.subdomain {
        "" => String::new(),
        subdomain => format!("{subdomain}.{}.svc.{}", input.namespace, input.cluster_domain),
    };
    let uts = match (input.set_hostname_as_fqdn, domain.as_str()) {
        (true, domain) if !domain.is_empty() => format!("{hostname}.{domain}"),
        _ => hostname.clone(),
    };

    if uts.len() > MAX_UTS_BYTES {
        return Err(format!(
            "host name {uts:?} has {} bytes, and the kernel takes {MAX_UTS_BYTES}: shorten spec.hostname or spec.subdomain, \
             or leave spec.setHostnameAsFQDN",
            uts.len()
        ));
    }

    Ok(Hostnames { hostname, domain, uts })
}

/// /etc/hosts of a pod with its own network.
#[must_use]
pub fn etc_hosts(ip: IpAddr, names: &Hostnames, aliases: &[HostAlias]) -> String {
    let mut text = String::from(LOCAL_HOSTS);
    if names.domain.is_empty() {
        let _ = writeln!(text, "{ip}\t{}", names.hostname);
    } else {
        let _ = writeln!(text, "{ip}\t{0}.{1}\t{0}", names.hostname, names.domain);
    }
    add_aliases(&mut text, aliases);
    text
}

/// /etc/hosts of a pod on the host network: the node's file and the aliases.
#[must_use]
pub fn etc_hosts_of_node(node_file: &str, aliases: &[HostAlias]) -> String {
    let mut text = node_file.to_owned();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    add_aliases(&mut text, aliases);
    text
}

fn add_aliases(text: &mut String, aliases: &[HostAlias]) {
    if aliases.is_empty() {
        return;
    }
    text.push_str("# spec.hostAliases\n");
    for alias in aliases {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{}\t{}", alias.ip, alias.hostnames.join("\t"));
    }
}

/// spec.dnsPolicy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DnsPolicy {
    /// The cluster's DNS, for pods with their own network. Other pods use the node's DNS, and so do all pods if the
    /// cluster has no DNS server.
    #[default]
    ClusterFirst,
    /// The cluster's DNS for pods on the host network too.
    ClusterFirstWithHostNet,
    /// The node's DNS.
    Default,
    /// Only the settings in spec.dnsConfig.
    None,
}

impl DnsPolicy {
    /// Reads the policy in a manifest. An empty string means `ClusterFirst`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "ClusterFirst" => Some(Self::ClusterFirst),
            "ClusterFirstWithHostNet" => Some(Self::ClusterFirstWithHostNet),
            "Default" => Some(Self::Default),
            "None" => Some(Self::None),
            _ => None,
        }
    }
}

/// The inputs for a pod's resolv.conf.
#[derive(Debug, Clone, Default)]
pub struct DnsInput<'a> {
    /// spec.dnsPolicy.
    pub policy: DnsPolicy,
    /// Whether the pod is on the host network.
    pub host_network: bool,
    /// Whether the pod can open IPv6 connections from a network of its own.
    pub has_ipv6: bool,
    /// The content of the node's resolv.conf.
    pub node_file: &'a str,
    /// The content of the resolv.conf with the upstream nameservers of the node's local resolver, such as
    /// systemd-resolved. Empty if the node has no local resolver.
    pub upstream_file: &'a str,
    /// The cluster's DNS servers; empty if there are none.
    pub cluster_dns: &'a [IpAddr],
    /// The cluster's DNS domain, such as `cluster.local`.
    pub cluster_domain: &'a str,
    /// metadata.namespace.
    pub namespace: &'a str,
    /// spec.dnsConfig.nameservers.
    pub nameservers: &'a [String],
    /// spec.dnsConfig.searches.
    pub searches: &'a [String],
    /// spec.dnsConfig.options: name and value.
    pub options: &'a [(String, Option<String>)],
}

/// A resolv.conf, and warnings about it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResolvConf {
    /// The file's content.
    pub text: String,
    /// Messages for the pod's events: entries that were left out, and nameservers that the pod cannot reach.
    pub warnings: Vec<String>,
}

/// /etc/resolv.conf of a pod.
#[must_use]
pub fn resolv_conf(input: &DnsInput<'_>) -> ResolvConf {
    let node = DnsSettings::of_node(input);
    let mut warning = None;
    let cluster = match input.policy {
        DnsPolicy::ClusterFirst => !input.host_network,
        DnsPolicy::ClusterFirstWithHostNet => true,
        DnsPolicy::Default | DnsPolicy::None => false,
    };
    let mut out = match input.policy {
        DnsPolicy::None => DnsSettings::default(),
        _ if cluster && !input.cluster_dns.is_empty() => {
            let domain = input.cluster_domain;
            let namespace = input.namespace;
            let mut searches = vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.to_owned()];
            searches.extend(node.searches);
            let nameservers = input.cluster_dns.iter().map(ToString::to_string).collect();
            DnsSettings { nameservers, searches, options: vec![("ndots".to_owned(), Some("5".to_owned()))] }
        }
        _ => {
            if !input.host_network && node.is_out_of_reach(input.has_ipv6) && input.nameservers.is_empty() {
                let servers = node.nameservers.join(" ");
                warning = Some(format!(
                    "the node's resolv.conf names {servers}, which answers nobody in the pod's network: start the node's agent \
                     with a --resolv-conf that names other nameservers, or state some in spec.dnsConfig"
                ));
            }
            node
        }
    };
    out.nameservers.extend(input.nameservers.iter().cloned());
    out.searches.extend(input.searches.iter().cloned());
    for (name, value) in input.options {
        out.options.retain(|(other, _)| other != name);
        out.options.push((name.clone(), value.clone()));
    }

    let mut out = out.render();
    out.warnings.extend(warning);
    out
}

/// The nameservers in a resolv.conf.
#[must_use]
pub fn nameservers(file: &str) -> Vec<SocketAddr> {
    DnsSettings::of(file).nameservers.iter().filter_map(|server| nameserver_address(server)).collect()
}

/// Parses an address, or a link-local one with the name or index of its link, as home routers announce: `fe80::1%eth0`.
fn nameserver_address(server: &str) -> Option<SocketAddr> {
    const PORT: u16 = 53;
    let Some((address, link)) = server.split_once('%') else {
        return Some(SocketAddr::new(server.parse().ok()?, PORT));
    };

    let index = link.parse().or_else(|_| nix::net::if_::if_nametoindex(link)).ok()?;
    Some(SocketAddrV6::new(address.parse::<Ipv6Addr>().ok()?, PORT, 0, index).into())
}

/// The settings in a resolv.conf that the agent keeps. It ignores all other lines.
#[derive(Debug, Default)]
struct DnsSettings {
    nameservers: Vec<String>,
    searches: Vec<String>,
    options: Vec<(String, Option<String>)>,
}

impl DnsSettings {
    /// The node's settings. A pod with a network of its own cannot reach a resolver on the node's loopback address,
    /// such as systemd-resolved or dnsmasq. Such a pod gets the nameservers that this resolver uses.
    fn of_node(input: &DnsInput<'_>) -> Self {
        let node = Self::of(input.node_file);
        if input.host_network || !node.is_out_of_reach(input.has_ipv6) {
            return node;
        }
        let upstream = Self::of(input.upstream_file);
        if upstream.nameservers.is_empty() || upstream.is_out_of_reach(input.has_ipv6) { node } else { upstream }
    }

    /// Whether there are nameservers, but a pod with a network of its own can reach none of them. A loopback address
    /// leads to the pod itself, and a link-local one is on another link.
    fn is_out_of_reach(&self, has_ipv6: bool) -> bool {
        !self.nameservers.is_empty()
            && self.nameservers.iter().all(|server| match server.parse::<IpAddr>() {
                Ok(IpAddr::V4(ip)) => ip.is_loopback(),
                Ok(IpAddr::V6(ip)) => !has_ipv6 || ip.is_loopback() || ip.is_unicast_link_local(),
                Err(_) => server.contains(':'),
            })
    }

    fn of(file: &str) -> Self {
        let mut out = Self::default();
        for line in file.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => out.nameservers.extend(words.next()),
                // If there are several such lines, the last one counts.
                Some("search" | "domain") => out.searches = words.collect(),
                Some("options") => out.options.extend(words.map(|word| match word.split_once(':') {
                    Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                    None => (word, None),
                })),
                _ => {}
            }
        }

        out
    }

    /// Renders the file, without the entries that resolvers would not read.
    fn render(mut self) -> ResolvConf {
        let mut out = ResolvConf::default();
        dedup(&mut self.nameservers);
        dedup(&mut self.searches);
        if self.nameservers.len() > MAX_NAMESERVERS {
            let omitted = self.nameservers.split_off(MAX_NAMESERVERS).join(" ");
            out.warnings.push(format!("resolvers read {MAX_NAMESERVERS} nameservers: {omitted} left out"));
        }

        let mut length = 0;
        let fitting = self.searches.iter().take(MAX_SEARCHES).take_while(|search| {
            // One byte more, for the space between two entries.
            length += search.len() + 1;
            length <= MAX_SEARCH_BYTES + 1
        });
        let fitting = fitting.count();

        if fitting < self.searches.len() {
            let omitted = self.searches.split_off(fitting).join(" ");
            out.warnings.push(format!(
                "resolvers read {MAX_SEARCHES} search domains of {MAX_SEARCH_BYTES} bytes: {omitted} left out"
            ));
        }

        for server in &self.nameservers {
            let _ = writeln!(out.text, "nameserver {server}");
        }
        if !self.searches.is_empty() {
            let _ = writeln!(out.text, "search {}", self.searches.join(" "));
        }

        let option = |(name, value): &(String, Option<String>)| match value {
            Some(value) => format!("{name}:{value}"),
            None => name.clone(),
        };
        if !self.options.is_empty() {
            let _ = writeln!(out.text, "options {}", self.options.iter().map(option).collect::<Vec<_>>().join(" "));
        }

        out
    }
}

/// Removes duplicates. Keeps the first occurrence of each entry, and the order.
fn dedup(entries: &mut Vec<String>) {
    let mut seen = std::collections::HashSet::new();
    entries.retain(|entry| seen.insert(entry.clone()));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(pod: &str, hostname: &str, subdomain: &str, fqdn: bool) -> Result<Hostnames, String> {
        hostnames(&HostnameInput {
            pod_name: pod,
            namespace: "ns",
            hostname,
            subdomain,
            set_hostname_as_fqdn: fqdn,
            cluster_domain: "cluster.local",
            of_machine: None,
        })
    }

    #[test]
    fn the_hostname_is_stated_or_the_pods_name() {
        let long = format!("{}-{}", "a".repeat(62), "b");
        for (pod, hostname, subdomain, fqdn, want) in [
            ("web", "", "", false, ("web", "", "web")),
            ("web", "front", "", false, ("front", "", "front")),
            ("web", "", "sub", false, ("web", "sub.ns.svc.cluster.local", "web")),
            ("web", "", "sub", true, ("web", "sub.ns.svc.cluster.local", "web.sub.ns.svc.cluster.local")),
            ("web", "", "", true, ("web", "", "web")),
            (&long, "", "", false, (&long[..62], "", &long[..62])),
        ] {
            let got = names(pod, hostname, subdomain, fqdn).expect(pod);
            assert_eq!((got.hostname.as_str(), got.domain.as_str(), got.uts.as_str()), want, "{pod}");
        }

        let error = names(&"a".repeat(50), "", "sub", true).expect_err("too long");
        assert!(error.contains("the kernel takes 64"), "{error}");
        let long = "a".repeat(50);
        let of_machine = HostnameInput {
            pod_name: &long,
            hostname: &long,
            subdomain: "sub",
            set_hostname_as_fqdn: true,
            of_machine: Some("node-1.example"),
            ..HostnameInput::default()
        };
        assert_eq!(hostnames(&of_machine).map(|names| names.uts), Ok("node-1.example".to_owned()));
    }

    #[test]
    fn hosts_have_the_pod_and_its_aliases() {
        let aliases = [HostAlias { ip: "192.0.2.7".into(), hostnames: vec!["a".into(), "b".into()] }];
        let ip = "10.1.0.5".parse().expect("ip");
        let text = etc_hosts(ip, &names("web", "", "", false).expect("names"), &aliases);
        assert!(text.starts_with("# Kubernetes-managed hosts file.\n"), "{text}");

        for line in ["127.0.0.1\tlocalhost", "10.1.0.5\tweb", "192.0.2.7\ta\tb"] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }

        let text = etc_hosts(ip, &names("web", "", "sub", false).expect("names"), &[]);
        assert!(text.ends_with("10.1.0.5\tweb.sub.ns.svc.cluster.local\tweb\n"), "{text}");
        assert_eq!(etc_hosts_of_node("127.0.0.1 x", &[]), "127.0.0.1 x\n");
        assert!(etc_hosts_of_node("", &aliases).ends_with("192.0.2.7\ta\tb\n"));
    }

    const NODE: &str =
        "# made by hand\ndomain old\nsearch lan corp ; note\nnameserver 192.0.2.53\noptions edns0 ndots:2\n";

    fn resolv(policy: &str, host_network: bool, dns: &[IpAddr]) -> String {
        let policy = DnsPolicy::parse(policy).expect("a policy");
        let input = DnsInput {
            policy,
            host_network,
            node_file: NODE,
            cluster_dns: dns,
            cluster_domain: "cluster.local",
            namespace: "ns",
            ..DnsInput::default()
        };
        resolv_conf(&input).text
    }

    #[test]
    fn the_dns_policy_selects_the_resolver() {
        let dns = ["10.0.0.10".parse().expect("ip")];
        let node = "nameserver 192.0.2.53\nsearch lan corp\noptions edns0 ndots:2\n";
        let cluster = "nameserver 10.0.0.10\nsearch ns.svc.cluster.local svc.cluster.local cluster.local lan corp\noptions ndots:5\n";
        for (policy, host_network, dns, want) in [
            ("", false, &[][..], node),
            ("ClusterFirst", false, &dns[..], cluster),
            ("ClusterFirst", true, &dns[..], node),
            ("ClusterFirstWithHostNet", true, &dns[..], cluster),
            ("Default", false, &dns[..], node),
            ("None", false, &dns[..], ""),
        ] {
            assert_eq!(resolv(policy, host_network, dns), want, "{policy}");
        }

        assert_eq!(DnsPolicy::parse("clusterfirst"), None);
    }

    #[test]
    fn dns_config_is_merged_within_resolver_limits() {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let input = DnsInput {
            policy: DnsPolicy::Default,
            node_file: NODE,
            nameservers: &texts(&["192.0.2.53", "1.1.1.1", "2.2.2.2", "3.3.3.3"]),
            searches: &texts(&["corp", "x.y"]),
            options: &[("ndots".into(), Some("1".into())), ("rotate".into(), None)],
            ..DnsInput::default()
        };
        let out = resolv_conf(&input);
        let want = "nameserver 192.0.2.53\nnameserver 1.1.1.1\nnameserver 2.2.2.2\nsearch lan corp x.y\noptions edns0 ndots:1 rotate\n";
        assert_eq!(out.text, want);
        assert!(out.warnings.len() == 1 && out.warnings[0].contains("3.3.3.3"), "{:?}", out.warnings);

        let many: Vec<String> = (0..40).map(|n| format!("d{n}.example")).collect();
        let out = resolv_conf(&DnsInput { policy: DnsPolicy::None, searches: &many, ..DnsInput::default() });
        assert_eq!(out.text.split_whitespace().count(), 1 + MAX_SEARCHES);
        assert!(out.warnings[0].contains("d39.example"));

        let wide: Vec<String> = (0..20).map(|n| format!("{n:0>200}")).collect();
        let out = resolv_conf(&DnsInput { policy: DnsPolicy::None, searches: &wide, ..DnsInput::default() });
        assert!(out.text.len() <= "search ".len() + MAX_SEARCH_BYTES + 1 && out.warnings.len() == 1);
    }

    /// Each case has the nameservers of the node, those that the node's own resolver uses and those in the pod's
    /// manifest, then the pod's resulting nameservers and whether there is a warning.
    #[test]
    fn a_resolver_on_the_nodes_loopback_is_passed_over() {
        let file = |servers: &str| -> String {
            servers.split_whitespace().map(|server| format!("nameserver {server}\n")).collect()
        };
        for (policy, host_network, node, upstream, own, want, is_warned) in [
            ("", false, "192.0.2.1", "192.0.2.2", "", "192.0.2.1", false),
            ("", false, "127.0.0.53", "192.0.2.2 192.0.2.3", "", "192.0.2.2 192.0.2.3", false),
            ("Default", false, "127.0.0.53 ::1", "192.0.2.2", "", "192.0.2.2", false),
            ("", false, "fe80::1%eth0 2001:db8::53", "192.0.2.2", "", "192.0.2.2", false),
            ("", false, "2001:db8::53", "", "", "2001:db8::53", true),
            ("", true, "2001:db8::53", "192.0.2.2", "", "2001:db8::53", false),
            // One reachable nameserver is enough.
            ("", false, "127.0.0.1 192.0.2.1", "192.0.2.2", "", "127.0.0.1 192.0.2.1", false),
            ("", false, "127.0.0.53", "", "", "127.0.0.53", true),
            ("", false, "127.0.0.53", "127.0.0.1", "", "127.0.0.53", true),
            ("", false, "127.0.0.53", "", "192.0.2.4", "127.0.0.53 192.0.2.4", false),
            // A pod on the host network reaches the node's resolver. With the policy `None` only the pod's own
            // nameservers count, and 127.0.0.1 may be a resolver in the pod.
            ("", true, "127.0.0.53", "192.0.2.2", "", "127.0.0.53", false),
            ("None", false, "127.0.0.53", "192.0.2.2", "127.0.0.1", "127.0.0.1", false),
            ("", false, "", "192.0.2.2", "", "", false),
        ] {
            let own: Vec<String> = own.split_whitespace().map(str::to_owned).collect();
            let out = resolv_conf(&DnsInput {
                policy: DnsPolicy::parse(policy).expect("a policy"),
                host_network,
                node_file: &file(node),
                upstream_file: &file(upstream),
                nameservers: &own,
                ..DnsInput::default()
            });
            let servers: Vec<&str> = out.text.lines().filter_map(|line| line.strip_prefix("nameserver ")).collect();
            assert_eq!((servers.join(" ").as_str(), out.warnings.len()), (want, usize::from(is_warned)), "{node}");
        }
    }

    #[test]
    fn a_pod_with_ipv6_uses_ipv6_nameservers_beyond_the_link() {
        for (node, upstream, want, is_warned) in [
            ("2001:db8::53", "192.0.2.2", "2001:db8::53", false),
            ("127.0.0.53", "2001:db8::53", "2001:db8::53", false),
            ("::1", "fe80::1%eth0", "::1", true),
            ("fe80::1", "fe80::1", "fe80::1", true),
        ] {
            let out = resolv_conf(&DnsInput {
                policy: DnsPolicy::Default,
                has_ipv6: true,
                node_file: &format!("nameserver {node}"),
                upstream_file: &format!("nameserver {upstream}"),
                ..DnsInput::default()
            });
            assert_eq!((out.text, !out.warnings.is_empty()), (format!("nameserver {want}\n"), is_warned), "{node}");
        }
    }

    #[test]
    fn a_link_local_nameserver_keeps_its_link() {
        let servers = ["192.0.2.1", "2001:db8::53", "fe80::1%lo", "fe80::2%7", "fe80::3%missing", "name"];
        let file = servers.map(|server| format!("nameserver {server}\n")).concat();

        let found: Vec<String> = nameservers(&file).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["192.0.2.1:53", "[2001:db8::53]:53", "[fe80::1%1]:53", "[fe80::2%7]:53"]);
    }
}
