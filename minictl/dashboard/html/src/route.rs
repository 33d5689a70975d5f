//! The URLs of the dashboard views.

use std::fmt::Write as _;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::AppName;

/// The characters that are percent-encoded in query values.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// The URL of a view.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageRoute {
    /// The whole cluster.
    Cluster,
    /// The cluster view, filtered to one namespace.
    Namespace(String),
    /// The cluster view, filtered to one node.
    Node(String),
    /// The objects that match the text of the search box.
    Search(String),
    /// An app (a top-level workload).
    App(AppName),
    /// A pod, which may have been deleted.
    Pod {
        /// The namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// The uid of a deleted pod, because a StatefulSet gives its next pod the same name. Empty for the newest pod.
        deleted_uid: String,
        /// The container whose log the view shows. Empty for the container that `minictl logs` chooses.
        container: String,
        /// Whether to show the previous container instance's log, from before the last restart.
        is_previous: bool,
    },
}

impl PageRoute {
    /// The view of a pod with its default log.
    pub fn pod(namespace: &str, name: &str) -> PageRoute {
        PageRoute::deleted_pod(namespace, name, "")
    }

    /// The view of a deleted pod with its default log.
    pub(crate) fn deleted_pod(namespace: &str, name: &str, uid: &str) -> PageRoute {
        let namespace = namespace.to_owned();
        let name = name.to_owned();
        let deleted_uid = uid.to_owned();
        PageRoute::Pod { namespace, name, deleted_uid, container: String::new(), is_previous: false }
    }

    /// The path and the query, such as `/pod?namespace=shop&name=web-1`. The values are percent-encoded.
    pub fn href(&self) -> String {
        match self {
            PageRoute::Cluster => "/".to_owned(),
            PageRoute::Namespace(namespace) => with_query("/", &[("namespace", namespace)]),
            PageRoute::Node(node) => with_query("/", &[("node", node)]),
            PageRoute::Search(query) => with_query("/", &[("q", query)]),
            PageRoute::App(AppName { namespace, name, kind }) => {
                with_query("/app", &[("namespace", namespace), ("kind", kind), ("name", name)])
            }
            PageRoute::Pod { namespace, name, deleted_uid, container, is_previous } => {
                let previous = if *is_previous { "1" } else { "" };
                let query = [
                    ("namespace", &**namespace),
                    ("name", name),
                    ("gone", deleted_uid),
                    ("container", container),
                    ("previous", previous),
                ];
                with_query("/pod", &query)
            }
        }
    }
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
