//! The rules of Kubernetes' Pod Security Standard `baseline`.

use std::collections::BTreeSet;

use minipod_proto::{apparmor, v1::SeLinuxOptions};

use super::{
    Rule, Violation, hosts,
    subject::{Subject, containers, forbidden_profiles, named, plural, quoted, setters},
};

pub(super) const RULES: &[Rule] = &[
    Rule { id: "appArmorProfile", since: 0, replaces: None, check: app_armor },
    Rule { id: "capabilities_baseline", since: 0, replaces: None, check: capabilities },
    Rule { id: "hostNamespaces", since: 0, replaces: None, check: host_namespaces },
    Rule { id: "hostPathVolumes", since: 0, replaces: None, check: host_paths },
    Rule { id: "hostPorts", since: 0, replaces: None, check: host_ports },
    Rule { id: "hostProbesAndHostLifecycle", since: hosts::SINCE, replaces: None, check: hosts::check },
    Rule { id: "privileged", since: 0, replaces: None, check: privileged },
    Rule { id: "procMount", since: 0, replaces: None, check: proc_mount_of_host_users },
    Rule { id: "seLinuxOptions", since: 0, replaces: None, check: se_linux },
    // Before version 1.19, Kubernetes reads the seccomp profile from annotations. minipod does not use these
    // annotations, so the rule checks the fields in all versions.
    Rule { id: "seccompProfile_baseline", since: 0, replaces: None, check: seccomp },
    Rule { id: "sysctls", since: 0, replaces: None, check: sysctls },
    Rule { id: "windowsHostProcess", since: 0, replaces: None, check: host_process },
];

/// Capabilities that containers may add: those that containers get by default, except `NET_RAW`.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// SELinux types that containers may have, and the first minor version that allows them.
const SE_LINUX_TYPES: [(&str, u32); 5] =
    [("", 0), ("container_t", 0), ("container_init_t", 0), ("container_kvm_t", 0), ("container_engine_t", 31)];

/// Kernel parameters that pods may set, and the first minor version that allows them.
const SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

fn is_allowed(table: &[(&str, u32)], name: &str, minor: u32) -> bool {
    table.iter().any(|(allowed, since)| *allowed == name && *since <= minor)
}

fn app_armor(pod: &Subject) -> Option<Violation> {
    let of_pod = pod.context().and_then(|context| context.app_armor_profile.as_ref());
    let of_pod = of_pod.map(|profile| profile.r#type.as_str());
    let (mut setters, kinds) = forbidden_profiles(pod, of_pod, |context| {
        context.app_armor_profile.as_ref().map(|profile| profile.r#type.as_str())
    });

    let annotations = pod.metadata.annotations.iter().filter(|(key, value)| {
        let is_allowed = value.is_empty() || *value == "runtime/default" || value.starts_with("localhost/");
        key.starts_with(apparmor::ANNOTATION) && !is_allowed
    });
    let annotations: Vec<String> = annotations.map(|(key, value)| format!("{key}={value:?}")).collect();
    if !annotations.is_empty() {
        setters.push(plural(annotations.len(), "annotation", "annotations").to_owned());
    }

    let values: Vec<String> = kinds.into_iter().chain(annotations).collect();
    (!setters.is_empty()).then(|| Violation {
        reason: plural(values.len(), "forbidden AppArmor profile", "forbidden AppArmor profiles"),
        detail: format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(values)),
    })
}

fn capabilities(pod: &Subject) -> Option<Violation> {
    added_capabilities(pod, &CAPABILITIES).map(|detail| Violation { reason: "non-default capabilities", detail })
}

/// A message that lists the containers which add capabilities outside of `allowed`; `None` if no container does.
pub(super) fn added_capabilities(pod: &Subject, allowed: &[&str]) -> Option<String> {
    let mut forbidden = BTreeSet::new();
    let mut names = Vec::new();
    for container in containers(pod.spec) {
        let capabilities = container.context.and_then(|context| context.capabilities.as_ref());
        let added = capabilities.into_iter().flat_map(|capabilities| &capabilities.add);
        let bad: Vec<&String> = added.filter(|name| !allowed.contains(&name.as_str())).collect();
        if !bad.is_empty() {
            names.push(container.name);
            forbidden.extend(bad);
        }
    }

    let text = || format!("{} must not include {}", named("container", &names), quoted(&forbidden));
    (!names.is_empty()).then(|| text() + " in securityContext.capabilities.add")
}

fn host_namespaces(pod: &Subject) -> Option<Violation> {
    let spec = pod.spec;
    let all = [("hostNetwork", spec.host_network), ("hostPID", spec.host_pid), ("hostIPC", spec.host_ipc)];
    let shared: Vec<String> =
        all.into_iter().filter(|(_, shared)| *shared).map(|(name, _)| format!("{name}=true")).collect();
    (!shared.is_empty()).then(|| Violation { reason: "host namespaces", detail: shared.join(", ") })
}

fn host_paths(pod: &Subject) -> Option<Violation> {
    let volumes = pod.spec.volumes.iter().filter(|volume| volume.host_path.is_some());
    let names: Vec<&str> = volumes.map(|volume| volume.name.as_str()).collect();
    (!names.is_empty()).then(|| Violation { reason: "hostPath volumes", detail: named("volume", &names) })
}

fn host_ports(pod: &Subject) -> Option<Violation> {
    let names = pod.containers_with(|container| container.ports.iter().any(|port| port.host_port != 0));
    let ports = containers(pod.spec).flat_map(|container| container.ports).map(|port| port.host_port);

    // The ports are sorted as strings, so that the message equals that of Kubernetes.
    let ports: BTreeSet<String> = ports.filter(|port| *port != 0).map(|port| port.to_string()).collect();
    let uses = plural(names.len(), "uses", "use");
    let noun = plural(ports.len(), "hostPort", "hostPorts");
    let ports = ports.into_iter().collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| Violation {
        reason: "hostPort",
        detail: format!("{} {uses} {noun} {ports}", named("container", &names)),
    })
}

fn privileged(pod: &Subject) -> Option<Violation> {
    let names =
        pod.containers_with(|container| container.context.is_some_and(|context| context.privileged == Some(true)));
    (!names.is_empty()).then(|| Violation {
        reason: "privileged",
        detail: format!("{} must not set securityContext.privileged=true", named("container", &names)),
    })
}

fn proc_mount_of_host_users(pod: &Subject) -> Option<Violation> {
    proc_mount(pod).filter(|_| !pod.is_relaxed())
}

pub(super) fn proc_mount(pod: &Subject) -> Option<Violation> {
    let is_forbidden = |kind: &&str| !["", "Default"].contains(kind);
    let kinds = containers(pod.spec).filter_map(|container| Some(container.context?.proc_mount.as_str()));
    let kinds: BTreeSet<&str> = kinds.filter(is_forbidden).collect();
    let names = pod.containers_with(|container| {
        container.context.is_some_and(|context| is_forbidden(&context.proc_mount.as_str()))
    });
    (!names.is_empty()).then(|| Violation {
        reason: "procMount",
        detail: format!("{} must not set securityContext.procMount to {}", named("container", &names), quoted(kinds)),
    })
}

fn se_linux(pod: &Subject) -> Option<Violation> {
    let is_bad_type = |options: &SeLinuxOptions| !is_allowed(&SE_LINUX_TYPES, &options.r#type, pod.minor);
    let is_bad =
        |options: &SeLinuxOptions| is_bad_type(options) || !options.user.is_empty() || !options.role.is_empty();
    let of_pod = pod.context().and_then(|context| context.se_linux_options.as_ref());
    let of_containers = containers(pod.spec).filter_map(|container| container.context?.se_linux_options.as_ref());
    let all: Vec<&SeLinuxOptions> = of_pod.into_iter().chain(of_containers).collect();

    let names = pod.containers_with(|container| {
        container.context.and_then(|context| context.se_linux_options.as_ref()).is_some_and(is_bad)
    });
    let setters = setters(of_pod.is_some_and(is_bad), &names);
    let types: BTreeSet<&str> =
        all.iter().filter(|options| is_bad_type(options)).map(|options| options.r#type.as_str()).collect();
    let mut wrong = Vec::new();
    if !types.is_empty() {
        wrong.push(named("type", &types.into_iter().collect::<Vec<_>>()));
    }
    if all.iter().any(|options| !options.user.is_empty()) {
        wrong.push("user may not be set".to_owned());
    }
    if all.iter().any(|options| !options.role.is_empty()) {
        wrong.push("role may not be set".to_owned());
    }
    (!setters.is_empty()).then(|| Violation {
        reason: "seLinuxOptions",
        detail: format!("{} set forbidden securityContext.seLinuxOptions: {}", setters.join(" and "), wrong.join("; ")),
    })
}

pub(super) fn seccomp(pod: &Subject) -> Option<Violation> {
    let of_pod = pod.context().and_then(|context| context.seccomp_profile.as_ref());
    let of_pod = of_pod.map(|profile| profile.r#type.as_str());
    let (setters, kinds) = forbidden_profiles(pod, of_pod, |context| {
        context.seccomp_profile.as_ref().map(|profile| profile.r#type.as_str())
    });
    (!setters.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "{} must not set securityContext.seccompProfile.type to {}",
            setters.join(" and "),
            quoted(kinds)
        ),
    })
}

fn sysctls(pod: &Subject) -> Option<Violation> {
    let names = pod.context().into_iter().flat_map(|context| &context.sysctls).map(|sysctl| sysctl.name.as_str());
    let forbidden: Vec<&str> = names.filter(|name| !is_allowed(&SYSCTLS, name, pod.minor)).collect();
    (!forbidden.is_empty()).then(|| Violation { reason: "forbidden sysctls", detail: forbidden.join(", ") })
}

fn host_process(pod: &Subject) -> Option<Violation> {
    let of_pod = pod.context().and_then(|context| context.windows_options.as_ref()?.host_process);
    let names = pod.containers_with(|container| {
        container.context.and_then(|context| context.windows_options.as_ref()?.host_process) == Some(true)
    });
    let setters = setters(of_pod == Some(true), &names);
    (!setters.is_empty()).then(|| Violation {
        reason: "hostProcess",
        detail: format!("{} must not set securityContext.windowsOptions.hostProcess=true", setters.join(" and ")),
    })
}
