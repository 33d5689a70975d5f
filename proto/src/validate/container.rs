//! Checks containers: names, images, ports, environment, mounts, policies and probes.
//!
//! Each check adds its problems to a [`Walk`], which knows the path of the current field.

use std::collections::HashSet;

use super::{
    resources, security,
    walk::{Walk, absolute, ip, relative},
};
use crate::{
    names::{config_key, dns_label, dns_subdomain, env_name, port_name, qualified_name},
    v1::{
        Container, ContainerPort, EnvVar, EnvVarSource, EphemeralContainer, ExecAction, FileKeySelector, HttpGetAction,
        IntOrString, Lifecycle, LifecycleHandler, ObjectFieldSelector, PodSpec, Probe, ResourceFieldSelector,
        TcpSocketAction, VolumeMount, int_or_string,
    },
};

/// Maximum number of restart rules of one container (KEP-5307).
const MAX_RESTART_RULES: usize = 20;
/// Maximum number of exit codes of one rule (KEP-5307).
const MAX_EXIT_CODES: usize = 255;

const NOT_FOR_INIT: &str = "may not be set for init containers without restartPolicy=Always";

/// Which of the pod's three lists of containers has the container.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ContainerKind {
    Init,
    App,
    /// A container that is added to a running pod (`ephemeralContainers`).
    Debug,
}

pub(super) fn all(walk: &mut Walk, spec: &PodSpec) {
    if spec.containers.is_empty() {
        walk.missing("containers", "want at least one container");
    }

    walk.each("initContainers", &spec.init_containers, |walk, one| container(walk, one, spec, ContainerKind::Init));
    walk.each("containers", &spec.containers, |walk, one| container(walk, one, spec, ContainerKind::App));

    // No two containers of a pod may have the same name, because the name identifies a container in logs, in exec and
    // in the pod's directories.
    walk.unique("initContainers", "name", spec.init_containers.iter().map(|one| one.name.as_str()));
    let mut seen: HashSet<&str> = spec.init_containers.iter().map(|one| one.name.as_str()).collect();
    for (index, one) in spec.containers.iter().enumerate() {
        if !one.name.is_empty() && !seen.insert(&one.name) {
            walk.duplicate(&format!("containers[{index}].name"), &one.name);
        }
    }

    host_ports(walk, spec);
    for (index, one) in spec.ephemeral_containers.iter().enumerate() {
        walk.within(&format!("ephemeralContainers[{index}]"), |walk| {
            ephemeral(walk, one, spec);
            if !one.name.is_empty() && !seen.insert(&one.name) {
                walk.duplicate("name", &one.name);
            }
        });
    }
}

/// Checks a debug container. Fields that would affect the pod's scheduling or its status are forbidden (KEP-277).
fn ephemeral(walk: &mut Walk, debug: &EphemeralContainer, spec: &PodSpec) {
    let forbidden = [
        ("ports", !debug.ports.is_empty()),
        ("resources", debug.resources.is_some()),
        ("resizePolicy", !debug.resize_policy.is_empty()),
        ("restartPolicy", !debug.restart_policy.is_empty()),
        ("restartPolicyRules", !debug.restart_policy_rules.is_empty()),
        ("livenessProbe", debug.liveness_probe.is_some()),
        ("readinessProbe", debug.readiness_probe.is_some()),
        ("startupProbe", debug.startup_probe.is_some()),
        ("lifecycle", debug.lifecycle.is_some()),
    ];
    for (field, _) in forbidden.iter().filter(|(_, set)| *set) {
        walk.forbidden(field, "cannot be set for an Ephemeral Container");
    }

    for (index, mount) in debug.volume_mounts.iter().enumerate() {
        for (field, text) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
            if !text.is_empty() {
                walk.forbidden(&format!("volumeMounts[{index}].{field}"), "cannot be set for an Ephemeral Container");
            }
        }
    }

    if !debug.target_container_name.is_empty() && spec.container(&debug.target_container_name).is_none() {
        walk.not_found("targetContainerName", &debug.target_container_name, "want the name of a container of the pod");
    }

    let mut plain = debug.as_container();
    // Clear the fields that were refused above, so that problems inside them are not reported as well.
    plain.ports.clear();
    plain.restart_policy.clear();
    plain.restart_policy_rules.clear();
    (plain.resources, plain.lifecycle) = (None, None);
    (plain.liveness_probe, plain.readiness_probe, plain.startup_probe) = (None, None, None);
    container(walk, &plain, spec, ContainerKind::Debug);
}

/// Reports host ports that two containers of the pod would both need.
fn host_ports(walk: &mut Walk, spec: &PodSpec) {
    let mut seen = HashSet::new();
    for (list, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for (index, container) in containers.iter().enumerate() {
            // Init containers that are not sidecars have ended before the next container needs the port.
            if list == "initContainers" && !container.is_sidecar() {
                continue;
            }

            for (number, port) in container.ports.iter().enumerate().filter(|(_, port)| port.host_port > 0) {
                let protocol = if port.protocol.is_empty() { "TCP" } else { &port.protocol };
                if !seen.insert((port.host_port, protocol, port.host_ip.as_str())) {
                    let path = format!("{list}[{index}].ports[{number}].hostPort");
                    walk.duplicate(&path, &format!("{protocol}/{}/{}", port.host_ip, port.host_port));
                }
            }
        }
    }
}

fn container(walk: &mut Walk, container: &Container, spec: &PodSpec, container_kind: ContainerKind) {
    walk.form("name", &container.name, dns_label);
    if container.image.is_empty() {
        walk.missing("image", "want an image such as busybox:1.36");
    } else if container.image.contains(char::is_whitespace) {
        walk.bad("image", &container.image, "want no white space");
    }

    if container.working_dir.contains('\0') {
        walk.bad("workingDir", &container.working_dir, "want no NUL byte");
    }

    for (field, texts) in [("command", &container.command), ("args", &container.args)] {
        for (index, text) in texts.iter().enumerate().filter(|(_, text)| text.contains('\0')) {
            walk.bad(&format!("{field}[{index}]"), text, "want no NUL byte");
        }
    }

    walk.each("ports", &container.ports, |walk, one| port(walk, one, spec.host_network));
    walk.unique("ports", "name", container.ports.iter().map(|port| port.name.as_str()));
    walk.each("env", &container.env, |walk, one| variable(walk, one, spec));
    walk.each("envFrom", &container.env_from, |walk, source| {
        walk.form_if_set("prefix", &source.prefix, env_name);
        exactly_one(
            walk,
            &[("configMapRef", source.config_map_ref.is_some()), ("secretRef", source.secret_ref.is_some())],
        );

        let names = [
            ("configMapRef.name", source.config_map_ref.as_ref().map(|map| &map.name)),
            ("secretRef.name", source.secret_ref.as_ref().map(|secret| &secret.name)),
        ];
        for (field, name) in names.into_iter().filter_map(|(field, name)| Some((field, name?))) {
            // Kubernetes checks this name as the beginning of one, so it may end with a dash.
            walk.form(field, name, |name| dns_subdomain(name.trim_end_matches('-')));
        }
    });
    resources::container(walk, container);
    resize_policies(walk, container, spec);
    mounts(walk, container, spec);
    walk.word("imagePullPolicy", &container.image_pull_policy, &["Always", "IfNotPresent", "Never"]);
    walk.form_if_set("terminationMessagePath", &container.termination_message_path, absolute);

    let policies = ["File", "FallbackToLogsOnError"];
    walk.word("terminationMessagePolicy", &container.termination_message_policy, &policies);
    restarts(walk, container);
    security::container(walk, container.security_context.as_deref(), spec);
    probes(walk, container, (spec, container_kind));
}

fn port(walk: &mut Walk, port: &ContainerPort, host_network: bool) {
    walk.form_if_set("name", &port.name, port_name);
    walk.between("containerPort", port.container_port.into(), 1, 65_535);
    walk.between("hostPort", port.host_port.into(), 0, 65_535);
    if host_network && port.host_port != 0 && port.host_port != port.container_port {
        walk.bad(
            "hostPort",
            port.host_port,
            format!("want the containerPort {} with hostNetwork", port.container_port),
        );
    }

    walk.word("protocol", &port.protocol, &["TCP", "UDP", "SCTP"]);
    walk.form_if_set("hostIP", &port.host_ip, ip);
}

/// Reports a problem unless exactly one of the `fields` is set. Each entry has a field's name and whether it is set.
pub(super) fn exactly_one(walk: &mut Walk, fields: &[(&str, bool)]) {
    let names = || fields.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    let set: Vec<&str> = fields.iter().filter(|(_, set)| *set).map(|(name, _)| *name).collect();
    match set.as_slice() {
        [_] => {}
        [] => walk.missing("", &format!("want exactly one of {}", names())),
        several => walk.forbidden("", format!("has {}, want exactly one of them", several.join(" and "))),
    }
}

fn variable(walk: &mut Walk, variable: &EnvVar, spec: &PodSpec) {
    walk.form("name", &variable.name, env_name);
    if variable.value.contains('\0') {
        walk.bad("value", &variable.value, "want no NUL byte");
    }
    let Some(source) = &variable.value_from else { return };
    if !variable.value.is_empty() {
        walk.bad("value", &variable.value, "want either value or valueFrom");
    }
    walk.within("valueFrom", |walk| value_source(walk, source, spec));
}

fn value_source(walk: &mut Walk, source: &EnvVarSource, spec: &PodSpec) {
    exactly_one(
        walk,
        &[
            ("fieldRef", source.field_ref.is_some()),
            ("resourceFieldRef", source.resource_field_ref.is_some()),
            ("configMapKeyRef", source.config_map_key_ref.is_some()),
            ("secretKeyRef", source.secret_key_ref.is_some()),
            ("fileKeyRef", source.file_key_ref.is_some()),
        ],
    );

    let keys = [
        ("configMapKeyRef", source.config_map_key_ref.as_ref().map(|map| (&map.name, &map.key))),
        ("secretKeyRef", source.secret_key_ref.as_ref().map(|secret| (&secret.name, &secret.key))),
    ];
    for (field, (name, key)) in keys.into_iter().filter_map(|(field, names)| Some((field, names?))) {
        walk.within(field, |walk| {
            walk.form("name", name, dns_subdomain);
            walk.form("key", key, config_key);
        });
    }

    walk.given("fileKeyRef", source.file_key_ref.as_ref(), |walk, file| file_ref(walk, file, spec));
    if let Some(field) = &source.field_ref {
        const FIELDS: [&str; 9] = [
            "metadata.name",
            "metadata.namespace",
            "metadata.uid",
            "spec.nodeName",
            "spec.serviceAccountName",
            "status.hostIP",
            "status.hostIPs",
            "status.podIP",
            "status.podIPs",
        ];
        walk.within("fieldRef", |walk| field_ref(walk, field, &FIELDS));
    }

    walk.given("resourceFieldRef", source.resource_field_ref.as_ref(), |walk, field| resource_ref(walk, field, spec));
}

/// Checks a reference to a variable in a file. Another container of the pod has to write the file to an emptyDir volume
/// first.
fn file_ref(walk: &mut Walk, file: &FileKeySelector, spec: &PodSpec) {
    match spec.volumes.iter().find(|volume| volume.name == file.volume_name) {
        Some(volume) if volume.empty_dir.is_some() => {}
        Some(_) => walk.bad("volumeName", &file.volume_name, "want an emptyDir volume"),
        None => walk.bad("volumeName", &file.volume_name, "want an emptyDir volume of the pod"),
    }
    walk.form("path", &file.path, relative);
    walk.form("key", &file.key, env_name);
}

/// Checks a reference to a field of the pod. The path must be one of `allowed`, or name a single label or annotation,
/// as in `metadata.labels['KEY']`.
pub(super) fn field_ref(walk: &mut Walk, field: &ObjectFieldSelector, allowed: &[&str]) {
    walk.word("apiVersion", &field.api_version, &["v1"]);
    let path = field.field_path.as_str();
    let keyed = ["metadata.labels['", "metadata.annotations['"].iter().find_map(|start| path.strip_prefix(start));
    match keyed.and_then(|rest| rest.strip_suffix("']")) {
        Some(key) => walk.form("fieldPath", &key.to_ascii_lowercase(), qualified_name),
        None if allowed.contains(&path) => {}
        None => walk.bad(
            "fieldPath",
            path,
            format!("want metadata.labels['KEY'], metadata.annotations['KEY'] or one of {}", allowed.join(", ")),
        ),
    }
}

pub(super) fn resource_ref(walk: &mut Walk, field: &ResourceFieldSelector, spec: &PodSpec) {
    if !field.container_name.is_empty() && spec.container(&field.container_name).is_none() {
        walk.bad("containerName", &field.container_name, "want the name of a container of the pod");
    }

    let known = field.resource.split_once('.').is_some_and(|(side, name)| {
        let standard = matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        matches!(side, "limits" | "requests") && standard
    });
    if !known {
        walk.bad(
            "resource",
            &field.resource,
            "want limits.NAME or requests.NAME with cpu, memory, ephemeral-storage or hugepages-SIZE",
        );
    }

    match field.divisor.parse::<crate::quantity::Quantity>() {
        Ok(divisor) if divisor.sign() < 0 => walk.bad("divisor", &field.divisor, "want 0 (stands for 1) or more"),
        Err(error) if !field.divisor.is_empty() => walk.wrong("divisor", error.to_string()),
        _ => {}
    }
}

fn mounts(walk: &mut Walk, container: &Container, spec: &PodSpec) {
    let privileged = container.security_context.as_ref().and_then(|context| context.privileged) == Some(true);
    walk.each("volumeMounts", &container.volume_mounts, |walk, mount| {
        if mount.mount_propagation == "Bidirectional" && !privileged {
            walk.bad("mountPropagation", "Bidirectional", "want securityContext.privileged: true beside it");
        }
        if mount.mount_propagation == "Bidirectional" && spec.has_own_users() {
            let wanted = "want None or HostToContainer with hostUsers: false, such mounts do not reach the node";
            walk.bad("mountPropagation", "Bidirectional", wanted);
        }

        if !spec.volumes.iter().any(|volume| volume.name == mount.name) {
            let names: Vec<&str> = spec.volumes.iter().map(|volume| volume.name.as_str()).collect();
            let wanted = match names.as_slice() {
                [] => "the pod has no volumes".to_owned(),
                names => format!("want a volume of the pod: {}", names.join(", ")),
            };
            walk.not_found("name", &mount.name, wanted);
        }
        volume_mount(walk, mount);
    });
    walk.unique(
        "volumeMounts",
        "mountPath",
        container.volume_mounts.iter().map(|mount| mount.mount_path.trim_end_matches('/')),
    );
    super::volume::devices(walk, container, spec);
}

fn volume_mount(walk: &mut Walk, mount: &VolumeMount) {
    if mount.mount_path.is_empty() {
        walk.missing("mountPath", "want an absolute path in the container");
    } else if mount.mount_path.split('/').all(|part| matches!(part, "" | ".")) {
        walk.bad("mountPath", &mount.mount_path, "want a place below the root, the root is the image's");
    } else if mount.mount_path.starts_with('/') {
        walk.form("mountPath", &mount.mount_path, absolute);
    } else {
        // A relative path begins at the container's root.
        walk.form("mountPath", &mount.mount_path, relative);
    }

    if mount.mount_path.contains(':') {
        walk.bad("mountPath", &mount.mount_path, "want no ':'");
    }

    walk.form_if_set("subPath", &mount.sub_path, relative);
    walk.form_if_set("subPathExpr", &mount.sub_path_expr, relative);
    if !mount.sub_path.is_empty() && !mount.sub_path_expr.is_empty() {
        walk.bad("subPathExpr", &mount.sub_path_expr, "want either subPath or subPathExpr");
    }

    walk.word("mountPropagation", &mount.mount_propagation, &["None", "HostToContainer", "Bidirectional"]);
    walk.word("recursiveReadOnly", &mount.recursive_read_only, &["Disabled", "IfPossible", "Enabled"]);
    if matches!(mount.recursive_read_only.as_str(), "IfPossible" | "Enabled") && !mount.read_only {
        walk.bad("recursiveReadOnly", &mount.recursive_read_only, "want readOnly: true beside it");
    }

    let propagates = !matches!(mount.mount_propagation.as_str(), "" | "None");
    if mount.recursive_read_only == "Enabled" && propagates {
        walk.bad("mountPropagation", &mount.mount_propagation, "want None beside recursiveReadOnly: Enabled");
    }
}

/// Refuses the resize policy `RestartContainer` in a container whose restart policy is `Never`.
fn resize_policies(walk: &mut Walk, container: &Container, spec: &PodSpec) {
    let own = if container.restart_policy.is_empty() { &spec.restart_policy } else { &container.restart_policy };
    if own != "Never" {
        return;
    }

    walk.each("resizePolicy", &container.resize_policy, |walk, policy| {
        if policy.restart_policy == "RestartContainer" {
            walk.bad(
                "restartPolicy",
                &policy.restart_policy,
                "want NotRequired where the container's restartPolicy is Never",
            );
        }
    });
}

fn restarts(walk: &mut Walk, container: &Container) {
    walk.word("restartPolicy", &container.restart_policy, &["Always", "OnFailure", "Never"]);
    let rules = &container.restart_policy_rules;
    if !rules.is_empty() && container.restart_policy.is_empty() {
        walk.missing("restartPolicy", "restartPolicyRules want the container's own restartPolicy beside them");
    }
    if rules.len() > MAX_RESTART_RULES {
        walk.wrong("restartPolicyRules", format!("has {} rules, want at most {MAX_RESTART_RULES}", rules.len()));
    }

    walk.each("restartPolicyRules", rules, |walk, rule| {
        walk.must_be("action", &rule.action, &["Restart", "RestartAllContainers"]);
        let Some(codes) = &rule.exit_codes else { return walk.missing("exitCodes", "a rule wants its exit codes") };
        walk.within("exitCodes", |walk| {
            walk.must_be("operator", &codes.operator, &["In", "NotIn"]);
            if codes.values.is_empty() || codes.values.len() > MAX_EXIT_CODES {
                walk.wrong("values", format!("has {} exit codes, want 1 to {MAX_EXIT_CODES}", codes.values.len()));
            }
            walk.each("values", &codes.values, |walk, code| walk.between("", (*code).into(), 0, 255));
        });
    });
}

fn probes(walk: &mut Walk, container: &Container, (spec, container_kind): (&PodSpec, ContainerKind)) {
    let probes = [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ];

    let is_plain_init = container_kind == ContainerKind::Init && !container.is_sidecar();
    for (field, found) in probes {
        let Some(found) = found else { continue };
        if is_plain_init {
            walk.forbidden(field, NOT_FOR_INIT);
        }
        walk.within(field, |walk| probe(walk, found, field));
    }

    if let Some(found) = &container.lifecycle {
        if is_plain_init {
            walk.forbidden("lifecycle", NOT_FOR_INIT);
        }
        walk.within("lifecycle", |walk| lifecycle(walk, found, spec));
    }
}

fn probe(walk: &mut Walk, probe: &Probe, kind: &str) {
    exactly_one(
        walk,
        &[
            ("exec", probe.exec.is_some()),
            ("httpGet", probe.http_get.is_some()),
            ("tcpSocket", probe.tcp_socket.is_some()),
            ("grpc", probe.grpc.is_some()),
        ],
    );

    let numbers = [
        ("initialDelaySeconds", probe.initial_delay_seconds),
        ("timeoutSeconds", probe.timeout_seconds),
        ("periodSeconds", probe.period_seconds),
        ("successThreshold", probe.success_threshold),
        ("failureThreshold", probe.failure_threshold),
    ];
    for (field, number) in numbers {
        walk.between(field, number.into(), 0, i32::MAX.into());
    }
    if kind != "readinessProbe" && probe.success_threshold > 1 {
        walk.bad("successThreshold", probe.success_threshold, "want 1 for liveness and startup");
    }

    match probe.termination_grace_period_seconds {
        Some(seconds) if kind == "readinessProbe" => {
            walk.bad("terminationGracePeriodSeconds", seconds, "want none, readiness ends nothing");
        }
        Some(seconds) => walk.between("terminationGracePeriodSeconds", seconds, 1, i64::MAX),
        None => {}
    }

    actions(walk, probe.exec.as_ref(), probe.http_get.as_ref(), probe.tcp_socket.as_ref());
    if let Some(action) = &probe.grpc {
        walk.between("grpc.port", action.port.into(), 1, 65_535);
    }
}

/// Checks the actions that probes and hooks have in common.
fn actions(walk: &mut Walk, exec: Option<&ExecAction>, http: Option<&HttpGetAction>, tcp: Option<&TcpSocketAction>) {
    if exec.is_some_and(|exec| exec.command.is_empty()) {
        walk.missing("exec.command", "want a command");
    }
    walk.given("httpGet", http, http_get);
    walk.given("tcpSocket", tcp, |walk, action| target_port(walk, action.port.as_ref()));
}

fn http_get(walk: &mut Walk, action: &HttpGetAction) {
    target_port(walk, action.port.as_ref());
    walk.word("scheme", &action.scheme, &["HTTP", "HTTPS"]);
    walk.each("httpHeaders", &action.http_headers, |walk, header| {
        let token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if header.name.is_empty() || !header.name.bytes().all(token) {
            walk.bad("name", &header.name, "want the name of an HTTP header");
        }
        if header.value.contains(['\r', '\n', '\0']) {
            walk.bad("value", &header.value, "want one line");
        }
    });
}

/// Checks the port of a probe or hook: a number, or the name of a port. The node reports a name that the container
/// lacks.
fn target_port(walk: &mut Walk, port: Option<&IntOrString>) {
    match port.and_then(|port| port.value.as_ref()) {
        Some(int_or_string::Value::Int(number)) => walk.between("port", (*number).into(), 1, 65_535),
        Some(int_or_string::Value::Str(name)) => walk.form("port", name, port_name),
        None => walk.missing("port", "want a number or the name of a port of this container"),
    }
}

fn lifecycle(walk: &mut Walk, lifecycle: &Lifecycle, spec: &PodSpec) {
    for (field, handler) in [("postStart", &lifecycle.post_start), ("preStop", &lifecycle.pre_stop)] {
        walk.given(field, handler.as_ref(), |walk, handler| hook(walk, handler, spec));
    }
    let signal = lifecycle.stop_signal.as_str();
    if !signal.is_empty() && !is_signal(signal) {
        walk.bad("stopSignal", signal, "want a signal such as SIGTERM, SIGUSR1 or SIGRTMIN+3");
    }
}

fn hook(walk: &mut Walk, handler: &LifecycleHandler, spec: &PodSpec) {
    exactly_one(
        walk,
        &[
            ("exec", handler.exec.is_some()),
            ("httpGet", handler.http_get.is_some()),
            ("tcpSocket", handler.tcp_socket.is_some()),
            ("sleep", handler.sleep.is_some()),
        ],
    );
    actions(walk, handler.exec.as_ref(), handler.http_get.as_ref(), handler.tcp_socket.as_ref());
    if let Some(sleep) = &handler.sleep {
        // A hook cannot sleep longer than the pod's grace period.
        walk.between("sleep.seconds", sleep.seconds, 0, spec.grace_seconds());
    }
}

/// Whether this is the name of a Linux signal, including the prefix `SIG`. Real-time signals have names such as
/// `SIGRTMIN+3` and `SIGRTMAX-3`.
fn is_signal(name: &str) -> bool {
    const NAMES: [&str; 33] = [
        "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "IOT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE",
        "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM",
        "PROF", "WINCH", "IO", "POLL", "PWR", "SYS",
    ];

    let Some(name) = name.strip_prefix("SIG") else { return false };
    let has_offset = |prefix: &str, max_offset: u32| {
        let offset = name.strip_prefix(prefix).and_then(|digits| digits.parse::<u32>().ok());
        offset.is_some_and(|offset| (1..=max_offset).contains(&offset))
    };
    NAMES.contains(&name) || matches!(name, "RTMIN" | "RTMAX") || has_offset("RTMIN+", 15) || has_offset("RTMAX-", 14)
}
