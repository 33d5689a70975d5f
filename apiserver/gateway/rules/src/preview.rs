//! Computes the notes (diagnostics) that some Ingresses would get, without storing anything. API warnings and the
//! output of `minictl gateway check` come from here, so they agree with the events.

use std::collections::{BTreeMap, HashMap};

use minipod_api_types::SharedObject;
use minipod_clock::Timers;
use minipod_proto::Kind;
use minipod_routing::{HOSTS, NAMESPACE, SETTINGS};

use crate::{
    endpoints::port_of,
    hosts::{HostPlan, HostRecords, key_of},
    ingress::{Ingress, keep_most_important},
    note::{Note, Stage},
    objects::{ObjectReader, data_of},
    settings::Settings,
    sites::{self, ReferencedObjects, SiteDecision, SiteInputs},
};

/// Whether a note is about a missing object, which may be created a moment after its Ingress.
#[must_use]
pub fn is_about_missing_object(note: &Note) -> bool {
    matches!(note.reason, "ServiceMissing" | "AuthSecretMissing" | "HeadersMissing")
}

/// The notes of each Ingress by its key, without those about certificates and pods. `find` returns a Service, a Secret
/// or a ConfigMap by its `NAMESPACE/NAME`.
pub fn notes(
    ingresses: &[Ingress],
    find: &mut dyn FnMut(Kind, &str) -> Option<SharedObject>,
    timers: Timers,
) -> BTreeMap<String, Vec<Note>> {
    let stored = find(Kind::ConfigMap, &format!("{NAMESPACE}/{HOSTS}"));
    let records = stored.map(|stored| needed_records(data_of(&stored), ingresses)).unwrap_or_default();

    // A preview leaves certificates out, because a host without one gets the cluster's.
    let mut objects = ObjectReader { find, authorities: None };
    let settings = objects.config_map(&format!("{NAMESPACE}/{SETTINGS}")).unwrap_or_default();
    let mut ingresses: Vec<&Ingress> = ingresses.iter().collect();
    Ingress::sort(&mut ingresses);

    let plan = HostPlan::new(&records, &ingresses, &[], timers);
    let inputs = SiteInputs {
        ingresses: &ingresses,
        orphans: &[],
        shared_hosts: &[],
        records: &plan.records,
        plan: &plan,
        settings: &Settings::read(&settings).0,
        spent_elsewhere: &HashMap::new(),
        now_s: timers.now_ms / 1_000,
    };
    let SiteDecision { mut notes, backends, .. } = sites::decide(&inputs, &mut objects, SiteDecision::default());
    for used in backends.into_values() {
        if let Err(note) = port_of(objects.service(&used.backend.service).as_deref(), &used.backend) {
            used.sources.into_iter().for_each(|source| notes.entry(source).or_default().push(note.clone()));
        }
    }

    for notes in notes.values_mut() {
        notes.retain(|note| note.stage != Stage::Certificate);
        keep_most_important(notes);
    }
    notes
}

/// The ownership records of other hosts matter only for a host without a record: they may cover it, or leave no space
/// for it.
fn needed_records(data: &BTreeMap<String, String>, ingresses: &[Ingress]) -> HostRecords {
    if ingresses.iter().flat_map(Ingress::claims).any(|host| !data.contains_key(&key_of(host))) {
        return HostRecords::read(data);
    }
    HostRecords::read(
        ingresses.iter().flat_map(Ingress::named_hosts).filter_map(|host| data.get_key_value(&key_of(host))),
    )
}
