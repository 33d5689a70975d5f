//! Tests the files that the node agent provides to pods: host names and resolvers, termination messages, environment
//! variables from files, volumes with many values, and hostPath volumes.
//!
//! The prefixes `i:` and `a:` mark init and app containers.

use crate::support::*;
use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    ConfigMap, ConfigMapVolumeSource, EnvVar, EnvVarSource, ExecStart, FileKeySelector, HostAlias,
    HostPathVolumeSource, ObjectMeta, Pod, PodDnsConfig, PodDnsConfigOption, PodStatus, SecurityContext, Volume,
    VolumeMount,
};

async fn remove(node: &Node, uids: &[String]) {
    for uid in uids {
        node.api.delete(uid, 0).await;
    }
    for uid in uids {
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    }
}

#[test]
fn containers_see_their_pods_names_aliases_and_resolvers() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let print_names = "hostname; hostname -f; cat /etc/hosts /etc/resolv.conf; echo end; exec sleep 1000";
        let mut pod = scripts("uid-names", "Always", 0, &[("a:app", print_names), ("a:other", print_names)]);
        let spec = pod.spec_mut();
        (spec.hostname, spec.subdomain) = ("front".into(), "web".into());
        spec.host_aliases =
            vec![HostAlias { ip: "192.0.2.7".into(), hostnames: vec!["db".into(), "db.example".into()] }];
        spec.dns_policy = "None".into();
        spec.dns_config = Some(Box::new(PodDnsConfig {
            nameservers: ["192.0.2.53", "192.0.2.54", "192.0.2.55", "192.0.2.56"].map(str::to_owned).into(),
            searches: vec!["example.org".into()],
            options: vec![PodDnsConfigOption { name: "ndots".into(), value: Some("2".into()) }],
        }));
        node.api.put(pod).await;

        let status = node.wait_running("uid-names").await;
        for name in ["app", "other"] {
            let log = node.wait_log("uid-names", name, "end").await;
            let ip = &status.pod_ip;
            for line in [
                "front",
                "front.web.default.svc.cluster.local",
                &format!("{ip}\tfront.web.default.svc.cluster.local\tfront"),
                "192.0.2.7\tdb\tdb.example",
                "nameserver 192.0.2.55",
                "search example.org",
                "options ndots:2",
            ] {
                assert!(log.lines().any(|other| other == line), "{line:?} is not in\n{log}");
            }
            assert!(!log.contains("192.0.2.56"), "resolvers read three\n{log}");
        }

        // The agent must report with an event that it left out some entries.
        node.wait_event("uid-names", "DNSConfigForming").await;
        remove(&node, &["uid-names".to_owned()]).await;
    });
}

#[test]
fn termination_messages_come_from_the_file_or_the_log() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let many = "n=0; while [ $n -lt 200 ]; do echo line $n; n=$((n+1)); done; exit 3";
        let last_lines: String = (120..200).map(|number| format!("line {number}\n")).collect();
        let long = "x".repeat(2048);
        let cases = [
            ("file", "File", "echo -n bye > /dev/termination-log; exit 3", "bye"),
            ("user", "File", "echo -n $(id -u) > /dev/termination-log; exit 0", "1000"),
            // The message is truncated, because the six containers of the pod share 12 KiB.
            ("long", "File", "yes x | tr -d '\n' | head -c 9000 > /dev/termination-log", long.as_str()),
            ("fallback", "FallbackToLogsOnError", many, last_lines.as_str()),
            ("own", "FallbackToLogsOnError", "echo log; echo -n own > /dev/termination-log; exit 3", "own"),
            ("fine", "FallbackToLogsOnError", "echo log; exit 0", ""),
        ];

        // A single container may have a message of 4 KiB, or 2 KiB if it comes from the log. This also holds for one
        // long line, which the log stores in several chunks.
        let alone = scripts("uid-alone", "Never", 0, &[("a:long", cases[2].2)]);
        let mut line =
            scripts("uid-line", "Never", 0, &[("a:line", "yes xy | tr -d '\n' | head -c 50000; echo end; exit 1")]);
        line.spec_mut().containers[0].termination_message_policy = "FallbackToLogsOnError".to_owned();
        for pod in [alone, line] {
            node.api.put(pod).await;
        }

        let containers: Vec<(String, &str)> =
            cases.iter().map(|(name, _, script, _)| (format!("a:{name}"), *script)).collect();
        let containers: Vec<(&str, &str)> = containers.iter().map(|(name, script)| (name.as_str(), *script)).collect();
        let mut pod = scripts("uid-words", "Never", 0, &containers);
        for (container, (name, policy, ..)) in pod.spec_mut().containers.iter_mut().zip(&cases) {
            container.termination_message_policy = (*policy).to_owned();
            if *name == "user" {
                let context = SecurityContext { run_as_user: Some(1000), ..SecurityContext::default() };
                container.security_context = Some(Box::new(context));
            }

            if *name == "own" {
                container.termination_message_path = "/last/words".to_owned();
                // A volume that is mounted on a parent directory must not hide the file.
                let mount = VolumeMount { name: "v".into(), mount_path: "/last".into(), ..VolumeMount::default() };
                container.volume_mounts.push(mount);
                container.args = vec![container.args[0].replace("/dev/termination-log", "/last/words")];
            }
        }

        node.api.put(pod).await;
        let has_failed = |status: &PodStatus| status.phase == "Failed";
        let status = node.wait("uid-words", "the end of all", has_failed).await;
        for (name, _, _, expected) in &cases {
            assert_eq!(terminated(container(&status, name)).expect("ended").message, *expected, "{name}");
        }

        let termination_message = async |uid: &str, name: &'static str| {
            let status = node.wait(uid, "its end", ended(name)).await;
            terminated(container(&status, name)).expect("ended").message.clone()
        };
        assert_eq!(termination_message("uid-alone", "long").await, "x".repeat(4096));
        assert_eq!(termination_message("uid-line", "line").await, format!("{}end\n", "xy".repeat(1022)));
        remove(&node, &["uid-words", "uid-alone", "uid-line"].map(str::to_owned)).await;
    });
}

#[test]
fn a_container_waits_while_its_sub_path_escapes_the_volume() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let parts = [("i:link", "ln -s /etc /v/part"), ("a:mender", "sleep 1000"), ("a:app", "echo started")];
        let mut pod = scripts("uid-part", "Never", 0, &parts);
        pod.spec_mut().containers[1].volume_mounts[0].sub_path = "part".into();
        node.api.put(pod).await;

        let waits = |status: &PodStatus| {
            waiting_reason(container(status, "app")) == Some("CreateContainerConfigError")
                && container(status, "mender").ready
        };
        node.wait("uid-part", "the reason", waits).await;

        let command = ["rm", "/v/part"].map(str::to_owned).to_vec();
        let start = ExecStart { container: "mender".into(), command, ..ExecStart::default() };
        let mut tunnel = node.api.open("uid-part", Request::Exec(start)).await;
        while tunnel.next().await.is_some_and(|frame| !matches!(frame, Frame::End(_))) {}
        assert_eq!(node.wait_log("uid-part", "app", "started").await, "started\n");
    });
}

#[test]
fn an_init_container_provides_environment_variables_through_a_file() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        node.api.put(example("env-file")).await;
        node.wait("uid-env-file", "Succeeded", |status| status.phase == "Succeeded").await;
        let log = node.log("uid-env-file", "app", 0);
        assert_eq!(log, "hello,\n  \"two\" lines with 4 workers, region unknown\nand no volume\n");

        // The first pod's file does not exist yet, so the pod waits and reports why. The second pod's file is a symlink
        // that points outside the volume, so the pod must wait forever.
        let mut late =
            scripts("uid-late", "Never", 0, &[("a:writer", "sleep 1000"), ("a:app", "echo $FOUND; sleep 1000")]);
        let mut escaping =
            scripts("uid-theft", "Never", 0, &[("i:thief", "ln -s /etc/shadow /v/app.env"), ("a:app", "true")]);
        for pod in [&mut late, &mut escaping] {
            let file =
                FileKeySelector { volume_name: "v".into(), path: "app.env".into(), key: "KEY".into(), optional: None };
            let source = EnvVarSource { file_key_ref: Some(file), ..EnvVarSource::default() };
            let variable = EnvVar { name: "FOUND".into(), value_from: Some(Box::new(source)), ..EnvVar::default() };
            pod.spec_mut().containers.last_mut().expect("app").env.push(variable);
        }
        for pod in [late, escaping] {
            node.api.put(pod).await;
        }
        for (uid, why) in [("uid-late", "there is no such file"), ("uid-theft", "it leads out of the volume")] {
            let waits =
                |status: &PodStatus| waiting_reason(container(status, "app")) == Some("CreateContainerConfigError");
            let status = node.wait(uid, "the reason", waits).await;
            let reported = format!("{:?}", container(&status, "app").state);
            assert!(reported.contains("file \\\"app.env\\\" of volume") && reported.contains(why), "{reported}");
        }
        let write = "printf \"KEY='it came'\\n\" > /v/app.env";
        let shell = ["sh", "-c", write].map(str::to_owned).to_vec();
        let start = ExecStart { container: "writer".into(), command: shell, ..ExecStart::default() };
        let mut tunnel = node.api.open("uid-late", Request::Exec(start)).await;
        while tunnel.next().await.is_some_and(|frame| !matches!(frame, Frame::End(_))) {}
        assert_eq!(node.wait_log("uid-late", "app", "it").await, "it came\n");
        remove(&node, &["uid-env-file", "uid-late", "uid-theft"].map(str::to_owned)).await;
    });
}

/// Conformance test "wrapper volumes should not cause race condition": five pods start at the same time, each with
/// fifty volumes.
#[test]
fn dozens_of_generated_volumes_are_all_mounted() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let maps = 50;
        for number in 0..maps {
            let name = format!("map-{number}");
            let metadata =
                Some(ObjectMeta { name: name.clone(), namespace: "default".into(), ..ObjectMeta::default() });
            let map =
                ConfigMap { metadata, data: [("value".into(), format!("{number}\n"))].into(), ..ConfigMap::default() };
            node.api.put_source(&name, ToAgent::ConfigMap(map)).await;
        }

        let uids: Vec<String> = (0..5).map(|number| format!("uid-dozens-{number}")).collect();
        let pod_of = |uid: &str| -> Pod {
            let mut pod = scripts(uid, "Never", 0, &[("a:app", "cat /many/*/value | sort -n | tr '\\n' ' '")]);
            let spec = pod.spec_mut();
            for number in 0..maps {
                let name = format!("many-{number}");
                let source =
                    ConfigMapVolumeSource { name: format!("map-{number}"), ..ConfigMapVolumeSource::default() };
                spec.volumes.push(Volume { name: name.clone(), config_map: Some(source), ..Volume::default() });
                let mount = VolumeMount { name, mount_path: format!("/many/{number}"), ..VolumeMount::default() };
                spec.containers[0].volume_mounts.push(mount);
            }
            pod
        };
        for uid in &uids {
            node.api.put(pod_of(uid)).await;
        }

        let all: String = (0..maps).map(|number| format!("{number} ")).collect();
        for uid in &uids {
            let status = node.wait(uid, "success", |status| status.phase == "Succeeded").await;
            assert_eq!(terminated(container(&status, "app")).expect("ended").exit_code, 0);
            assert_eq!(node.log(uid, "app", 0).trim(), all.trim(), "{uid}");
        }
        remove(&node, &uids).await;
    });
}

#[test]
fn manifest_mistakes_are_reported_by_name() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let map = ConfigMap {
            metadata: Some(ObjectMeta {
                name: "greeting".into(),
                namespace: "default".into(),
                ..ObjectMeta::default()
            }),
            data: [("hello.ini".to_owned(), "word=old".to_owned())].into(),
            ..ConfigMap::default()
        };
        node.api.put_source("default/greeting", ToAgent::ConfigMap(map)).await;

        let mut pod = scripts("uid-slip", "Never", 0, &[("a:app", "ls -ld /hello.ini; exec sleep 1000")]);
        let spec = pod.spec_mut();
        let config_map = Some(ConfigMapVolumeSource { name: "greeting".into(), ..ConfigMapVolumeSource::default() });
        spec.volumes.push(Volume { name: "words".into(), config_map, ..Volume::default() });
        spec.containers[0].volume_mounts.push(VolumeMount {
            name: "words".into(),
            mount_path: "/hello.ini".into(),
            sub_path: "helo.ini".into(),
            ..VolumeMount::default()
        });

        let mut tiny = scripts("uid-tiny", "Never", 0, &[("a:shop", "exec sleep 1000")]);
        tiny.spec_mut().containers[0].resources = requirements("1", "128m");
        node.api.put(pod).await;
        node.api.put(tiny).await;

        // This pod has enough memory to start; then it runs out of memory.
        let mut small = scripts("uid-small", "Never", 0, &[("a:shop", "exec tail /dev/zero"), ("a:other", "exit 0")]);
        small.spec_mut().containers[0].resources = requirements("1", "5Mi");
        node.api.put(small).await;
        let status = node.wait("uid-small", "its end", ended("shop")).await;
        let end = terminated(container(&status, "shop")).expect("ended");
        assert!(end.reason == "OOMKilled" && end.message.contains("memory of container shop is \"5Mi\""), "{end:?}");

        node.wait_log("uid-slip", "app", "drwx").await;
        for (uid, reason, part) in [
            (
                "uid-slip",
                "SubPathMissing",
                "subPath \"helo.ini\": volume \"words\" (configmap \"greeting\") has no such",
            ),
            (
                "uid-tiny",
                "FailedCreatePodSandBox",
                "resources.limits.memory of container shop is \"128m\", which is 1 B",
            ),
        ] {
            node.wait_event(uid, reason).await;
            let reported = node.api.event_messages(uid, reason).join("; ");
            assert!(reported.contains(part), "{reported}");
        }
        remove(&node, &["uid-slip", "uid-tiny", "uid-small"].map(str::to_owned)).await;
    });
}

#[test]
fn a_host_path_directory_outlives_its_pods() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let dir = tempfile::tempdir().expect("tempdir");
        let host_dir = dir.path().join("made/here");
        let pod_of = |uid: &str, script: &str| {
            let mut pod = scripts(uid, "Never", 0, &[("a:app", script)]);
            let host_path =
                HostPathVolumeSource { path: host_dir.display().to_string(), r#type: "DirectoryOrCreate".into() };
            let spec = pod.spec_mut();
            spec.volumes.push(Volume { name: "kept".into(), host_path: Some(host_path), ..Volume::default() });
            let mount = VolumeMount { name: "kept".into(), mount_path: "/kept".into(), ..VolumeMount::default() };
            spec.containers[0].volume_mounts.push(mount);
            pod
        };

        let succeeded = |status: &PodStatus| status.phase == "Succeeded";
        for (uid, script, lines) in
            [("uid-first", "echo one >> /kept/data", 1), ("uid-second", "echo two >> /kept/data", 2)]
        {
            node.api.put(pod_of(uid, script)).await;
            node.wait(uid, "success", succeeded).await;
            remove(&node, &[uid.to_owned()]).await;
            assert_eq!(std::fs::read_to_string(host_dir.join("data")).expect("it stays").lines().count(), lines);
        }
    });
}

#[test]
fn the_agent_reports_the_nameservers_of_pods() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "nameserver 192.0.2.99\nsearch of.node\n").expect("written");
        node.flags.push(format!("--resolv-conf={}", file.path().display()));
        node.start(&[]);
        node.api.put(scripts("uid-asks", "Never", 0, &[("a:app", "cat /etc/resolv.conf")])).await;
        node.wait("uid-asks", "success", |status| status.phase == "Succeeded").await;
        assert_eq!(node.log("uid-asks", "app", 0), "nameserver 192.0.2.99\nsearch of.node\n");
        remove(&node, &["uid-asks".to_owned()]).await;
    });
}
