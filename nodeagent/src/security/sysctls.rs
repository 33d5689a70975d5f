//! Decides which kernel parameters (sysctls) pods may set: the safe ones, those that the node's operator allows, and
//! those of the pod's own interfaces if it has the capability NET_ADMIN.

use std::str::FromStr;

use minipod_proto::runtime_settings::{SAFE_SYSCTLS, SYSCTL_FEATURE_PREFIX, is_interface_sysctl, sysctl_matches};
use minipod_proto::v1::{Pod, PodSpec};

use crate::node::admission::PodRejection;

/// Sysctls that the node's operator allows in addition to the safe ones: a name such as `net.core.somaxconn`, or a
/// prefix followed by `*`, such as `kernel.msg*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SysctlPattern(String);

impl SysctlPattern {
    /// The feature that the node declares for this pattern, so that clients can check a pod before they create it.
    #[must_use]
    pub fn feature(&self) -> String {
        format!("{SYSCTL_FEATURE_PREFIX}{}", self.0)
    }
}

impl FromStr for SysctlPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let dotted = dotted(text);
        let name = dotted.strip_suffix('*').unwrap_or(&dotted);
        let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
        let namespaced_prefixes = ["net.", "kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];
        if name.bytes().all(is_name) && namespaced_prefixes.iter().any(|group| name.starts_with(group)) {
            Ok(Self(dotted))
        } else {
            Err("want a parameter of a namespace (net.*, kernel.shm*, kernel.msg*, kernel.sem, fs.mqueue.*), or its beginning and *".to_owned())
        }
    }
}

/// Replaces slashes by dots. sysctl accepts names in both forms.
fn dotted(name: &str) -> String {
    name.replace('/', ".")
}

/// The reason why a node refuses a pod, in the kubelet's words: the pod sets a sysctl that is neither safe nor in
/// `allowed`. `None` if the node accepts the pod.
#[must_use]
pub fn rejection(pod: &Pod, allowed: &[SysctlPattern]) -> Option<PodRejection> {
    let spec = pod.spec.as_ref()?;
    let mut names = spec.security_context.as_ref()?.sysctls.iter().map(|sysctl| dotted(&sysctl.name));
    let forbidden = names.find(|name| !is_allowed(name, spec, allowed))?;

    Some(PodRejection {
        reason: "SysctlForbidden",
        message: format!(
            "forbidden sysctl: {forbidden:?} not allowlisted: the node's --allowed-unsafe-sysctls does not have it"
        ),
    })
}

fn is_allowed(name: &str, spec: &PodSpec, allowed: &[SysctlPattern]) -> bool {
    SAFE_SYSCTLS.contains(&name)
        || allowed.iter().any(|pattern| sysctl_matches(&pattern.0, name))
        || (is_interface_sysctl(name) && controls_own_network(spec))
}

fn controls_own_network(spec: &PodSpec) -> bool {
    let mut contexts = spec.all_containers().filter_map(|container| container.security_context.as_deref());
    let has_net_admin = contexts.any(|context| {
        let mut added = context.capabilities.iter().flat_map(|capabilities| &capabilities.add);
        context.privileged == Some(true) || added.any(|name| name == "NET_ADMIN" || name == "ALL")
    });

    has_net_admin && !spec.host_network
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PodSecurityContext, Sysctl};

    use super::*;

    #[test]
    fn only_safe_or_explicitly_allowed_sysctls_are_accepted() {
        let allowed: Vec<SysctlPattern> =
            ["net.core.somaxconn", "kernel.msg*"].iter().map(|text| text.parse().expect("a pattern")).collect();
        for (name, good) in [
            ("net.ipv4.tcp_syncookies", true),
            ("net/ipv4/tcp_syncookies", true),
            ("net.core.somaxconn", true),
            ("net.core.somaxconn2", false),
            ("kernel.msgmax", true),
            ("kernel.shm_rmid_forced", true),
            ("kernel.shmmax", false),
            ("net.ipv4.ip_forward", false),
        ] {
            let sysctls = vec![Sysctl { name: name.into(), value: "1".into() }];
            let security_context = Some(PodSecurityContext { sysctls, ..PodSecurityContext::default() });
            let pod = Pod { spec: Some(PodSpec { security_context, ..PodSpec::default() }), ..Pod::default() };
            let refused = rejection(&pod, &allowed);
            assert_eq!(refused.is_none(), good, "{name}: {refused:?}");
        }

        assert_eq!(rejection(&Pod::default(), &[]), None);
    }

    #[test]
    fn a_pod_with_net_admin_may_configure_its_own_interfaces() {
        for (name, capability, host_network, good) in [
            ("net.ipv4.conf.all.src_valid_mark", "NET_ADMIN", false, true),
            ("net/ipv4/ip_forward", "NET_ADMIN", false, true),
            ("net.ipv4.ip_forward", "NET_RAW", false, false),
            ("net.ipv4.ip_forward", "NET_ADMIN", true, false),
            ("net.core.somaxconn", "NET_ADMIN", false, false),
        ] {
            let spec = serde_json::json!({
                "hostNetwork": host_network,
                "securityContext": {"sysctls": [{"name": name, "value": "1"}]},
                "containers": [{"name": "vpn", "securityContext": {"capabilities": {"add": [capability]}}}],
            });
            let pod = Pod { spec: Some(serde_json::from_value(spec).expect("a spec")), ..Pod::default() };

            assert_eq!(rejection(&pod, &[]).is_none(), good, "{name} with {capability}");
        }
    }

    #[test]
    fn sysctl_patterns_must_be_namespaced() {
        for good in ["net.*", "net.core.somaxconn", "kernel.sem", "fs/mqueue/*"] {
            assert!(good.parse::<SysctlPattern>().is_ok(), "{good}");
        }
        for bad in ["*", "", "kernel.*", "vm.swappiness", "net.*.x", "net.A"] {
            assert!(bad.parse::<SysctlPattern>().is_err(), "{bad}");
        }
    }
}
