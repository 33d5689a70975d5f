//! Identifies the *tenant* on whose behalf a tunnel (a node agent's stream for one request) is opened. Nodes and API
//! servers limit tunnels per tenant, so that one tenant cannot starve the others.

use minipod_identity::user::{SERVICE_ACCOUNT, User};

/// A tunnel's tenant, worded as it appears in error messages. The protobuf field for it is `party`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant(pub(super) String);

impl Tenant {
    /// The API server itself, which measures and inspects nodes and manages their images and PVCs.
    pub const SERVER: Tenant = Tenant(String::new());

    /// All service accounts of a namespace are one tenant, because a user with the `edit` role can create any number of
    /// them.
    pub fn user(user: &User) -> Tenant {
        match user.name.strip_prefix(SERVICE_ACCOUNT).and_then(|rest| rest.split_once(':')) {
            Some((namespace, _)) => Tenant(format!("the service accounts of namespace {namespace:?}")),
            None => Tenant(format!("user {:?}", user.name)),
        }
    }

    /// A namespace's volume moves, backups and volume replication.
    pub fn claims(namespace: &str) -> Tenant {
        Tenant(format!("the claims of namespace {namespace:?}"))
    }

    /// Pulls before rollouts. A slow registry can keep many open, which must not block image loads.
    pub fn rollouts() -> Tenant {
        Tenant("the rollouts that pull images".to_owned())
    }

    /// Nodes that fetch the blobs of images from `minictl image load` from a node that has a replica.
    pub fn blobs() -> Tenant {
        Tenant("the nodes that fetch images".to_owned())
    }

    /// The API server's calls to the webhooks behind one Service.
    pub fn webhook(namespace: &str, service: &str) -> Tenant {
        Tenant(format!("the webhooks of service {:?}", format!("{namespace}/{service}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_accounts_of_a_namespace_are_one_tenant() {
        let account = |namespace, name| Tenant::user(&User::service_account(namespace, name));
        assert_eq!(account("shop", "a"), account("shop", "b"));
        let person = |name: &str| Tenant::user(&User::new(name, []));
        let all = [
            account("shop", "a"),
            account("blog", "a"),
            person("ann"),
            person("bob"),
            person(""),
            Tenant::webhook("shop", "a"),
            Tenant::claims("shop"),
            Tenant::blobs(),
            Tenant::SERVER,
        ];
        for tenant in &all {
            assert_eq!(all.iter().filter(|other| *other == tenant).count(), 1, "{tenant:?}");
        }
    }
}
