//! Compares a minipod container with a runc container on the same host. Both have the same image, and runc is
//! configured as containerd would configure it for Kubernetes. A process must see the same environment in both. The
//! code lists each allowed difference with its reason. Needs Debian's runc package.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::v1::{Capabilities, PodSecurityContext, SeccompProfile, SecurityContext};
use serde_json::{Value, json};

use crate::support::*;

/// Prints everything that a process can find out about its restrictions. Both containers run this with the same shell.
const PRINT_ENVIRONMENT: &str = r##"
echo "# status"; grep -E '^(Uid|Gid|Groups|Cap|NoNewPrivs|Seccomp:|Umask)' /proc/self/status
echo "# limits"; cat /proc/self/limits
echo "# devices"; for d in /dev/*; do if [ -L $d ]; then echo "$d -> $(readlink $d)"; else stat -c '%n %F %a %u %g %t %T' $d; fi; done
echo "# place"; pwd; cat /proc/self/oom_score_adj; hostname; readlink /proc/self/exe; ls /proc/self/fd; echo "$PATH"
echo "# writable"; for f in /proc/sys/kernel/panic /proc/sys/net/ipv4/ip_forward /proc/sysrq-trigger /proc/irq/default_smp_affinity /sys/kernel/mm/x; do
    (echo 0 > $f) 2>/dev/null && echo $f; done
echo "# hidden"; for f in /proc/kcore /proc/keys /proc/timer_list /proc/sched_debug /proc/latency_stats /proc/interrupts; do
    [ -e $f ] && echo "$f $(head -c 9 $f 2>/dev/null | wc -c)"; done
for d in /proc/acpi /proc/scsi /proc/asound /sys/firmware /sys/devices/virtual/powercap; do [ -e $d ] && echo "$d $(ls $d | wc -l)"; done
echo "# mounts"; cat /proc/self/mountinfo
echo "# end"
"##;

/// Prints the limits in the files where language runtimes (Java, Go, .NET) look for them. With cgroup v1, a runtime
/// takes the controller's cgroup from /proc/self/cgroup and looks for it below the controller's mount in
/// /proc/self/mountinfo. Java uses the limits only if it finds the first four controllers.
const PRINT_LIMITS: &str = r##"
echo "# limits"
for wanted in memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us cpu/cpu.shares cpuacct/cpuacct.stat \
    cpuset/cpuset.cpus cpuset/cpuset.mems pids/pids.max; do
    controller=${wanted%/*}; file=${wanted#*/}
    group=$(awk -F: -v c=$controller 'index("," $2 ",", "," c ",") { print $3 }' /proc/self/cgroup)
    set -- $(awk -v c=$controller '$(NF-2) == "cgroup" && index("," $NF ",", "," c ",") { print $4, $5 }' /proc/self/mountinfo)
    [ -n "$2" ] || continue
    [ "$1" = / ] && place=$2$group || place=$2${group#$1}
    [ $controller = cpuacct ] && echo "$file $(wc -l <$place/$file)" || echo "$file $(cat $place/$file)"
done
for file in memory.max cpu.max pids.max cpuset.cpus.effective; do
    [ -e /sys/fs/cgroup/$file ] && echo "$file $(cat /sys/fs/cgroup/$file)"
done
echo "# end"
"##;

/// The user, groups and capabilities of the process in both containers.
struct Case {
    name: &'static str,
    user: (u32, u32),
    groups: &'static [u32],
    capabilities: &'static [&'static str],
    readonly_root: bool,
}

/// The default capabilities of Kubernetes containers.
const DEFAULT_CAPABILITIES: &[&str] = &[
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

const CASES: [Case; 3] = [
    Case { name: "uid-plain", user: (0, 0), groups: &[], capabilities: DEFAULT_CAPABILITIES, readonly_root: false },
    Case {
        name: "uid-somebody",
        user: (1000, 2000),
        groups: &[3000],
        capabilities: DEFAULT_CAPABILITIES,
        readonly_root: true,
    },
    Case { name: "uid-bare", user: (0, 0), groups: &[], capabilities: &["NET_BIND_SERVICE"], readonly_root: true },
];

#[test]
fn a_process_sees_the_same_environment_as_under_runc() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        for case in &CASES {
            node.api.put(our_pod(case)).await;
            let ours = Sections::parse(&node.wait_log(case.name, "app", "# end").await);
            let theirs = Sections::parse(&runc(&node, case, PRINT_ENVIRONMENT, &json!({})));
            compare(case.name, &ours, &theirs);
            node.api.delete(case.name, 0).await;
            node.wait_finished(case.name).await;
            node.wait_gone(case.name).await;
        }
    });
}

#[test]
fn a_process_sees_the_same_limits_as_under_runc() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-limits";
        let case = Case { name: uid, ..CASES[0] };
        let mut pod = scripts(uid, "Never", 0, &[("a:app", PRINT_LIMITS)]);
        pod.spec_mut().containers[0].resources = requirements("500m", "64Mi");
        node.api.put(pod).await;

        let ours = Sections::parse(&node.wait_log(uid, "app", "# end").await);
        let limits = json!({"memory": {"limit": 64 << 20}, "cpu": {"quota": 50_000, "period": 100_000, "shares": 512}});
        let theirs = Sections::parse(&runc(&node, &case, PRINT_LIMITS, &limits));
        assert_eq!(ours.lines("limits"), theirs.lines("limits"));

        let memory = ours.lines("limits").into_iter().find(|line| line.starts_with("memory."));
        assert!(memory.is_some_and(|line| line.ends_with(" 67108864")), "{memory:?}");
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

fn compare(case: &str, ours: &Sections, theirs: &Sections) {
    for section in ["status", "limits", "place", "writable"] {
        assert_eq!(ours.lines(section), theirs.lines(section), "{case}: {section}");
    }
    assert_eq!(ours.lines("writable"), [""; 0], "{case}");
    let more: Vec<&str> = difference(&ours.lines("devices"), &theirs.lines("devices"));
    // Our containers have two additional files: the termination log, and the link /dev/core, which some applications
    // expect. They must have all of runc's.
    assert_eq!(more.len(), 2, "{case}: {more:?}");
    assert!(more[0] == "/dev/core -> /proc/kcore" && more[1].starts_with("/dev/termination-log regular "), "{more:?}");
    assert_eq!(difference(&theirs.lines("devices"), &ours.lines("devices")), [""; 0], "{case}");
    // runc 1.1 shows the machine's interrupts, which reveal the activity of other containers. containerd hides them
    // since 1.7.26, and so do we.
    let hidden = |found: &Sections| -> Vec<String> {
        found
            .lines("hidden")
            .into_iter()
            .filter(|line| !line.starts_with("/proc/interrupts"))
            .map(str::to_owned)
            .collect()
    };
    assert_eq!(hidden(ours), hidden(theirs), "{case}");
    assert!(ours.lines("hidden").contains(&"/proc/interrupts 0"), "{case}");

    let ours = ours.mounts();
    let theirs = theirs.mounts();
    for (mount_point, (kind, flags)) in &theirs {
        match ours.get(mount_point) {
            // Our containers lack the controllers that limit nothing in a pod. The controllers that applications look
            // for must be there.
            None => {
                let controllers = mount_point.strip_prefix("/sys/fs/cgroup/");
                let is_used = |name: &str| ["cpu", "cpuacct", "cpuset", "memory", "pids"].contains(&name);
                let is_unused = controllers.is_some_and(|controllers| !controllers.split(',').any(is_used));
                assert!(is_unused, "{case}: {mount_point} is missing");
            }
            // To hide a file, we mount the node's /dev/null over it, while runc creates its own null device. The effect
            // is the same.
            Some((our_kind, _)) if our_kind == "devtmpfs" => assert_eq!(kind, "tmpfs", "{case}: {mount_point}"),
            Some((our_kind, our_flags)) => {
                // Our mounts must be at least as strict as runc's.
                assert!(our_flags.is_superset(flags), "{case}: {mount_point} is {our_flags:?}, under runc {flags:?}");
                // In this test, runc's root is a directory and not an overlay.
                assert!(
                    our_kind == kind || mount_point == "/",
                    "{case}: {mount_point} is {our_kind}, under runc {kind}"
                );
            }
        }
    }
    let pods_own =
        ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/dev/termination-log", "/v", "/proc/interrupts"];
    for mount_point in ours.keys().filter(|mount_point| !theirs.contains_key(*mount_point)) {
        // We bind-mount the host's devices, because a process in a user namespace may not create device nodes.
        let device = ["null", "zero", "full", "random", "urandom", "tty"]
            .iter()
            .any(|name| *mount_point == format!("/dev/{name}"));
        assert!(
            device || pods_own.contains(&mount_point.as_str()),
            "{case}: {mount_point} is mounted, under runc it is not"
        );
    }
}

/// The lines that `others` does not contain.
fn difference<'a>(lines: &[&'a str], others: &[&str]) -> Vec<&'a str> {
    lines.iter().copied().filter(|line| !others.contains(line)).collect()
}

/// The output of a script, by section.
struct Sections(BTreeMap<String, Vec<String>>);

impl Sections {
    fn parse(text: &str) -> Self {
        let mut sections = BTreeMap::<String, Vec<String>>::new();
        let mut name = String::new();
        for line in text.lines() {
            match line.strip_prefix("# ") {
                Some(next) => {
                    name = next.to_owned();
                    sections.entry(name.clone()).or_default();
                }
                None => sections.entry(name.clone()).or_default().push(line.to_owned()),
            }
        }

        assert!(sections.contains_key("end"), "it did not come to its end: {text}");
        Self(sections)
    }

    fn lines(&self, section: &str) -> Vec<&str> {
        self.0.get(section).expect("a section").iter().map(String::as_str).collect()
    }

    /// The file system and the restrictive flags of each mount, by mount point.
    fn mounts(&self) -> BTreeMap<String, (String, BTreeSet<String>)> {
        let mount = |line: &str| {
            let (head, tail) = line.split_once(" - ").expect("a line of mountinfo");
            let head: Vec<&str> = head.split(' ').collect();
            let kind = tail.split(' ').next().expect("a file system").to_owned();
            let strict = ["ro", "nosuid", "nodev", "noexec"];
            let flags = head[5].split(',').filter(|flag| strict.contains(flag)).map(str::to_owned).collect();
            (head[4].to_owned(), (kind, flags))
        };
        self.lines("mounts").into_iter().map(mount).collect()
    }
}

fn our_pod(case: &Case) -> minipod_proto::v1::Pod {
    let mut pod = scripts(case.name, "Never", 0, &[("a:app", PRINT_ENVIRONMENT)]);
    let spec = pod.spec_mut();
    let supplemental_groups = case.groups.iter().map(|group| i64::from(*group)).collect();
    spec.security_context = Some(PodSecurityContext { supplemental_groups, ..PodSecurityContext::default() });
    let add = case.capabilities.iter().map(|name| (*name).to_owned()).collect();
    spec.containers[0].security_context = Some(Box::new(SecurityContext {
        run_as_user: Some(case.user.0.into()),
        run_as_group: Some(case.user.1.into()),
        capabilities: Some(Capabilities { add, drop: vec!["ALL".to_owned()] }),
        read_only_root_filesystem: Some(case.readonly_root),
        // The effect of seccomp filters cannot be compared from inside a container; `tests/security.rs` tests them.
        seccomp_profile: Some(SeccompProfile { r#type: "Unconfined".into(), ..SeccompProfile::default() }),
        ..SecurityContext::default()
    }));
    pod
}

/// The output of the same script in a runc container.
fn runc(node: &Node, case: &Case, script: &str, limits: &Value) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let bundle = dir.path().display().to_string();
    let layers = std::fs::read_dir(node.data_dir().join("layers")).expect("layers").flatten();
    let mut layers = layers.map(|entry| entry.path().join("fs"));
    let busybox = layers.find(|layer| layer.join("bin/sh").exists()).expect("the shell's layer");
    run("cp", &["-a", &busybox.display().to_string(), &format!("{bundle}/rootfs")]);
    run("runc", &["spec", "--bundle", &bundle]);

    let file = dir.path().join("config.json");
    let mut config: Value = serde_json::from_slice(&std::fs::read(&file).expect("a config")).expect("JSON");
    let capabilities: Vec<String> = case.capabilities.iter().map(|name| format!("CAP_{name}")).collect();
    let process = &mut config["process"];
    process["terminal"] = json!(false);
    process["args"] = json!(["sh", "-c", script]);

    // containerd adds the primary group to the supplementary groups.
    let groups: Vec<u32> = std::iter::once(case.user.1).chain(case.groups.iter().copied()).collect();
    process["user"] = json!({"uid": case.user.0, "gid": case.user.1, "additionalGids": groups});
    process["capabilities"] = json!({"bounding": capabilities, "effective": capabilities, "permitted": capabilities});

    // Removes the rlimits of runc's default config, so that both containers inherit those of the process that started
    // them.
    process["rlimits"] = json!([]);

    // The value for a pod without resource requests.
    process["oomScoreAdj"] = json!(1000);
    config["root"]["readonly"] = json!(case.readonly_root);
    config["hostname"] = json!(case.name);
    for (controller, values) in limits.as_object().expect("controllers") {
        config["linux"]["resources"][controller] = values.clone();
    }

    config["linux"]["cgroupsPath"] = json!(format!("/{}/runc", node.cgroup_root));
    std::fs::write(&file, config.to_string()).expect("written");
    let state = format!("{bundle}/state");
    let id = format!("minipod-test-{}-{}", std::process::id(), case.name);
    run("runc", &["--root", &state, "run", "--bundle", &bundle, &id])
}
