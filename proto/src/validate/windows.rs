//! Checks `windowsOptions`. They have no effect on Linux, but a manifest that Kubernetes rejects must not pass here.

use super::validator::Validator;
use crate::{
    names::{Check, dns_label, dns_subdomain},
    v1::{Container, PodSpec, WindowsSecurityContextOptions},
};

/// The limits are those of Kubernetes.
const MAX_CREDENTIAL_KIB: usize = 64;
const MAX_DOMAIN_BYTES: usize = 255;
const MAX_NETBIOS_CHARS: usize = 15;
const MAX_USER_BYTES: usize = 104;

/// Checks the options in the security context of a pod or of a container.
pub(super) fn options(validator: &mut Validator, options: Option<&WindowsSecurityContextOptions>, spec: &PodSpec) {
    validator.if_set("windowsOptions", options, |validator, options| {
        if spec.os.as_ref().is_some_and(|os| os.name == "linux") {
            validator.forbidden("", "cannot be set for a linux pod: remove it, or spec.os");
        }

        validator.check_format_if_set("gmsaCredentialSpecName", &options.gmsa_credential_spec_name, dns_subdomain);
        if options.gmsa_credential_spec.len() > MAX_CREDENTIAL_KIB * 1024 {
            validator.report("gmsaCredentialSpec", format!("want at most {MAX_CREDENTIAL_KIB} KiB"));
        }

        validator.check_format_if_set("runAsUserName", &options.run_as_user_name, user_name);
        if let Some((own, of_pod)) = options.host_process.zip(host_process_of_pod(spec))
            && own != of_pod
        {
            validator.invalid("hostProcess", own, format!("want {of_pod}, as in the pod's securityContext"));
        }
    });
}

/// Checks that all containers or none are host processes, and that host processes use the node's network.
pub(super) fn host_processes(validator: &mut Validator, spec: &PodSpec) {
    let is_host_process = |container: &Container| {
        let own = container.security_context.as_ref().and_then(|own| own.windows_options.as_ref()?.host_process);
        own.or(host_process_of_pod(spec)) == Some(true)
    };
    let all: Vec<bool> = spec.init_containers.iter().chain(&spec.containers).map(is_host_process).collect();
    if !all.contains(&true) {
        return;
    }
    if all.contains(&false) {
        validator
            .report("containers", "want securityContext.windowsOptions.hostProcess: true for all containers or none");
    }
    if !spec.host_network {
        validator.invalid("hostNetwork", false, "want true with securityContext.windowsOptions.hostProcess: true");
    }
}

fn host_process_of_pod(spec: &PodSpec) -> Option<bool> {
    spec.security_context.as_ref()?.windows_options.as_ref()?.host_process
}

/// Checks a name of the form `USER` or `DOMAIN\USER`.
fn user_name(name: &str) -> Check {
    let (domain, user) = name.split_once('\\').map_or((None, name), |(domain, user)| (Some(domain), user));
    if name.contains(|c: char| c.is_ascii_control()) || user.contains('\\') {
        return Err("want USER or DOMAIN\\USER, without control characters");
    }
    if !domain.is_none_or(is_domain) {
        return Err("want a NetBIOS name or a DNS name before the backslash");
    }

    let is_user = user.len() <= MAX_USER_BYTES
        && user.contains(|c: char| c != '.' && c != ' ')
        && !user.contains(|c: char| "\"/:;|=,+*?<>@[]".contains(c));
    if is_user {
        Ok(())
    } else {
        Err("want a user of 1 to 104 bytes, not only dots or spaces, without \"/:;|=,+*?<>@[]")
    }
}

fn is_domain(domain: &str) -> bool {
    let is_netbios = (1..=MAX_NETBIOS_CHARS).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(|c: char| "/:*?\"<>|".contains(c));
    let is_label = |label: &str| dns_label(&label.to_ascii_lowercase()).is_ok();
    is_netbios || (domain.len() <= MAX_DOMAIN_BYTES && domain.split('.').all(is_label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_name_has_at_most_one_domain() {
        let longest = "u".repeat(MAX_USER_BYTES);
        let too_long = "u".repeat(MAX_USER_BYTES + 1);
        for name in ["ContainerUser", "NT AUTHORITY\\SYSTEM", "Long-Name.Example.com\\a b", longest.as_str()] {
            assert_eq!(user_name(name), Ok(()), "{name}");
        }

        for name in
            ["a\\b\\c", "\\a", "a\\", ".a\\b", "a b is far too long\\c", ". .", "a@b", "a\tb", too_long.as_str()]
        {
            assert!(user_name(name).is_err(), "{name}");
        }
    }
}
