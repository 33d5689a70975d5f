//! The data of a site: an Ingress or a Gateway API route, with its recent requests.

use super::{AppName, StateText, ViewPart};

/// The sites of a view.
#[derive(Debug, Clone, Default)]
pub struct SiteList {
    /// The sites.
    pub rows: Vec<SiteRow>,
    /// Whether the request history can be read. The rows have the data, and this has the nodes that did not respond.
    pub missing_nodes: ViewPart<Vec<String>>,
}

/// An Ingress or a route.
#[derive(Debug, Clone, Default)]
pub struct SiteRow {
    /// The namespace.
    pub namespace: String,
    /// The object, such as `ingress/shop`.
    pub object: String,
    /// The site's addresses. The list shows the first one.
    pub urls: Vec<String>,
    /// The apps that serve the site.
    pub apps: Vec<AppName>,
    /// The state in a few words.
    pub state: StateText,
    /// The last hour, ending with the current minute. Empty if there was no request.
    pub minutes: Vec<SiteMinute>,
}

/// The requests of a site in one minute.
#[derive(Debug, Clone, Copy, Default)]
pub struct SiteMinute {
    /// All requests.
    pub requests: u64,
    /// The responses with a 5xx status.
    pub errors: u64,
    /// The sum of the times until the response headers.
    pub total_latency_micros: u64,
    /// The longest of these times.
    pub max_latency_micros: u64,
}
