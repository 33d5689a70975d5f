//! Generates Rust code from `proto/minipod/v1/*.proto`: the messages (by prost), the gRPC services (by tonic), and the
//! schema that the manifest parser checks against. The messages of core.proto also get serde attributes, so that their
//! JSON matches Kubernetes' exactly.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use prost::Message;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

const CORE: &str = "minipod/v1/core.proto";
const API: &str = "minipod/v1/api.proto";
/// The objects that are stored as JSON. Only their schema is generated.
const DOCUMENTS: &str = "minipod/v1/documents.proto";
const PACKAGE: &str = ".minipod.v1";

/// Messages that are a scalar in JSON; their serde implementations are in `src/scalar.rs`.
const SCALARS: &[&str] = &["Time", "MicroTime", "IntOrString"];

/// Fields whose names prost would turn into bad Rust names (`pod_i_ps`), and the names to use instead.
const RUST_NAMES: &[(&str, &str)] = &[("podIPs", "pod_ips"), ("hostIPs", "host_ips"), ("podCIDRs", "pod_cidrs")];

/// Protobuf cannot tell an empty `storageClassName` from an absent one. This field is printed in its place.
const EMPTY_CLASS: &str = "PersistentVolumeClaimSpec.emptyStorageClassName";

/// Fields that exist only in gRPC and in the datastore, not in JSON or manifests. `helpers` are injected sidecars,
/// `gateway` is the built-in reverse proxy, and `movingAddresses` are virtual IPs.
const NOT_IN_JSON: &[&str] = &[
    "ObjectMeta.traceparent",
    "ObjectMeta.managedFieldsJson",
    EMPTY_CLASS,
    "NodeStatus.refusedPorts",
    "NodeStatus.gateway",
    "NodeStatus.movingAddresses",
    "NodeStatus.unreachablePeers",
    "NodeStatus.agentRejection",
    "NodeStatus.duplicateMachine",
    "NodeStatus.imagesVerifiedAt",
    "NodeStatus.levels",
    "NodeStatus.network",
    "NodeStatus.warnings",
    "DaemonFailure.daemon",
    "DaemonFailure.reason",
    "NodeNetwork.stage",
    "NodePath.state",
    "UnwritableDisk.content",
    "UnwritableDisk.failure",
    "PodSpec.helpers",
    "PodSpec.additions",
    "PodStatus.helpers",
    "ContainerStatus.probeFailure",
    "ContainerStatus.backOffSeconds",
    "ContainerStatus.restarting",
    "ContainerStateTerminated.details",
    "ProbeFailure.kind",
    "ProbeFailure.outcome",
];

/// Fields that hold a quantity, or a map from resource names to quantities.
const QUANTITIES: &[&str] = &[
    "ResourceRequirements.limits",
    "ResourceRequirements.requests",
    "ResourceFieldSelector.divisor",
    "EmptyDirVolumeSource.sizeLimit",
    "PodSpec.overhead",
    "PodStatus.allocatedResources",
    "ContainerStatus.allocatedResources",
    "NodeStatus.capacity",
    "PersistentVolumeClaimStatus.capacity",
    "PersistentVolumeClaimStatus.allocatedResources",
    "NodeStatus.allocatable",
];

/// Fields that Kubernetes prints even when they are empty.
const ALWAYS: &[&str] = &[
    "PodSpec.containers",
    "PodList.items",
    "Container.name",
    "EphemeralContainer.name",
    "ContainerPort.containerPort",
    "EnvVar.name",
    "ObjectFieldSelector.fieldPath",
    "ResourceFieldSelector.resource",
    "ConfigMapKeySelector.key",
    "SecretKeySelector.key",
    "FileKeySelector.volumeName",
    "FileKeySelector.path",
    "FileKeySelector.key",
    "ContainerResizePolicy.resourceName",
    "ContainerResizePolicy.restartPolicy",
    "ContainerRestartRule.action",
    "ContainerRestartRuleOnExitCodes.operator",
    "VolumeMount.name",
    "VolumeMount.mountPath",
    "VolumeDevice.name",
    "VolumeDevice.devicePath",
    "HTTPHeader.name",
    "HTTPHeader.value",
    "GRPCAction.port",
    "SleepAction.seconds",
    "SeccompProfile.type",
    "AppArmorProfile.type",
    "Sysctl.name",
    "Sysctl.value",
    "Volume.name",
    "HostPathVolumeSource.path",
    "CSIVolumeSource.driver",
    "NFSVolumeSource.server",
    "NFSVolumeSource.path",
    "DaemonEndpoint.Port",
    "AttachedVolume.name",
    "AttachedVolume.devicePath",
    "KeyToPath.key",
    "KeyToPath.path",
    "DownwardAPIVolumeFile.path",
    "ProjectedVolumeSource.sources",
    "HostAlias.ip",
    "PodReadinessGate.conditionType",
    "PodSchedulingGate.name",
    "PodOS.name",
    "PodIP.ip",
    "HostIP.ip",
    "PodCondition.type",
    "PodCondition.status",
    "Taint.key",
    "Taint.effect",
    "NodeSelector.nodeSelectorTerms",
    "NodeSelectorRequirement.key",
    "NodeSelectorRequirement.operator",
    "PreferredSchedulingTerm.weight",
    "WeightedPodAffinityTerm.weight",
    "PodAffinityTerm.topologyKey",
    "TopologySpreadConstraint.maxSkew",
    "TopologySpreadConstraint.topologyKey",
    "TopologySpreadConstraint.whenUnsatisfiable",
    "LabelSelectorRequirement.key",
    "LabelSelectorRequirement.operator",
    "OwnerReference.apiVersion",
    "OwnerReference.kind",
    "OwnerReference.name",
    "OwnerReference.uid",
    "PersistentVolumeClaimVolumeSource.claimName",
    "PersistentVolumeClaimCondition.type",
    "PersistentVolumeClaimCondition.status",
    "PriorityClass.value",
    "PodDisruptionBudgetStatus.disruptionsAllowed",
    "PodDisruptionBudgetStatus.currentHealthy",
    "PodDisruptionBudgetStatus.desiredHealthy",
    "PodDisruptionBudgetStatus.expectedPods",
    "Condition.type",
    "Condition.status",
    "Condition.reason",
    "Condition.message",
    "ContainerStatus.name",
    "ContainerStatus.ready",
    "ContainerStatus.restartCount",
    "ContainerStatus.image",
    "ContainerStatus.imageID",
    "ContainerStateTerminated.exitCode",
    "NodeCondition.type",
    "NodeCondition.status",
    "NodeAddress.type",
    "NodeAddress.address",
    "NodeSystemInfo.machineID",
    "NodeSystemInfo.systemUUID",
    "NodeSystemInfo.bootID",
    "NodeSystemInfo.kernelVersion",
    "NodeSystemInfo.osImage",
    "NodeSystemInfo.containerRuntimeVersion",
    "NodeSystemInfo.kubeletVersion",
    "NodeSystemInfo.kubeProxyVersion",
    "NodeSystemInfo.operatingSystem",
    "NodeSystemInfo.architecture",
    "ContainerImage.names",
    "Event.reportingComponent",
    "Event.reportingInstance",
];

/// Large, rarely set fields, which are boxed. Otherwise every object would reserve memory for them, and caches hold
/// many versions of every pod.
const BOXED: &[&str] = &[
    "Container.livenessProbe",
    "Container.readinessProbe",
    "Container.startupProbe",
    "Container.lifecycle",
    "Container.securityContext",
    "EphemeralContainer.livenessProbe",
    "EphemeralContainer.readinessProbe",
    "EphemeralContainer.startupProbe",
    "EphemeralContainer.lifecycle",
    "EphemeralContainer.securityContext",
    "EnvVar.valueFrom",
    "PodSpec.additions",
    "PodSpec.affinity",
    "PodSpec.dnsConfig",
    "PodSpec.resources",
    "PodSecurityContext.windowsOptions",
    "SecurityContext.windowsOptions",
    "Volume.csi",
    "Volume.nfs",
    "Volume.ephemeral",
    "PodStatus.resources",
    "NodeStatus.gateway",
    "NodeStatus.movingAddresses",
    "NodeStatus.unreachablePeers",
    "NodeStatus.agentRejection",
    "NodeStatus.duplicateMachine",
    "NodeStatus.network",
    "NodeStatus.warnings",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-env-changed=PROTOC");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut set = descriptors(&out);
    let documents = set.file.iter().position(|file| file.name() == DOCUMENTS).map(|at| set.file.remove(at));

    let mut bare = set.clone();
    bare.file.iter_mut().for_each(|file| file.source_code_info = None);
    fs::write(out.join("descriptors.bin"), bare.encode_to_vec()).expect("write descriptors.bin");

    let core = set.file.iter().find(|file| file.name() == CORE).expect("core.proto is compiled").clone();
    check_tables(&core.message_type);
    let mut messages = core.message_type.clone();
    messages.extend(documents.expect("documents.proto is compiled").message_type);
    fs::write(out.join("schema.rs"), schema(&messages)).expect("write schema.rs");

    set.file.iter_mut().flat_map(|file| &mut file.message_type).for_each(rename_fields);
    let mut builder = tonic_prost_build::configure().btree_map(".").bytes(".");
    for message in core.message_type.iter().filter(|message| !SCALARS.contains(&message.name())) {
        builder = builder.message_attribute(
            format!("{PACKAGE}.{}", message.name()),
            "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default, deny_unknown_fields)]",
        );
        for field in &message.field {
            let path = format!("{PACKAGE}.{}.{}", message.name(), rust_name(field.name()));
            builder = builder.field_attribute(&path, serde_attribute(message, field));
            if BOXED.contains(&format!("{}.{}", message.name(), field.name()).as_str()) {
                builder = builder.boxed(&path);
            }
        }
    }
    builder.compile_fds(set).expect("generate the types");
}

/// Runs protoc on the .proto files that exist, and returns their descriptors.
fn descriptors(out: &Path) -> FileDescriptorSet {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let protoc = env::var_os("PROTOC").unwrap_or_else(|| "protoc".into());
    let file = out.join("protoc.bin");
    let mut command = Command::new(&protoc);
    command.arg("--include_imports").arg("--include_source_info");
    command.arg(format!("--descriptor_set_out={}", file.display())).arg(format!("-I{}", root.display()));
    command.args([CORE, API, DOCUMENTS].iter().filter(|name| root.join(name).exists()));

    let output = match command.output() {
        Ok(output) => output,
        Err(error) => fail(&format!(
            "cannot run {}: {error}; install it with `apt-get install protobuf-compiler` or set PROTOC to its path",
            protoc.to_string_lossy()
        )),
    };
    if !output.status.success() {
        fail(&format!("protoc refuses the .proto files:\n{}", String::from_utf8_lossy(&output.stderr)));
    }

    let bytes = fs::read(&file).expect("protoc wrote its output");
    FileDescriptorSet::decode(bytes.as_slice()).expect("protoc writes a FileDescriptorSet")
}

/// Aborts the build with an error message. A panic would add a hint about backtraces.
fn fail(message: &str) -> ! {
    eprintln!("minipod-proto: {message}");
    std::process::exit(1)
}

/// Fails the build if one of the tables above lists a field that core.proto does not have.
fn check_tables(messages: &[DescriptorProto]) {
    for entry in QUANTITIES.iter().chain(ALWAYS).chain(BOXED).chain(NOT_IN_JSON) {
        let (message, field) = entry.split_once('.').expect("Message.field");
        let known = messages.iter().any(|m| m.name() == message && m.field.iter().any(|f| f.name() == field));
        if !known {
            fail(&format!("build.rs lists {entry}, which core.proto does not have"));
        }
    }
}

fn rust_name(field: &str) -> &str {
    RUST_NAMES.iter().find(|(name, _)| *name == field).map_or(field, |(_, rust)| rust)
}

/// Renames fields for the generated Rust code. The names in JSON do not change.
fn rename_fields(message: &mut DescriptorProto) {
    for field in &mut message.field {
        field.name = Some(rust_name(field.name()).to_owned());
    }
}

/// The type of a field in JSON.
struct Shape {
    list: bool,
    map: bool,
    optional: bool,
    quantity: bool,
    kind: Type,
    message: String,
}

fn shape(message: &DescriptorProto, field: &FieldDescriptorProto) -> Shape {
    let quantity = QUANTITIES.contains(&format!("{}.{}", message.name(), field.name()).as_str());
    let list = field.label() == Label::Repeated;
    let entry = message.nested_type.iter().find(|nested| {
        nested.options.as_ref().is_some_and(|options| options.map_entry())
            && field.type_name() == format!("{PACKAGE}.{}.{}", message.name(), nested.name())
    });
    let value = entry.map_or(field, |entry| &entry.field[1]);
    let name = value.type_name().rsplit('.').next().unwrap_or_default().to_owned();
    Shape {
        list: list && entry.is_none(),
        map: entry.is_some(),
        optional: field.proto3_optional(),
        quantity,
        kind: value.r#type(),
        message: name,
    }
}

fn is_in_json(message: &DescriptorProto, field: &FieldDescriptorProto) -> bool {
    !NOT_IN_JSON.contains(&format!("{}.{}", message.name(), field.name()).as_str())
}

fn serde_attribute(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    if format!("{}.{}", message.name(), field.name()) == EMPTY_CLASS {
        let parts = r#"rename = "storageClassName", skip_deserializing, skip_serializing_if = "Option::is_none""#;
        return format!("#[serde({parts})]");
    }
    if !is_in_json(message, field) {
        return "#[serde(skip)]".to_owned();
    }

    let shape = shape(message, field);
    let mut parts = vec![format!("rename = \"{}\"", field.name())];
    if !ALWAYS.contains(&format!("{}.{}", message.name(), field.name()).as_str()) {
        parts.push(format!("skip_serializing_if = \"{}\"", empty_test(&shape)));
    }
    if (message.name(), field.name()) == ("PersistentVolumeClaimTemplate", "spec") {
        parts.push(r#"deserialize_with = "crate::claim_class::template_spec""#.to_owned());
    }

    match (shape.kind, shape.quantity, shape.map) {
        (_, true, true) => parts.push(r#"deserialize_with = "crate::json::quantity_map""#.to_owned()),
        (_, true, false) => parts.push(r#"deserialize_with = "crate::json::quantity""#.to_owned()),
        (Type::Bytes, _, true) => parts.push(r#"with = "crate::json::bytes_map""#.to_owned()),
        (Type::Bytes, _, false) => fail(&format!("no JSON form for bytes field {}", field.name())),
        _ => {}
    }

    format!("#[serde({})]", parts.join(", "))
}

fn empty_test(shape: &Shape) -> &'static str {
    match shape.kind {
        _ if shape.list => "Vec::is_empty",
        _ if shape.map => "std::collections::BTreeMap::is_empty",
        Type::Message => "Option::is_none",
        _ if shape.optional => "Option::is_none",
        Type::String => "String::is_empty",
        Type::Bool => "std::ops::Not::not",
        _ => "crate::json::is_zero",
    }
}

/// Rust source of the schema tables. Their types are in src/schema.rs.
fn schema(messages: &[DescriptorProto]) -> String {
    let mut text = String::new();
    for message in messages.iter().filter(|message| !SCALARS.contains(&message.name())) {
        text += &format!("static {}: Message = Message {{ name: {:?}, fields: &[\n", ident(message), message.name());
        for field in message.field.iter().filter(|field| is_in_json(message, field)) {
            let shape = shape(message, field);
            let cardinality = match (shape.list, shape.map) {
                (true, _) => "List",
                (_, true) => "Map",
                _ => "One",
            };
            text += &format!(
                "    Field {{ name: {:?}, cardinality: Cardinality::{cardinality}, value: {} }},\n",
                field.name(),
                value_type(&shape)
            );
        }
        text += "] };\n";
    }

    text += "/// All messages of core.proto and documents.proto that are JSON objects.\npub static MESSAGES: &[&Message] = &[\n";
    for message in messages.iter().filter(|message| !SCALARS.contains(&message.name())) {
        text += &format!("    &{},\n", ident(message));
    }
    text + "];\n"
}

fn ident(message: &DescriptorProto) -> String {
    format!("M_{}", message.name().to_uppercase())
}

fn value_type(shape: &Shape) -> String {
    match shape.kind {
        Type::Message if SCALARS.contains(&shape.message.as_str()) => format!("Value::{}", shape.message),
        Type::Message => format!("Value::Message(&M_{})", shape.message.to_uppercase()),
        Type::String if shape.quantity => "Value::Quantity".into(),
        Type::String => "Value::String".into(),
        Type::Bool => "Value::Bool".into(),
        Type::Int32 => "Value::Int32".into(),
        Type::Int64 => "Value::Int64".into(),
        Type::Bytes => "Value::Bytes".into(),
        other => fail(&format!("core.proto uses {other:?}, which has no JSON form here")),
    }
}
