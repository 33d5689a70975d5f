//! Checks containers: names, images, ports, environment, mounts, policies and probes.
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use std::collections::HashSet;

use super::{
    resources, security,
    validator::{Validator, absolute, ip, relative},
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

/// Which of the pod's three container lists a container is in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ContainerKind {
    Init,
    App,
    /// A container that is added to a running pod (`ephemeralContainers`).
    Debug,
}

pub(super) fn all(validator: &mut Validator, spec: &PodSpec) {
    if spec.containers.is_empty() {
        validator.missing("containers", "want at least one container");
    }

    validator.each("initContainers", &spec.init_containers, |validator, one| {
        container(validator, one, spec, ContainerKind::Init)
    });
    validator
        .each("containers", &spec.containers, |validator, one| container(validator, one, spec, ContainerKind::App));

    // No two containers of a pod may have the same name, because the name identifies a container in logs, in exec and
    // in the pod's directories.
    validator.unique("initContainers", "name", spec.init_containers.iter().map(|one| one.name.as_str()));
    let mut seen: HashSet<&str> = spec.init_containers.iter().map(|one| one.name.as_str()).collect();
    for (index, one) in spec.containers.iter().enumerate() {
        if !one.name.is_empty() && !seen.insert(&one.name) {
            validator.duplicate(&format!("containers[{index}].name"), &one.name);
        }
    }

    host_ports(validator, spec);
    for (index, one) in spec.ephemeral_containers.iter().enumerate() {
        validator.within(&format!("ephemeralContainers[{index}]"), |validator| {
            ephemeral(validator, one, spec);
            if !one.name.is_empty() && !seen.insert(&one.name) {
                validator.duplicate("name", &one.name);
            }
        });
    }
}

/// Checks a debug container. Fields that would affect the pod's scheduling or its status are forbidden (KEP-277).
fn ephemeral(validator: &mut Validator, debug: &EphemeralContainer, spec: &PodSpec) {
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
        validator.forbidden(field, "cannot be set for an Ephemeral Container");
    }

    for (index, mount) in debug.volume_mounts.iter().enumerate() {
        for (field, text) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
            if !text.is_empty() {
                validator
                    .forbidden(&format!("volumeMounts[{index}].{field}"), "cannot be set for an Ephemeral Container");
            }
        }
    }

    if !debug.target_container_name.is_empty() && spec.container(&debug.target_container_name).is_none() {
        validator.not_found(
            "targetContainerName",
            &debug.target_container_name,
            "want the name of a container of the pod",
        );
    }

    let mut plain = debug.as_container();
    // Clear the fields that were rejected above, so that problems inside them are not reported as well.
    plain.ports.clear();
    plain.restart_policy.clear();
    plain.restart_policy_rules.clear();
    (plain.resources, plain.lifecycle) = (None, None);
    (plain.liveness_probe, plain.readiness_probe, plain.startup_probe) = (None, None, None);
    container(validator, &plain, spec, ContainerKind::Debug);
}

/// Reports host ports that two containers of the pod would both need.
fn host_ports(validator: &mut Validator, spec: &PodSpec) {
    let mut seen = HashSet::new();
    for (list, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for (index, container) in containers.iter().enumerate() {
            // Init containers that are not sidecars have terminated before the next container needs the port.
            if list == "initContainers" && !container.is_sidecar() {
                continue;
            }

            for (number, port) in container.ports.iter().enumerate().filter(|(_, port)| port.host_port > 0) {
                let protocol = if port.protocol.is_empty() { "TCP" } else { &port.protocol };
                if !seen.insert((port.host_port, protocol, port.host_ip.as_str())) {
                    let path = format!("{list}[{index}].ports[{number}].hostPort");
                    validator.duplicate(&path, &format!("{protocol}/{}/{}", port.host_ip, port.host_port));
                }
            }
        }
    }
}

fn container(validator: &mut Validator, container: &Container, spec: &PodSpec, container_kind: ContainerKind) {
    validator.check_format("name", &container.name, dns_label);
    if container.image.is_empty() {
        validator.missing("image", "want an image such as busybox:1.36");
    } else if container.image.contains(char::is_whitespace) {
        validator.invalid("image", &container.image, "want no white space");
    }

    if container.working_dir.contains('\0') {
        validator.invalid("workingDir", &container.working_dir, "want no NUL byte");
    }

    for (field, texts) in [("command", &container.command), ("args", &container.args)] {
        for (index, text) in texts.iter().enumerate().filter(|(_, text)| text.contains('\0')) {
            validator.invalid(&format!("{field}[{index}]"), text, "want no NUL byte");
        }
    }

    validator.each("ports", &container.ports, |validator, one| port(validator, one, spec.host_network));
    validator.unique("ports", "name", container.ports.iter().map(|port| port.name.as_str()));
    validator.each("env", &container.env, |validator, one| variable(validator, one, spec));
    validator.each("envFrom", &container.env_from, |validator, source| {
        validator.check_format_if_set("prefix", &source.prefix, env_name);
        exactly_one(
            validator,
            &[("configMapRef", source.config_map_ref.is_some()), ("secretRef", source.secret_ref.is_some())],
        );

        let names = [
            ("configMapRef.name", source.config_map_ref.as_ref().map(|map| &map.name)),
            ("secretRef.name", source.secret_ref.as_ref().map(|secret| &secret.name)),
        ];
        for (field, name) in names.into_iter().filter_map(|(field, name)| Some((field, name?))) {
            // Kubernetes checks this name as a name prefix, so it may end with a dash.
            validator.check_format(field, name, |name| dns_subdomain(name.trim_end_matches('-')));
        }
    });
    resources::container(validator, container);
    resize_policies(validator, container, spec);
    mounts(validator, container, spec);
    validator.word("imagePullPolicy", &container.image_pull_policy, &["Always", "IfNotPresent", "Never"]);
    validator.check_format_if_set("terminationMessagePath", &container.termination_message_path, absolute);

    let policies = ["File", "FallbackToLogsOnError"];
    validator.word("terminationMessagePolicy", &container.termination_message_policy, &policies);
    restarts(validator, container);
    security::container(validator, container.security_context.as_deref(), spec);
    probes(validator, container, (spec, container_kind));
}

fn port(validator: &mut Validator, port: &ContainerPort, host_network: bool) {
    validator.check_format_if_set("name", &port.name, port_name);
    validator.between("containerPort", port.container_port.into(), 1, 65_535);
    validator.between("hostPort", port.host_port.into(), 0, 65_535);
    if host_network && port.host_port != 0 && port.host_port != port.container_port {
        validator.invalid(
            "hostPort",
            port.host_port,
            format!("want the containerPort {} with hostNetwork", port.container_port),
        );
    }

    validator.word("protocol", &port.protocol, &["TCP", "UDP", "SCTP"]);
    validator.check_format_if_set("hostIP", &port.host_ip, ip);
}

/// Reports a problem unless exactly one of the `fields` is set. Each entry has a field's name and whether it is set.
pub(super) fn exactly_one(validator: &mut Validator, fields: &[(&str, bool)]) {
    let names = || fields.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    let set = fields.iter().filter(|(_, set)| *set).map(|(name, _)| *name);
    match set.clone().count() {
        0 => validator.missing("", &format!("want exactly one of {}", names())),
        1 => {}
        _ => {
            let several = set.collect::<Vec<_>>().join(" and ");
            validator.forbidden("", format!("has {several}, want exactly one of them"));
        }
    }
}

fn variable(validator: &mut Validator, variable: &EnvVar, spec: &PodSpec) {
    validator.check_format("name", &variable.name, env_name);
    if variable.value.contains('\0') {
        validator.invalid("value", &variable.value, "want no NUL byte");
    }
    let Some(source) = &variable.value_from else { return };
    if !variable.value.is_empty() {
        validator.invalid("value", &variable.value, "want either value or valueFrom");
    }
    validator.within("valueFrom", |validator| value_source(validator, source, spec));
}

fn value_source(validator: &mut Validator, source: &EnvVarSource, spec: &PodSpec) {
    exactly_one(
        validator,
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
        validator.within(field, |validator| {
            validator.check_format("name", name, dns_subdomain);
            validator.check_format("key", key, config_key);
        });
    }

    validator.if_set("fileKeyRef", source.file_key_ref.as_ref(), |validator, file| file_ref(validator, file, spec));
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
        validator.within("fieldRef", |validator| field_ref(validator, field, &FIELDS));
    }

    validator.if_set("resourceFieldRef", source.resource_field_ref.as_ref(), |validator, field| {
        resource_ref(validator, field, spec)
    });
}

/// Checks a reference to an environment variable in a file. Another container of the pod has to write the file to an
/// emptyDir volume first.
fn file_ref(validator: &mut Validator, file: &FileKeySelector, spec: &PodSpec) {
    match spec.volumes.iter().find(|volume| volume.name == file.volume_name) {
        Some(volume) if volume.empty_dir.is_some() => {}
        Some(_) => validator.invalid("volumeName", &file.volume_name, "want an emptyDir volume"),
        None => validator.invalid("volumeName", &file.volume_name, "want an emptyDir volume of the pod"),
    }
    validator.check_format("path", &file.path, relative);
    validator.check_format("key", &file.key, env_name);
}

/// Checks a reference to a field of the pod. The path must be one of `allowed`, or select a single label or annotation,
/// as in `metadata.labels['KEY']`.
pub(super) fn field_ref(validator: &mut Validator, field: &ObjectFieldSelector, allowed: &[&str]) {
    validator.word("apiVersion", &field.api_version, &["v1"]);
    let path = field.field_path.as_str();
    let keyed = ["metadata.labels['", "metadata.annotations['"].iter().find_map(|start| path.strip_prefix(start));
    match keyed.and_then(|rest| rest.strip_suffix("']")) {
        Some(key) => validator.check_format("fieldPath", &key.to_ascii_lowercase(), qualified_name),
        None if allowed.contains(&path) => {}
        None => validator.invalid(
            "fieldPath",
            path,
            format!("want metadata.labels['KEY'], metadata.annotations['KEY'] or one of {}", allowed.join(", ")),
        ),
    }
}

pub(super) fn resource_ref(validator: &mut Validator, field: &ResourceFieldSelector, spec: &PodSpec) {
    if !field.container_name.is_empty() && spec.container(&field.container_name).is_none() {
        validator.invalid("containerName", &field.container_name, "want the name of a container of the pod");
    }

    let known = field.resource.split_once('.').is_some_and(|(side, name)| {
        let standard = matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        matches!(side, "limits" | "requests") && standard
    });
    if !known {
        validator.invalid(
            "resource",
            &field.resource,
            "want limits.NAME or requests.NAME with cpu, memory, ephemeral-storage or hugepages-SIZE",
        );
    }

    match field.divisor.parse::<crate::quantity::Quantity>() {
        Ok(divisor) if divisor.sign() < 0 => {
            validator.invalid("divisor", &field.divisor, "want 0 (stands for 1) or more")
        }
        Err(error) if !field.divisor.is_empty() => validator.report("divisor", error.to_string()),
        _ => {}
    }
}

fn mounts(validator: &mut Validator, container: &Container, spec: &PodSpec) {
    let privileged = container.security_context.as_ref().and_then(|context| context.privileged) == Some(true);
    validator.each("volumeMounts", &container.volume_mounts, |validator, mount| {
        if mount.mount_propagation == "Bidirectional" && !privileged {
            validator.invalid("mountPropagation", "Bidirectional", "want securityContext.privileged: true beside it");
        }
        if mount.mount_propagation == "Bidirectional" && spec.has_own_users() {
            let wanted = "want None or HostToContainer with hostUsers: false, such mounts do not reach the node";
            validator.invalid("mountPropagation", "Bidirectional", wanted);
        }

        if !spec.volumes.iter().any(|volume| volume.name == mount.name) {
            let names: Vec<&str> = spec.volumes.iter().map(|volume| volume.name.as_str()).collect();
            let wanted = match names.as_slice() {
                [] => "the pod has no volumes".to_owned(),
                names => format!("want a volume of the pod: {}", names.join(", ")),
            };
            validator.not_found("name", &mount.name, wanted);
        }
        volume_mount(validator, mount);
    });
    validator.unique(
        "volumeMounts",
        "mountPath",
        container.volume_mounts.iter().map(|mount| mount.mount_path.trim_end_matches('/')),
    );
    super::volume::devices(validator, container, spec);
}

fn volume_mount(validator: &mut Validator, mount: &VolumeMount) {
    if mount.mount_path.is_empty() {
        validator.missing("mountPath", "want an absolute path in the container");
    } else if mount.mount_path.split('/').all(|part| matches!(part, "" | ".")) {
        validator.invalid("mountPath", &mount.mount_path, "want a place below the root, the root is the image's");
    } else if mount.mount_path.starts_with('/') {
        validator.check_format("mountPath", &mount.mount_path, absolute);
    } else {
        // A relative path is resolved against the container's root.
        validator.check_format("mountPath", &mount.mount_path, relative);
    }

    if mount.mount_path.contains(':') {
        validator.invalid("mountPath", &mount.mount_path, "want no ':'");
    }

    validator.check_format_if_set("subPath", &mount.sub_path, relative);
    validator.check_format_if_set("subPathExpr", &mount.sub_path_expr, relative);
    if !mount.sub_path.is_empty() && !mount.sub_path_expr.is_empty() {
        validator.invalid("subPathExpr", &mount.sub_path_expr, "want either subPath or subPathExpr");
    }

    validator.word("mountPropagation", &mount.mount_propagation, &["None", "HostToContainer", "Bidirectional"]);
    validator.word("recursiveReadOnly", &mount.recursive_read_only, &["Disabled", "IfPossible", "Enabled"]);
    if matches!(mount.recursive_read_only.as_str(), "IfPossible" | "Enabled") && !mount.read_only {
        validator.invalid("recursiveReadOnly", &mount.recursive_read_only, "want readOnly: true beside it");
    }

    let propagates = !matches!(mount.mount_propagation.as_str(), "" | "None");
    if mount.recursive_read_only == "Enabled" && propagates {
        validator.invalid("mountPropagation", &mount.mount_propagation, "want None beside recursiveReadOnly: Enabled");
    }
}

/// Rejects the resize policy `RestartContainer` in a container whose restart policy is `Never`.
fn resize_policies(validator: &mut Validator, container: &Container, spec: &PodSpec) {
    let own = if container.restart_policy.is_empty() { &spec.restart_policy } else { &container.restart_policy };
    if own != "Never" {
        return;
    }

    validator.each("resizePolicy", &container.resize_policy, |validator, policy| {
        if policy.restart_policy == "RestartContainer" {
            validator.invalid(
                "restartPolicy",
                &policy.restart_policy,
                "want NotRequired where the container's restartPolicy is Never",
            );
        }
    });
}

fn restarts(validator: &mut Validator, container: &Container) {
    validator.word("restartPolicy", &container.restart_policy, &["Always", "OnFailure", "Never"]);
    let rules = &container.restart_policy_rules;
    if !rules.is_empty() && container.restart_policy.is_empty() {
        validator.missing("restartPolicy", "restartPolicyRules want the container's own restartPolicy beside them");
    }
    if rules.len() > MAX_RESTART_RULES {
        validator.report("restartPolicyRules", format!("has {} rules, want at most {MAX_RESTART_RULES}", rules.len()));
    }

    validator.each("restartPolicyRules", rules, |validator, rule| {
        validator.must_be("action", &rule.action, &["Restart", "RestartAllContainers"]);
        let Some(codes) = &rule.exit_codes else {
            return validator.missing("exitCodes", "a rule wants its exit codes");
        };
        validator.within("exitCodes", |validator| {
            validator.must_be("operator", &codes.operator, &["In", "NotIn"]);
            if codes.values.is_empty() || codes.values.len() > MAX_EXIT_CODES {
                validator
                    .report("values", format!("has {} exit codes, want 1 to {MAX_EXIT_CODES}", codes.values.len()));
            }
            validator.each("values", &codes.values, |validator, code| validator.between("", (*code).into(), 0, 255));
        });
    });
}

fn probes(validator: &mut Validator, container: &Container, (spec, container_kind): (&PodSpec, ContainerKind)) {
    let probes = [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ];

    let is_plain_init = container_kind == ContainerKind::Init && !container.is_sidecar();
    for (field, found) in probes {
        let Some(found) = found else { continue };
        if is_plain_init {
            validator.forbidden(field, NOT_FOR_INIT);
        }
        validator.within(field, |validator| probe(validator, found, field));
    }

    if let Some(found) = &container.lifecycle {
        if is_plain_init {
            validator.forbidden("lifecycle", NOT_FOR_INIT);
        }
        validator.within("lifecycle", |validator| lifecycle(validator, found, spec));
    }
}

fn probe(validator: &mut Validator, probe: &Probe, kind: &str) {
    exactly_one(
        validator,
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
        validator.between(field, number.into(), 0, i32::MAX.into());
    }
    if kind != "readinessProbe" && probe.success_threshold > 1 {
        validator.invalid("successThreshold", probe.success_threshold, "want 1 for liveness and startup");
    }

    match probe.termination_grace_period_seconds {
        Some(seconds) if kind == "readinessProbe" => {
            validator.invalid("terminationGracePeriodSeconds", seconds, "want none, readiness ends nothing");
        }
        Some(seconds) => validator.between("terminationGracePeriodSeconds", seconds, 1, i64::MAX),
        None => {}
    }

    actions(validator, probe.exec.as_ref(), probe.http_get.as_ref(), probe.tcp_socket.as_ref());
    if let Some(action) = &probe.grpc {
        validator.between("grpc.port", action.port.into(), 1, 65_535);
    }
}

/// Checks the actions that probes and hooks have in common.
fn actions(
    validator: &mut Validator,
    exec: Option<&ExecAction>,
    http: Option<&HttpGetAction>,
    tcp: Option<&TcpSocketAction>,
) {
    if exec.is_some_and(|exec| exec.command.is_empty()) {
        validator.missing("exec.command", "want a command");
    }
    validator.if_set("httpGet", http, http_get);
    validator.if_set("tcpSocket", tcp, |validator, action| target_port(validator, action.port.as_ref()));
}

fn http_get(validator: &mut Validator, action: &HttpGetAction) {
    target_port(validator, action.port.as_ref());
    validator.word("scheme", &action.scheme, &["HTTP", "HTTPS"]);
    validator.each("httpHeaders", &action.http_headers, |validator, header| {
        let token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if header.name.is_empty() || !header.name.bytes().all(token) {
            validator.invalid("name", &header.name, "want the name of an HTTP header");
        }
        if header.value.contains(['\r', '\n', '\0']) {
            validator.invalid("value", &header.value, "want one line");
        }
    });
}

/// Checks a probe's or hook's port, given by number or name. Unknown names are reported later, by the node.
fn target_port(validator: &mut Validator, port: Option<&IntOrString>) {
    match port.and_then(|port| port.value.as_ref()) {
        Some(int_or_string::Value::Int(number)) => validator.between("port", (*number).into(), 1, 65_535),
        Some(int_or_string::Value::Str(name)) => validator.check_format("port", name, port_name),
        None => validator.missing("port", "want a number or the name of a port of this container"),
    }
}

fn lifecycle(validator: &mut Validator, lifecycle: &Lifecycle, spec: &PodSpec) {
    for (field, handler) in [("postStart", &lifecycle.post_start), ("preStop", &lifecycle.pre_stop)] {
        validator.if_set(field, handler.as_ref(), |validator, handler| hook(validator, handler, spec));
    }
    let signal = lifecycle.stop_signal.as_str();
    if !signal.is_empty() && !is_signal(signal) {
        validator.invalid("stopSignal", signal, "want a signal such as SIGTERM, SIGUSR1 or SIGRTMIN+3");
    }
}

fn hook(validator: &mut Validator, handler: &LifecycleHandler, spec: &PodSpec) {
    exactly_one(
        validator,
        &[
            ("exec", handler.exec.is_some()),
            ("httpGet", handler.http_get.is_some()),
            ("tcpSocket", handler.tcp_socket.is_some()),
            ("sleep", handler.sleep.is_some()),
        ],
    );
    actions(validator, handler.exec.as_ref(), handler.http_get.as_ref(), handler.tcp_socket.as_ref());
    if let Some(sleep) = &handler.sleep {
        // A hook cannot sleep longer than the pod's grace period.
        validator.between("sleep.seconds", sleep.seconds, 0, spec.grace_seconds());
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
