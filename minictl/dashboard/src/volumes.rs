//! Collects the PVCs and their disk usage for the dashboard's cluster view.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use minictl_core::error::CliError;
use minictl_core::view::project_names::DataName;
use minipod_dashboard_html::{StateText, VolumeRow};
use minipod_proto::Resource;
use minipod_proto::v1::PersistentVolumeClaim;

use super::cache::RefreshPolicy;
use super::links::{AppLinks, ObjectName};
use super::problems::ProblemIndex;
use super::sources::ViewContext;

/// A node may have to visit every file of a PVC, so measurements are rare and limited in number.
const MEASUREMENT: RefreshPolicy = RefreshPolicy { interval_ms: 300_000, limit: Duration::from_secs(120) };
const MAX_MEASURED: usize = 100;

/// The bytes that each PVC uses. PVCs that could not be measured are omitted.
pub async fn measure(context: &ViewContext<'_>, claims: Vec<&PersistentVolumeClaim>) -> BTreeMap<ObjectName, u64> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for claim in claims.into_iter().filter(|claim| claim.node().is_some()) {
        *counts.entry(claim.namespace()).or_default() += 1;
    }
    if counts.values().sum::<usize>() > MAX_MEASURED {
        return BTreeMap::new();
    }

    let each = counts.into_iter().map(|(namespace, count)| measure_namespace(context, namespace, count));
    join_all(each).await.into_iter().flatten().collect()
}

/// The cache key includes the number of PVCs, so that a new one is measured at once.
async fn measure_namespace(context: &ViewContext<'_>, namespace: &str, count: usize) -> Vec<(ObjectName, u64)> {
    let key = format!("{namespace} {count}");
    let client = context.sources.connection.client.clone();
    let namespace = namespace.to_owned();
    let call = async move { client.measure_claims(&namespace, "").await.map_err(CliError::from) };
    let measured = context.part(context.caches.namespace_claim_sizes.fetch(key, MEASUREMENT, call).await);

    let complete = measured.shown().into_iter().flat_map(|claims| claims.iter()).filter(|claim| claim.is_complete);
    complete.map(|claim| (ObjectName::of_claim(&claim.namespace, &claim.name), claim.bytes)).collect()
}

pub fn rows(
    claims: &[Rc<PersistentVolumeClaim>],
    used_bytes: &BTreeMap<ObjectName, u64>,
    links: &AppLinks,
    problems: &ProblemIndex,
) -> Vec<VolumeRow> {
    let rows = claims.iter().map(|claim| {
        let name = ObjectName::of_claim(claim.namespace(), claim.name());
        let data = links.names.data(claim.namespace(), claim.name());
        VolumeRow {
            title: if data.is_plain() { String::new() } else { data.label_with_users() },
            is_of_project: data.app.is_project,
            namespace: claim.namespace().to_owned(),
            name: claim.name().to_owned(),
            node: claim.node().unwrap_or_default().to_owned(),
            app: links.apps_of(&name).into_iter().next(),
            state: problems.state_of(&name, &StateText::default()),
            used_bytes: used_bytes.get(&name).copied(),
            size_bytes: size_bytes(claim, &data),
        }
    });
    rows.collect()
}

/// 0 for a PVC that stands for host paths, whose size nobody has chosen. An unreadable record is shown elsewhere.
pub fn size_bytes(claim: &PersistentVolumeClaim, data: &DataName) -> u64 {
    if data.holds_data() { claim.capacity_bytes().unwrap_or_else(|_| claim.size_bytes()) } else { 0 }
}
