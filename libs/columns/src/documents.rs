//! The `get` table columns for objects that are stored as JSON (`Document`), including minipod's own kinds such as
//! AlarmTarget (an alert receiver) and BackupDestination (where backups are stored). `cells.rs` computes the cells that
//! a JSONPath cannot express.

use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, CareRecord},
    selector::LabelSelector,
    sleep::{CannotWake, Sleeping},
    v1::{Document, Time},
};
use serde_json::{Value as Json, json};

use crate::{
    age, cells,
    jsonpath::{self, Path},
    or_none, size, sleep,
};

/// How a cell is derived from an object. The strings in the variants are JSONPaths.
#[derive(Clone, Copy)]
enum Cell {
    /// The values that the path finds, separated by commas.
    Text(&'static str),
    /// Like `Text`, but shows `<none>` if there is no value.
    TextOrNone(&'static str),
    /// A number, which is 0 if it is absent.
    Count(&'static str),
    /// The number of values that the path finds.
    Length(&'static str),
    /// Two numbers: `2/3`.
    Ratio(&'static str, &'static str),
    /// Ready and desired replicas, such as `2/3`, followed by the workload's sleep state (paused or scaled to zero
    /// while idle).
    ReadyReplicas,
    /// The time since a timestamp, such as `3m20s`, or `<none>`.
    Since(&'static str),
    /// A label selector, or a map of labels.
    Selector(&'static str),
    /// Like `Selector`, with `<all>` for an empty selector.
    SelectorOrAll(&'static str),
    /// A function computes the cell from the object.
    Computed(fn(&Json) -> String),
    /// Computed from a BackupDestination's record of daily verification and pruning (`CareRecord`), and the current
    /// time.
    Maintenance(fn(&CareRecord, Time) -> Option<String>),
}
use Cell::{Computed, Count, Length, Ratio, Selector, SelectorOrAll, Since, Text, TextOrNone};

type Column = (&'static str, Cell);

const AGE: Column = ("AGE", Since(".metadata.creationTimestamp"));
const CONTAINERS: Column = ("CONTAINERS", Text(".spec..containers[*].name"));
const IMAGES: Column = ("IMAGES", Text(".spec..containers[*].image"));
const SELECTOR: Column = ("SELECTOR", Selector(".spec.selector"));
const TEMPLATE: &[Column] = &[CONTAINERS, IMAGES, SELECTOR];
const READY: Column = ("READY", Cell::ReadyReplicas);

/// [`columns`] for the kinds that move, back up and restore data.
fn data_columns(kind: Kind) -> (&'static [Column], &'static [Column]) {
    const STATUS: Column = ("STATUS", TextOrNone(".status.phase"));
    const MESSAGE: &[Column] = &[("MESSAGE", TextOrNone(".status.message"))];
    const TO: Column = ("TO", TextOrNone(".status.toNode"));
    match kind {
        Kind::VolumeMove => {
            (&[("CLAIM", Text(".spec.claim")), ("FROM", TextOrNone(".status.fromNode")), TO, STATUS, AGE], MESSAGE)
        }
        Kind::VolumeRestore => {
            (&[("BACKUP", Text(".spec.backup")), ("CLAIMS", Text(".spec.claims[*].name")), TO, STATUS, AGE], MESSAGE)
        }
        Kind::BackupDestination => (
            &[
                ("NODE", TextOrNone(".spec.directory.node")),
                ("PATH", TextOrNone(".spec.directory.path")),
                ("BUCKET", TextOrNone(".spec.s3.bucket")),
                (
                    "USED",
                    Cell::Maintenance(|maintenance, _| maintenance.cared_at.map(|_| size(maintenance.used_bytes))),
                ),
                ("LAST CHECK", Cell::Maintenance(last_check)),
                AGE,
            ],
            &[("ENDPOINT", TextOrNone(".spec.s3.endpoint")), ("PREFIX", TextOrNone(".spec.s3.prefix"))],
        ),
        _ => (
            &[
                ("DESTINATION", Text(".spec.destination")),
                ("SCHEDULE", TextOrNone(".spec.schedule")),
                ("LAST BACKUP", Since(".status.lastBackupAt")),
                ("STATUS", Computed(cells::plan_status)),
                AGE,
            ],
            MESSAGE,
        ),
    }
}

/// A kind's columns after NAME, and its additional `-o wide` columns.
#[expect(clippy::too_many_lines, reason = "a lookup table with one entry for each kind")]
fn columns(kind: Kind) -> (&'static [Column], &'static [Column]) {
    match kind {
        Kind::ServiceAccount => (&[("SECRETS", Length(".secrets[*]")), AGE], &[]),
        Kind::RoleBinding | Kind::ClusterRoleBinding => (
            &[("ROLE", Computed(cells::role)), AGE],
            &[
                ("USERS", Computed(|binding| cells::subjects(binding, "User"))),
                ("GROUPS", Computed(|binding| cells::subjects(binding, "Group"))),
                ("SERVICEACCOUNTS", Computed(|binding| cells::subjects(binding, "ServiceAccount"))),
            ],
        ),
        Kind::Role | Kind::ClusterRole | Kind::CustomResourceDefinition => {
            (&[("CREATED AT", Text(".metadata.creationTimestamp"))], &[])
        }
        Kind::Lease => (&[("HOLDER", Text(".spec.holderIdentity")), AGE], &[]),
        Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
            (&[("WEBHOOKS", Length(".webhooks[*]")), AGE], &[])
        }
        Kind::MutatingAdmissionPolicy => {
            (&[("MUTATIONS", Length(".spec.mutations[*]")), ("PARAMKIND", Computed(cells::param_kind)), AGE], &[])
        }
        Kind::MutatingAdmissionPolicyBinding => {
            (&[("POLICYNAME", Text(".spec.policyName")), ("PARAMREF", Computed(cells::param_ref)), AGE], &[])
        }
        Kind::Deployment => (
            &[
                READY,
                ("UP-TO-DATE", Count(".status.updatedReplicas")),
                ("AVAILABLE", Count(".status.availableReplicas")),
                AGE,
            ],
            TEMPLATE,
        ),
        Kind::ReplicaSet | Kind::ReplicationController => (
            &[
                ("DESIRED", Count(".spec.replicas")),
                ("CURRENT", Count(".status.replicas")),
                ("READY", Count(".status.readyReplicas")),
                AGE,
            ],
            TEMPLATE,
        ),
        Kind::StatefulSet => (&[READY, AGE], &[CONTAINERS, IMAGES]),
        Kind::DaemonSet => (
            &[
                ("DESIRED", Count(".status.desiredNumberScheduled")),
                ("CURRENT", Count(".status.currentNumberScheduled")),
                ("READY", Count(".status.numberReady")),
                ("UP-TO-DATE", Count(".status.updatedNumberScheduled")),
                ("AVAILABLE", Count(".status.numberAvailable")),
                ("NODE SELECTOR", Selector(".spec.template.spec.nodeSelector")),
                AGE,
            ],
            TEMPLATE,
        ),
        Kind::ControllerRevision => {
            (&[("CONTROLLER", Computed(cells::controller)), ("REVISION", Count(".revision")), AGE], &[])
        }
        Kind::Job => {
            (&[("STATUS", Computed(cells::job_status)), ("COMPLETIONS", Computed(cells::completions)), AGE], TEMPLATE)
        }
        Kind::CronJob => (
            &[
                ("SCHEDULE", Text(".spec.schedule")),
                ("TIMEZONE", TextOrNone(".spec.timeZone")),
                ("SUSPEND", Text(".spec.suspend")),
                ("ACTIVE", Length(".status.active[*]")),
                ("LAST SCHEDULE", Since(".status.lastScheduleTime")),
                AGE,
            ],
            &[CONTAINERS, IMAGES],
        ),
        Kind::APIService => {
            (&[("SERVICE", Computed(cells::api_backend)), ("AVAILABLE", Computed(cells::availability)), AGE], &[])
        }
        Kind::CertificateSigningRequest => (
            &[
                AGE,
                ("SIGNERNAME", Text(".spec.signerName")),
                ("REQUESTOR", Text(".spec.username")),
                ("CONDITION", Computed(cells::request_state)),
            ],
            &[],
        ),
        Kind::HorizontalPodAutoscaler => (
            &[
                ("REFERENCE", Computed(cells::scale_target)),
                ("TARGETS", Computed(cells::targets)),
                ("MINPODS", Count(".spec.minReplicas")),
                ("MAXPODS", Count(".spec.maxReplicas")),
                ("REPLICAS", Count(".status.currentReplicas")),
                AGE,
            ],
            &[],
        ),
        Kind::Service => (
            &[
                ("TYPE", Text(".spec.type")),
                ("CLUSTER-IP", TextOrNone(".spec.clusterIP")),
                ("EXTERNAL-IP", Computed(cells::external_addresses)),
                ("PORT(S)", Computed(cells::ports)),
                AGE,
            ],
            &[SELECTOR],
        ),
        Kind::Endpoints => (&[("ENDPOINTS", Computed(cells::endpoints)), AGE], &[]),
        Kind::EndpointSlice => (
            &[
                ("ADDRESSTYPE", Text(".addressType")),
                ("PORTS", TextOrNone(".ports[*].port")),
                ("ENDPOINTS", TextOrNone(".endpoints[*].addresses[*]")),
                AGE,
            ],
            &[],
        ),
        Kind::Ingress => (
            &[
                ("CLASS", TextOrNone(".spec.ingressClassName")),
                ("HOSTS", TextOrNone(".spec.rules[*].host")),
                ("ADDRESS", Text(".status..ip")),
                AGE,
            ],
            &[],
        ),
        Kind::ResourceQuota => (&[("USED", Computed(cells::used)), AGE], &[]),
        Kind::IngressClass => (&[("CONTROLLER", Text(".spec.controller")), AGE], &[]),
        Kind::NetworkPolicy => (&[("POD-SELECTOR", Selector(".spec.podSelector")), AGE], &[]),
        Kind::StorageClass => (
            &[("PROVISIONER", Text(".provisioner")), ("RECLAIMPOLICY", Text(".reclaimPolicy")), AGE],
            &[
                ("VOLUMEBINDINGMODE", Text(".volumeBindingMode")),
                ("ALLOWVOLUMEEXPANSION", TextOrNone(".allowVolumeExpansion")),
            ],
        ),
        Kind::PersistentVolume => (
            &[
                ("CAPACITY", Text(".spec.capacity.storage")),
                ("ACCESS MODES", Computed(cells::access_modes)),
                ("RECLAIM POLICY", Text(".spec.persistentVolumeReclaimPolicy")),
                ("STATUS", Computed(cells::volume_status)),
                ("CLAIM", Computed(cells::claim_of_volume)),
                ("STORAGECLASS", Text(".spec.storageClassName")),
                AGE,
            ],
            &[("VOLUMEMODE", Text(".spec.volumeMode"))],
        ),
        Kind::ComponentStatus => {
            (&[("STATUS", Computed(cells::health)), ("MESSAGE", Text(".conditions[0].message"))], &[])
        }
        Kind::VolumeAttachment => (
            &[
                ("ATTACHER", Text(".spec.attacher")),
                ("PV", Text(".spec.source.persistentVolumeName")),
                ("NODE", Text(".spec.nodeName")),
                ("ATTACHED", Text(".status.attached")),
                AGE,
            ],
            &[],
        ),
        Kind::CSINode => (&[("DRIVERS", TextOrNone(".spec.drivers[*].name")), AGE], &[]),
        Kind::VolumeAttributesClass => (&[("DRIVERNAME", Text(".driverName")), AGE], &[]),
        Kind::ResourceClaim => (&[("STATE", Computed(cells::claim_state)), AGE], &[]),
        Kind::ResourceSlice => (
            &[
                ("NODE", Text(".spec.nodeName")),
                ("DRIVER", Text(".spec.driver")),
                ("POOL", Text(".spec.pool.name")),
                AGE,
            ],
            &[],
        ),
        Kind::RuntimeClass => (&[("HANDLER", Text(".handler")), AGE], &[]),
        Kind::ServiceCIDR => (&[("CIDRS", Text(".spec.cidrs[*]")), AGE], &[]),
        Kind::Sidecar | Kind::ClusterSidecar => (
            &[
                ("READY", Ratio(".status.readyPods", ".status.pods")),
                ("UP-TO-DATE", Count(".status.updatedPods")),
                ("WAITING", Count(".status.waitingPods")),
                ("SKIPPED", Count(".status.skippedPods")),
                ("LEFT-OUT", Count(".status.leftOutPods")),
                ("REVISION", Count(".status.revision")),
                ("STATUS", Computed(cells::rollout_status)),
                AGE,
            ],
            &[
                ("CONTAINER", Text(".spec.container.name")),
                ("IMAGE", Text(".spec.container.image")),
                ("SELECTOR", SelectorOrAll(".spec.selector")),
            ],
        ),
        Kind::VolumeMove
        | Kind::VolumeRestore
        | Kind::BackupDestination
        | Kind::BackupPlan
        | Kind::ClusterBackupPlan => data_columns(kind),
        Kind::AlarmTarget => (
            &[
                ("FORMAT", Text(".spec.format")),
                ("NAMESPACES", TextOrNone(".spec.namespaces[*]")),
                ("DELIVERED", Since(".status.deliveredAt")),
                ("FAILING", Since(".status.failingSince")),
                AGE,
            ],
            &[("SECRET", Text(".spec.secretName")), ("FAILURE", TextOrNone(".status.failure"))],
        ),
        Kind::ClusterImage => (
            &[
                ("IMAGE", Text(".spec.image")),
                ("VERSIONS", Length(".status.versions[*]")),
                ("AVAILABLE", TextOrNone(r#".status.conditions[?(@.type=="Available")].status"#)),
                ("REDUNDANT", TextOrNone(r#".status.conditions[?(@.type=="Redundant")].status"#)),
                AGE,
            ],
            &[],
        ),
        _ => (&[AGE], &[]),
    }
}

/// The time since maintenance last verified backup data, plus any bad result: `3h (damage)`. `None` if there is
/// neither.
#[must_use]
pub fn last_check(maintenance: &CareRecord, now: Time) -> Option<String> {
    let age = maintenance.verified_at.map(|time| age::since(Some(time), now));
    let result = match (maintenance.damage.is_empty(), maintenance.problem.is_empty()) {
        (false, _) => "damage",
        (true, false) => "failing",
        (true, true) => return age,
    };
    Some(format!("{} ({result})", or_none(&age.unwrap_or_default())))
}

fn shown(kind: Kind, is_wide: bool) -> impl Iterator<Item = &'static Column> {
    let (narrow, wide) = columns(kind);
    let extra: &'static [Column] = if is_wide { wide } else { &[] };
    narrow.iter().chain(extra)
}

/// The titles of the columns after NAME.
pub(super) fn titles<'a>(kind: Kind, is_wide: bool) -> impl Iterator<Item = &'a str> {
    shown(kind, is_wide).map(|(title, _)| *title)
}

/// The cells of the columns after NAME.
pub(super) fn cells(document: &Document, is_wide: bool, now: Time) -> Vec<String> {
    let object = document.to_json();
    let find = |path: &str| Path::parse(path).map(|path| path.of(&object)).unwrap_or_default();
    let text = |path: &str| jsonpath::join(&find(path), ",");
    let count = |path: &str| find(path).first().and_then(|count| count.as_i64()).unwrap_or(0);
    let labels = |path: &str| find(path).first().and_then(|value| selector(value)).unwrap_or_default();
    let cell = |(_, cell): &Column| match *cell {
        Text(path) => text(path),
        TextOrNone(path) => or_none(&text(path)),
        Count(path) => count(path).to_string(),
        Length(path) => find(path).len().to_string(),
        Ratio(part, all) => format!("{}/{}", count(part), count(all)),
        Cell::ReadyReplicas => {
            let sleep = match CannotWake::while_down(&object["status"]) {
                Some(obstacle) => Some(format!("cannot wake: {}", obstacle.cause.reason())),
                None => Sleeping::of(&object["status"]).and_then(|sleeping| sleep::status_summary(&sleeping, now)),
            };
            let sleep = sleep.map(|text| format!(" ({text})")).unwrap_or_default();
            format!("{}/{}{sleep}", count(".status.readyReplicas"), count(".spec.replicas"))
        }
        Since(path) if text(path).is_empty() => or_none(""),
        Since(path) => age::since(text(path).parse().ok(), now),
        Selector(path) => or_none(&labels(path)),
        SelectorOrAll(path) if labels(path).is_empty() => "<all>".to_owned(),
        SelectorOrAll(path) => labels(path),
        Computed(make) => make(&object),
        Cell::Maintenance(make) => match document.read::<BackupDestination>().unwrap_or_default().care() {
            Ok(maintenance) => or_none(&make(&maintenance, now).unwrap_or_default()),
            Err(_) => "<unreadable>".to_owned(),
        },
    };
    shown(document.kind_of().unwrap_or(Kind::Custom), is_wide).map(cell).collect()
}

fn selector(value: &Json) -> Option<String> {
    let message =
        serde_json::from_value(value.clone()).or_else(|_| serde_json::from_value(json!({"matchLabels": value})));
    Some(LabelSelector::from_message(&message.ok()?).ok()?.to_string())
}
