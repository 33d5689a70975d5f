//! Compares details of the pod and node statuses with the machine's actual state. In the node's warnings, `login_end`
//! is when its client certificate expires.

use crate::support::*;
use minipod_proto::v1::{
    EmptyDirVolumeSource, FullFileSystem, Lifecycle, NodeWarnings, PodSecurityContext, SecurityContext, Time, Volume,
    VolumeMount,
};

/// The numbers in a line of `/proc/PID/status`.
fn numbers(pid: u32, name: &str) -> Vec<i64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect("the line");
    line.split_ascii_whitespace().map(|number| number.parse().expect("a number")).collect()
}

#[test]
fn reported_user_mounts_and_stop_signal_match_the_process() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-told";
        let trap = "trap 'echo usr1; exit 0' USR1; echo up; while true; do sleep 0.05; done";
        let mut pod = scripts(uid, "Never", 30, &[("a:app", trap), ("a:plain", "exec sleep 1000")]);
        let spec = pod.spec_mut();
        let of_pod = PodSecurityContext { supplemental_groups: vec![3000], fs_group: Some(4000), ..Default::default() };
        spec.security_context = Some(of_pod);
        spec.volumes.push(Volume {
            name: "shown".into(),
            empty_dir: Some(EmptyDirVolumeSource::default()),
            ..Volume::default()
        });
        let app = &mut spec.containers[0];
        let user = SecurityContext { run_as_user: Some(1000), run_as_group: Some(2000), ..SecurityContext::default() };
        app.security_context = Some(Box::new(user));
        app.lifecycle = Some(Box::new(Lifecycle { stop_signal: "SIGUSR1".into(), ..Lifecycle::default() }));
        let mount = |path: &str, read_only, recursive: &str| VolumeMount {
            name: "shown".into(),
            mount_path: path.into(),
            read_only,
            recursive_read_only: recursive.into(),
            ..VolumeMount::default()
        };
        app.volume_mounts.extend([mount("/ro", true, ""), mount("/deep", true, "Enabled")]);
        node.api.put(pod).await;
        node.wait_running(uid).await;
        // The first report of a running container may lack its user and its stop signal.
        let status =
            node.wait(uid, "the users", |status| status.container_statuses.iter().all(|it| it.user.is_some())).await;
        node.wait_log(uid, "app", "up").await;

        let linux = |name| container(&status, name).user.clone().and_then(|user| user.linux).expect("a user");
        let reported = linux("app");
        let pid = node.pid(uid, "app");
        assert_eq!((reported.uid, reported.gid), (Some(1000), Some(2000)));
        assert_eq!((numbers(pid, "Uid")[0], numbers(pid, "Gid")[0]), (1000, 2000));
        let mut groups = reported.supplemental_groups.clone();
        groups.sort_unstable();
        // The kernel includes the primary group in the list if it was passed as a supplementary group.
        assert!(groups.ends_with(&[3000, 4000]), "{groups:?}");
        assert_eq!(numbers(pid, "Groups"), groups);
        assert_eq!((linux("plain").uid, linux("plain").gid), (Some(0), Some(0)));

        let mounts: Vec<(String, bool, String)> = container(&status, "app")
            .volume_mounts
            .iter()
            .map(|mount| (mount.mount_path.clone(), mount.read_only, mount.recursive_read_only.clone()))
            .collect();
        let want = [("/v", false, ""), ("/ro", true, "Disabled"), ("/deep", true, "Enabled")];
        assert_eq!(mounts, want.map(|(path, read_only, deep)| (path.to_owned(), read_only, deep.to_owned())));
        assert_eq!(container(&status, "app").stop_signal, "SIGUSR1");
        assert_eq!(container(&status, "plain").stop_signal, "SIGTERM");

        node.api.delete(uid, 2).await;
        let status = node.wait(uid, "its end", ended("app")).await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0), "the signal came");
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn containers_get_the_open_file_limit_of_the_agent() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        // Start the agent like a service manager does: with a low soft limit and a higher hard limit for open files.
        let agent = node.program.display().to_string();
        let wrapper = node.data_dir().join("agent");
        let text = wrapper.with_extension("txt");
        std::fs::write(&text, format!("#!/bin/sh\nulimit -Sn 300; ulimit -Hn 900; exec {agent} \"$@\"\n"))
            .expect("written");

        // Have another process write the executable. A parallel test's child could inherit a writable descriptor from
        // this process, and the kernel refuses to execute a file that is open for writing.
        let copy = r#"cp "$0" "$1" && chmod +x "$1""#;
        let copied = std::process::Command::new("sh").args(["-c", copy]).arg(&text).arg(&wrapper).status();
        assert!(copied.expect("a shell").success());

        node.program = wrapper;
        node.start(&[]);
        let uid = "uid-files";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "ulimit -Sn; ulimit -Hn; echo told; sleep 1000")])).await;
        assert_eq!(node.wait_log(uid, "app", "told").await, "300\n900\ntold\n");

        let own = std::fs::read_to_string(format!("/proc/{}/limits", node.agent_pid())).expect("its limits");
        let line = own.lines().find(|line| line.starts_with("Max open files")).expect("the line");
        assert_eq!(line.split_ascii_whitespace().nth(3), Some("900"), "{line}");

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn container_settings_that_the_node_cannot_apply_cause_an_event() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-lacks";

        // This pod is in the Guaranteed QoS class, so the agent gives its processes the OOM score adjustment
        // -997. Not every machine permits that.
        let mut pod = scripts(uid, "Always", 0, &[("a:app", "sleep 1000")]);
        pod.spec_mut().containers[0].resources = requirements("100m", "64Mi");
        node.api.put(pod).await;
        node.wait_running(uid).await;

        let score = std::fs::read_to_string(format!("/proc/{}/oom_score_adj", node.pid(uid, "app"))).expect("a score");
        if score.trim() == "-997" {
            // The node could set all values. Events arrive a moment after the status.
            node.wait_event(uid, "Started").await;
            assert_eq!(node.api.event_messages(uid, "StartWarning"), Vec::<String>::new());
        } else {
            node.wait_event(uid, "StartWarning").await;
            let want = "Container app has not all that it asks for: oom_score_adj -997 is not permitted on this node";
            assert_eq!(node.api.event_messages(uid, "StartWarning"), [want]);
        }

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn a_node_registers_without_a_stale_certificate_warning() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let kept = NodeWarnings { file_systems: vec![FullFileSystem::default()], ..NodeWarnings::default() };
        let saved = NodeWarnings { login_end: Some(Time::from_unix(9, 0)), ..kept.clone() };
        std::fs::create_dir_all(node.run_dir()).expect("created");
        std::fs::write(node.run_dir().join("warnings"), prost::Message::encode_to_vec(&saved)).expect("written");
        node.start(&[]);
        let status = node.api.wait_for("a registration", || node.api.latest_node_status(), || node.agent_log()).await;
        assert_eq!(status.warnings.as_deref(), Some(&kept));
    });
}
