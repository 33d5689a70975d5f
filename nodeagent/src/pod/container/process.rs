//! Decides how a container's process runs: its arguments, user, capabilities and stop signal.

use minipod_nodeagent_seccomp::privileges::{ALL_CAPABILITIES, capability_bit, is_privileged};
use minipod_proto::v1::{Container, PodSecurityContext, SecurityContext};

use super::ConfigError;
use super::env::Environment;
use super::expand::expand;
use crate::image::{ImageConfig, ResolvedUser};

/// The capabilities that a container has by default, as in Docker and containerd.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FSETID",
    "FOWNER",
    "MKNOD",
    "NET_RAW",
    "SETGID",
    "SETUID",
    "SETFCAP",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
    "KILL",
    "AUDIT_WRITE",
];

/// The argument vector. The container's `command` replaces the image's entrypoint and cmd. `args` replaces only the
/// image's cmd.
///
/// # Errors
/// When neither the container nor the image has a command.
pub fn arguments(
    container: &Container,
    image: &ImageConfig,
    environment: &Environment,
) -> Result<Vec<String>, ConfigError> {
    let expanded = |texts: &[String]| -> Vec<String> {
        texts.iter().map(|text| expand(text, |name| environment.own.get(name).map(String::as_str))).collect()
    };
    let mut argv = if container.command.is_empty() { image.entrypoint.clone() } else { expanded(&container.command) };
    if !container.args.is_empty() {
        argv.extend(expanded(&container.args));
    } else if container.command.is_empty() {
        argv.extend(image.cmd.iter().cloned());
    }

    if argv.first().is_none_or(String::is_empty) {
        return Err(ConfigError::NoCommand(container.name.clone()));
    }
    Ok(argv)
}

/// The user and the groups of the process. The container's settings override the pod's, and the pod's override the
/// image's.
///
/// # Errors
/// When the container has `runAsNonRoot` and would run as root.
pub fn user(
    container: Option<&SecurityContext>,
    pod: Option<&PodSecurityContext>,
    image: &ResolvedUser,
) -> Result<ResolvedUser, ConfigError> {
    let number = |value: Option<i64>| value.and_then(|value| u32::try_from(value).ok());
    let uid = number(container.and_then(|c| c.run_as_user)).or(number(pod.and_then(|p| p.run_as_user)));
    let gid = number(container.and_then(|c| c.run_as_group)).or(number(pod.and_then(|p| p.run_as_group)));
    let mut out = image.clone();
    if let Some(uid) = uid {
        // The image's groups belong to the image's user. They do not apply to another user.
        out = ResolvedUser { uid, gid: if uid == image.uid { image.gid } else { 0 }, ..image.clone() };
        if uid != image.uid {
            out.groups.clear();
        }
    }

    if let Some(gid) = gid {
        out.gid = gid;
    }
    if pod.is_some_and(|pod| pod.supplemental_groups_policy == "Strict") {
        out.groups.clear();
    }

    let pod_groups = pod.into_iter().flat_map(|pod| pod.supplemental_groups.iter().copied().chain(pod.fs_group));
    for group in pod_groups.filter_map(|group| u32::try_from(group).ok()) {
        if !out.groups.contains(&group) {
            out.groups.push(group);
        }
    }

    // The primary group must also be a supplementary group. Otherwise a set-gid binary could drop it and then open
    // files that deny access to members of this group (CVE-2023-25173).
    if !out.groups.contains(&out.gid) {
        out.groups.insert(0, out.gid);
    }

    let not_root = container.and_then(|c| c.run_as_non_root).or(pod.and_then(|p| p.run_as_non_root));
    if not_root == Some(true) && out.uid == 0 {
        return Err(ConfigError::WouldBeRoot);
    }
    Ok(out)
}

/// The container's capabilities as a bit mask.
///
/// # Errors
/// When a capability is unknown.
pub fn capabilities(context: Option<&SecurityContext>) -> Result<u64, ConfigError> {
    let bit = |name: &str| capability_bit(name).ok_or_else(|| ConfigError::UnknownCapability(name.to_owned()));
    let mut set = 0;
    for name in DEFAULT_CAPABILITIES {
        set |= bit(name)?;
    }
    if context.is_some_and(is_privileged) {
        return Ok(ALL_CAPABILITIES);
    }

    let Some(change) = context.and_then(|context| context.capabilities.as_ref()) else { return Ok(set) };
    // ALL is applied first, then the individual capabilities. So "drop ALL, add CHOWN" gives only CHOWN, and "add ALL,
    // drop MKNOD" gives all but MKNOD.
    let is_all = |name: &String| name.eq_ignore_ascii_case("ALL");
    if change.add.iter().any(is_all) {
        set = ALL_CAPABILITIES;
    }
    if change.drop.iter().any(is_all) {
        set = 0;
    }
    for name in change.add.iter().filter(|name| !is_all(name)) {
        set |= bit(name)?;
    }
    for name in change.drop.iter().filter(|name| !is_all(name)) {
        set &= !bit(name)?;
    }

    Ok(set)
}

/// The stop signal: the container's own, else the image's, else SIGTERM. `own` and `image` can each be a name, with or
/// without `SIG`, or a number.
#[must_use]
pub fn stop_signal(own: &str, image: &str) -> i32 {
    [own, image].into_iter().find_map(parse_signal).unwrap_or(libc::SIGTERM)
}

/// The name of a signal as in a manifest. Empty if the number is not a signal.
#[must_use]
pub fn signal_name(number: i32) -> String {
    match nix::sys::signal::Signal::try_from(number) {
        Ok(signal) => signal.as_str().to_owned(),
        Err(_) if (34..=49).contains(&number) => format!("SIGRTMIN+{}", number - 34).trim_end_matches("+0").to_owned(),
        Err(_) if (50..=64).contains(&number) => format!("SIGRTMAX-{}", 64 - number).trim_end_matches("-0").to_owned(),
        Err(_) => String::new(),
    }
}

fn parse_signal(text: &str) -> Option<i32> {
    use nix::sys::signal::Signal;
    let text = text.trim().to_uppercase();
    if text.is_empty() {
        return None;
    }
    if let Ok(number) = text.parse::<i32>() {
        return (1..=64).contains(&number).then_some(number);
    }

    let name = if text.starts_with("SIG") { text.clone() } else { format!("SIG{text}") };
    if let Ok(signal) = name.parse::<Signal>() {
        return Some(signal as i32);
    }

    let offset = |prefix: &str, base: i32, sign: i32| {
        let rest = name.strip_prefix(prefix)?;
        let number = if rest.is_empty() { 0 } else { rest.get(1..)?.parse::<i32>().ok()? };
        Some(base + sign * number).filter(|signal| (34..=64).contains(signal))
    };
    offset("SIGRTMIN", 34, 1).or_else(|| offset("SIGRTMAX", 64, -1))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Capabilities;

    use super::*;

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn command_and_args_replace_entrypoint_and_cmd() {
        let environment = Environment { own: [("A".to_owned(), "1".to_owned())].into(), ..Environment::default() };
        for (command, args, entrypoint, cmd, expected) in [
            (&[][..], &[][..], &["e"][..], &["c"][..], &["e", "c"][..]),
            (&[], &["a"], &["e"], &["c"], &["e", "a"]),
            (&["x"], &[], &["e"], &["c"], &["x"]),
            (&["x"], &["$(A)", "$$(A)", "$(B)"], &["e"], &["c"], &["x", "1", "$(A)", "$(B)"]),
            (&[], &[], &[], &["c"], &["c"]),
            (&[], &[], &["$(A)"], &[], &["$(A)"]),
        ] {
            let container = Container { command: texts(command), args: texts(args), ..Container::default() };
            let image = ImageConfig { entrypoint: texts(entrypoint), cmd: texts(cmd), ..ImageConfig::default() };
            assert_eq!(arguments(&container, &image, &environment).expect("argv"), expected);
        }

        assert!(arguments(&Container::default(), &ImageConfig::default(), &environment).is_err());
    }

    #[test]
    fn the_most_specific_setting_decides_the_user() {
        let image = ResolvedUser { uid: 100, gid: 101, groups: vec![5], home: "/home/x".into() };
        let own = |uid, gid| SecurityContext { run_as_user: uid, run_as_group: gid, ..SecurityContext::default() };
        let pod = |uid| PodSecurityContext {
            run_as_user: uid,
            supplemental_groups: vec![7],
            fs_group: Some(8),
            ..PodSecurityContext::default()
        };

        let ids = |user: ResolvedUser| (user.uid, user.gid, user.groups);
        assert_eq!(ids(user(None, None, &image).expect("user")), (100, 101, vec![101, 5]));
        assert_eq!(ids(user(None, Some(&pod(Some(9))), &image).expect("user")), (9, 0, vec![0, 7, 8]));

        let both = user(Some(&own(Some(3), Some(4))), Some(&pod(Some(9))), &image);
        assert_eq!(ids(both.expect("user")), (3, 4, vec![4, 7, 8]));
        let strict = PodSecurityContext { supplemental_groups_policy: "Strict".into(), ..pod(None) };
        assert_eq!(ids(user(None, Some(&strict), &image).expect("user")), (100, 101, vec![101, 7, 8]));

        let member = user(Some(&own(None, Some(8))), Some(&pod(None)), &image);
        assert_eq!(ids(member.expect("user")), (100, 8, vec![5, 7, 8]), "once is enough");
        let root = ResolvedUser { uid: 0, gid: 0, groups: vec![], home: "/".into() };
        let not_root = SecurityContext { run_as_non_root: Some(true), ..SecurityContext::default() };
        assert!(user(Some(&not_root), None, &root).is_err());
        assert!(user(Some(&not_root), None, &image).is_ok());
    }

    #[test]
    fn capabilities_are_added_and_dropped() {
        let set = |add: &[&str], drop: &[&str]| {
            let capabilities = Some(Capabilities { add: texts(add), drop: texts(drop) });
            capabilities_of(&SecurityContext { capabilities, ..SecurityContext::default() })
        };

        fn capabilities_of(context: &SecurityContext) -> Result<u64, ConfigError> {
            capabilities(Some(context))
        }

        // /proc/self/status shows this default set as 00000000a80425fb.
        assert_eq!(capabilities(None).expect("set"), 0xa804_25fb);
        assert_eq!(set(&["NET_ADMIN"], &[]).expect("set"), 0xa804_25fb | 1 << 12);
        assert_eq!(set(&["CAP_CHOWN"], &["ALL"]).expect("set"), 1);
        assert_eq!(set(&["ALL"], &["CHOWN"]).expect("set"), 0x1ff_ffff_fffe);
        assert_eq!(set(&[], &["all"]).expect("set"), 0);
        assert!(set(&["NONSENSE"], &[]).is_err());
    }

    #[test]
    fn signals_by_name_and_number() {
        for (own, image, expected) in [
            ("", "", 15),
            ("", "SIGINT", 2),
            ("SIGUSR1", "SIGINT", 10),
            ("", "quit", 3),
            ("", "9", 9),
            ("", "nonsense", 15),
            ("", "99", 15),
            ("", "SIGRTMIN+3", 37),
            ("", "RTMAX-1", 63),
            ("", "SIGRTMIN", 34),
        ] {
            assert_eq!(stop_signal(own, image), expected, "{own} {image}");
            assert_eq!(stop_signal(&signal_name(expected), ""), expected);
        }
    }
}
