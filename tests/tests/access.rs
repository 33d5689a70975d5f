//! End-to-end tests of access to running pods: port forwarding, terminals, logs, files, debug containers and images.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::ExecOutput;
use minipod_proto::v1::{AttachStart, ExecStart, TerminalSize};
use minipod_tests::cluster::{Cluster, bin_dir, example, image, minictl, pod, text};
use minipod_tests::port::free_port;
use minipod_tests::registry::Registry;
use minipod_tests::wait;

const MANIFEST: &str = "apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: server
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, 'mkdir /www; echo hello from inside >/www/index.html; echo serving; exec httpd -f -p 127.0.0.1:80 -h /www']
  - name: other
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, 'echo beside it; exec sleep infinity']
";

const TALK: &str = "apiVersion: v1
kind: Pod
metadata: {name: talk}
spec:
  terminationGracePeriodSeconds: 0
  restartPolicy: Never
  containers:
  - name: talk
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    stdin: true
    stdinOnce: true
    command: [sh, -c, 'while read word; do echo you said $word; done; exit 4']
";

const RELOADED: &str = "apiVersion: v1
kind: Pod
metadata: {name: reloaded}
spec:
  restartPolicy: Never
  containers:
  - name: app
    image: minipod.local/toolbox
    imagePullPolicy: Never
    command: [sh, -c, 'echo a shell from the archive']
";

/// A running minictl. Dropping it kills the process.
struct Minictl(Child);

impl Drop for Minictl {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends an HTTP request to an address that minictl forwards to the pod.
fn ask(address: &str) -> std::io::Result<String> {
    let mut stream = std::net::TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn port_forwarding_terminals_and_logs_work() {
    let port = free_port();
    let nodes = vec![NodeOptions::with_memory("node-a", "1Gi")];
    let cluster = Cluster::start_with(Options { registry_port: Some(port), ..Options::new(bin_dir(), nodes) }).await;
    cluster.create(pod(MANIFEST)).await;
    cluster.until_phase("web", "Running").await;

    check_logs_port_forward_and_exec(&cluster).await;
    check_attach(&cluster).await;

    let dir = tempfile::tempdir().expect("tempdir");
    check_copy_and_debug(&cluster, dir.path());
    check_image_save_and_load(&cluster, dir.path()).await;
    check_image_pull(&cluster, dir.path(), port);

    cluster.delete_completely("web").await;
    cluster.local.stop().expect("taken down");
}

/// Runs a minictl command that must succeed.
fn stdout_of(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.minictl(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

fn path_in(dir: &Path, name: &str) -> String {
    dir.join(name).to_string_lossy().into_owned()
}

async fn check_logs_port_forward_and_exec(cluster: &Cluster) {
    let want = "[pod/web/server] serving\n[pod/web/other] beside it\n";
    wait::until("both logs", || async {
        let logs = cluster.minictl(&["logs", "-l", "app=web", "--all-containers", "--prefix"]);
        if text(&logs.stdout) == want { Ok(()) } else { Err(format!("{}{}", text(&logs.stdout), text(&logs.stderr))) }
    })
    .await;

    let mut command = Command::new(bin_dir().join("minictl"));
    command.args(["port-forward", "web", ":80"]).env("MINIPOD_SERVER", cluster.local.server());
    let mut forward = Minictl(command.stdout(Stdio::piped()).spawn().expect("minictl starts"));
    let mut line = String::new();
    BufReader::new(forward.0.stdout.take().expect("piped")).read_line(&mut line).expect("UTF-8");
    let address = line.trim().strip_prefix("Forwarding from ").and_then(|line| line.strip_suffix(" -> 80"));
    let address = address.unwrap_or_else(|| panic!("{line:?}")).to_owned();
    wait::until("the pod's page", || async {
        let answer = ask(&address).map_err(|error| error.to_string())?;
        if answer.ends_with("hello from inside\n") { Ok(()) } else { Err(answer) }
    })
    .await;

    let start = ExecStart {
        namespace: "default".to_owned(),
        pod: "web".to_owned(),
        container: "other".to_owned(),
        command: ["sh", "-c", "tty; stty size; exit 3"].map(str::to_owned).to_vec(),
        stdin: true,
        tty: true,
        size: Some(TerminalSize { rows: 31, columns: 97 }),
        ..ExecStart::default()
    };
    let mut exec = cluster.client().exec(start).await.expect("exec");
    let mut shown = Vec::new();
    let code = loop {
        match exec.next().await.expect("output") {
            ExecOutput::Stdout(data) | ExecOutput::Stderr(data) => shown.extend_from_slice(&data),
            ExecOutput::Exit(code) => break code,
        }
    };
    assert_eq!((text(&shown).as_str(), code), ("/dev/pts/0\r\n31 97\r\n", 3));
    drop(forward);
}

async fn check_attach(cluster: &Cluster) {
    // `attach` sends input to the container's main process and shows its output.
    cluster.create(pod(TALK)).await;
    cluster.until_phase("talk", "Running").await;
    let mut command = Command::new(bin_dir().join("minictl"));
    command.args(["attach", "-i", "talk"]).env("MINIPOD_SERVER", cluster.local.server());
    let mut attached = Minictl(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("minictl starts"));
    let mut keyboard = attached.0.stdin.take().expect("piped");
    let mut shown = BufReader::new(attached.0.stdout.take().expect("piped"));
    keyboard.write_all(b"hello\n").expect("typed");
    let mut line = String::new();
    shown.read_line(&mut line).expect("UTF-8");
    assert_eq!(line, "you said hello\n");
    // When the user closes the input, the container's stdin closes too. The container exits, and minictl returns its
    // exit code.
    drop(keyboard);
    assert_eq!(attached.0.wait().expect("ends").code(), Some(4));
    cluster.delete_completely("talk").await;

    // The example has a shell on a terminal. The shell keeps running when a user detaches.
    cluster.create(pod(&example("terminal.yaml"))).await;
    cluster.until_phase("desk", "Running").await;
    let start = || AttachStart {
        namespace: "default".to_owned(),
        pod: "desk".to_owned(),
        stdin: true,
        size: Some(TerminalSize { rows: 31, columns: 97 }),
        ..AttachStart::default()
    };
    for (typed, want) in [("stty size; X=kept\n", "31 97\r\n"), ("echo $X; exit 3\n", "\nkept\r\n")] {
        let mut desk = cluster.client().attach(start(), true).await.expect("attach");
        let keyboard = desk.take_stdin().expect("keys");
        assert!(keyboard.write(typed.into()).await);

        let mut shown = String::new();
        while !shown.contains(want) {
            match desk.next().await.unwrap_or_else(|error| panic!("{error} after {shown:?}")) {
                ExecOutput::Stdout(data) | ExecOutput::Stderr(data) => shown.push_str(&text(&data)),
                ExecOutput::Exit(code) => panic!("ended with {code} after {shown:?}"),
            }
        }
    }
    cluster.until_phase("desk", "Failed").await;
    cluster.delete_completely("desk").await;
}

fn check_copy_and_debug(cluster: &Cluster, dir: &Path) {
    // Copy files in and out, and start a debug container that sees the server's processes.
    std::fs::create_dir(path_in(dir, "site")).expect("make");
    std::fs::write(path_in(dir, "site/page.html"), "hello from outside\n").expect("write");

    stdout_of(cluster, &["cp", &path_in(dir, "site"), "web:/www", "-c", "server"]);
    let page = stdout_of(cluster, &["exec", "web", "-c", "server", "--", "cat", "/www/site/page.html"]);
    assert_eq!(page, "hello from outside\n");
    stdout_of(cluster, &["cp", "web:/www", &path_in(dir, "back"), "-c", "server"]);
    assert_eq!(std::fs::read_to_string(path_in(dir, "back/index.html")).expect("copied"), "hello from inside\n");
    assert_eq!(std::fs::read_to_string(path_in(dir, "back/site/page.html")).expect("copied"), "hello from outside\n");
    let refused = cluster.minictl(&["cp", "web:/proc/1", &path_in(dir, "proc"), "-c", "server"]);
    assert!(!refused.status.success() && text(&refused.stderr).contains("use exec"), "{}", text(&refused.stderr));
    let script = "tr '\\0' ' ' </proc/1/cmdline; wget -qO- http://127.0.0.1/; exit 3";
    let from = "--image=minipod.local/busybox";
    let debug =
        cluster.minictl(&["debug", "web", "-i", from, "-c", "look", "--target=server", "--", "sh", "-c", script]);
    assert_eq!(debug.status.code(), Some(3), "{}", text(&debug.stderr));
    let log = stdout_of(cluster, &["logs", "web", "-c", "look"]);
    assert_eq!(log, "httpd -f -p 127.0.0.1:80 -h /www hello from inside\n");
    let described = stdout_of(cluster, &["describe", "pod", "web"]);
    assert!(described.contains("Debug containers") && described.contains("look"), "{described}");
}

async fn check_image_save_and_load(cluster: &Cluster, dir: &Path) {
    // A pipe gets the archive, and is not replaced by a file.
    let pipe = path_in(dir, "stdout");
    std::os::unix::fs::symlink("/proc/self/fd/1", &pipe).expect("linked");
    assert!(stdout_of(cluster, &["image", "save", "minipod.local/busybox", "-o", &pipe]).contains("oci-layout"));
    assert!(Path::new(&pipe).is_symlink());

    // Save an image from the cluster to a file, remove it, and load it again.
    let archive = path_in(dir, "image.tar");
    stdout_of(cluster, &["image", "save", "minipod.local/toolbox", "minipod.local/busybox", "-o", &archive]);
    let used = cluster.minictl(&["image", "rm", "minipod.local/busybox"]);
    assert!(!used.status.success() && text(&used.stderr).contains("in use"), "{}", text(&used.stderr));
    let removed = cluster.minictl(&["image", "rm", "minipod.local/toolbox"]);
    assert!(text(&removed.stdout).contains("minipod.local/toolbox:latest"), "{}", text(&removed.stderr));
    let removal_notes = text(&removed.stderr);
    assert!(
        removal_notes.starts_with("removed:\n") && removal_notes.trim_end().ends_with("of disk space came free"),
        "{removal_notes}"
    );
    let none = cluster.minictl(&["image", "rm", "minipod.local/toolbox"]);
    assert!(!none.status.success() && text(&none.stderr).contains("no node has"), "{}", text(&none.stderr));
    let gone = cluster.minictl(&["image", "save", "minipod.local/toolbox", "-o", &path_in(dir, "none.tar")]);
    assert!(!gone.status.success() && !Path::new(&path_in(dir, "none.tar")).exists(), "{}", text(&gone.stderr));

    // A failed save leaves the earlier archive intact.
    assert!(!cluster.minictl(&["image", "save", "minipod.local/toolbox", "-o", &archive]).status.success());
    let loaded = stdout_of(cluster, &["image", "load", &archive]);
    assert!(
        ["toolbox", "busybox"].iter().all(|one| loaded.contains(&format!("minipod.local/{one}:latest"))),
        "{loaded}"
    );
    cluster.create(pod(RELOADED)).await;
    cluster.until_phase("reloaded", "Succeeded").await;
    assert_eq!(stdout_of(cluster, &["logs", "reloaded"]), "a shell from the archive\n");
    cluster.delete_completely("reloaded").await;
}

fn check_image_pull(cluster: &Cluster, dir: &Path, port: u16) {
    // Pull an image from a registry that needs credentials, which come from a Secret.
    let gateway = cluster.local.names().gateway();
    let registry = Registry::closed_at((gateway, port).into());
    registry.push_as(&image("busybox"), "team/box:1", &["--dest-creds=user:word"]);
    let wanted = format!("{}/team/box:1", registry.host);
    let refused = cluster.minictl(&["image", "pull", &wanted]);
    assert!(!refused.status.success(), "{}", text(&refused.stdout));
    assert!(text(&refused.stderr).contains("node node-a: registry"), "{}", text(&refused.stderr));
    assert!(text(&refused.stderr).contains("wants credentials"), "{}", text(&refused.stderr));
    let secret = path_in(dir, "secret.yaml");
    let config = format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "word"}}}}}}"#, registry.host);
    let manifest = format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: registry}}\ntype: kubernetes.io/dockerconfigjson\n\
         stringData: {{.dockerconfigjson: '{config}'}}\n"
    );
    std::fs::write(&secret, manifest).expect("write");
    stdout_of(cluster, &["apply", "-f", &secret]);
    assert!(stdout_of(cluster, &["image", "pull", &wanted, "--secret", "registry"]).contains(&wanted));
    assert!(stdout_of(cluster, &["image", "ls"]).contains(&wanted));
    let nowhere = cluster.minictl(&["image", "pull", &wanted, "--node", "node-z"]);
    assert!(!nowhere.status.success() && text(&nowhere.stderr).contains("node-z"), "{}", text(&nowhere.stderr));
}

fn assert_kubeconfig_spares_an_existing_file(cluster: &Cluster) {
    let existing = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&existing, "another cluster").expect("written");

    let mut command = Command::new(bin_dir().join("minictl"));
    command.arg("--kubeconfig").arg(cluster.local.admin_kubeconfig()).arg("kubeconfig").arg(existing.path());
    let refused = command.output().expect("minictl runs");

    assert!(text(&refused.stderr).contains("exists already"), "{}", text(&refused.stderr));
    assert_eq!(std::fs::read_to_string(&existing).expect("the file"), "another cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_style_commands_work() {
    let cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let ran = |arguments: &[&str]| {
        let ran = cluster.minictl(arguments);
        assert!(ran.status.success(), "{arguments:?}: {}", text(&ran.stderr));
        text(&ran.stdout)
    };
    assert_kubeconfig_spares_an_existing_file(&cluster);

    let image = "--image=minipod.local/busybox";
    let script = "mkdir /www; echo page >/www/index.html; echo up; exec httpd -f -p 127.0.0.1:80 -h /www";
    assert_eq!(
        ran(&[
            "run",
            "web",
            image,
            "--image-pull-policy=IfNotPresent",
            "--port=80",
            "--command",
            "--",
            "sh",
            "-c",
            script
        ]),
        "pod/web created\n"
    );
    ran(&["wait", "pod/web", "--for=condition=Ready", "--timeout=1m"]);
    assert_eq!(ran(&["get", "pod", "web", "-o", "jsonpath={.spec.containers[*].name} {.status.phase}"]), "web Running");
    // A pod without a probe is ready before its script has written anything.
    wait::until_true("the pod's output", || !ran(&["logs", "web", "web"]).is_empty()).await;
    assert_eq!(ran(&["logs", "web", "web"]), "up\n");
    ran(&["label", "pod", "web", "tier=front"]);
    ran(&["patch", "pod", "web", "-p", "{metadata: {annotations: {note: seen}}}"]);
    let shown = ran(&["get", "pods", "-l", "tier=front", "-o", "custom-columns=NOTE:.metadata.annotations.note"]);
    assert_eq!(shown, "NOTE\nseen\n");

    // A command that starts a container and attaches to it shows the container's output from the first byte.
    let run_arguments =
        ["-i", "-q", "--image-pull-policy=IfNotPresent", image, "--", "sh", "-c", "echo first; sleep 0.5; echo second"];
    for command in [&["run", "once", "--rm", "--restart=Never"][..], &["debug", "web"]] {
        assert_eq!(ran(&[command, &run_arguments].concat()), "first\nsecond\n", "{command:?}");
    }

    let brief = ["run", "brief", "-iq", "--rm", "--restart=Never", "--image-pull-policy=IfNotPresent", image, "--"];
    assert_eq!(ran(&[&brief[..], &["sh", "-c", "echo out; echo err >&2"]].concat()), "out\n", "as from a program here");

    // A copy of the pod for debugging, on the same node. It has no labels, so the service does not select it.
    ran(&["debug", "web", "-q", "--copy-to=copy", "--same-node", "-c", "look", image, "--", "sleep", "1000"]);
    ran(&["wait", "pod/copy", "--for=condition=Ready", "--timeout=1m"]);
    assert!(ran(&["exec", "copy", "-c", "look", "--", "ps"]).contains("httpd"), "processes are shared");
    assert_eq!(ran(&["get", "pods", "-l", "tier=front", "-o", "name"]), "pod/web\n");

    // A debug pod that sees all processes of its node. They come and go, so the script only counts their names.
    let script = "ls /host/proc/self/root >/dev/null && set -- /proc/[0-9]* && test $# -gt 5 && echo sees";
    ran(&["debug", "node/node-a", "-q", image, "--", "sh", "-c", script]);
    let pods = ran(&["get", "pods", "-o", "name"]);
    let name = pods.lines().find(|name| name.contains("node-debugger-")).expect("it was made").to_owned();
    ran(&["wait", &name, "--for=jsonpath={.status.phase}=Succeeded", "--timeout=1m"]);
    assert_eq!(ran(&["logs", &name]), "sees\n");

    // `port-forward` exits when its pod is deleted.
    let mut command = Command::new(bin_dir().join("minictl"));
    command.args(["port-forward", "web", ":80"]).env("MINIPOD_SERVER", cluster.local.server());
    let mut forward = Minictl(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("minictl starts"));
    let mut line = String::new();
    BufReader::new(forward.0.stdout.take().expect("piped")).read_line(&mut line).expect("UTF-8");
    let address = line.trim().strip_prefix("Forwarding from ").and_then(|line| line.strip_suffix(" -> 80"));
    assert!(ask(address.unwrap_or_else(|| panic!("{line:?}"))).expect("served").ends_with("page\n"));
    ran(&["delete", "pods", "--all", "--grace-period=0", "--force"]);
    assert_eq!(forward.0.wait().expect("ends").code(), Some(1));
    let mut error_text = String::new();
    forward.0.stderr.take().expect("piped").read_to_string(&mut error_text).expect("UTF-8");
    assert!(error_text.contains("lost connection to pod web"), "{error_text}");
    cluster.local.stop().expect("taken down");
}

/// Clusters that `minictl up` starts. Dropping this removes them. Their names are unique to this test.
struct NamedClusters([String; 2]);

impl Drop for NamedClusters {
    fn drop(&mut self) {
        for name in &self.0 {
            minictl("", &["down", name]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_background_cluster_is_stopped_by_name_or_number() {
    let names = NamedClusters(["a", "b"].map(|name| format!("test-{}-{name}", std::process::id())));
    let [first, second] = &names.0;
    let label = "--agent-option=--label=disk=ssd";
    let instead = "--agent-option=--eviction-hard=";
    let up = |name: &str| minictl("", &["up", "--name", name, "--node=a", "--isolated", label, instead]);
    let servers = [first, second].map(|name| {
        let up = up(name);
        let shown = text(&up.stdout);
        assert!(up.status.success() && shown.contains(&format!("minictl down {name} ")), "{shown}{}", text(&up.stderr));
        let server = shown.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER="));
        server.expect("says where it is").to_owned()
    });
    let duplicate = up(first);
    assert!(!duplicate.status.success() && text(&duplicate.stderr).contains("already"), "{}", text(&duplicate.stderr));

    let unknown = minictl("", &["down", first, "nobody"]);
    let error_text = text(&unknown.stderr);
    assert!(
        unknown.status.code() == Some(2) && error_text.contains("\"nobody\"") && error_text.contains(second),
        "{error_text}"
    );
    let nodes = |server: &str| text(&minictl(server, &["get", "nodes", "-l", "disk=ssd", "-o", "name"]).stdout);
    assert_eq!(servers.each_ref().map(|server| nodes(server)), ["node/a\n", "node/a\n"], "nothing was ended");

    let down = minictl("", &["down", first]);
    assert!(down.status.success() && text(&down.stdout).contains(first), "{}", text(&down.stderr));
    assert_eq!(minictl("", &["down", first]).status.code(), Some(2), "it is gone");
    assert_eq!(nodes(&servers[1]), "node/a\n", "the other is not");
    let node = text(&minictl(&servers[1], &["get", "nodes", "-o", "wide"]).stdout);
    let number = node.split("172.29.").nth(1).and_then(|rest| rest.split('.').next());
    let number = number.expect("the node's address is 172.29.NUMBER.HOST").to_owned();
    let down = minictl("", &["down", &number]);
    assert!(down.status.success() && text(&down.stdout).contains(second), "{}", text(&down.stderr));
    // Address the removed cluster by its name, because another test's cluster may have reused its number by now.
    assert_eq!(minictl("", &["down", second]).status.code(), Some(2), "it is gone too");
}
