//! Checks the spec of a pod. This module checks the names, the DNS settings and a few small fields. It calls the other
//! modules for containers, volumes, scheduling, security and resources.
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use super::{
    container, resources, scheduling, security,
    validator::{Validator, ip},
    volume,
};
use crate::{
    names::{dns_label, dns_subdomain, qualified_name},
    v1::{Pod, PodDnsConfig, PodSpec},
};

/// Resolver limits (resolv.conf(5), KEP-2595).
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;
/// Kernel limit (uname(2)).
const MAX_HOSTNAME_BYTES: usize = 64;

pub(super) fn pod(validator: &mut Validator, pod: &Pod) {
    let Some(spec) = &pod.spec else { return validator.missing("spec", "want a spec with at least one container") };
    validator.within("spec", |validator| {
        volume::all(validator, spec);
        volume::ephemeral_claims(validator, pod);
        container::all(validator, spec);
        validator.word("restartPolicy", &spec.restart_policy, &["Always", "OnFailure", "Never"]);
        if let Some(seconds) = spec.active_deadline_seconds {
            validator.between("activeDeadlineSeconds", seconds, 1, i32::MAX.into());
        }

        names(validator, spec);
        dns(validator, spec);
        scheduling::pod(validator, spec);
        security::pod(validator, spec);
        resources::pod(validator, spec);
        validator.each("readinessGates", &spec.readiness_gates, |validator, gate| {
            validator.check_format("conditionType", &gate.condition_type, qualified_name);
        });
        if let Some(os) = &spec.os {
            validator.must_be("os.name", &os.name, &["linux", "windows"]);
        }
    });
}

/// Runs the checks that apply only to new pods.
pub(super) fn create(validator: &mut Validator, pod: &Pod) {
    let spec = pod.spec();
    if !spec.node_name.is_empty() && !spec.scheduling_gates.is_empty() {
        validator.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared");
    }
    if !spec.ephemeral_containers.is_empty() {
        validator.forbidden("spec.ephemeralContainers", "cannot be set on create: they are added to a running one");
    }
    security::apparmor_annotations(validator, pod);
    super::node_loss::create(validator, pod);
}

fn names(validator: &mut Validator, spec: &PodSpec) {
    validator.check_format_if_set("nodeName", &spec.node_name, dns_subdomain);
    validator.check_format_if_set("hostname", &spec.hostname, dns_label);
    validator.check_format_if_set("subdomain", &spec.subdomain, dns_label);
    validator.check_format_if_set("serviceAccountName", &spec.service_account_name, dns_subdomain);
    validator.check_format_if_set("schedulerName", &spec.scheduler_name, dns_subdomain);
    validator.check_format_if_set("runtimeClassName", &spec.runtime_class_name, dns_subdomain);
    hostname_override(validator, spec);
    validator.each("hostAliases", &spec.host_aliases, |validator, alias| {
        validator.check_format("ip", &alias.ip, ip);
        validator
            .each("hostnames", &alias.hostnames, |validator, name| validator.check_format("", name, dns_subdomain));
    });
}

fn hostname_override(validator: &mut Validator, spec: &PodSpec) {
    const FIELD: &str = "hostnameOverride";
    if spec.hostname_override.is_empty() {
        return;
    }

    validator.check_format(FIELD, &spec.hostname_override, dns_subdomain);
    if spec.hostname_override.len() > MAX_HOSTNAME_BYTES {
        validator.invalid(FIELD, &spec.hostname_override, format!("want at most {MAX_HOSTNAME_BYTES} characters"));
    }
    if spec.host_network || spec.set_hostname_as_fqdn == Some(true) {
        validator.forbidden(FIELD, "may not be set beside hostNetwork or setHostnameAsFQDN");
    }
}

fn dns(validator: &mut Validator, spec: &PodSpec) {
    let policies = ["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"];
    validator.word("dnsPolicy", &spec.dns_policy, &policies);
    if spec.dns_policy == "None" && spec.dns_config.as_ref().is_none_or(|dns| dns.nameservers.is_empty()) {
        validator.missing("dnsConfig.nameservers", "dnsPolicy None wants at least one");
    }
    validator.if_set("dnsConfig", spec.dns_config.as_deref(), dns_config);
}

fn dns_config(validator: &mut Validator, config: &PodDnsConfig) {
    if config.nameservers.len() > MAX_NAMESERVERS {
        let rule = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        validator.invalid("nameservers", config.nameservers.join(","), rule);
    }

    validator.each("nameservers", &config.nameservers, |validator, server| validator.check_format("", server, ip));
    let bytes: usize = config.searches.iter().map(|search| search.len() + 1).sum();
    if config.searches.len() > MAX_SEARCHES || bytes > MAX_SEARCH_BYTES + 1 {
        validator.report("searches", format!("want at most {MAX_SEARCHES} with {MAX_SEARCH_BYTES} bytes together"));
    }

    validator.each("searches", &config.searches, |validator, search| {
        // A search domain may end with a dot, and each label may have underscores (as SRV records do). `dns_subdomain`
        // allows neither. Earlier releases accepted a hyphen at either end.
        let name = search.strip_suffix('.').unwrap_or(search).replace("._", ".").replace('_', "-");
        if search != "." && dns_subdomain(name.trim_matches('-')).is_err() {
            validator.invalid("", search, "want a DNS domain such as svc.example.com");
        }
    });
    validator.each("options", &config.options, |validator, option| {
        let word = |text: &str| !text.contains(char::is_whitespace);
        if option.name.is_empty() || !word(&option.name) || !option.value.as_deref().is_none_or(word) {
            validator.invalid(
                "name",
                &option.name,
                "want an option of resolv.conf such as ndots, name and value without white space",
            );
        }
    });
}
