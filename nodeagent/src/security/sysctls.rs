//! Decides which kernel parameters (sysctls) pods may set: the safe ones, and those that the node's operator allows.

use std::str::FromStr;

use minipod_proto::v1::Pod;

use crate::node::admission::PodRejection;

/// The safe sysctls, as in Kubernetes. Each has a separate value in each namespace, does not affect other pods, and
/// does not raise any limit of the pod.
const SAFE: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Sysctls that the node's operator allows in addition to the safe ones: a name such as `net.core.somaxconn`, or a
/// prefix followed by `*`, such as `kernel.msg*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SysctlPattern(String);

impl SysctlPattern {
    fn matches(&self, name: &str) -> bool {
        self.0.strip_suffix('*').map_or(self.0 == name, |prefix| name.starts_with(prefix))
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
    let context = pod.spec.as_ref()?.security_context.as_ref()?;
    let forbidden = context
        .sysctls
        .iter()
        .map(|sysctl| dotted(&sysctl.name))
        .find(|name| !SAFE.contains(&name.as_str()) && !allowed.iter().any(|pattern| pattern.matches(name)))?;
    Some(PodRejection {
        reason: "SysctlForbidden",
        message: format!(
            "forbidden sysctl: {forbidden:?} not allowlisted: the node's --allowed-unsafe-sysctls does not have it"
        ),
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PodSecurityContext, PodSpec, Sysctl};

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
    fn sysctl_patterns_must_be_namespaced() {
        for good in ["net.*", "net.core.somaxconn", "kernel.sem", "fs/mqueue/*"] {
            assert!(good.parse::<SysctlPattern>().is_ok(), "{good}");
        }
        for bad in ["*", "", "kernel.*", "vm.swappiness", "net.*.x", "net.A"] {
            assert!(bad.parse::<SysctlPattern>().is_err(), "{bad}");
        }
    }
}
