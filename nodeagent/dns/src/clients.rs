//! The files through which the agent tells the DNS server which Compose pod has an address.
//!
//! Each file is named after the address. Its first line is the pod's namespace, and each further line is a label as
//! `KEY=VALUE`. The agent writes it before the pod has a process, so the server does not read a partial one.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs, io,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use minipod_proto::{
    network_names::{ISOLATED_LABEL, PROJECT_LABEL, SERVICE_LABEL},
    v1::ObjectMeta,
};

/// A pod of a Compose project that sends a query.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    pub address: Ipv4Addr,
    pub namespace: String,
    /// Each as `KEY=VALUE`.
    pub labels: BTreeSet<String>,
}

impl Client {
    /// Whether the pod has no external connectivity. A forwarded query could carry its data outside.
    pub fn is_isolated(&self) -> bool {
        self.labels.contains(&format!("{ISOLATED_LABEL}=true"))
    }

    /// Whether the pod belongs to the Compose service with this Service name, in its own namespace.
    pub fn belongs_to(&self, service: &str) -> bool {
        self.labels.contains(&format!("{SERVICE_LABEL}={service}"))
    }
}

/// Whether a pod resolves short names.
#[must_use]
pub fn is_compose_pod(pod: &ObjectMeta) -> bool {
    pod.labels.contains_key(PROJECT_LABEL)
}

/// The directory of these files.
#[derive(Debug, Clone)]
pub struct ClientDirectory {
    path: PathBuf,
}

impl ClientDirectory {
    /// Creates nothing yet.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Records that a pod has got an address. Call it for every pod, so that none inherits the names of an earlier one.
    ///
    /// # Errors
    /// When the file cannot be written or removed.
    pub fn assign(&self, address: Ipv4Addr, pod: &ObjectMeta) -> io::Result<()> {
        if !is_compose_pod(pod) {
            return self.release(address);
        }

        let mut text = format!("{}\n", pod.namespace);
        for (key, value) in &pod.labels {
            let _ = writeln!(text, "{key}={value}");
        }
        fs::create_dir_all(&self.path)?;
        fs::write(self.file(address), text)
    }

    /// Records that no pod has an address.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn release(&self, address: Ipv4Addr) -> io::Result<()> {
        match fs::remove_file(self.file(address)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// The Compose pod with this address.
    pub(crate) fn find(&self, address: IpAddr) -> Option<Client> {
        let IpAddr::V4(address) = address else { return None };
        let text = fs::read_to_string(self.file(address)).ok()?;

        let mut lines = text.lines().map(str::to_owned);
        Some(Client { address, namespace: lines.next()?, labels: lines.collect() })
    }

    fn file(&self, address: Ipv4Addr) -> PathBuf {
        self.path.join(address.to_string())
    }
}
