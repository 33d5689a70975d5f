//! Records which ports of the node are forwarded to pods (`hostPort`), in one small file per pod below
//! `<data-dir>/ports/`. A restarted agent reads these files before it installs its firewall rules, so the ports stay
//! forwarded.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use minipod_fs::{file_error, ignore_disk_failure};
use minipod_proto::publishing::{POLICY_ALL, POLICY_REQUESTED};
use minipod_scrub::protected::ProtectedFile;

use super::ipam::{check_uid, protected};
use super::{NetError, conntrack};

/// A transport protocol with ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Reads the protocol's name in a manifest. An empty name means TCP.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "" | "tcp" => Some(Self::Tcp),
            "udp" => Some(Self::Udp),
            "sctp" => Some(Self::Sctp),
            _ => None,
        }
    }

    /// The protocol's name in nft's rules.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// A port of the node that a pod requests (`hostPort`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortMapping {
    /// The port's protocol.
    pub protocol: Protocol,
    /// The node's address at which the port is forwarded; `None`: at all of the node's addresses.
    pub host_ip: Option<Ipv4Addr>,
    /// The node's port.
    pub host_port: u16,
    /// The pod's port.
    pub port: u16,
    /// Whether the pod asks for it to be open on a node that publishes only on request. So does a `host_ip`.
    pub is_requested: bool,
}

impl PortMapping {
    /// Whether this is a TCP port at an address that other machines reach.
    #[must_use]
    pub fn is_public_tcp(&self) -> bool {
        self.protocol == Protocol::Tcp && !self.host_ip.is_some_and(|ip| ip.is_loopback())
    }
}

/// A requested port and the address of its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortForward {
    /// The requested port.
    pub mapping: PortMapping,
    /// The pod's address.
    pub pod_ip: Ipv4Addr,
}

impl PortForward {
    /// The protocol's number and the node's port, for UDP and SCTP. When the forward changes, the agent must delete the
    /// kernel's conntrack entries for this port (see `conntrack`). Returns `None` for TCP, which does not need that.
    pub(super) fn conntrack_key(&self) -> Option<(u8, u16)> {
        match self.mapping.protocol {
            Protocol::Tcp => None,
            Protocol::Udp => Some((conntrack::UDP, self.mapping.host_port)),
            Protocol::Sctp => Some((conntrack::SCTP, self.mapping.host_port)),
        }
    }
}

/// Which `hostPort`s a node opens to clients outside the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HostPortPolicy {
    #[default]
    All,
    Requested,
    /// As after a restore of the datastore.
    Closed,
}

impl HostPortPolicy {
    /// Reads a value of the node's label for publishing. An unknown one closes all ports.
    pub(super) fn parse(value: &str) -> Self {
        match value {
            POLICY_ALL => Self::All,
            POLICY_REQUESTED => Self::Requested,
            _ => Self::Closed,
        }
    }

    pub(super) fn publishes(self, mapping: &PortMapping) -> bool {
        match self {
            Self::All => true,
            Self::Requested => mapping.is_requested || mapping.host_ip.is_some(),
            Self::Closed => false,
        }
    }
}

/// The port forwards of all pods of the node.
#[derive(Debug)]
pub(super) struct PortForwards {
    dir: PathBuf,
    by_uid: BTreeMap<String, Vec<PortForward>>,
    /// A file with the policy, unless that is [`HostPortPolicy::All`].
    policy_file: PathBuf,
    pub policy: HostPortPolicy,
}

impl PortForwards {
    /// Reads the files below `data_dir`, and removes those that are empty or malformed.
    pub(super) fn open(data_dir: &Path) -> Result<Self, NetError> {
        let dir = data_dir.join("ports");
        fs::create_dir_all(&dir).map_err(file_error("create directory", &dir))?;
        let mut by_uid = BTreeMap::new();
        for path in ProtectedFile::list(&dir).map_err(file_error("list", &dir))? {
            let uid = path.file_name().and_then(|name| name.to_str()).filter(|uid| check_uid(uid).is_ok());
            let text = String::from_utf8(protected(&path).read().unwrap_or_default()).unwrap_or_default();
            let forwards: Option<Vec<PortForward>> = text.lines().map(parse_line).collect();
            match (uid, forwards) {
                (Some(uid), Some(forwards)) if !forwards.is_empty() => {
                    by_uid.insert(uid.to_owned(), forwards);
                }
                _ => {
                    tracing::warn!(path = %path.display(), "remove a broken entry of the book of ports");
                    ignore_disk_failure(protected(&path).remove()).map_err(file_error("remove", &path))?;
                }
            }
        }

        let policy_file = data_dir.join("ports-on-request");
        let policy = match fs::read_to_string(&policy_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => HostPortPolicy::All,
            read => HostPortPolicy::parse(&read.unwrap_or_default()),
        };
        Ok(Self { dir, by_uid, policy_file, policy })
    }

    /// Records the node's publishing policy. Returns whether it has changed.
    pub(super) fn set_policy(&mut self, policy: HostPortPolicy) -> bool {
        if std::mem::replace(&mut self.policy, policy) == policy {
            return false;
        }

        // Without the file, the next agent learns the policy a moment later, with its Services.
        let saved = match policy {
            HostPortPolicy::All => fs::remove_file(&self.policy_file),
            HostPortPolicy::Requested => fs::write(&self.policy_file, POLICY_REQUESTED),
            HostPortPolicy::Closed => fs::write(&self.policy_file, ""),
        };
        if let Err(error) = saved {
            tracing::warn!(path = %self.policy_file.display(), %error, "the publishing policy is not saved");
        }
        true
    }

    /// All port forwards, in a fixed order.
    pub(super) fn all(&self) -> Vec<PortForward> {
        self.by_uid.values().flatten().copied().collect()
    }

    /// The port forwards of a pod.
    pub(super) fn of(&self, uid: &str) -> &[PortForward] {
        self.by_uid.get(uid).map_or(&[], Vec::as_slice)
    }

    /// Replaces the pod's port forwards. Returns whether they have changed.
    pub(super) fn set(&mut self, uid: &str, forwards: Vec<PortForward>) -> Result<bool, NetError> {
        if self.of(uid) == forwards {
            return Ok(false);
        }

        let path = self.dir.join(uid);
        if forwards.is_empty() {
            // If the file stays, the next agent removes it when it learns that the pod is gone.
            ignore_disk_failure(protected(&path).remove()).map_err(file_error("remove", &path))?;
            self.by_uid.remove(uid);
            return Ok(true);
        }

        let text: String = forwards.iter().map(format_line).collect();
        protected(&path).write(text.as_bytes()).map_err(file_error("write", &path))?;
        self.by_uid.insert(uid.to_owned(), forwards);
        Ok(true)
    }

    /// Removes the port forwards of pods that are not in `live`. Returns whether there were such forwards.
    pub(super) fn reconcile(&mut self, live: &HashSet<String>) -> Result<bool, NetError> {
        let stale: Vec<String> = self.by_uid.keys().filter(|uid| !live.contains(*uid)).cloned().collect();
        for uid in &stale {
            self.set(uid, Vec::new())?;
        }
        Ok(!stale.is_empty())
    }
}

fn format_line(forward: &PortForward) -> String {
    let PortForward { mapping, pod_ip } = forward;
    let host_ip = mapping.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED);
    let request = if mapping.is_requested { " requested" } else { "" };
    format!("{} {host_ip} {} {pod_ip} {}{request}\n", mapping.protocol.name(), mapping.host_port, mapping.port)
}

fn parse_line(line: &str) -> Option<PortForward> {
    let mut words = line.split(' ');
    let mut next = || words.next();
    let protocol = Protocol::parse(next()?)?;
    let host_ip: Ipv4Addr = next()?.parse().ok()?;
    let host_ip = Some(host_ip).filter(|ip| !ip.is_unspecified());
    let host_port = next()?.parse().ok()?;
    let pod_ip = next()?.parse().ok()?;
    let port = next()?.parse().ok()?;
    let is_requested = next().is_some();
    Some(PortForward { mapping: PortMapping { protocol, host_ip, host_port, port, is_requested }, pod_ip })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn forward(protocol: Protocol, host_ip: Option<&str>, host_port: u16, pod: &str, port: u16) -> PortForward {
        let host_ip = host_ip.map(|ip| ip.parse().expect("an address"));
        let mapping = PortMapping { protocol, host_ip, host_port, port, is_requested: false };
        PortForward { mapping, pod_ip: pod.parse().expect("an address") }
    }

    #[test]
    fn port_forwards_persist_until_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || PortForwards::open(dir.path()).expect("a book");
        let web = vec![
            forward(Protocol::Tcp, None, 8080, "10.0.0.2", 80),
            forward(Protocol::Udp, Some("192.0.2.1"), 53, "10.0.0.2", 5353),
        ];

        let other = vec![forward(Protocol::Sctp, None, 9, "10.0.0.3", 9)];
        let mut ipam = open();
        assert!(ipam.set("web", web.clone()).expect("set"));
        assert!(!ipam.set("web", web.clone()).expect("set"), "the same again");
        assert!(ipam.set("other", other.clone()).expect("set"));
        assert!(!ipam.set("none", Vec::new()).expect("set"));

        std::fs::write(dir.path().join("ports/broken"), "tcp x").expect("write");
        let mut ipam = open();
        assert_eq!(ipam.all(), [other, web.clone()].concat());
        assert!(!dir.path().join("ports/broken").exists());

        let live = HashSet::from(["web".to_owned()]);
        assert!(ipam.reconcile(&live).expect("reconcile") && !ipam.reconcile(&live).expect("reconcile"));
        assert_eq!(open().all(), web);
    }
}
