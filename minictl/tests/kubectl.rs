//! Tests of minictl's kubectl-compatible commands, against a fake API server.

use std::io::{BufRead as _, BufReader, Write as _};
use std::time::Duration;

use minipod_client::fake::Fake;
use minipod_proto::v1::copy_frame::Frame;
use minipod_proto::v1::{
    ConfigMap, ContainerPort, ContainerState, ContainerStateRunning, ContainerStatus, EphemeralContainer, Event,
    ObjectReference, Pod, Time, Toleration,
};
use minipod_proto::{Kind, Resource};
use tonic::Code;

use crate::support::*;

fn started(name: &str, container: &str) -> Pod {
    let mut pod = running(name);
    let state = ContainerState { running: Some(ContainerStateRunning::default()), ..ContainerState::default() };
    let status = ContainerStatus { name: container.into(), state: Some(state), ..ContainerStatus::default() };
    pod.status_mut().container_statuses = vec![status];
    pod
}

/// Waits until minictl has made this call `times` times.
async fn called(fake: &Fake, call: &'static str, times: usize) {
    let late = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while fake.calls(call) < times {
        assert!(tokio::time::Instant::now() < late, "{call} was called {} times", fake.calls(call));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn port_forward_ends_with_its_pod() {
    let fake = fake().await;
    let mut web = running("web");
    web.spec_mut().containers[0].ports =
        vec![ContainerPort { name: "echo".into(), container_port: 7, ..ContainerPort::default() }];
    for (what, says) in
        [("deleted", "it was deleted"), ("ended", "it has ended: Succeeded"), ("another", "another one has its name")]
    {
        fake.put(web.clone());
        let words = ["port-forward", "pod/web", "--address=127.0.0.1,::1", "0:echo"];
        let mut child = Running(command(&fake.url(), &words).spawn().expect("minictl starts"));
        let mut lines = BufReader::new(child.0.stdout.take().expect("piped")).lines().map(|line| line.expect("UTF-8"));
        let first = lines.next().expect("a line");
        let second = lines.next().expect("a line");
        let port = |line: &str, host: &str| {
            let port =
                line.strip_prefix(&format!("Forwarding from {host}:")).and_then(|line| line.strip_suffix(" -> 7"));
            port.unwrap_or_else(|| panic!("{line}")).parse::<u16>().expect("a port")
        };
        assert_eq!(port(&first, "127.0.0.1"), port(&second, "[::1]"));

        let mut stream = std::net::TcpStream::connect(("::1", port(&second, "[::1]"))).expect("it listens");
        stream.write_all(b"x").expect("sent");
        drop(stream);
        match what {
            "ended" => {
                let mut ended = web.clone();
                ended.status_mut().phase = "Succeeded".into();
                fake.put(ended);
            }
            "deleted" => fake.remove(Kind::Pod, "default/web"),
            _ => {
                let mut other = web.clone();
                other.meta_mut().uid = "another".into();
                fake.put(other);
            }
        }

        let ended = tokio::task::spawn_blocking(move || {
            let code = child.0.wait().expect("it ends").code();
            let mut said = String::new();
            std::io::Read::read_to_string(&mut child.0.stderr.take().expect("piped"), &mut said).expect("UTF-8");
            (code, said)
        });
        let (code, said) = tokio::time::timeout(WAIT_TIMEOUT, ended).await.expect("it ends in time").expect("waited");
        assert!(
            code == Some(1) && said.contains("lost connection to pod web") && said.contains(says),
            "{what}: {said}"
        );
        fake.remove(Kind::Pod, "default/web");
    }

    fake.put(pod("new"));
    let early = minictl(&fake, &["port-forward", "new", "7"]).await;
    assert!(early.code == Some(2) && early.stderr.contains("not running: Pending"), "{}", early.stderr);

    fake.put(web);
    let unknown = minictl(&fake, &["port-forward", "web", "8080:http"]).await;
    assert!(unknown.code == Some(2) && unknown.stderr.contains("its ports are: echo"), "{}", unknown.stderr);
}

#[tokio::test]
async fn logs_are_chosen_as_with_kubectl() {
    let fake = fake().await;
    let mut a = running("a");
    let debugger = EphemeralContainer { name: "debugger".into(), ..EphemeralContainer::default() };
    a.spec_mut().ephemeral_containers = vec![debugger];
    fake.put(a);
    fake.put(running("b"));
    for (key, text) in
        [("a/main", "main\n"), ("a/log", "log\n"), ("a/debugger", "looking\n"), ("b/main", "other\n"), ("b/log", "")]
    {
        fake.log(&format!("default/{key}"), text);
    }
    assert_eq!(ok(&minictl(&fake, &["logs", "a", "log"]).await), "log\n");
    assert_eq!(ok(&minictl(&fake, &["logs", "a", "--all-containers"]).await), "main\nlog\nlooking\n");
    assert_eq!(ok(&minictl(&fake, &["logs", "--all-pods"]).await), "[pod/a/main] main\n[pod/b/main] other\n");
    assert_eq!(minictl(&fake, &["logs", "a", "log", "-c", "main"]).await.code, Some(2));
    ok(&minictl(&fake, &["logs", "a", "--since=1h30m0.5s"]).await);
    assert_eq!(fake.log_requests().pop().and_then(|request| request.since_seconds), Some(5401));

    // A log that cannot be read stops the command before the next log, except with --ignore-errors.
    fake.put(running("aa"));
    let missing = minictl(&fake, &["logs", "--all-pods"]).await;
    assert_eq!((missing.code, missing.stdout.as_str()), (Some(1), "[pod/a/main] main\n"));
    let ignored = minictl(&fake, &["logs", "--all-pods", "--ignore-errors"]).await;
    assert_eq!(ok(&ignored), "[pod/a/main] main\n[pod/b/main] other\n");
    assert!(ignored.stderr.contains("the log of aa/main has ended"), "{}", ignored.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_wait_for_a_pod_that_starts() {
    let fake = fake().await;
    fake.put(pod("a"));
    fake.log("default/a/main", "begun\n");
    let late = minictl(&fake, &["exec", "a", "--pod-running-timeout=100ms", "--", "echo", "x"]).await;
    assert!(late.code == Some(1) && late.stderr.contains("last seen: Pending"), "{}", late.stderr);

    for (round, words) in [
        &["exec", "a", "--pod-running-timeout=1m", "--", "echo", "begun"][..],
        &["logs", "a", "--pod-running-timeout=1m"],
        &["logs", "-l", "", "--all-pods", "--pod-running-timeout=1m", "--prefix"],
    ]
    .iter()
    .enumerate()
    {
        fake.put(pod("a"));
        let calls = (fake.calls("watch"), fake.calls("list"));
        let waiting = minictl(&fake, words);
        let starting = async {
            if round < 2 {
                called(&fake, "watch", calls.0 + 1).await
            } else {
                called(&fake, "list", calls.1 + 2).await
            }
            fake.put(started("a", "main"));
        };
        let (ran, ()) = tokio::join!(waiting, starting);
        assert!(ok(&ran).ends_with("begun\n"), "{words:?}: {}", ran.stdout);
    }

    assert_eq!(minictl(&fake, &["exec", "none", "--pod-running-timeout=1m", "--", "x"]).await.code, Some(1));
}

#[tokio::test]
async fn exec_takes_a_manifest_and_can_be_quiet() {
    let fake = fake().await;
    let dir = tempfile::tempdir().unwrap();
    fake.put(running("a"));
    let path = file(
        dir.path(),
        "a.yaml",
        "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: main, image: x}]}}",
    );
    assert_eq!(ok(&minictl(&fake, &["exec", "-f", &path, "--", "echo", "x"]).await), "x\n");

    let quiet = minictl(&fake, &["exec", "-qit", "a", "--", "echo", "x"]).await;
    assert_eq!((ok(&quiet), quiet.stderr.as_str()), ("x\n", ""));
    let quiet = minictl(&fake, &["attach", "-qit", "a"]).await;
    assert_eq!((quiet.code, quiet.stderr.as_str()), (Some(4), ""));

    for (words, says) in [
        (&["exec", "a", "echo", "x", "y"][..], "x y\n"),
        (&["exec", "a", "-c", "main", "echo", "-c", "x", "--quiet=true", "--", "y"], "-c x --quiet=true -- y\n"),
    ] {
        assert_eq!(ok(&minictl(&fake, words).await), says, "{words:?}");
    }

    for wrong in [&["exec", "--", "echo", "x"][..], &["exec", "a"], &["exec", "a", "--contianer", "main", "echo"]] {
        assert_eq!(minictl(&fake, wrong).await.code, Some(2), "{wrong:?}");
    }
}

#[tokio::test]
async fn get_prints_what_is_asked_for() {
    let fake = fake().await;
    for (name, app, ip) in [("node-10", "web", "10.0.0.1"), ("node-9", "db", "10.0.0.2")] {
        let mut pod = running(name);
        pod.meta_mut().labels.insert("app".into(), app.into());
        pod.status_mut().pod_ip = ip.into();
        fake.put(pod);
    }
    let get = async |words: &[&str]| {
        let words: Vec<&str> = ["get", "pods"].iter().chain(words).copied().collect();
        ok(&minictl(&fake, &words).await).to_owned()
    };
    assert_eq!(get(&["-o", "jsonpath={.items[*].status.podIP}"]).await, "10.0.0.1 10.0.0.2");
    assert_eq!(get(&["node-9", "-o", "jsonpath={.status.podIP}"]).await, "10.0.0.2");
    let range = "jsonpath={range .items[?(@.metadata.labels.app==\"db\")]}{.metadata.name}{\"\\n\"}{end}";
    assert_eq!(get(&["-o", range]).await, "node-9\n");
    assert_eq!(
        get(&["--sort-by=.metadata.name", "-o", "custom-columns=NAME:.metadata.name,IP:.status.podIP,X:.x"]).await,
        "NAME      IP         X\nnode-9    10.0.0.2   <none>\nnode-10   10.0.0.1   <none>\n"
    );
    assert_eq!(get(&["-o", "name", "--sort-by", "{.status.podIP}"]).await, "pod/node-10\npod/node-9\n");
    let labels = get(&["-L", "app"]).await;
    assert!(labels.lines().next().is_some_and(|line| line.ends_with("APP")) && labels.contains("   web\n"), "{labels}");
    assert_eq!(get(&["none", "--ignore-not-found"]).await, "");
    for wrong in ["xml", "jsonpath={.a", "custom-columns=A"] {
        assert_eq!(minictl(&fake, &["get", "pods", "-o", wrong]).await.code, Some(2), "{wrong}");
    }

    let mut child =
        Running(command(&fake.url(), &["get", "pods", "--watch-only", "-o", "name"]).spawn().expect("starts"));
    let mut lines = BufReader::new(child.0.stdout.take().expect("piped")).lines();
    called(&fake, "watch", 1).await;
    fake.put(pod("new"));
    let first = tokio::task::spawn_blocking(move || lines.next().expect("a line").expect("UTF-8")).await;
    assert_eq!(first.expect("read"), "pod/new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_says_what_happened_to_each_object() {
    let fake = fake().await;
    // The pod is created, changed and deleted. The custom columns have one more line, for the titles.
    for (number, (format, lines, expected)) in [
        ("-oname", 3, "ADDED pod/a|MODIFIED pod/a|DELETED pod/a"),
        ("-ojsonpath={.type} {.object.metadata.name}{\"\\n\"}", 3, "ADDED a|MODIFIED a|DELETED a"),
        ("-ocustom-columns=NAME:.metadata.name", 4, "EVENT      NAME|ADDED      a|MODIFIED   a|DELETED    a"),
    ]
    .into_iter()
    .enumerate()
    {
        fake.put(running("a"));
        let words = ["get", "pods", "-w", "--output-watch-events", format];
        let mut child = Running(command(&fake.url(), &words).spawn().expect("starts"));
        let output = BufReader::new(child.0.stdout.take().expect("piped")).lines();
        called(&fake, "watch", number + 1).await;

        let mut changed = running("a");
        changed.meta_mut().labels.insert("turn".into(), number.to_string());
        fake.put(changed);
        fake.remove(Kind::Pod, "default/a");
        let read = move || output.take(lines).map(|line| line.expect("UTF-8")).collect::<Vec<String>>().join("|");
        assert_eq!(tokio::task::spawn_blocking(read).await.expect("read"), expected, "{format}");
    }

    let alone = minictl(&fake, &["get", "pods", "--output-watch-events"]).await;
    assert!(alone.code == Some(2) && alone.stderr.contains("add -w"), "{}", alone.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_returns_when_the_condition_is_met() {
    let fake = fake().await;
    fake.put(running("a"));
    let phase = "--for=jsonpath={.status.phase}=Running";
    assert_eq!(ok(&minictl(&fake, &["wait", "pod/a", phase, "--timeout=0"]).await), "pod/a condition met\n");
    let late = minictl(&fake, &["wait", "pod/a", "--for=condition=Ready", "--timeout=0"]).await;
    assert!(late.code == Some(1) && late.stderr.contains("no condition Ready"), "{}", late.stderr);
    assert_eq!(ok(&minictl(&fake, &["wait", "pod", "none", "--for=delete"]).await), "pod/none condition met\n");
    assert_eq!(minictl(&fake, &["wait", "pod", "none", "--for=condition=Ready"]).await.code, Some(1));
    assert_eq!(minictl(&fake, &["wait", "pods", "--for=delete"]).await.code, Some(2), "which ones?");
    assert_eq!(ok(&minictl(&fake, &["wait", "pods", "-l", "app=none", "--for=delete"]).await), "");
    assert_eq!(minictl(&fake, &["wait", "pods", "-l", "app=none", "--for=create"]).await.code, Some(2));
    let begun = tokio::time::Instant::now();
    let late = minictl(&fake, &["wait", "pod/a", "--for=condition=Ready", "--timeout=500ms"]).await;
    assert!(late.code == Some(1) && late.stderr.contains("no condition Ready"), "{}", late.stderr);
    assert!(begun.elapsed() < Duration::from_secs(4), "it took {:?}", begun.elapsed());

    let waiting = async |words: &'static [&'static str], change: &dyn Fn()| {
        let watches = fake.calls("watch");
        let changing = async {
            called(&fake, "watch", watches + 1).await;
            change();
        };
        tokio::join!(minictl(&fake, words), changing).0
    };
    let ready = || {
        let mut pod = running("a");
        pod.status_mut().set_condition("Ready", "True", "", "", Time::from_unix(1, 0));
        fake.put(pod);
    };
    assert_eq!(
        ok(&waiting(&["wait", "pods", "--all", "--for=condition=Ready"], &ready).await),
        "pod/a condition met\n"
    );
    let week = ["wait", "pod/a", "--for=condition=Ready", "--timeout", "-1s"];
    assert_eq!(ok(&minictl(&fake, &week).await), "pod/a condition met\n");
    let gone = || fake.remove(Kind::Pod, "default/a");
    let lost = waiting(&["wait", "pod/a", "--for=condition=Other"], &gone).await;
    assert!(lost.code == Some(1) && lost.stderr.contains("lost pod/a: it was deleted"), "{}", lost.stderr);
    let made = || _ = fake.put(running("a"));
    assert_eq!(ok(&waiting(&["wait", "pod/a", "--for=create"], &made).await), "pod/a condition met\n");
    assert_eq!(ok(&waiting(&["wait", "pod/a", "--for=delete"], &gone).await), "pod/a condition met\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_ends_when_no_pod_is_left() {
    let fake = fake().await;
    fake.put(running("early"));
    let evicted = async |key: &str| {
        let late = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while fake.stored(Kind::Pod, key).is_none_or(|pod| pod.meta().deletion_timestamp.is_none()) {
            assert!(tokio::time::Instant::now() < late, "{key} is not evicted");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let ending = async {
        evicted("default/early").await;
        // This pod was already being bound to the node when the node was cordoned.
        fake.put(running("late"));
        fake.remove(Kind::Pod, "default/early");

        // This pod was put on the node to maintain it.
        let mut keeper = running("keeper");
        keeper.spec_mut().tolerations = vec![Toleration { operator: "Exists".into(), ..Toleration::default() }];
        fake.put(keeper);
        evicted("default/late").await;
        fake.remove(Kind::Pod, "default/late");
    };

    let words = ["drain", "node-a", "--ignore-daemonsets", "--force", "--timeout=0"];
    let (drained, ()) = tokio::join!(minictl(&fake, &words), ending);
    let lines: Vec<&str> = ok(&drained).lines().collect();
    let expected = [
        "node/node-a cordoned",
        "pod \"default/early\" evicted",
        "pod \"default/early\" gone",
        "pod \"default/late\" evicted",
        "pod \"default/late\" gone",
        "node/node-a drained",
    ];
    assert_eq!(lines, expected);
    assert!(fake_pod(&fake, "keeper").await.meta().deletion_timestamp.is_none());
}

#[tokio::test]
async fn objects_are_changed_without_their_manifests() {
    let fake = fake().await;
    let dir = tempfile::tempdir().unwrap();
    fake.put(running("a"));
    let labels = async || fake_pod(&fake, "a").await.meta().labels.clone();
    assert_eq!(ok(&minictl(&fake, &["label", "pod", "a", "app=web", "tier=front"]).await), "pod/a labeled\n");
    assert_eq!(ok(&minictl(&fake, &["label", "pod/a", "app=web"]).await), "pod/a not labeled\n");
    assert_eq!(minictl(&fake, &["label", "pod/a", "app=db", "new=x"]).await.code, Some(2));
    assert_eq!(labels().await.len(), 2, "all or nothing");
    let listed = minictl(&fake, &["label", "pods", "-l", "app=web", "app=db", "tier-", "--overwrite", "--list"]).await;
    assert_eq!(ok(&listed), "pod/a labeled\napp=db\n");
    assert_eq!(ok(&minictl(&fake, &["annotate", "pods", "--all", "note=x y"]).await), "pod/a annotated\n");
    assert_eq!(fake_pod(&fake, "a").await.meta().annotations["note"], "x y");
    assert_eq!(ok(&minictl(&fake, &["resize", "pod/a", "--cpu=500m"]).await), "pod/a resized\n");
    assert_eq!(ok(&minictl(&fake, &["resize", "a", "--whole-pod", "--cpu=1:2"]).await), "pod/a resized\n");
    let whole = fake_pod(&fake, "a").await.spec().resources.clone().expect("resources of the pod");
    assert_eq!([&whole.requests["cpu"], &whole.limits["cpu"]], ["1", "2"]);

    let image = r#"{"spec":{"containers":[{"name":"log","image":"new"}]}}"#;
    assert_eq!(ok(&minictl(&fake, &["patch", "pod", "a", "-p", image]).await), "pod/a patched\n");
    let images = async || {
        let pod = fake_pod(&fake, "a").await;
        pod.spec().containers.iter().map(|one| format!("{}={}", one.name, one.image)).collect::<Vec<_>>()
    };
    assert_eq!(images().await, ["main=x", "log=new"], "the others stay");
    let path = file(dir.path(), "patch.yaml", "spec: {containers: [{name: main, image: z}]}");
    let merged = ["patch", "pod/a", "--type=merge", "--patch-file", &path, "-o", "jsonpath={.spec.containers[*].name}"];
    assert_eq!(ok(&minictl(&fake, &merged).await), "main");
    assert_eq!(images().await, ["main=z"], "a merge patch replaces lists");
    let operations = async |patch: &str| minictl(&fake, &["patch", "pod/a", "--type=json", "-p", patch]).await;
    let image = r#"[{"op": "test", "path": "/spec/containers/0/image", "value": "z"}, {"op": "replace", "path": "/spec/containers/0/image", "value": "w"}]"#;
    assert_eq!(ok(&operations(image).await), "pod/a patched\n");
    assert_eq!(images().await, ["main=w"]);
    for (patch, part) in [
        (image, "value did not match"),
        (r#"{"spec": {}}"#, "want a list of operations"),
        (r#"[{"op": "add", "path": "/spec/container", "value": []}]"#, "spec.container"),
        (
            r#"[{"op": "replace", "path": "/kind", "value": "Secret"}, {"op": "remove", "path": "/spec"}, {"op": "remove", "path": "/status"}]"#,
            "kind",
        ),
    ] {
        let wrong = operations(patch).await;
        assert!(wrong.code == Some(1) && wrong.stderr.contains(part), "{patch}: {}", wrong.stderr);
    }
    let wrong = minictl(&fake, &["patch", "pod/a", "-p", "{spec: {container: []}}"]).await;
    assert!(wrong.code == Some(1) && wrong.stderr.contains("spec.container"), "{}", wrong.stderr);
    assert!(wrong.stderr.contains("correct the patch"), "{}", wrong.stderr);

    let manifest = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: main, image: y}]}}";
    let path = file(dir.path(), "a.yaml", manifest);
    assert_eq!(ok(&minictl(&fake, &["replace", "-f", &path]).await), "pod/a replaced\n");
    assert!(labels().await.is_empty() && images().await == ["main=y"]);
    let uid = fake_pod(&fake, "a").await.meta().uid.clone();
    fake.fail_next(&[Code::InvalidArgument]);
    assert_eq!(minictl(&fake, &["replace", "--force", "--grace-period=0", "-f", &path]).await.code, Some(1));
    assert_eq!(fake_pod(&fake, "a").await.meta().uid, uid, "what cannot be made does not cost what is there");
    assert_eq!(ok(&minictl(&fake, &["replace", "--force", "--grace-period=0", "-f", &path]).await), "pod/a replaced\n");
    assert_ne!(fake_pod(&fake, "a").await.meta().uid, uid);
    let two = format!("{manifest}\n---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: c}}}}");
    let path = file(dir.path(), "two.yaml", &two);
    let both = "pod/a replaced\nconfigmap/c replaced\n";
    assert_eq!(ok(&minictl(&fake, &["replace", "--force", "--grace-period=0", "-f", &path]).await), both);
}

#[tokio::test]
async fn an_object_is_edited() {
    let fake = fake().await;
    let dir = tempfile::tempdir().unwrap();
    let mut map = ConfigMap { data: [("colour".into(), "red".into())].into(), ..ConfigMap::default() };
    (map.meta_mut().name, map.meta_mut().namespace) = ("settings".into(), "default".into());
    fake.put(map);

    let edit = |editor: &str| {
        let mut command = command(&fake.url(), &["edit", "cm", "settings"]);
        command.env("EDITOR", editor).env("TMPDIR", dir.path()).env("PATH", "/usr/bin:/bin");
        ran(command.output().expect("minictl starts"))
    };

    // Ctrl-C in an editor also sends an interrupt to minictl. Here the editor's command sends it.
    assert_eq!(ok(&edit("kill -s INT $PPID; sed -i s/red/blue/")), "configmap/settings edited\n");
    let stored = serde_json::to_value(fake.stored(Kind::ConfigMap, "default/settings")).unwrap();
    assert_eq!(stored["data"]["colour"], "blue");

    let same = edit("true");
    assert!(ok(&same).is_empty() && same.stderr.contains("stays as it is"), "{}", same.stderr);
    assert_eq!(edit("false").code, Some(2));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "no draft is left");

    let wrong = edit("sed -i s/data/date/");
    assert!(wrong.code == Some(2) && wrong.stderr.contains("minictl replace -f"), "{}", wrong.stderr);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "what was typed is kept");

    let died = edit("sh -c 'sed -i s/blue/green/ \"$1\"; exit 1' sh");
    assert!(died.code == Some(2) && died.stderr.contains("what was written is in"), "{}", died.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn run_makes_a_pod_of_one_container() {
    let fake = fake().await;
    let made = minictl(&fake, &["run", "web", "--image=x", "--env=A=b", "--port=80", "--", "serve", "-v"]).await;
    assert_eq!(ok(&made), "pod/web created\n");
    let pod = fake_pod(&fake, "web").await;
    let container = &pod.spec().containers[0];
    assert_eq!((container.name.as_str(), container.args.join(" ").as_str()), ("web", "serve -v"));
    assert!(container.command.is_empty() && pod.meta().labels["run"] == "web" && pod.spec().restart_policy == "Always");
    let dry =
        minictl(&fake, &["run", "x", "--image=y", "--dry-run=client", "-o", "yaml", "--command", "--", "sh"]).await;
    assert!(ok(&dry).contains("command:\n") && dry.stdout.contains("kind: Pod"), "{}", dry.stdout);
    assert_eq!(fake.stored(Kind::Pod, "default/x"), None);
    let plain = minictl(&fake, &["run", "shell", "sh", "--image=y", "--dry-run=client", "-o", "yaml"]).await;
    assert!(ok(&plain).contains("args:\n    - sh\n"), "{}", plain.stdout);

    // With -i and --rm: minictl prints the container's output, deletes the pod, and exits with the container's code.
    let playing = async {
        let late = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while fake.stored(Kind::Pod, "default/job").is_none() {
            assert!(tokio::time::Instant::now() < late, "no pod was made");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut pod = fake_pod(&fake, "job").await;
        pod.status = started("job", "job").status;
        fake.put(pod);
    };
    let words = ["run", "job", "--image=x", "-i", "--rm", "--restart=Never", "--", "cat"];
    let (ran, ()) = tokio::join!(minictl_with_input(&fake, &words, b"typed"), playing);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(5), "typed"), "{}", ran.stderr);
    assert!(ran.stderr.contains("pod \"job\" deleted"), "{}", ran.stderr);
}

#[tokio::test]
async fn events_are_filtered_by_object_or_type() {
    let fake = fake().await;
    for (name, pod, kind) in [("a.1", "a", "Normal"), ("a.2", "a", "Warning"), ("b.1", "b", "Warning")] {
        let about =
            ObjectReference { kind: "Pod".into(), namespace: "default".into(), name: pod.into(), ..Default::default() };
        let mut event =
            Event { reason: "Told".into(), r#type: kind.into(), involved_object: Some(about), ..Default::default() };
        (event.meta_mut().name, event.meta_mut().namespace) = (name.into(), "default".into());
        fake.put(event);
    }

    for (words, count) in [
        (&["events"][..], 3),
        (&["events", "--for=pod/a"], 2),
        (&["events", "--types=warning"], 2),
        (&["events", "--for", "pod/a", "--types", "Warning"], 1),
    ] {
        let words: Vec<&str> = words.iter().copied().chain(["--no-headers"]).collect();
        assert_eq!(ok(&minictl(&fake, &words).await).lines().count(), count, "{words:?}");
    }

    assert_eq!(minictl(&fake, &["events", "--types=Error"]).await.code, Some(2));
}

#[tokio::test]
async fn cp_resolves_paths_from_the_working_directory_and_retries_after_failures() {
    let fake = fake().await;
    let dir = tempfile::tempdir().unwrap();
    fake.put(running("a"));
    let path = file(dir.path(), "f", "content");
    ok(&minictl(&fake, &["cp", "--no-preserve", &path, "a:tmp/x"]).await);

    let sent = fake.copied_in().pop().expect("a copy");
    assert!(matches!(&sent[0], Frame::Start(start) if start.path == "tmp/x" && start.fresh), "{:?}", sent[0]);
    fake.fail_next(&[Code::Unavailable]);
    let broken = minictl(&fake, &["cp", "-c", "main", &path, "a:/x"]).await;
    assert_eq!((broken.code, fake.copied_in().len()), (Some(1), 1), "{}", broken.stderr);

    fake.fail_next(&[Code::Unavailable]);
    let again = minictl(&fake, &["cp", "-c", "main", "--retries=1", &path, "a:/x"]).await;
    assert!(again.code == Some(0) && again.stderr.contains("copying again"), "{}", again.stderr);
    assert_eq!(fake.copied_in().len(), 2);
}

#[tokio::test]
async fn debugging_in_a_copy_and_on_a_node() {
    let fake = fake().await;
    let mut web = running("web");
    web.meta_mut().labels.insert("app".into(), "web".into());
    fake.put(web);
    let copied =
        minictl(&fake, &["debug", "web", "--copy-to=look", "--image=busybox", "--set-image=main=x:debug"]).await;
    assert!(ok(&copied).is_empty() && copied.stderr.contains("minictl delete pod look"), "{}", copied.stderr);

    let copy = fake_pod(&fake, "look").await;
    let images: Vec<&str> = copy.spec().containers.iter().map(|one| one.image.as_str()).collect();
    assert_eq!(images, ["x:debug", "x", "busybox"]);
    assert!(copy.meta().labels.is_empty() && copy.spec().node_name.is_empty());

    let taken = ["debug", "web", "--copy-to=look", "--image=busybox", "--replace"];
    assert_eq!(minictl(&fake, &taken).await.code, Some(1));
    assert!(fake_pod(&fake, "web").await.meta().deletion_timestamp.is_none(), "no copy, and the pod is there");

    let quiet = minictl(&fake, &["debug", "node/node-a", "-q", "--image=busybox", "-c", "look"]).await;
    assert_eq!((ok(&quiet), quiet.stderr.as_str()), ("", ""));
    let pods = minictl(&fake, &["get", "pods", "-o", "name"]).await;
    assert!(ok(&pods).contains("pod/node-debugger-"), "{}", pods.stdout);

    for wrong in
        [&["debug", "web"][..], &["debug", "node/none", "--image=x"], &["debug", "web", "--image=x", "--replace"]]
    {
        assert_ne!(minictl(&fake, wrong).await.code, Some(0), "{wrong:?}");
    }
}
