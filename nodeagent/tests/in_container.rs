//! Tests an agent that has a cgroup namespace, as a node in a Docker container does. `cargo xtask vm-test --selection`
//! runs this with cgroup v2, and `vm-test --docker` does the same with a real Docker.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use minipod_fs::mountinfo;
use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::protocol::Limits;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::support::*;

/// What the container has at the mount points of the cgroup hierarchies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum View {
    /// The whole hierarchies, as with `--volume /sys/fs/cgroup:/sys/fs/cgroup`.
    Machine,
    /// Its own cgroups, as with `--privileged`.
    Own,
}

/// The cgroups of a container with 512 MiB. Create it before the node, so that it is dropped last.
struct Container {
    name: String,
    /// The cgroup in the hierarchies that minipod uses.
    group: CgroupHandle,
    /// The cgroup in the v2 hierarchy, which a machine with cgroup v1 has too.
    unified: CgroupHandle,
}

impl Container {
    fn create() -> Self {
        let name = format!("minipod-test-namespace-{}", nix::unistd::gettid());
        let (point, _) = visible_cgroup2("thread-self");
        let container = Self {
            group: Cgroups::detect().expect("cgroups").root(&name),
            unified: Cgroups::V2(point.clone()).root(&name),
            name,
        };

        container.group.create(&Limits { memory_limit_bytes: Some(512 << 20), ..Limits::default() }).expect("a cgroup");
        fs::create_dir_all(point.join(&container.name)).expect("a cgroup");
        container
    }

    /// Makes the node start its agent in the container. Another process is there already, as an init process would be.
    fn hold(&self, node: &mut Node, view: View) {
        let dirs = [&self.group, &self.unified].into_iter().flat_map(CgroupHandle::directories);
        let dirs: BTreeSet<PathBuf> = dirs.map(|(_, dir)| dir).collect();

        let mut script = "#!/bin/sh -e\n".to_owned();
        let mut mounts = String::new();
        for dir in &dirs {
            let _ = writeln!(script, "echo $$ >{}/cgroup.procs", dir.display());
            if view == View::Own {
                let _ = write!(mounts, "mount --bind {0} {0}/..; ", dir.display());
            }
        }

        // The mounts of the machine's view stay shared, as with a volume that has the option `rshared`.
        let propagation = if view == View::Own { "private" } else { "unchanged" };
        // With a full path, the shell of busybox does not run its own `unshare`, which lacks `--cgroup`.
        let unshare = format!("/bin/unshare --cgroup --mount --propagation={propagation}");
        let agent = node.program.display();
        let _ = writeln!(script, r#"sleep 1000 & exec {unshare} sh -ec '{mounts}exec "$0" "$@"' {agent} "$@""#);

        node.program = node.data_dir().with_file_name("in-container");
        // A program that this process has open for writing could not be run while another thread forks.
        let draft = node.program.with_extension("draft");
        fs::write(&draft, script).expect("a script");
        fs::set_permissions(&draft, fs::Permissions::from_mode(0o755)).expect("a mode");
        run("cp", &[&draft.to_string_lossy(), &node.program.to_string_lossy()]);
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        for group in [&self.group, &self.unified] {
            let _ = group.kill_until_empty();
            let _ = group.remove_when_empty();
        }
    }
}

/// The mount point of cgroup v2 for a process in /proc, and the cgroup that is visible there.
fn visible_cgroup2(process: &str) -> (PathBuf, PathBuf) {
    let mounts = fs::read(format!("/proc/{process}/mountinfo")).expect("the mounts");
    let of_version_2 = || mountinfo::parse(&mounts).filter(|mount| mount.file_system == b"cgroup2");
    let point = of_version_2().next().expect("cgroup v2 is mounted, beside v1 or alone").point();

    let visible = of_version_2().rfind(|mount| mount.point() == point).expect("a mount");
    (point, visible.root())
}

/// Gives this thread mounts that propagate to and from its child processes, but not to the machine.
fn play_the_host() {
    unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
    for propagation in [MsFlags::MS_PRIVATE, MsFlags::MS_SHARED] {
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | propagation, None::<&str>).expect("a propagation");
    }
}

async fn run_a_pod_in_a_container(view: View) {
    play_the_host();
    let hosts_mount = visible_cgroup2("thread-self");
    let container = Container::create();
    let mut node = Node::new().await;
    container.hold(&mut node, view);
    node.start(&[]);

    let uid = format!("uid-in-container-{view:?}").to_lowercase();
    let pod = scripts(&uid, "Always", 0, &[("a:app", "exec sleep 1000")]);
    node.api.put(resized(&pod, requirements("250m", "32Mi"))).await;
    node.wait_running(&uid).await;
    let app = node.pid(&uid, "app");
    assert_eq!(limits_of(app), (25_000, 32 << 20));

    let (_, agents_root) = visible_cgroup2(&node.agent_pid().to_string());
    assert!(agents_root.ends_with(Path::new(&container.name)), "the agent sees {}", agents_root.display());
    assert_eq!(visible_cgroup2("thread-self"), hosts_mount);

    // With cgroup v1, processes can leave their namespace, so the agent uses the machine's hierarchies as they are.
    let is_confined = view == View::Own || container.group == container.unified;
    let memory = &node.api.latest_node_status().expect("a status").capacity["memory"];
    assert_eq!((container.group.processes().contains(&app), memory == "512Mi"), (is_confined, is_confined));

    node.api.delete(&uid, 0).await;
    node.wait_finished(&uid).await;
    node.wait_gone(&uid).await;
}

#[test]
fn pods_run_with_the_machines_cgroup_hierarchy_mounted() {
    on_a_node(|| run_a_pod_in_a_container(View::Machine));
}

#[test]
fn pods_run_with_the_agent_in_the_top_cgroup() {
    on_a_node(|| run_a_pod_in_a_container(View::Own));
}
