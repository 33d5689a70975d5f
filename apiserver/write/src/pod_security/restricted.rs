//! The rules that Kubernetes' Pod Security Standard `restricted` adds to `baseline`.
//!
//! Kubernetes exempts pods for Windows from some of these rules. minipod runs no such pods.

use std::collections::BTreeSet;

use super::{
    Rule, Violation, baseline,
    subject::{Container, OWN_USERS_SINCE, Subject, named, plural, quoted, setters},
};

pub(super) const RULES: &[Rule] = &[
    Rule { id: "allowPrivilegeEscalation", since: 8, replaces: None, check: privilege_escalation },
    Rule { id: "capabilities_restricted", since: 22, replaces: Some("capabilities_baseline"), check: capabilities },
    Rule {
        id: "procMount_restricted",
        since: OWN_USERS_SINCE,
        replaces: Some("procMount"),
        check: baseline::proc_mount,
    },
    Rule { id: "restrictedVolumes", since: 0, replaces: Some("hostPathVolumes"), check: volumes },
    Rule { id: "runAsNonRoot", since: 0, replaces: None, check: run_as_non_root },
    Rule { id: "runAsUser", since: 23, replaces: None, check: run_as_user },
    Rule { id: "seccompProfile_restricted", since: 19, replaces: Some("seccompProfile_baseline"), check: seccomp },
];

fn privilege_escalation(pod: &Subject) -> Option<Violation> {
    let names = pod.containers_with(|container| {
        container.context.and_then(|context| context.allow_privilege_escalation) != Some(false)
    });
    (!names.is_empty()).then(|| Violation {
        reason: "allowPrivilegeEscalation != false",
        detail: format!("{} must set securityContext.allowPrivilegeEscalation=false", named("container", &names)),
    })
}

fn capabilities(pod: &Subject) -> Option<Violation> {
    let names = pod.containers_with(|container| {
        let capabilities = container.context.and_then(|context| context.capabilities.as_ref());
        !capabilities.is_some_and(|capabilities| capabilities.drop.iter().any(|name| name == "ALL"))
    });
    let missing_drop = (!names.is_empty())
        .then(|| format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", named("container", &names)));
    let added = baseline::added_capabilities(pod, &["NET_BIND_SERVICE"]);
    let details: Vec<String> = missing_drop.into_iter().chain(added).collect();
    (!details.is_empty()).then(|| Violation { reason: "unrestricted capabilities", detail: details.join("; ") })
}

/// Of the forbidden types of volumes, core.proto has hostPath and nfs. `minipod_proto::unsupported` refuses the rest.
fn volumes(pod: &Subject) -> Option<Violation> {
    let mut names = Vec::new();
    let mut kinds = BTreeSet::new();
    for volume in &pod.spec.volumes {
        let is_allowed = volume.config_map.is_some()
            || volume.csi.is_some()
            || volume.downward_api.is_some()
            || volume.empty_dir.is_some()
            || volume.ephemeral.is_some()
            || volume.image.is_some()
            || volume.persistent_volume_claim.is_some()
            || volume.projected.is_some()
            || volume.secret.is_some();

        if !is_allowed {
            names.push(volume.name.as_str());
            kinds.insert(if volume.host_path.is_some() {
                "hostPath"
            } else if volume.nfs.is_some() {
                "nfs"
            } else {
                "unknown"
            });
        }
    }

    let uses = plural(names.len(), "uses", "use");
    let noun = plural(kinds.len(), "restricted volume type", "restricted volume types");
    (!names.is_empty()).then(|| Violation {
        reason: "restricted volume types",
        detail: format!("{} {uses} {noun} {}", named("volume", &names), quoted(kinds)),
    })
}

fn run_as_non_root(pod: &Subject) -> Option<Violation> {
    if pod.is_relaxed() {
        return None;
    }

    let reason = "runAsNonRoot != true";
    let of_pod = pod.context().and_then(|context| context.run_as_non_root);
    let containers_set_to = |wanted: Option<bool>| {
        pod.containers_with(|container| container.context.and_then(|context| context.run_as_non_root) == wanted)
    };
    let setters = setters(of_pod == Some(false), &containers_set_to(Some(false)));
    if !setters.is_empty() {
        let detail = format!("{} must not set securityContext.runAsNonRoot=false", setters.join(" and "));
        return Some(Violation { reason, detail });
    }

    let names = if of_pod == Some(true) { Vec::new() } else { containers_set_to(None) };
    (!names.is_empty()).then(|| Violation {
        reason,
        detail: format!("pod or {} must set securityContext.runAsNonRoot=true", named("container", &names)),
    })
}

fn run_as_user(pod: &Subject) -> Option<Violation> {
    let is_root = |container: &Container| container.context.is_some_and(|context| context.run_as_user == Some(0));
    let of_pod = pod.context().is_some_and(|context| context.run_as_user == Some(0));
    let setters = setters(of_pod, &pod.containers_with(is_root));
    (!setters.is_empty() && !pod.is_relaxed()).then(|| Violation {
        reason: "runAsUser=0",
        detail: format!("{} must not set runAsUser=0", setters.join(" and ")),
    })
}

fn seccomp(pod: &Subject) -> Option<Violation> {
    let forbidden = baseline::seccomp(pod);
    if forbidden.is_some() || pod.context().is_some_and(|context| context.seccomp_profile.is_some()) {
        return forbidden;
    }

    let names = pod
        .containers_with(|container| container.context.and_then(|context| context.seccomp_profile.as_ref()).is_none());
    (!names.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
            named("container", &names)
        ),
    })
}
