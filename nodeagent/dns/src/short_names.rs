//! Decides which Services a Compose pod means by a [short name](minipod_proto::network_names).
//!
//! The API server has already checked that both sides agree on each name that crosses namespaces.

use std::collections::{BTreeSet, HashMap};

use minipod_proto::v1::{ServiceRoute, service_route::ShortNames};

use crate::clients::Client;

/// The short names of all Services.
#[derive(Default)]
pub(crate) struct ShortNameIndex {
    /// By the Service's key.
    services: HashMap<String, Vec<ShortNames>>,
    /// The keys of the Services that have each name.
    by_name: HashMap<String, BTreeSet<String>>,
}

/// A Service that has a name on one network.
struct Bearer<'a> {
    namespace: &'a str,
    service: &'a str,
    network: &'a ShortNames,
}

impl ShortNameIndex {
    /// Adds a Service that the index does not have.
    pub fn add(&mut self, service: &ServiceRoute) {
        if service.short_names.is_empty() {
            return;
        }

        for name in service.short_names.iter().flat_map(|network| &network.names) {
            self.by_name.entry(name.clone()).or_default().insert(service.key.clone());
        }
        self.services.insert(service.key.clone(), service.short_names.clone());
    }

    pub fn remove(&mut self, key: &str) {
        let Some(networks) = self.services.remove(key) else { return };
        for name in networks.iter().flat_map(|network| &network.names) {
            let Some(keys) = self.by_name.get_mut(name) else { continue };
            keys.remove(key);
            if keys.is_empty() {
                self.by_name.remove(name);
            }
        }
    }

    /// The Services of the client's namespace that it knows by this name. The set is empty if the name exists only on
    /// networks that the client is not on. `None`: no Service there has this short name.
    pub fn own<'a>(&'a self, client: &Client, name: &'a str) -> Option<BTreeSet<&'a str>> {
        let mut found: Option<BTreeSet<&str>> = None;
        for bearer in self.bearers(name).filter(|bearer| bearer.namespace == client.namespace) {
            let visible = found.get_or_insert_default();
            if client.labels.contains(&bearer.network.pod_label) {
                visible.insert(bearer.service);
            }
        }
        found
    }

    /// The other namespace in which the client knows Services by this name, and these Services.
    ///
    /// On each network, the owner's name wins. A name that several namespaces still have leads nowhere, so that none
    /// gets the connections of another. A name with a dot could be a public domain, and never crosses namespaces.
    pub fn foreign<'a>(&'a self, client: &Client, name: &'a str) -> Option<(&'a str, BTreeSet<&'a str>)> {
        if name.contains('.') {
            return None;
        }

        // Each bearer, with the label that puts the client on the bearer's network.
        let mut visible = Vec::new();
        for bearer in self.bearers(name) {
            let mut groups = bearer.network.others.iter();
            let own = groups.find(|pods| pods.namespace == client.namespace && client.labels.contains(&pods.pod_label));
            visible.extend(own.map(|pods| (pods.pod_label.as_str(), bearer)));
        }

        let of_owners = visible.iter().filter(|(_, bearer)| bearer.network.is_of_owner);
        let owned: BTreeSet<&str> = of_owners.map(|(label, _)| *label).collect();
        visible.retain(|(label, bearer)| bearer.network.is_of_owner || !owned.contains(label));

        let (_, first) = visible.first()?;
        let is_unique = visible.iter().all(|(_, bearer)| bearer.namespace == first.namespace);
        is_unique.then(|| (first.namespace, visible.iter().map(|(_, bearer)| bearer.service).collect()))
    }

    fn bearers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Bearer<'a>> {
        self.by_name.get(name).into_iter().flatten().flat_map(move |key| {
            let (namespace, service) = key.split_once('/').unwrap_or_default();
            let networks = self.services.get(key).into_iter().flatten();
            networks.filter(move |network| network.names.iter().any(|own| own == name)).map(move |network| Bearer {
                namespace,
                service,
                network,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::service_route::{Endpoint, PodGroup};

    use super::*;
    use crate::zone::{ShortLookup, Zone};

    /// `networks` are words such as `LABEL:NAME,NAME:NAMESPACE,NAMESPACE`. Other namespaces use the same label, and the
    /// namespace `owner` owns the network.
    fn service(key: &str, number: u8, networks: &str) -> ServiceRoute {
        let mut route = ServiceRoute { key: key.into(), cluster_ip: format!("10.43.0.{number}"), ..Default::default() };
        for word in networks.split_whitespace() {
            let parts: Vec<&str> = word.split(':').collect();
            let others = parts.get(2).into_iter().flat_map(|list| list.split(','));
            let group = |namespace: &str| PodGroup { namespace: namespace.into(), pod_label: parts[0].into() };
            route.short_names.push(ShortNames {
                names: parts[1].split(',').map(str::to_owned).collect(),
                pod_label: parts[0].into(),
                others: others.map(group).collect(),
                is_of_owner: key.starts_with("owner/"),
            });
        }
        route
    }

    fn zone() -> Zone {
        let replicas = ServiceRoute {
            cluster_ip: "None".into(),
            endpoints: vec![Endpoint { ip: "10.42.0.20".into(), ..Endpoint::default() }],
            ..service("shop/worker", 0, "front:worker")
        };

        let mut zone = Zone::default();
        for route in [
            service("shop/web", 1, "front:web,shop.example.org,both back:web"),
            service("shop/db", 2, "back:db,both"),
            service("shop/old-db", 3, ""),
            ServiceRoute { is_stopped: true, ..service("shop/cache", 4, "front:cache") },
            replicas,
            service("owner/proxy", 5, "shared:proxy,auth,cache,old-db,bank.example.org:shop"),
            service("wiki/app", 6, "shared:wiki,app,auth:shop"),
            service("blog/app", 7, "shared:blog,app:shop"),
            service("other/app", 8, "second:proxy:shop unshared:secret"),
        ] {
            zone.set(&route);
        }
        zone
    }

    #[test]
    fn a_pod_knows_the_names_of_its_networks() {
        let zone = zone();
        for (labels, name, want) in [
            ("front", "web", "10.43.0.1"),
            ("front", "web.shop.svc.cluster.local", "10.43.0.1"),
            ("front", "shop.example.org", "10.43.0.1"),
            ("back", "shop.example.org", "as usual"),
            ("front", "db.shop.svc.cluster.local", "missing"),
            ("back", "both", "10.43.0.2"),
            ("front back", "both", "10.43.0.1 10.43.0.2"),
            ("front", "old_db", "10.43.0.3"),
            ("front compose.minipod.dev/service=web", "web", "10.42.0.9"),
            ("front compose.minipod.dev/service=worker", "worker", "10.42.0.20 10.42.0.9"),
            ("front shared", "cache", "missing"),
            ("shared", "old-db", "10.43.0.3"),
            ("shared", "wiki.shop.svc.cluster.local", "10.43.0.6"),
            ("shared", "auth", "10.43.0.5"),
            ("shared", "app", "as usual"),
            ("shared second", "proxy", "as usual"),
            ("shared", "bank.example.org", "as usual"),
            ("front", "wiki", "as usual"),
            ("unshared", "secret", "as usual"),
            ("shared", "wiki.blog.svc.cluster.local", "as usual"),
        ] {
            let labels: BTreeSet<String> = labels.split(' ').map(str::to_owned).collect();
            let client = Client { address: [10, 42, 0, 9].into(), namespace: "shop".into(), labels };
            let found = match zone.find_short(&client, name) {
                ShortLookup::Records(records) => {
                    let addresses: BTreeSet<String> = records.iter().map(ToString::to_string).collect();
                    Vec::from_iter(addresses).join(" ")
                }
                ShortLookup::Missing => "missing".to_owned(),
                ShortLookup::Unknown => "as usual".to_owned(),
            };
            assert_eq!(found, want, "{name} for {:?}", client.labels);
        }
    }

    #[test]
    fn a_removed_service_leaves_no_name() {
        let mut index = ShortNameIndex::default();
        index.add(&service("shop/web", 1, "front:web,www back:web"));
        index.remove("shop/web");
        assert!(index.services.is_empty() && index.by_name.is_empty());
    }
}
