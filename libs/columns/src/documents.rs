//! The columns for objects that are stored as JSON.

use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, CareRecord},
    selector::LabelSelector,
    sleep::{CannotWake, Sleeping},
    v1::{Document, Time},
};
use serde_json::{Value as Json, json};

use crate::{
    age,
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
use Cell::{Any, Count, Selector, SelectorOrAll, Share, Since, Text, With};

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
                ("STATUS", With(plan_status)),
                AGE,
            ],
            MESSAGE,
        ),
    }
}

/// The columns of a kind that follow the column NAME, and the additional columns of `-o wide`.
fn columns(kind: Kind) -> (&'static [Column], &'static [Column]) {
    match kind {
        Kind::ServiceAccount => (&[("SECRETS", With(|account| length(&account["secrets"]))), AGE], &[]),
        Kind::RoleBinding | Kind::ClusterRoleBinding => (
            &[("ROLE", With(role)), AGE],
            &[
                ("USERS", With(|binding| subjects(binding, "User"))),
                ("GROUPS", With(|binding| subjects(binding, "Group"))),
                ("SERVICEACCOUNTS", With(|binding| subjects(binding, "ServiceAccount"))),
            ],
        ),
        Kind::Role | Kind::ClusterRole | Kind::CustomResourceDefinition => {
            (&[("CREATED AT", Text(".metadata.creationTimestamp"))], &[])
        }
        Kind::Lease => (&[("HOLDER", Text(".spec.holderIdentity")), AGE], &[]),
        Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
            (&[("WEBHOOKS", With(|hooks| length(&hooks["webhooks"]))), AGE], &[])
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
            (&[("CONTROLLER", Any(".metadata.ownerReferences[*].name")), ("REVISION", Count(".revision")), AGE], &[])
        }
        Kind::Job => (&[("STATUS", With(job_status)), ("COMPLETIONS", With(completions)), AGE], TEMPLATE),
        Kind::CronJob => (
            &[
                ("SCHEDULE", Text(".spec.schedule")),
                ("TIMEZONE", Any(".spec.timeZone")),
                ("SUSPEND", Text(".spec.suspend")),
                ("ACTIVE", With(|job| length(&job["status"]["active"]))),
                ("LAST SCHEDULE", Since(".status.lastScheduleTime")),
                AGE,
            ],
            &[CONTAINERS, IMAGES],
        ),
        Kind::APIService => (
            &[
                ("SERVICE", Any(".spec.service.name")),
                ("AVAILABLE", Any(".status.conditions[?(@.type==\"Available\")].status")),
                AGE,
            ],
            &[],
        ),
        Kind::CertificateSigningRequest => (
            &[
                AGE,
                ("SIGNERNAME", Text(".spec.signerName")),
                ("REQUESTOR", Text(".spec.username")),
                ("CONDITION", With(request_state)),
            ],
            &[],
        ),
        Kind::HorizontalPodAutoscaler => (
            &[
                ("REFERENCE", Text(".spec.scaleTargetRef.name")),
                ("TARGETS", With(targets)),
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
                ("EXTERNAL-IP", With(external_addresses)),
                ("PORT(S)", With(ports)),
                AGE,
            ],
            &[SELECTOR],
        ),
        Kind::Endpoints => (&[("ENDPOINTS", With(endpoints)), AGE], &[]),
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
        Kind::ResourceQuota => (&[("USED", With(used)), AGE], &[]),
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
                ("ACCESS MODES", With(access_modes)),
                ("RECLAIM POLICY", Text(".spec.persistentVolumeReclaimPolicy")),
                ("STATUS", With(volume_status)),
                ("CLAIM", With(claim_of_volume)),
                ("STORAGECLASS", Text(".spec.storageClassName")),
                AGE,
            ],
            &[("VOLUMEMODE", Text(".spec.volumeMode"))],
        ),
        Kind::ComponentStatus => (&[("STATUS", With(health)), ("MESSAGE", Text(".conditions[0].message"))], &[]),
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
        Kind::ResourceClaim => (&[("STATE", With(claim_state)), AGE], &[]),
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
                ("STATUS", With(release_status)),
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

fn plan_status(plan: &Json) -> String {
    let is_suspended = plan["spec"]["suspend"] == true;
    or_none(if is_suspended { "Suspended" } else { plan["status"]["phase"].as_str().unwrap_or_default() })
}

/// The phase of a Sidecar. A release is also complete if no pod was there to prove its revision.
fn release_status(sidecar: &Json) -> String {
    let status = &sidecar["status"];
    let is_proved =
        elements(&status["revisions"]).any(|it| it["number"] == status["revision"] && it["released"] == true);
    let is_untried = status["phase"] == "Complete" && !is_proved;
    or_none(if is_untried { "Complete,Untried" } else { status["phase"].as_str().unwrap_or_default() })
}

fn health(component: &Json) -> String {
    if component["conditions"][0]["status"] == "True" { "Healthy" } else { "Unhealthy" }.to_owned()
}

/// The state of a ResourceClaim, such as `allocated,reserved`.
fn claim_state(claim: &Json) -> String {
    let is_deleted = !claim["metadata"]["deletionTimestamp"].is_null();
    let is_allocated = !claim["status"]["allocation"].is_null();
    let states = [
        ("deleted", is_deleted),
        ("pending", !is_deleted && !is_allocated),
        ("allocated", is_allocated),
        ("reserved", is_allocated && elements(&claim["status"]["reservedFor"]).next().is_some()),
    ];
    states.iter().filter(|(_, holds)| *holds).map(|(word, _)| *word).collect::<Vec<_>>().join(",")
}

fn access_modes(volume: &Json) -> String {
    let all =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let own = all.iter().filter(|(mode, _)| elements(&volume["spec"]["accessModes"]).any(|it| it == mode));
    own.map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

fn volume_status(volume: &Json) -> String {
    let is_deleted = !volume["metadata"]["deletionTimestamp"].is_null();
    if is_deleted { "Terminating" } else { volume["status"]["phase"].as_str().unwrap_or_default() }.to_owned()
}

fn claim_of_volume(volume: &Json) -> String {
    let claim = &volume["spec"]["claimRef"];
    [&claim["namespace"], &claim["name"]].into_iter().filter_map(Json::as_str).collect::<Vec<_>>().join("/")
}

fn external_addresses(service: &Json) -> String {
    let balanced = elements(&service["status"]["loadBalancer"]["ingress"]).flat_map(|it| [&it["ip"], &it["hostname"]]);
    let all = balanced.chain(elements(&service["spec"]["externalIPs"])).chain([&service["spec"]["externalName"]]);
    match all.filter_map(Json::as_str).collect::<Vec<_>>().join(",") {
        none if none.is_empty() && service["spec"]["type"] == "LoadBalancer" => "<pending>".to_owned(),
        addresses => or_none(&addresses),
    }
}

/// The ready addresses with their ports: `10.42.0.5:80,10.42.1.7:80`.
fn endpoints(object: &Json) -> String {
    let mut all = Vec::new();
    for subset in elements(&object["subsets"]) {
        let addresses = || elements(&subset["addresses"]).filter_map(|address| address["ip"].as_str());
        if elements(&subset["ports"]).next().is_none() {
            all.extend(addresses().map(str::to_owned));
        }
        for port in elements(&subset["ports"]).map(|port| &port["port"]) {
            let join = |ip: &str| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") };
            all.extend(addresses().map(join));
        }
    }
    or_none(&all.join(","))
}

/// A Job without `completions` is complete when one pod has succeeded.
fn completions(job: &Json) -> String {
    let succeeded = job["status"]["succeeded"].as_i64().unwrap_or(0);
    format!("{succeeded}/{}", job["spec"]["completions"].as_i64().unwrap_or(1))
}

/// The current and the target value of each metric of an autoscaler: `cpu: 35%/80%`.
fn targets(scaler: &Json) -> String {
    fn source(metric: &Json) -> &Json {
        let fields = ["resource", "containerResource", "pods", "object", "external"];
        fields.iter().find_map(|field| metric.get(field)).unwrap_or(&Json::Null)
    }
    let amount = |of: &Json| match of.get("averageUtilization") {
        Some(percent) => format!("{percent}%"),
        None => of["averageValue"].as_str().or(of["value"].as_str()).unwrap_or("<unknown>").to_owned(),
    };
    let one = |wanted: &Json| {
        let is_same =
            |it: &&Json| ["name", "container", "metric", "describedObject"].iter().all(|key| it[key] == wanted[key]);
        let present = elements(&scaler["status"]["currentMetrics"]).map(source).find(is_same).unwrap_or(&Json::Null);
        format!(
            "{}: {}/{}",
            wanted["name"].as_str().or(wanted["metric"]["name"].as_str()).unwrap_or("other"),
            amount(&present["current"]),
            amount(&wanted["target"])
        )
    };
    elements(&scaler["spec"]["metrics"]).map(source).map(one).collect::<Vec<_>>().join(", ")
}

/// The state of a CertificateSigningRequest: `Approved,Issued`.
fn request_state(request: &Json) -> String {
    let status = &request["status"];
    let has = |name: &str| elements(&status["conditions"]).any(|it| it["type"] == name);
    let mut words = vec![["Denied", "Approved"].into_iter().find(|name| has(name)).unwrap_or("Pending")];
    words.extend(has("Failed").then_some("Failed"));
    words.extend(status["certificate"].is_string().then_some("Issued"));
    words.join(",")
}

/// The used and the allowed amounts of a quota: `pods: 2/10`.
fn used(quota: &Json) -> String {
    let one = |(name, hard): (&String, &Json)| {
        format!("{name}: {}/{}", quota["status"]["used"][name].as_str().unwrap_or("?"), hard.as_str().unwrap_or("?"))
    };
    quota["spec"]["hard"].as_object().into_iter().flatten().map(one).collect::<Vec<_>>().join(", ")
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
        Share(part, all) => format!("{}/{}", count(part), count(all)),
        Cell::ReadyReplicas => {
            let sleep = match CannotWake::while_down(&object["status"]) {
                Some(obstacle) => Some(format!("cannot wake: {}", obstacle.cause.reason())),
                None => Sleeping::of(&object["status"]).and_then(|it| sleep::in_brief(&it, now)),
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

fn elements(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn length(list: &Json) -> String {
    elements(list).count().to_string()
}

fn role(binding: &Json) -> String {
    jsonpath::join(&[&binding["roleRef"]["kind"], &binding["roleRef"]["name"]], "/")
}

/// The names of a binding's subjects of this kind.
fn subjects(binding: &Json, kind: &str) -> String {
    let subjects = elements(&binding["subjects"]).filter(|subject| subject["kind"] == kind);
    let names = subjects.map(|subject| match (subject["namespace"].as_str(), subject["name"].as_str()) {
        (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
        (_, name) => name.unwrap_or_default().to_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}

fn ports(service: &Json) -> String {
    let numbers =
        |port: &Json| port.get("nodePort").map_or(port["port"].to_string(), |node| format!("{}:{node}", port["port"]));
    let ports = elements(&service["spec"]["ports"])
        .map(|port| format!("{}/{}", numbers(port), port["protocol"].as_str().unwrap_or("TCP")));
    or_none(&ports.collect::<Vec<_>>().join(","))
}

fn job_status(job: &Json) -> String {
    let has =
        |kind: &&str| elements(&job["status"]["conditions"]).any(|one| one["type"] == *kind && one["status"] == "True");
    let otherwise = if job["status"]["startTime"].is_null() { "Pending" } else { "Running" };
    ["Complete", "Failed", "Suspended"].into_iter().find(has).unwrap_or(otherwise).to_owned()
}
