//! The endpoints (*pages*) of the kubelet HTTP API that a node serves. All are read-only.

/// The port on which Kubernetes clients expect a kubelet.
pub const KUBELET_PORT: u16 = 10250;

/// An endpoint of the kubelet API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Page {
    /// Node agent and volume metrics.
    Metrics,
    /// The metrics of cgroups and network interfaces.
    Cadvisor,
    /// The CPU and memory that metrics-server reads.
    Resource,
    /// The results of probes.
    Probes,
    /// The agent's health as a metric.
    Slis,
    /// The resource usage of the node and its pods, as JSON.
    Summary,
    /// The node's pods, as JSON.
    Pods,
    /// The agent's health.
    Health,
}

impl Page {
    /// All endpoints.
    pub const ALL: [Page; 8] = [
        Page::Metrics,
        Page::Cadvisor,
        Page::Resource,
        Page::Probes,
        Page::Slis,
        Page::Summary,
        Page::Pods,
        Page::Health,
    ];

    /// The endpoint for a path, which may end with a slash.
    ///
    /// # Errors
    /// There is no such endpoint. The message lists the valid ones.
    pub fn at(path: &str) -> Result<Page, String> {
        let wanted = path.strip_suffix('/').unwrap_or(path);
        Page::ALL.into_iter().find(|page| page.path() == wanted).ok_or_else(|| {
            let shown: String = path.chars().take(100).collect();
            format!("path: found {shown:?}: a node serves only {}", Page::ALL.map(Page::path).join(", "))
        })
    }

    /// The endpoint's URL path.
    pub fn path(self) -> &'static str {
        match self {
            Page::Metrics => "/metrics",
            Page::Cadvisor => "/metrics/cadvisor",
            Page::Resource => "/metrics/resource",
            Page::Probes => "/metrics/probes",
            Page::Slis => "/metrics/slis",
            Page::Summary => "/stats/summary",
            Page::Pods => "/pods",
            Page::Health => "/healthz",
        }
    }

    /// The value of the header `Content-Type`.
    pub fn media_type(self) -> &'static str {
        match self {
            Page::Summary | Page::Pods => "application/json",
            Page::Health => "text/plain; charset=utf-8",
            _ => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// The subresources of `nodes` that grant access to the endpoint on the node's own port. The verb `get` on one of
    /// them is enough. The narrowest comes first.
    pub fn subresources(self) -> &'static [&'static str] {
        match self {
            Page::Metrics | Page::Cadvisor | Page::Resource | Page::Probes | Page::Slis => &["metrics"],
            Page::Summary => &["stats"],
            Page::Pods => &["pods", "proxy"],
            Page::Health => &["healthz", "proxy"],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_exact_path_matches_a_node_endpoint() {
        assert_eq!(Page::at("/metrics/cadvisor"), Ok(Page::Cadvisor));
        assert_eq!(Page::at("/pods/"), Ok(Page::Pods));
        for path in ["", "/", "pods", "/pods//", "/metrics/../pods", "/metrics/other", "/exec/a/b/c"] {
            assert!(Page::at(path).is_err_and(|why| why.contains("/stats/summary")), "{path}");
        }
    }
}
