//! Checks users, privileges, security profiles and kernel parameters.
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use super::{
    validator::{Validator, relative},
    windows,
};
use crate::apparmor;
use crate::names::Check;
use crate::v1::{AppArmorProfile, Pod, PodSecurityContext, PodSpec, SeccompProfile, SecurityContext};

/// Largest user or group id. Some systems interpret larger ids as negative numbers.
const MAX_ID: i64 = i32::MAX as i64;
/// Maximum length of an AppArmor profile name in bytes, as in Kubernetes.
const MAX_PROFILE_BYTES: usize = 4095;
/// Maximum length of a sysctl name, in bytes.
const MAX_SYSCTL_BYTES: usize = 253;

/// Largest id in a pod with a user namespace of its own. Such a pod has 65,536 ids.
const MAX_OWN_ID: i64 = u16::MAX as i64;

fn id(validator: &mut Validator, field: &str, id: Option<i64>, spec: &PodSpec) {
    let Some(id) = id else { return };
    if spec.has_own_users() && (MAX_OWN_ID + 1..=MAX_ID).contains(&id) {
        validator.invalid(
            field,
            id,
            format!("want 0 to {MAX_OWN_ID} with hostUsers: false, the pod's users have no other ids"),
        );
    } else {
        validator.between(field, id, 0, MAX_ID);
    }
}

fn seccomp(validator: &mut Validator, profile: Option<&SeccompProfile>) {
    validator.if_set("seccompProfile", profile, |validator, profile| {
        profile_fields(validator, &profile.r#type, &profile.localhost_profile, relative)
    });
}

fn apparmor(validator: &mut Validator, profile: Option<&AppArmorProfile>) {
    validator.if_set("appArmorProfile", profile, |validator, profile| {
        profile_fields(validator, &profile.r#type, &profile.localhost_profile, profile_name)
    });
}

/// Checks the name of an AppArmor profile. Many names look like paths (`/usr/bin/x`), but they need not be valid paths.
fn profile_name(name: &str) -> Check {
    let ok = (1..=MAX_PROFILE_BYTES).contains(&name.len()) && name.trim() == name && !name.contains(char::is_control);
    if ok { Ok(()) } else { Err("want the name of a profile that the node has loaded, without white space around it") }
}

fn profile_fields(validator: &mut Validator, kind: &str, localhost: &str, form: fn(&str) -> Check) {
    validator.must_be("type", kind, &["RuntimeDefault", "Unconfined", "Localhost"]);
    match (kind == "Localhost", localhost.is_empty()) {
        (true, _) => validator.check_format("localhostProfile", localhost, form),
        (false, true) => {}
        (false, false) => validator.invalid("localhostProfile", localhost, "want it with type Localhost only"),
    }
}

/// Checks AppArmor profile annotations. Each must refer to a container in the pod, and must not contradict the
/// container's field appArmorProfile.
pub(super) fn apparmor_annotations(validator: &mut Validator, pod: &Pod) {
    for (key, value) in pod.metadata.iter().flat_map(|meta| &meta.annotations) {
        let Some(name) = key.strip_prefix(apparmor::ANNOTATION) else { continue };
        let spec = pod.spec();
        let container = spec.init_containers.iter().chain(&spec.containers).find(|container| container.name == name);
        let field = container.map(|one| one.security_context.as_ref().and_then(|own| own.app_armor_profile.as_ref()));
        let wrong = match (apparmor::from_annotation(value), field) {
            (Err(wanted), _) => wanted,
            (_, None) => "want the name of one of the pod's containers in the annotation's",
            (Ok(profile), Some(Some(field))) if profile != *field => {
                "want the same as securityContext.appArmorProfile of the container, or no annotation"
            }
            (Ok(profile), _) if profile.r#type == "Localhost" && profile_name(&profile.localhost_profile).is_err() => {
                apparmor::WANTED
            }
            _ => continue,
        };
        validator.invalid(&format!("metadata.annotations[{key:?}]"), value, wrong);
    }
}

pub(super) fn pod(validator: &mut Validator, spec: &PodSpec) {
    if spec.host_pid && spec.shares_processes() {
        validator.invalid(
            "shareProcessNamespace",
            true,
            "want false with hostPID, the node's processes are not the pod's to share",
        );
    }

    if spec.has_own_users() {
        own_users(validator, spec);
    }

    windows::host_processes(validator, spec);
    let Some(context) = &spec.security_context else { return };
    validator.within("securityContext", |validator| pod_context(validator, context, spec));
}

/// Checks a pod that has its own user namespace (`hostUsers: false`). The pod may not join the node's namespaces,
/// because its users have no permissions there. The pod may not have image volumes either, because the owners of their
/// files cannot be mapped to the pod's user ids.
fn own_users(validator: &mut Validator, spec: &PodSpec) {
    for (field, node) in [("hostNetwork", spec.host_network), ("hostPID", spec.host_pid), ("hostIPC", spec.host_ipc)] {
        if node {
            validator.invalid(
                field,
                true,
                "want false with hostUsers: false, the pod's users have no permissions there",
            );
        }
    }

    validator.each("volumes", &spec.volumes, |validator, volume| {
        if volume.image.is_some() {
            validator.report(
                "image",
                "want no image volume with hostUsers: false, its files cannot be shown with the pod's user ids",
            );
        }
    });
}

fn pod_context(validator: &mut Validator, context: &PodSecurityContext, spec: &PodSpec) {
    id(validator, "runAsUser", context.run_as_user, spec);
    id(validator, "runAsGroup", context.run_as_group, spec);
    id(validator, "fsGroup", context.fs_group, spec);
    validator.each("supplementalGroups", &context.supplemental_groups, |validator, group| {
        id(validator, "", Some(*group), spec)
    });
    validator.word("supplementalGroupsPolicy", &context.supplemental_groups_policy, &["Merge", "Strict"]);
    validator.word("fsGroupChangePolicy", &context.fs_group_change_policy, &["OnRootMismatch", "Always"]);
    validator.word("seLinuxChangePolicy", &context.se_linux_change_policy, &["Recursive", "MountOption"]);
    seccomp(validator, context.seccomp_profile.as_ref());
    apparmor(validator, context.app_armor_profile.as_ref());
    windows::options(validator, context.windows_options.as_deref(), spec);
    validator.each("sysctls", &context.sysctls, |validator, sysctl| {
        let dotted = sysctl.name.replace('/', ".");
        let part = |part: &str| {
            let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
            part.starts_with(is_plain)
                && part.ends_with(is_plain)
                && part.chars().all(|c| is_plain(c) || "-_".contains(c))
        };
        if sysctl.name.len() > MAX_SYSCTL_BYTES || !dotted.split('.').all(part) {
            validator.invalid(
                "name",
                &sysctl.name,
                "want the name of a kernel parameter such as net.ipv4.tcp_syncookies",
            );
        }

        // The node rejects sysctls that are not namespaced.
        let ipc = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];
        let own_net = dotted.starts_with("net.");
        let own_ipc = ipc.iter().any(|prefix| dotted.starts_with(prefix));
        if own_net && spec.host_network || own_ipc && spec.host_ipc {
            validator.invalid(
                "name",
                &sysctl.name,
                "want it without hostNetwork and hostIPC, it would change the node's",
            );
        }
        if sysctl.value.is_empty() {
            validator.missing("value", "want what is written to the parameter");
        }
    });
    validator.unique("sysctls", "name", context.sysctls.iter().map(|sysctl| sysctl.name.as_str()));
}

pub(super) fn container(validator: &mut Validator, context: Option<&SecurityContext>, spec: &PodSpec) {
    let Some(context) = context else { return };
    validator.within("securityContext", |validator| {
        id(validator, "runAsUser", context.run_as_user, spec);
        id(validator, "runAsGroup", context.run_as_group, spec);
        seccomp(validator, context.seccomp_profile.as_ref());
        apparmor(validator, context.app_armor_profile.as_ref());
        windows::options(validator, context.windows_options.as_deref(), spec);
        validator.word("procMount", &context.proc_mount, &["Default", "Unmasked"]);
        if context.proc_mount == "Unmasked" && !spec.has_own_users() {
            validator.invalid(
                "procMount",
                "Unmasked",
                "want spec.hostUsers: false beside it, or root could change the node",
            );
        }

        // Kubernetes rejects only this spelling, and manifests such as MetalLB's rely on that. The combination is
        // harmless: the container gets the capability, and its processes can gain no additional privileges.
        let admin = context.capabilities.iter().flat_map(|all| &all.add).any(|name| name == "CAP_SYS_ADMIN");
        if context.allow_privilege_escalation == Some(false) && (context.privileged == Some(true) || admin) {
            validator.invalid(
                "allowPrivilegeEscalation",
                false,
                "want true for a container that is privileged or has CAP_SYS_ADMIN",
            );
        }

        for (field, names) in context
            .capabilities
            .iter()
            .flat_map(|all| [("capabilities.add", &all.add), ("capabilities.drop", &all.drop)])
        {
            validator.each(field, names, |validator, name| {
                if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                    validator.invalid("", name, "want the name of a capability such as NET_ADMIN");
                }
            });
        }
    });
}
