//! Admission step that warns about everything that the gateway (the
//! built-in ingress proxy) will not serve as specified.

use std::collections::BTreeMap;

use minipod_api_types::ClusterView;
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_gateway_rules::{
    ingress::{self, Ingress},
    preview,
};
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_clock::Timers;
use minipod_decisions::restrictions::mistakes_in;
use minipod_proto::Kind;
use minipod_routing::class::Classes;

/// A write checks at most this many of its hosts, and this many other Ingresses. Findings beyond that are reported as
/// Events.
const NEIGHBOURS: usize = 32;

/// A dry run also warns about missing objects. In a real write, they often come later in the same manifest.
pub fn admit(cache: &Cache, new: &ObjectDraft, is_dry_run: bool) {
    let content = new.typed_with_faults::<minipod_api_types::Ingress>();
    let classes = ingress::classes_in(cache);
    if !classes.serves(content.value.spec.class(new.meta())) {
        return;
    }

    notes::add(|notes| notes.warnings.extend(mistakes_in(new.meta())));

    let written = Ingress::new(new.meta(), &content, &classes);
    let key = written.key.clone();
    let mut all = neighbours(cache, &classes, &written, &new.meta().namespace);
    all.push(written);
    let mut find = |kind: Kind, key: &str| ClusterView::get(cache, kind, key);
    let mut found = preview::notes(&all, &mut find, Timers::now()).remove(&key).unwrap_or_default();
    found.retain(|note| is_dry_run || !preview::is_about_missing_object(note));

    // A response can carry only a few warnings, so each category of finding gets one.
    for is_fatal in [true, false] {
        let messages: Vec<&str> =
            found.iter().filter(|note| note.is_fatal == is_fatal).map(|note| &*note.message).collect();
        notes::add(|notes| notes.warnings.extend((!messages.is_empty()).then(|| messages.join("; "))));
    }
}

/// The other Ingresses with the same hosts. For a wildcard, also some from other namespaces: if one of them has a
/// matching host, the wildcard needs an explicit grant.
fn neighbours(cache: &Cache, classes: &Classes, written: &Ingress, namespace: &str) -> Vec<Ingress> {
    let of_hosts = written.named_hosts().take(NEIGHBOURS).flat_map(|host| cache.ingresses_with_host(host));
    let others: BTreeMap<_, _> =
        of_hosts.filter(|entry| entry.key != written.key).map(|entry| (entry.key.clone(), entry)).collect();
    let mut found: Vec<Ingress> = others.values().filter_map(|entry| served(entry, classes)).take(NEIGHBOURS).collect();
    if written.named_hosts().any(|host| host.is_empty() || host.starts_with('*')) {
        let all = cache.all(Kind::Ingress);
        let strangers = all.iter().filter(|entry| entry.namespace() != namespace && !others.contains_key(&entry.key));
        found.extend(strangers.filter_map(|entry| served(entry, classes)).take(NEIGHBOURS));
    }

    found
}

/// `None` for an Ingress of another controller.
fn served(entry: &CachedObject, classes: &Classes) -> Option<Ingress> {
    let meta = entry.object.meta();
    let content = entry.object.decoded().parsed::<minipod_api_types::Ingress>()?;
    classes.serves(content.value.spec.class(meta)).then(|| Ingress::new(meta, content, classes))
}
