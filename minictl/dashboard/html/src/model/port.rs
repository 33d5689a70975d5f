//! The data of the dashboard's list of open ports.

/// The output of `minictl network ports`.
#[derive(Debug, Clone, Default)]
pub struct PortList {
    /// The ports, those at public addresses first.
    pub rows: Vec<PortRow>,
    /// The number of additional ports that the API server has not sent.
    pub omitted: usize,
    /// Reasons why the list may be incomplete or out of date.
    pub caveats: Vec<String>,
}

/// A port that the cluster opens on one of its machines.
#[derive(Debug, Clone, Default)]
pub struct PortRow {
    /// Empty if no node has the address.
    pub node: String,
    /// An IP address or a DNS name.
    pub address: String,
    /// Who can reach the address: `public`, `private` or `loopback`.
    pub scope: String,
    /// The port with its protocol, such as `5432/TCP`.
    pub port: String,
    /// How the port is opened, such as `LoadBalancer`.
    pub via: String,
    /// The object or daemon that opens it, such as `service shop/db`.
    pub owner: String,
    /// The owner's namespace.
    pub namespace: String,
    /// Whether the host firewall applies, such as `ufw bypassed`.
    pub firewall: String,
    /// The clients that may connect.
    pub clients: String,
    /// Whether the whole internet reaches the port, regardless of the host firewall.
    pub is_unprotected: bool,
}
