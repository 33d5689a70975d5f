//! The table of kinds. A new kind is a row here, and its fields are in core.proto or documents.proto.

use std::fmt;

use crate::names::{self, Check};

/// A row of the table.
struct Row {
    name: &'static str,
    plural: &'static str,
    short: &'static str,
    api_version: &'static str,
    scope: Scope,
    storage: Storage,
}

/// Where the objects of a kind are.
#[derive(PartialEq, Eq)]
enum Scope {
    /// Each object belongs to a namespace.
    Namespaced,
    /// The objects are for the whole cluster.
    Cluster,
}

/// The form of the objects in the store.
#[derive(PartialEq, Eq)]
enum Storage {
    /// A message of core.proto, for the objects that schedulers and agents handle by the thousand.
    Typed,
    /// A [`Document`](crate::v1::Document), whose content is JSON.
    Json,
}

macro_rules! kinds {
    ($count:literal kinds; $($kind:ident $plural:literal $short:literal $version:literal $scope:ident $storage:ident;)*) => {
        /// The kinds of objects.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[allow(missing_docs)]
        pub enum Kind {
            $($kind,)*
        }

        impl Kind {
            /// All kinds of objects.
            pub const ALL: [Kind; $count] = [$(Kind::$kind,)*];
        }

        static ROWS: [Row; $count] = [$(Row {
            name: stringify!($kind),
            plural: $plural,
            short: $short,
            api_version: $version,
            scope: Scope::$scope,
            storage: Storage::$storage,
        },)*];
    };
}

kinds! {
    15 kinds;
    Pod "pods" "po" "v1" Namespaced Typed;
    Node "nodes" "no" "v1" Cluster Typed;
    Namespace "namespaces" "ns" "v1" Cluster Typed;
    Event "events" "ev" "v1" Namespaced Typed;
    ConfigMap "configmaps" "cm" "v1" Namespaced Typed;
    Secret "secrets" "" "v1" Namespaced Typed;
    PriorityClass "priorityclasses" "pc" "scheduling.k8s.io/v1" Cluster Typed;
    PodDisruptionBudget "poddisruptionbudgets" "pdb" "policy/v1" Namespaced Typed;
    PersistentVolumeClaim "persistentvolumeclaims" "pvc" "v1" Namespaced Typed;
    ServiceAccount "serviceaccounts" "sa" "v1" Namespaced Json;
    Role "roles" "" "rbac.authorization.k8s.io/v1" Namespaced Json;
    ClusterRole "clusterroles" "" "rbac.authorization.k8s.io/v1" Cluster Json;
    RoleBinding "rolebindings" "" "rbac.authorization.k8s.io/v1" Namespaced Json;
    ClusterRoleBinding "clusterrolebindings" "" "rbac.authorization.k8s.io/v1" Cluster Json;
    Lease "leases" "" "coordination.k8s.io/v1" Namespaced Json;
}

impl Kind {
    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }

    /// The name, as in the field `kind`.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The plural name, as in store keys and REST paths.
    pub fn plural(self) -> &'static str {
        self.row().plural
    }

    /// kubectl's short name; empty if it has none.
    pub fn short(self) -> &'static str {
        self.row().short
    }

    /// The value of the field `apiVersion`.
    pub fn api_version(self) -> &'static str {
        self.row().api_version
    }

    /// The API group: `apiVersion` without the version. Empty for Kubernetes' core.
    pub fn group(self) -> &'static str {
        self.api_version().split_once('/').map_or("", |(group, _)| group)
    }

    /// Whether objects of this kind belong to a namespace.
    pub fn namespaced(self) -> bool {
        self.row().scope == Scope::Namespaced
    }

    /// Whether objects of this kind are stored as JSON, in the form of a [`Document`](crate::v1::Document).
    pub fn is_document(self) -> bool {
        self.row().storage == Storage::Json
    }

    /// The kind with exactly this name.
    pub fn from_name(name: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The kind with this singular, plural or short name, in upper or lower case.
    pub fn parse(text: &str) -> Option<Kind> {
        let text = text.to_ascii_lowercase();
        Kind::ALL.into_iter().find(|kind| {
            kind.plural() == text
                || kind.name().to_ascii_lowercase() == text
                || (!text.is_empty() && kind.short() == text)
        })
    }

    /// The reason why minipod lacks a kind of Kubernetes; `None` if Kubernetes has no kind of this name.
    pub fn missing(text: &str) -> Option<&'static str> {
        crate::unsupported::foreign_word(text)
    }

    /// Checks the name of an object of this kind.
    ///
    /// # Errors
    /// The form that is valid.
    pub fn check_name(self, name: &str) -> Check {
        match self {
            Kind::Namespace => names::dns_label(name),
            // Kubernetes' own roles have names such as `system:node`.
            Kind::Role | Kind::ClusterRole | Kind::RoleBinding | Kind::ClusterRoleBinding => names::path_segment(name),
            _ => names::dns_subdomain(name),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Object;

    #[test]
    fn kinds_by_every_name() {
        for kind in Kind::ALL {
            for text in [kind.name(), kind.plural(), &kind.name().to_uppercase()] {
                assert_eq!(Kind::parse(text), Some(kind), "{text}");
            }
            assert_eq!(Kind::from_name(kind.name()), Some(kind));
            assert_eq!(Object::empty(kind).kind_of(), Some(kind));
            assert!(crate::schema::message(kind.name()).is_some(), "{kind} has no fields in a .proto file");
        }
        assert_eq!(Kind::parse("po"), Some(Kind::Pod));
        assert_eq!(Kind::parse(""), None);
        assert_eq!(Kind::from_name("pod"), None);
    }

    #[test]
    fn names_of_roles_may_have_colons() {
        assert!(Kind::ClusterRole.check_name("system:Node").is_ok());
        assert!(Kind::ClusterRole.check_name("a/b").is_err());
        assert!(Kind::ServiceAccount.check_name("system:node").is_err());
        assert!(Kind::Namespace.check_name("a.b").is_err() && Kind::Pod.check_name("a.b").is_ok());
    }
}
