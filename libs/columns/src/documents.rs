//! The columns for objects that are stored as JSON. `cells.rs` computes the cells that no path describes.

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

/// Says how a cell is made from an object. The strings in the variants are JSONPaths.
#[derive(Clone, Copy)]
enum Cell {
    /// The values that the path finds, separated by commas.
    Text(&'static str),
    /// As `Text`, with `<none>` for no value.
    Any(&'static str),
    /// A number, which is 0 if it is absent.
    Count(&'static str),
    /// The number of values that the path finds.
    Length(&'static str),
    /// Two numbers: `2/3`.
    Share(&'static str, &'static str),
    /// The ready and the wanted replicas, such as `2/3`, and the sleep of the workload.
    ReadyReplicas,
    /// The time since a timestamp, such as `3m20s`, or `<none>`.
    Since(&'static str),
    /// A label selector, or a map of labels.
    Selector(&'static str),
    /// As `Selector`, with `<all>` for an empty selector.
    SelectorOrAll(&'static str),
    /// A function computes the cell from the object.
    With(fn(&Json) -> String),
    /// A function computes the cell from the record of a BackupDestination's daily care, and the present time.
    Care(fn(&CareRecord, Time) -> Option<String>),
}
use Cell::{Any, Count, Length, Selector, SelectorOrAll, Share, Since, Text, With};

type Column = (&'static str, Cell);

const AGE: Column = ("AGE", Since(".metadata.creationTimestamp"));
const CONTAINERS: Column = ("CONTAINERS", Text(".spec..containers[*].name"));
const IMAGES: Column = ("IMAGES", Text(".spec..containers[*].image"));
const SELECTOR: Column = ("SELECTOR", Selector(".spec.selector"));
const TEMPLATE: &[Column] = &[CONTAINERS, IMAGES, SELECTOR];
const READY: Column = ("READY", Cell::ReadyReplicas);

/// [`columns`] for the kinds that move, back up and restore data.
fn data_columns(kind: Kind) -> (&'static [Column], &'static [Column]) {
    const STATUS: Column = ("STATUS", Any(".status.phase"));
    const MESSAGE: &[Column] = &[("MESSAGE", Any(".status.message"))];
    const TO: Column = ("TO", Any(".status.toNode"));
    match kind {
        Kind::VolumeMove => {
            (&[("CLAIM", Text(".spec.claim")), ("FROM", Any(".status.fromNode")), TO, STATUS, AGE], MESSAGE)
        }
        Kind::VolumeRestore => {
            (&[("BACKUP", Text(".spec.backup")), ("CLAIMS", Text(".spec.claims[*].name")), TO, STATUS, AGE], MESSAGE)
        }
        Kind::BackupDestination => (
            &[
                ("NODE", Any(".spec.directory.node")),
                ("PATH", Any(".spec.directory.path")),
                ("BUCKET", Any(".spec.s3.bucket")),
                ("USED", Cell::Care(|care, _| care.cared_at.map(|_| size(care.used_bytes)))),
                ("LAST CHECK", Cell::Care(last_check)),
                AGE,
            ],
            &[("ENDPOINT", Any(".spec.s3.endpoint")), ("PREFIX", Any(".spec.s3.prefix"))],
        ),
        _ => (
            &[
                ("DESTINATION", Text(".spec.destination")),
                ("SCHEDULE", Any(".spec.schedule")),
                ("LAST BACKUP", Since(".status.lastBackupAt")),
                ("STATUS", With(cells::plan_status)),
                AGE,
            ],
            MESSAGE,
        ),
    }
}

/// The columns of a kind that follow the column NAME, and the additional columns of `-o wide`.
fn columns(kind: Kind) -> (&'static [Column], &'static [Column]) {
    match kind {
        Kind::ServiceAccount => (&[("SECRETS", Length(".secrets[*]")), AGE], &[]),
        Kind::RoleBinding | Kind::ClusterRoleBinding => (
            &[("ROLE", With(cells::role)), AGE],
            &[
                ("USERS", With(|binding| cells::subjects(binding, "User"))),
                ("GROUPS", With(|binding| cells::subjects(binding, "Group"))),
                ("SERVICEACCOUNTS", With(|binding| cells::subjects(binding, "ServiceAccount"))),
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
            (&[("MUTATIONS", Length(".spec.mutations[*]")), ("PARAMKIND", With(cells::param_kind)), AGE], &[])
        }
        Kind::MutatingAdmissionPolicyBinding => {
            (&[("POLICYNAME", Text(".spec.policyName")), ("PARAMREF", With(cells::param_ref)), AGE], &[])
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
            (&[("CONTROLLER", With(cells::controller)), ("REVISION", Count(".revision")), AGE], &[])
        }
        Kind::Job => (&[("STATUS", With(cells::job_status)), ("COMPLETIONS", With(cells::completions)), AGE], TEMPLATE),
        Kind::CronJob => (
            &[
                ("SCHEDULE", Text(".spec.schedule")),
                ("TIMEZONE", Any(".spec.timeZone")),
                ("SUSPEND", Text(".spec.suspend")),
                ("ACTIVE", Length(".status.active[*]")),
                ("LAST SCHEDULE", Since(".status.lastScheduleTime")),
                AGE,
            ],
            &[CONTAINERS, IMAGES],
        ),
        Kind::APIService => {
            (&[("SERVICE", With(cells::api_backend)), ("AVAILABLE", With(cells::availability)), AGE], &[])
        }
        Kind::CertificateSigningRequest => (
            &[
                AGE,
                ("SIGNERNAME", Text(".spec.signerName")),
                ("REQUESTOR", Text(".spec.username")),
                ("CONDITION", With(cells::request_state)),
            ],
            &[],
        ),
        Kind::HorizontalPodAutoscaler => (
            &[
                ("REFERENCE", With(cells::scale_target)),
                ("TARGETS", With(cells::targets)),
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
                ("CLUSTER-IP", Any(".spec.clusterIP")),
                ("EXTERNAL-IP", With(cells::external_addresses)),
                ("PORT(S)", With(cells::ports)),
                AGE,
            ],
            &[SELECTOR],
        ),
        Kind::Endpoints => (&[("ENDPOINTS", With(cells::endpoints)), AGE], &[]),
        Kind::EndpointSlice => (
            &[
                ("ADDRESSTYPE", Text(".addressType")),
                ("PORTS", Any(".ports[*].port")),
                ("ENDPOINTS", Any(".endpoints[*].addresses[*]")),
                AGE,
            ],
            &[],
        ),
        Kind::Ingress => (
            &[
                ("CLASS", Any(".spec.ingressClassName")),
                ("HOSTS", Any(".spec.rules[*].host")),
                ("ADDRESS", Text(".status..ip")),
                AGE,
            ],
            &[],
        ),
        Kind::ResourceQuota => (&[("USED", With(cells::used)), AGE], &[]),
        Kind::IngressClass => (&[("CONTROLLER", Text(".spec.controller")), AGE], &[]),
        Kind::NetworkPolicy => (&[("POD-SELECTOR", Selector(".spec.podSelector")), AGE], &[]),
        Kind::StorageClass => (
            &[("PROVISIONER", Text(".provisioner")), ("RECLAIMPOLICY", Text(".reclaimPolicy")), AGE],
            &[
                ("VOLUMEBINDINGMODE", Text(".volumeBindingMode")),
                ("ALLOWVOLUMEEXPANSION", Any(".allowVolumeExpansion")),
            ],
        ),
        Kind::PersistentVolume => (
            &[
                ("CAPACITY", Text(".spec.capacity.storage")),
                ("ACCESS MODES", With(cells::access_modes)),
                ("RECLAIM POLICY", Text(".spec.persistentVolumeReclaimPolicy")),
                ("STATUS", With(cells::volume_status)),
                ("CLAIM", With(cells::claim_of_volume)),
                ("STORAGECLASS", Text(".spec.storageClassName")),
                AGE,
            ],
            &[("VOLUMEMODE", Text(".spec.volumeMode"))],
        ),
        Kind::ComponentStatus => (&[("STATUS", With(cells::health)), ("MESSAGE", Text(".conditions[0].message"))], &[]),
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
        Kind::CSINode => (&[("DRIVERS", Any(".spec.drivers[*].name")), AGE], &[]),
        Kind::VolumeAttributesClass => (&[("DRIVERNAME", Text(".driverName")), AGE], &[]),
        Kind::ResourceClaim => (&[("STATE", With(cells::claim_state)), AGE], &[]),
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
                ("READY", Share(".status.readyPods", ".status.pods")),
                ("UP-TO-DATE", Count(".status.updatedPods")),
                ("WAITING", Count(".status.waitingPods")),
                ("SKIPPED", Count(".status.skippedPods")),
                ("LEFT-OUT", Count(".status.leftOutPods")),
                ("REVISION", Count(".status.revision")),
                ("STATUS", With(cells::release_status)),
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
                ("NAMESPACES", Any(".spec.namespaces[*]")),
                ("DELIVERED", Since(".status.deliveredAt")),
                ("FAILING", Since(".status.failingSince")),
                AGE,
            ],
            &[("SECRET", Text(".spec.secretName")), ("FAILURE", Any(".status.failure"))],
        ),
        Kind::ClusterImage => (
            &[
                ("IMAGE", Text(".spec.image")),
                ("VERSIONS", Length(".status.versions[*]")),
                ("AVAILABLE", Any(r#".status.conditions[?(@.type=="Available")].status"#)),
                ("REDUNDANT", Any(r#".status.conditions[?(@.type=="Redundant")].status"#)),
                AGE,
            ],
            &[],
        ),
        _ => (&[AGE], &[]),
    }
}

/// The time since the daily care has read stored bytes, and a bad result: `3h (damage)`. `None` if there is neither.
#[must_use]
pub fn last_check(care: &CareRecord, now: Time) -> Option<String> {
    let age = care.verified_at.map(|time| age::since(Some(time), now));
    let result = match (care.damage.is_empty(), care.problem.is_empty()) {
        (false, _) => "damage",
        (true, false) => "failing",
        (true, true) => return age,
    };
    Some(format!("{} ({result})", or_none(&age.unwrap_or_default())))
}

fn shown(kind: Kind, is_wide: bool) -> impl Iterator<Item = &'static Column> {
    let (narrow, wide) = columns(kind);
    narrow.iter().chain(wide.iter().filter(move |_| is_wide))
}

/// The titles of the columns that follow the column NAME.
pub(super) fn titles<'a>(kind: Kind, is_wide: bool) -> impl Iterator<Item = &'a str> {
    shown(kind, is_wide).map(|(title, _)| *title)
}

/// The cells of the columns that follow the column NAME.
pub(super) fn cells(document: &Document, is_wide: bool, now: Time) -> Vec<String> {
    let object = document.to_json();
    let find = |path: &str| Path::parse(path).map(|path| path.of(&object)).unwrap_or_default();
    let text = |path: &str| jsonpath::join(&find(path), ",");
    let count = |path: &str| find(path).first().and_then(|count| count.as_i64()).unwrap_or(0);
    let labels = |path: &str| find(path).first().and_then(|value| selector(value)).unwrap_or_default();
    let cell = |(_, cell): &Column| match *cell {
        Text(path) => text(path),
        Any(path) => or_none(&text(path)),
        Count(path) => count(path).to_string(),
        Length(path) => find(path).len().to_string(),
        Share(part, all) => format!("{}/{}", count(part), count(all)),
        Cell::ReadyReplicas => {
            let sleep = match CannotWake::while_down(&object["status"]) {
                Some(obstacle) => Some(format!("cannot wake: {}", obstacle.cause.reason())),
                None => Sleeping::of(&object["status"]).and_then(|sleeping| sleep::in_brief(&sleeping, now)),
            };
            let sleep = sleep.map(|text| format!(" ({text})")).unwrap_or_default();
            format!("{}/{}{sleep}", count(".status.readyReplicas"), count(".spec.replicas"))
        }
        Since(path) if text(path).is_empty() => or_none(""),
        Since(path) => age::since(text(path).parse().ok(), now),
        Selector(path) => or_none(&labels(path)),
        SelectorOrAll(path) if labels(path).is_empty() => "<all>".to_owned(),
        SelectorOrAll(path) => labels(path),
        With(make) => make(&object),
        Cell::Care(make) => {
            let care = document.read::<BackupDestination>().unwrap_or_default().care();
            or_none(&make(&care, now).unwrap_or_default())
        }
    };
    shown(document.kind_of().unwrap_or(Kind::Custom), is_wide).map(cell).collect()
}

fn selector(value: &Json) -> Option<String> {
    let message =
        serde_json::from_value(value.clone()).or_else(|_| serde_json::from_value(json!({"matchLabels": value})));
    Some(LabelSelector::from_message(&message.ok()?).ok()?.to_string())
}
