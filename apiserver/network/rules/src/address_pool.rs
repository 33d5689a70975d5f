//! Allocates virtual IPs from the cluster's address pool to LoadBalancer Services.
//!
//! One ConfigMap records all allocations, and every write is conditional on its revision, so two Services get the same
//! address only if they are allowed to share it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use minipod_api_types::{ClusterView, Service, TypedObject};
use minipod_decisions::exposure::{self, ExposedAt, Exposure, OLDER_SERVICES, Port};
use minipod_proto::{
    Resource,
    v1::{ConfigMap, Time},
};
use minipod_routing::pool::{MAX_ADDRESSES, Pool, SINCE};

/// A Service created up to this long before the pool still counts as newer than the pool, because both may come from
/// the same manifest.
const SLACK_S: i64 = 5;
/// The maximum number of Services that share one address.
const MAX_SHARERS: usize = 16;
/// An annotation on the ConfigMap. When it is `off`, the gateway (minipod's built-in ingress proxy) does not serve on
/// LoadBalancer addresses. New pools get that value. A pool in use never does, because DNS records may rely on
/// the gateway there.
const GATEWAY_SWITCH: &str = "minipod.dev/gateway-at-pool";

/// The addresses on which the gateway must not serve.
#[must_use]
pub fn addresses_closed_to_gateway(view: &dyn ClusterView) -> BTreeSet<Ipv4Addr> {
    let is_off = |it: &ConfigMap| it.meta().annotations.get(GATEWAY_SWITCH).is_some_and(|value| value == "off");
    let pool = exposure::stored_pool(view).filter(is_off).map(|it| exposure::pool_in(&it, view)).unwrap_or_default();
    pool.given.values().copied().filter(|address| !pool.is_of_gateway(*address)).collect()
}

/// Returns the ConfigMap with updated allocations. `is_usable` says whether a node may own an address.
#[must_use]
pub fn next(stored: &ConfigMap, view: &dyn ClusterView, is_usable: impl Fn(Ipv4Addr) -> bool, now: Time) -> ConfigMap {
    let mut next = stored.clone();
    next.data.retain(|key, _| key != SINCE && key.parse::<Ipv4Addr>().is_err());
    next.meta_mut().annotations.remove(OLDER_SERVICES);
    let mut pool = exposure::pool_in(stored, view);
    let all = balancers(view, &pool);

    if pool.since_s.is_none() && !pool.addresses.is_empty() {
        // A future timestamp comes from a wrong clock, so such a Service's age is unknown.
        let is_old = |it: &&Exposure| (it.since_ms(&ExposedAt::Nodes) / 1_000 - now.seconds).abs() > SLACK_S;
        pool.older = Some(all.iter().map(|it| &it.exposure).filter(is_old).map(|it| it.key.clone()).collect());
        pool.since_s = Some(now.seconds - SLACK_S);
        next.meta_mut().annotations.entry(GATEWAY_SWITCH.to_owned()).or_insert_with(|| "off".to_owned());
    }

    // A restriction takes a Service out of the pool only while it lasts.
    let (restricted, unrestricted): (Vec<_>, Vec<_>) =
        all.iter().partition(|balancer| balancer.exposure.is_restricted());
    let (requests, mut older): (Vec<_>, Vec<_>) =
        unrestricted.into_iter().partition(|balancer| balancer.exposure.uses_pool(&pool) || balancer.shown.is_some());
    let was_older =
        |balancer: &&Balancer| pool.older.as_ref().is_some_and(|keys| keys.contains(&balancer.exposure.key));
    older.extend(restricted.into_iter().filter(was_older));
    if let Some(since_s) = pool.since_s.filter(|_| !pool.addresses.is_empty()) {
        next.data.insert(SINCE.to_owned(), since_s.to_string());
        next.meta_mut().annotations.insert(OLDER_SERVICES.to_owned(), keys_of(&older));
    }

    next.data.extend(
        allocate(&pool, requests, is_usable).iter().map(|(address, users)| (address.to_string(), keys_of(users))),
    );
    next
}

/// A LoadBalancer without a class.
struct Balancer {
    exposure: Exposure,
    ports: BTreeSet<Port>,
    /// The address in the Service's status. It is the fallback if the ConfigMap was replaced.
    shown: Option<Ipv4Addr>,
}

impl Balancer {
    /// The Service's sharing group: its namespace and sharing key.
    fn group(&self) -> Option<(&str, &str)> {
        self.exposure.key.split('/').next().zip(self.exposure.sharing_key.as_deref())
    }

    fn may_share(&self, other: &Balancer, address: Ipv4Addr, pool: &Pool) -> bool {
        let is_agreed = self.group().is_some() && self.group() == other.group();
        let is_granted = [self, other].iter().all(|it| pool.is_granted(address, &it.exposure.key));
        (is_agreed || is_granted) && self.ports.is_disjoint(&other.ports)
    }
}

/// The LoadBalancers, ordered by when they last added a port. A Service that adds a conflicting port is therefore the
/// one that loses the shared address.
fn balancers(view: &dyn ClusterView, pool: &Pool) -> Vec<Balancer> {
    let mut all = Vec::new();
    for service in view.exposed_services().into_iter().filter_map(TypedObject::<Service>::of) {
        let exposure = Exposure::with_spec(service.object(), &service.spec);
        let shown = service.status.load_balancer.ingress.first().and_then(|it| it.ip.parse().ok());
        let shown = shown.filter(|address| pool.addresses.contains(address));
        if exposure.places.contains(&ExposedAt::Nodes) {
            all.push(Balancer { ports: exposure.ports.iter().cloned().collect(), exposure, shown });
        }
    }

    all.sort_by_cached_key(|Balancer { exposure, .. }| {
        let of_ports = exposure.ports.iter().map(|port| exposure.since_ms(port));
        (of_ports.fold(exposure.since_ms(&ExposedAt::Nodes), i64::max), exposure.key.clone())
    });
    all
}

fn keys_of(services: &[&Balancer]) -> String {
    services.iter().map(|it| it.exposure.key.as_str()).collect::<Vec<_>>().join(",")
}

/// The passes in which Services are assigned addresses, in order.
#[derive(Clone, Copy, PartialEq)]
enum AllocationPass {
    Recorded,
    Shown,
    Named,
    /// The address of its sharing group, or else a free one.
    Any,
}

fn allocate<'a>(
    pool: &Pool,
    mut requests: Vec<&'a Balancer>,
    is_usable: impl Fn(Ipv4Addr) -> bool,
) -> BTreeMap<Ipv4Addr, Vec<&'a Balancer>> {
    let mut allocated: BTreeMap<Ipv4Addr, Vec<&Balancer>> = BTreeMap::new();
    for round in [AllocationPass::Recorded, AllocationPass::Shown, AllocationPass::Named, AllocationPass::Any] {
        requests.retain(|&requested| {
            let Exposure { key, named_address: named, .. } = &requested.exposure;
            let has_room = allocated.keys().filter(|address| !pool.is_of_gateway(**address)).count() < MAX_ADDRESSES;
            let fits = |&address: &Ipv4Addr| {
                let is_open = match allocated.get(&address) {
                    Some(users) => {
                        users.len() < MAX_SHARERS && users.iter().all(|it| requested.may_share(it, address, pool))
                    }
                    None if pool.is_of_gateway(address) => true,
                    None => has_room && (round == AllocationPass::Recorded || !pool.retired.contains(&address)),
                };
                let is_wanted = named.is_empty() || named.parse() == Ok(address);
                is_open && is_wanted && is_usable(address) && requested.exposure.may_use_virtual_ip(address, pool)
            };
            let address = match round {
                AllocationPass::Recorded => pool.address_of(key).filter(fits),
                AllocationPass::Shown => requested.shown.filter(fits),
                AllocationPass::Named => named.parse().ok().filter(fits),
                AllocationPass::Any => {
                    let is_mate = |other: &&Balancer| requested.group().is_some() && other.group() == requested.group();
                    let of_group =
                        allocated.iter().filter(|(_, users)| users.iter().any(is_mate)).map(|(address, _)| address);
                    of_group.chain(pool.addresses.iter().filter(|it| !allocated.contains_key(*it))).copied().find(fits)
                }
            };
            let Some(address) = address else { return true };
            allocated.entry(address).or_default().push(requested);
            false
        });
    }

    allocated
}

#[cfg(test)]
mod tests {
    use minipod_api_types::SharedObject;
    use minipod_decisions::fake::Objects;
    use minipod_proto::{Kind, v1::Object};
    use serde_json::json;

    use super::*;

    /// Each Service is a name with any of `=loadBalancerIP`, `@status`, `:port`, `+sharing key` and `~namespace`. An
    /// address is given by its last octet. The oldest Service comes first. `old` predates the pool.
    fn cluster(services: &str) -> Objects {
        const MARKS: [char; 5] = ['=', '@', ':', '+', '~'];
        let mut objects = Objects::default();
        for (words, second) in services.split(' ').zip(50..) {
            let part = |mark| words.split_once(mark).and_then(|(_, rest)| rest.split(MARKS).next());
            let ip = |mark| part(mark).map_or(String::new(), |last| format!("192.0.2.{last}"));
            let name = words.split(MARKS).next().expect("a name");
            let annotations = json!({"metallb.io/allow-shared-ip": part('+').unwrap_or_default()});
            let port: u16 = part(':').map_or(80, |port| port.parse().expect("a port"));
            let json = json!({
                "kind": "Service",
                "metadata": {"namespace": part('~').unwrap_or("n"), "name": name, "annotations": annotations},
                "spec": {"type": "LoadBalancer", "loadBalancerIP": ip('='), "ports": [{"port": port}]},
                "status": {"loadBalancer": {"ingress": [{"ip": ip('@')}]}},
            });
            let mut object = Object::from_json(Kind::Service, json).expect("a Service");
            let created = Time::from_unix(if name == "old" { 1 } else { second }, 0);
            object.meta_mut().expect("metadata").creation_timestamp = Some(created);
            objects.0.insert((Kind::Service, object.key()), SharedObject::from(object));
        }

        objects
    }

    #[test]
    fn a_service_leaves_the_pool_only_while_it_is_restricted() {
        let mut restricted = cluster("old a@1");
        for service in restricted.0.values_mut() {
            let mut object = Object::clone(service);
            let annotations = &mut object.meta_mut().expect("metadata").annotations;
            annotations.insert("minipod.dev/publish-at".to_owned(), "127.0.0.1".to_owned());
            *service = object.into();
        }

        let mut stored = ConfigMap::default();
        stored.data.insert("pool".to_owned(), "192.0.2.1-192.0.2.2".to_owned());
        for (view, want) in [(cluster("old a"), vec!["n/a"]), (restricted, vec![]), (cluster("old a"), vec!["n/a"])] {
            stored = next(&stored, &view, |_| true, Time::from_unix(55, 0));
            assert_eq!(Vec::from_iter(Pool::read(&stored.data).given.into_keys()), want);
        }
    }

    #[test]
    fn a_service_keeps_its_address_and_none_is_given_twice() {
        // The pool has 1 to 4, and a node has 3.
        for (services, before, want) in [
            ("a b", "", "1:a 2:b"),
            ("a b c d", "", "1:a 2:b 4:c"),
            ("a b", "1:b 4:gone", "1:b 2:a"),
            ("a b", "9:b 8:gone", "1:a 9:b"),
            ("a b=1", "", "1:b 2:a"),
            ("a=1 b", "1:b", "1:b"),
            ("a=2", "1:a", "2:a"),
            ("a=3 b=9", "", ""),
            ("a b@1", "", "1:b 2:a"),
            ("old a", "", "1:a"),
            ("old=9", "", ""),
            ("old=2", "", "2:old"),
            ("old", "2:old", "2:old"),
            ("old@2", "", "2:old"),
        ] {
            let record = |(last, name)| (format!("192.0.2.{last}"), format!("n/{name}"));
            let records = |text: &'static str| text.split(' ').filter_map(|it| it.split_once(':')).map(record);
            let pool = || ("pool".to_owned(), "192.0.2.1-192.0.2.4".to_owned());
            let stored = ConfigMap { data: records(before).chain([pool()]).collect(), ..ConfigMap::default() };
            let found = next(&stored, &cluster(services), |it| it.octets()[3] != 3, Time::from_unix(55, 0)).data;
            let want = records(want).chain([pool(), (SINCE.to_owned(), "50".to_owned())]).collect();
            assert_eq!(found, want, "{services} | {before}");
        }
    }

    fn config_map(data: &[(&str, &str)]) -> ConfigMap {
        ConfigMap {
            data: data.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            ..ConfigMap::default()
        }
    }

    /// The updated ConfigMap, and its allocations in the form `1:n/a,n/b 2:n/c`.
    fn round(stored: &ConfigMap, services: &str, now_s: i64) -> (ConfigMap, String) {
        let next = next(stored, &cluster(services), |_| true, Time::from_unix(now_s, 0));
        let records =
            next.data.iter().filter_map(|(key, users)| Some(format!("{}:{users}", key.strip_prefix("192.0.2.")?)));
        let text = records.collect::<Vec<_>>().join(" ");
        (next, text)
    }

    #[test]
    fn services_share_an_address_by_their_key_or_by_a_grant() {
        let share = "192.0.2.2=n, 192.0.2.2=m, 192.0.2.8=m";
        let stored = config_map(&[("pool", "192.0.2.1-192.0.2.3"), ("gateway", "192.0.2.8"), ("share", share)]);

        // Successive states of the Services.
        for (states, want) in [
            ("a+k b+k:53", "1:n/a,n/b"),
            ("a+k b+k", "1:n/a 2:n/b"),
            ("a+k b+j:53 c:54", "1:n/a 2:n/b 3:n/c"),
            ("a+k b+k:53=3", "3:n/a,n/b"),
            ("a+k=1 b+k:53=1~m", "1:n/a"),
            ("a=2 b:53=2~m c:54=2~x", "2:n/a,m/b"),
            ("a:22=8 b:22=8~m c:22=8~m d:443=8~m", "8:m/b"),
            ("b:22=8~m > b:80=8~m", ""),
            ("a b:53 > a+k b+k:53", "1:n/a 2:n/b"),
            ("a+k b+k:53 > a+k b+k", "1:n/a 2:n/b"),
            ("a+k b+k:53 > c b+k:53", "1:n/b 2:n/c"),
        ] {
            let twice = states.split(" > ").flat_map(|services| [services; 2]);
            let (_, found) = twice.fold((stored.clone(), String::new()), |(stored, _), it| round(&stored, it, 55));
            assert_eq!(found, want, "{states}");
        }

        let without_pool = config_map(&[("gateway", "192.0.2.8"), ("share", share)]);
        assert_eq!(round(&without_pool, "a:22 b:22=8~m", 55).1, "8:m/b");
    }

    #[test]
    fn a_wrong_clock_does_not_decide_who_is_older_than_the_pool() {
        for wrong_s in [-86_400, 86_400] {
            let (stored, _) = round(&config_map(&[("pool", "192.0.2.1-192.0.2.3")]), "a", wrong_s);
            assert_eq!(round(&stored, "a b", 55).1, "1:n/b", "{wrong_s}");
        }
    }

    #[test]
    fn only_a_new_pool_is_closed_to_the_gateway() {
        let data = [("pool", "192.0.2.1-192.0.2.3"), (SINCE, "40")];
        for (data, want) in [(&data[..1], 1), (&data[..], 0)] {
            let (stored, allocated) = round(&config_map(data), "old a", 55);
            let mut objects = Objects::default();
            objects.0.insert(
                (Kind::ConfigMap, exposure::pool_key()),
                SharedObject::from(minipod_proto::v1::Object::from(stored)),
            );
            assert_eq!((allocated.as_str(), addresses_closed_to_gateway(&objects).len()), ("1:n/a", want));
        }
    }
}
