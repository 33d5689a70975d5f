//! The addresses of the views.

use std::fmt::Write as _;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::AppName;

/// The characters that a value in a query does not keep.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// The address of a view.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageRoute {
    /// The whole cluster.
    Cluster,
    /// The share of one namespace in the cluster's view.
    Namespace(String),
    /// The share of one node in the cluster's view.
    Node(String),
    /// An app.
    App(AppName),
    /// A pod, which may be gone.
    Pod {
        /// The namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// The container whose log the view shows. Empty for the container that `minictl logs` chooses.
        container: String,
        /// Whether the log is that of the run before the last restart.
        is_previous: bool,
    },
}

impl PageRoute {
    /// The view of a pod with its usual log.
    pub fn pod(namespace: &str, name: &str) -> PageRoute {
        PageRoute::Pod { namespace: namespace.into(), name: name.into(), container: String::new(), is_previous: false }
    }

    /// The route of a path with its query, as [`href`](Self::href) writes them. `None` if they name no view.
    pub fn parse(href: &str) -> Option<PageRoute> {
        let (path, query) = href.split_once('?').unwrap_or((href, ""));
        let value = |name| parameter(query, name);
        Some(match path {
            "/" => {
                let share = value("node").map(PageRoute::Node).or_else(|| value("namespace").map(PageRoute::Namespace));
                share.unwrap_or(PageRoute::Cluster)
            }
            "/app" => {
                PageRoute::App(AppName { namespace: value("namespace")?, name: value("name")?, kind: value("kind")? })
            }
            "/pod" => PageRoute::Pod {
                namespace: value("namespace")?,
                name: value("name")?,
                container: value("container").unwrap_or_default(),
                is_previous: value("previous").is_some_and(|previous| previous == "1"),
            },
            _ => return None,
        })
    }

    /// The path and the query, such as `/pod?namespace=shop&name=web-1`. The values are percent-encoded.
    pub fn href(&self) -> String {
        match self {
            PageRoute::Cluster => "/".to_owned(),
            PageRoute::Namespace(namespace) => with_query("/", &[("namespace", namespace)]),
            PageRoute::Node(node) => with_query("/", &[("node", node)]),
            PageRoute::App(AppName { namespace, name, kind }) => {
                with_query("/app", &[("namespace", namespace), ("kind", kind), ("name", name)])
            }
            PageRoute::Pod { namespace, name, container, is_previous } => {
                let previous = if *is_previous { "1" } else { "" };
                let query =
                    [("namespace", &**namespace), ("name", name), ("container", container), ("previous", previous)];
                with_query("/pod", &query)
            }
        }
    }
}

/// The first value of a parameter, unless it is empty.
fn parameter(query: &str, name: &str) -> Option<String> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    (!value.is_empty()).then(|| percent_decode_str(value).decode_utf8_lossy().into_owned())
}

/// Appends the parameters that have a value.
fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    let mut href = path.to_owned();
    for (index, (name, value)) in parameters.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        let value = utf8_percent_encode(value, RESERVED);
        let _ = write!(href, "{}{name}={value}", if index == 0 { '?' } else { '&' });
    }
    href
}
