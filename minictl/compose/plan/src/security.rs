//! Translates a Compose service's security settings: user, capabilities, profiles, namespaces, sysctls and ulimits.

use std::collections::BTreeMap;

use minipod_compose_file::Located;
use minipod_proto::{
    runtime::USER_ANNOTATION_PREFIX,
    runtime_settings::{SAFE_SYSCTLS, ULIMITS, ULIMITS_ANNOTATION_PREFIX, is_interface_sysctl},
    v1::{AppArmorProfile, Capabilities, SeccompProfile, SecurityContext, Sysctl},
};
use serde_json::json;

use crate::{
    diagnostics::Diagnostics,
    draft::{PodDraft, PodMember},
};

/// The Linux capabilities. Without this list, an unknown one would be detected only on the node.
const CAPABILITIES: &str = "ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN \
    DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE \
    MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN \
    SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG \
    WAKE_ALARM";

/// `pod_members` are the names of all services in the pod.
pub(crate) fn context(
    member: &PodMember,
    pod_members: &[&str],
    pod: &mut PodDraft,
    diagnostics: &mut Diagnostics,
) -> SecurityContext {
    let service = member.service;
    let if_on = |flag: &Option<Located<bool>>| flag.as_ref().is_some_and(|flag| flag.value).then_some(true);
    let mut context = SecurityContext {
        privileged: if_on(&service.privileged),
        read_only_root_filesystem: if_on(&service.read_only),
        // sudo and other set-uid programs work in Docker.
        allow_privilege_escalation: Some(true),
        ..SecurityContext::default()
    };

    let add = capabilities(&service.cap_add, member.key("cap_add"), diagnostics);
    let mut drop = capabilities(&service.cap_drop, member.key("cap_drop"), diagnostics);

    // Docker keeps a capability that is in both lists, whereas a node would drop it.
    drop.retain(|name| name == "ALL" || !add.contains(name));
    context.capabilities = (!add.is_empty() || !drop.is_empty()).then_some(Capabilities { add, drop });
    user(member, &mut context, pod, diagnostics);
    for option in &service.security_opt {
        security_option(member, option, &mut context, diagnostics);
    }

    sysctls(member, &context, pod, diagnostics);
    ulimits(member, pod, diagnostics);
    namespaces(member, pod_members, pod, diagnostics);
    context
}

fn sysctls(member: &PodMember, context: &SecurityContext, pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    let mut added = context.capabilities.iter().flat_map(|lists| &lists.add);
    let has_net_admin = context.privileged.is_some() || added.any(|name| name == "NET_ADMIN" || name == "ALL");

    for (name, value) in &member.service.sysctls {
        let sysctls = &mut pod.spec.security_context.get_or_insert_default().sysctls;
        sysctls.push(Sysctl { name: name.clone(), value: value.value.clone() });

        let is_allowed = SAFE_SYSCTLS.contains(&name.as_str()) || (has_net_admin && is_interface_sysctl(name));
        if !is_allowed {
            let message = format!("{name} needs a node whose agent has it in --allowed-unsafe-sysctls");
            diagnostics.note(&value.location, member.key("sysctls"), message);
        }
    }
}

fn ulimits(member: &PodMember, pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    let mut limits = BTreeMap::new();
    for (name, limit) in &member.service.ulimits {
        let key = member.key("ulimits");
        if ULIMITS.contains(&name.as_str()) {
            limits.insert(name, [limit.value.soft, limit.value.hard]);
        } else {
            diagnostics.note(&limit.location, key, format!("{name} stays at the limit of the node's agent"));
        }
    }

    if !limits.is_empty() {
        pod.annotations.insert(format!("{ULIMITS_ANNOTATION_PREFIX}{}", member.id), json!(limits).to_string());
    }
}

fn capabilities(list: &[Located<String>], key: String, diagnostics: &mut Diagnostics) -> Vec<String> {
    let mut names = Vec::new();
    for written in list {
        let name = written.value.to_ascii_uppercase();
        match CAPABILITIES.split_whitespace().find(|known| *known == name.strip_prefix("CAP_").unwrap_or(&name)) {
            Some(known) => names.push(known.to_owned()),
            None => diagnostics.want(written, &key, "a capability such as NET_ADMIN"),
        }
    }
    names
}

fn number_of(id: &str) -> Option<i64> {
    if id == "root" { Some(0) } else { id.parse::<u32>().ok().map(i64::from) }
}

fn user(member: &PodMember, context: &mut SecurityContext, pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    for group in &member.service.group_add {
        match number_of(&group.value) {
            Some(id) => pod.spec.security_context.get_or_insert_default().supplemental_groups.push(id),
            None => diagnostics.want(group, member.key("group_add"), "the group's number"),
        }
    }

    set_user(member.service.user.as_ref(), &member.id, context, pod);
}

/// Replaces the user in the context of the container `name`.
pub(crate) fn set_user(
    written: Option<&Located<String>>,
    name: &str,
    context: &mut SecurityContext,
    pod: &mut PodDraft,
) {
    context.run_as_user = None;
    context.run_as_group = None;
    context.run_as_non_root = None;

    let Some(written) = written.filter(|user| !user.value.is_empty()) else { return };
    let (user, group) = written.value.split_once(':').unwrap_or((&written.value, ""));
    let user = if user.is_empty() { Some(0) } else { number_of(user) };
    if user.is_some() && (group.is_empty() || number_of(group).is_some()) {
        (context.run_as_user, context.run_as_group) = (user, number_of(group));
        return;
    }

    pod.annotations.insert(format!("{USER_ANNOTATION_PREFIX}{name}"), written.value.clone());
    // Deployed templates have this field, so dropping it would restart their services.
    context.run_as_non_root = (user != Some(0)).then_some(true);
}

fn security_option(
    member: &PodMember,
    option: &Located<String>,
    context: &mut SecurityContext,
    diagnostics: &mut Diagnostics,
) {
    let key = member.key("security_opt");
    match option.value.split_once(['=', ':']).unwrap_or((&option.value, "true")) {
        ("no-new-privileges", "false") | ("seccomp", "builtin") | ("apparmor", "docker-default") => {}
        ("no-new-privileges", "true") => {
            let has_admin = context.capabilities.iter().flat_map(|lists| &lists.add).any(|name| name == "SYS_ADMIN");
            if context.privileged.is_some() {
                return diagnostics.refuse(
                    &option.location,
                    key,
                    "a privileged container may always gain privileges: remove one of the two",
                );
            }

            // Kubernetes rejects `false` together with SYS_ADMIN. minipod's nodes also set no_new_privs when the field
            // is absent.
            context.allow_privilege_escalation = (!has_admin).then_some(false);
        }
        ("seccomp", "unconfined") => {
            context.seccomp_profile = Some(SeccompProfile { r#type: "Unconfined".to_owned(), ..Default::default() });
        }
        ("apparmor", profile) => {
            let (kind, profile) = if profile == "unconfined" { ("Unconfined", "") } else { ("Localhost", profile) };
            context.app_armor_profile =
                Some(AppArmorProfile { r#type: kind.to_owned(), localhost_profile: profile.to_owned() });
        }
        ("label", _) => diagnostics.without_effect(&option.location, key, "nodes set no SELinux labels"),
        _ => diagnostics.want(option, key, "no-new-privileges, seccomp=unconfined or apparmor=PROFILE"),
    }
}

fn namespaces(member: &PodMember, pod_members: &[&str], pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    const WANTED: &str = "host, or service:NAME of a service whose network this one shares by network_mode";
    let is_in_pod = |mode: &str| mode.strip_prefix("service:").is_some_and(|name| pod_members.contains(&name));
    if let Some(pid) = &member.service.pid {
        match pid.value.as_str() {
            "" => {}
            "host" => pod.spec.host_pid = true,
            mode if is_in_pod(mode) => pod.spec.share_process_namespace = Some(true),
            _ => diagnostics.want(pid, member.key("pid"), WANTED),
        }
    }

    if let Some(ipc) = &member.service.ipc {
        match ipc.value.as_str() {
            "" | "private" | "shareable" => {}
            "host" => pod.spec.host_ipc = true,
            mode if is_in_pod(mode) => {}
            _ => diagnostics.want(ipc, member.key("ipc"), WANTED),
        }
    }

    if pod.spec.host_pid {
        // The host's PID 1 reaps orphans, and a pod cannot have both fields.
        pod.spec.share_process_namespace = None;
    }
}
