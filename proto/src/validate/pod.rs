//! Checks the spec of a pod. This module checks the names, the DNS settings and a few small fields. It calls the other
//! modules for containers, volumes, scheduling, security and resources.
//!
//! Each check adds its problems to a [`Walk`], which knows the path of the current field.

use super::{
    container, resources, scheduling, security, volume,
    walk::{Walk, ip},
};
use crate::{
    names::{dns_label, dns_subdomain, qualified_name},
    v1::{Pod, PodDnsConfig, PodSpec},
};

/// Limits of the resolver (resolv.conf(5), KEP-2595).
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;
/// Limit of the kernel (uname(2)).
const MAX_HOSTNAME_BYTES: usize = 64;

pub(super) fn pod(walk: &mut Walk, pod: &Pod) {
    let Some(spec) = &pod.spec else { return walk.missing("spec", "want a spec with at least one container") };
    walk.within("spec", |walk| {
        volume::all(walk, spec);
        volume::ephemeral_claims(walk, pod);
        container::all(walk, spec);
        walk.word("restartPolicy", &spec.restart_policy, &["Always", "OnFailure", "Never"]);
        if let Some(seconds) = spec.active_deadline_seconds {
            walk.between("activeDeadlineSeconds", seconds, 1, i32::MAX.into());
        }

        names(walk, spec);
        dns(walk, spec);
        scheduling::pod(walk, spec);
        security::pod(walk, spec);
        resources::pod(walk, spec);
        walk.each("readinessGates", &spec.readiness_gates, |walk, gate| {
            walk.form("conditionType", &gate.condition_type, qualified_name);
        });
        if let Some(os) = &spec.os {
            walk.must_be("os.name", &os.name, &["linux", "windows"]);
        }
    });
}

/// Runs the checks that apply only to new pods.
pub(super) fn create(walk: &mut Walk, pod: &Pod) {
    let spec = pod.spec();
    if !spec.node_name.is_empty() && !spec.scheduling_gates.is_empty() {
        walk.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared");
    }
    if !spec.ephemeral_containers.is_empty() {
        walk.forbidden("spec.ephemeralContainers", "cannot be set on create: they are added to a running one");
    }
    security::apparmor_annotations(walk, pod);
    super::node_loss::create(walk, pod);
}

fn names(walk: &mut Walk, spec: &PodSpec) {
    walk.form_if_set("nodeName", &spec.node_name, dns_subdomain);
    walk.form_if_set("hostname", &spec.hostname, dns_label);
    walk.form_if_set("subdomain", &spec.subdomain, dns_label);
    walk.form_if_set("serviceAccountName", &spec.service_account_name, dns_subdomain);
    walk.form_if_set("schedulerName", &spec.scheduler_name, dns_subdomain);
    walk.form_if_set("runtimeClassName", &spec.runtime_class_name, dns_subdomain);
    hostname_override(walk, spec);
    walk.each("hostAliases", &spec.host_aliases, |walk, alias| {
        walk.form("ip", &alias.ip, ip);
        walk.each("hostnames", &alias.hostnames, |walk, name| walk.form("", name, dns_subdomain));
    });
}

fn hostname_override(walk: &mut Walk, spec: &PodSpec) {
    const FIELD: &str = "hostnameOverride";
    if spec.hostname_override.is_empty() {
        return;
    }

    walk.form(FIELD, &spec.hostname_override, dns_subdomain);
    if spec.hostname_override.len() > MAX_HOSTNAME_BYTES {
        walk.bad(FIELD, &spec.hostname_override, format!("want at most {MAX_HOSTNAME_BYTES} characters"));
    }
    if spec.host_network || spec.set_hostname_as_fqdn == Some(true) {
        walk.forbidden(FIELD, "may not be set beside hostNetwork or setHostnameAsFQDN");
    }
}

fn dns(walk: &mut Walk, spec: &PodSpec) {
    let policies = ["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"];
    walk.word("dnsPolicy", &spec.dns_policy, &policies);
    if spec.dns_policy == "None" && spec.dns_config.as_ref().is_none_or(|dns| dns.nameservers.is_empty()) {
        walk.missing("dnsConfig.nameservers", "dnsPolicy None wants at least one");
    }
    walk.given("dnsConfig", spec.dns_config.as_deref(), dns_config);
}

fn dns_config(walk: &mut Walk, config: &PodDnsConfig) {
    if config.nameservers.len() > MAX_NAMESERVERS {
        let rule = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        walk.bad("nameservers", config.nameservers.join(","), rule);
    }

    walk.each("nameservers", &config.nameservers, |walk, server| walk.form("", server, ip));
    let bytes: usize = config.searches.iter().map(|search| search.len() + 1).sum();
    if config.searches.len() > MAX_SEARCHES || bytes > MAX_SEARCH_BYTES + 1 {
        walk.wrong("searches", format!("want at most {MAX_SEARCHES} with {MAX_SEARCH_BYTES} bytes together"));
    }

    walk.each("searches", &config.searches, |walk, search| {
        // A search domain may end with a dot, and each label may have underscores (as SRV records do). `dns_subdomain`
        // allows neither. Earlier releases accepted a hyphen at either end.
        let name = search.strip_suffix('.').unwrap_or(search).replace("._", ".").replace('_', "-");
        if search != "." && dns_subdomain(name.trim_matches('-')).is_err() {
            walk.bad("", search, "want a DNS domain such as svc.example.com");
        }
    });
    walk.each("options", &config.options, |walk, option| {
        let word = |text: &str| !text.contains(char::is_whitespace);
        if option.name.is_empty() || !word(&option.name) || !option.value.as_deref().is_none_or(word) {
            walk.bad(
                "name",
                &option.name,
                "want an option of resolv.conf such as ndots, name and value without white space",
            );
        }
    });
}
