//! Gives LoadBalancers the addresses of the cluster's pool. One ConfigMap records them all, and each write compares
//! its revision. So no address is given twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use minipod_proto::{
    Kind,
    v1::{ConfigMap, Time},
};
use minipod_routing::pool::{MAX_ADDRESSES, Pool, SINCE};

use crate::{View, exposure, exposure::Exposure, kinds::service::Service};

/// A Service that is this much older than the record of the pool still counts as younger. Both may come from one file.
const SLACK_S: i64 = 5;

/// The data of the ConfigMap with the present records. `is_usable` says whether a node may hold an address.
#[must_use]
pub fn next_data(
    stored: &ConfigMap,
    view: &dyn View,
    is_usable: impl Fn(Ipv4Addr) -> bool,
    now: Time,
) -> BTreeMap<String, String> {
    let mut data = stored.data.clone();
    data.retain(|key, _| key != SINCE && key.parse::<Ipv4Addr>().is_err());
    let mut pool = exposure::pool_in(stored, view);
    if pool.addresses.is_empty() {
        return data;
    }
    let since_s = *pool.since_s.get_or_insert(now.seconds - SLACK_S);
    data.insert(SINCE.to_owned(), since_s.to_string());
    data.extend(give(&pool, view, is_usable).into_iter().map(|(address, key)| (address.to_string(), key)));
    data
}

/// A LoadBalancer that uses the pool.
struct Wish {
    key: String,
    since_ms: i64,
    /// See [`Exposure::named_address`].
    named: String,
    /// The address in its status. It counts if somebody has replaced the ConfigMap.
    shown: Option<Ipv4Addr>,
}

/// Chooses an address for a Service, which need not be one of the free ones.
type Choice<'a> = &'a dyn Fn(&Wish, &BTreeSet<Ipv4Addr>) -> Option<Ipv4Addr>;

fn give(pool: &Pool, view: &dyn View, is_usable: impl Fn(Ipv4Addr) -> bool) -> BTreeMap<Ipv4Addr, String> {
    let mut wishes = Vec::new();
    for object in view.list(Kind::Service, "").iter().filter(|it| exposure::may_have_places(it)) {
        let service = Service::of(object);
        let exposure = Exposure::with_spec(object, &service.spec);
        let shown = service.status.load_balancer.ingress.first().and_then(|it| it.ip.parse().ok());
        let shown = shown.filter(|address| pool.addresses.contains(address));
        if exposure.uses_pool(pool) || (shown.is_some() && exposure.places.contains(&exposure::Place::Nodes)) {
            let since_ms = exposure.since_ms(&exposure::Place::Nodes);
            wishes.push(Wish { key: exposure.key, since_ms, named: exposure.named_address, shown });
        }
    }
    wishes.sort_by(|a, b| (a.since_ms, &a.key).cmp(&(b.since_ms, &b.key)));
    let mut free: BTreeSet<Ipv4Addr> = pool.addresses.iter().copied().filter(|address| is_usable(*address)).collect();
    let mut given = BTreeMap::new();
    // First every Service keeps its address. Then those choose that name one, and then the others.
    let rounds: [Choice<'_>; 4] = [
        &|wish, _| pool.address_of(&wish.key),
        &|wish, _| wish.shown,
        &|wish, _| wish.named.parse().ok(),
        &|_, free| free.first().copied(),
    ];
    for choose in rounds {
        wishes.retain(|wish| {
            let fits = |address: &Ipv4Addr| wish.named.is_empty() || wish.named.parse() == Ok(*address);
            let has_room = given.len() < MAX_ADDRESSES;
            let address = choose(wish, &free).filter(|it| has_room && fits(it)).and_then(|address| free.take(&address));
            given.extend(address.map(|address| (address, wish.key.clone())));
            address.is_none()
        });
        free.retain(|address| !pool.retired.contains(address));
    }
    given
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_proto::v1::Object;
    use serde_json::json;

    use super::*;
    use crate::{
        SharedObject,
        fake::{Objects, Stored},
    };

    /// Each Service is `NAME`, `NAME=loadBalancerIP` or `NAME@status`, with the last number of an address. They are in
    /// the order of their age, and `old` is older than the pool.
    fn cluster(services: &str) -> Objects {
        let mut objects = Objects::default();
        for (words, second) in services.split(' ').zip(100..) {
            let ip = |mark| words.split_once(mark).map_or(String::new(), |(_, last)| format!("192.0.2.{last}"));
            let name = words.split(['=', '@']).next().expect("a name");
            let json = json!({
                "kind": "Service",
                "metadata": {"namespace": "n", "name": name},
                "spec": {"type": "LoadBalancer", "loadBalancerIP": ip('='), "ports": [{"port": 80}]},
                "status": {"loadBalancer": {"ingress": [{"ip": ip('@')}]}},
            });
            let mut object = Object::from_json(Kind::Service, json).expect("a Service");
            let created = Time::from_unix(if name == "old" { 1 } else { second }, 0);
            object.meta_mut().expect("metadata").creation_timestamp = Some(created);
            objects.0.insert((Kind::Service, format!("n/{name}")), SharedObject(Arc::new(Stored(object))));
        }
        objects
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
            let found = next_data(&stored, &cluster(services), |it| it.octets()[3] != 3, Time::from_unix(55, 0));
            let want = records(want).chain([pool(), (SINCE.to_owned(), "50".to_owned())]).collect();
            assert_eq!(found, want, "{services} | {before}");
        }
    }
}
