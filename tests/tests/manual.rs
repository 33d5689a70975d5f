//! Runs the commands of the guides in `PAGES` on a real cluster, exactly as written.

mod backups;
mod pods;
pub mod shell;
mod sidecars;

use minipod_tests::cluster::Cluster;
use minipod_tests::port::free_port;

use shell::Shell;

const PAGES: [&str; 4] = [
    include_str!("../../docs/guides/logs.md"),
    include_str!("../../docs/guides/using.md"),
    include_str!("../../docs/guides/check.md"),
    include_str!("../../docs/guides/images.md"),
];

/// Commands that run elsewhere. install/main.rs pulls `nginx`, because its nodes have a mirror of Docker Hub.
/// Fluent Bit needs its image from a registry.
const NOT_RUN: [&str; 3] = [
    "minictl apply -f /usr/share/minipod/extensions/fluent-bit.yaml",
    "minictl logs -n logging",
    "minictl image pull nginx",
];

/// Stands in for `docker save IMAGE`, which needs Docker's daemon. skopeo writes the same format.
const DOCKER_SAVE: &str = "skopeo --insecure-policy copy --quiet oci-archive:target/images/busybox.oci.tar \
    docker-archive:saved.tar:saved:1 && cat saved.tar";

/// Creates the pod that all sections use, and waits until its log has a line.
const HELLOWORLD: &str = "minictl apply -f deploy/examples/helloworld.yaml && \
    minictl wait pod/helloworld --for=condition=Ready --timeout=1m && \
    until minictl logs helloworld -c log | grep -q .; do sleep 0.1; done";

/// Pairs of a command substring and a script that sets up the state that the guide assumes at that point.
const BEFORE: [(&str, &str); 5] = [
    ("get pods -o wide", HELLOWORLD),
    (
        "-c main -p",
        "minictl exec helloworld -c main -- kill 1; \
         minictl wait pod/helloworld '--for=jsonpath={.status.containerStatuses[?(@.name==\"main\")].restartCount}=1' && \
         minictl wait pod/helloworld --for=condition=Ready",
    ),
    ("attach -it desk", "minictl wait pod/desk --for=condition=Ready --timeout=1m"),
    ("image save", "tar -cf root.tar -C deploy examples && minictl image load root.tar --name nginx"),
    // `drain` refuses pods without a controller.
    ("drain", "minictl delete pods --all --grace-period=1"),
];

/// The commands in the page's code blocks, without their comments.
fn commands() -> impl Iterator<Item = &'static str> {
    let blocks = PAGES
        .into_iter()
        .flat_map(|page| page.split("```\n").skip(1).step_by(2))
        .filter(|block| block.contains("minictl"));
    let lines = blocks.flat_map(str::lines).filter_map(|line| line.split(" #").next()).map(str::trim);
    lines.filter(|line| !NOT_RUN.iter().any(|start| line.starts_with(start)))
}

/// Wraps a command in a script that interacts with it as a person would.
fn as_a_person(command: &str) -> String {
    if command.contains(" -it ") {
        // The person types `exit` when the shell has responded to a first command.
        return format!(
            "rm -f screen; {{ until grep -qs answer-42 screen; do echo 'echo answer-$((6*7))'; sleep 0.2; done; \
             echo exit; while echo; do sleep 0.2; done; }} | script -qefc '{command}' screen && grep -q answer-42 screen"
        );
    }

    if command.ends_with(" -w") || command.ends_with(" -f") || command.contains("port-forward") {
        // These commands run until the person interrupts them. They must print something, and still be running
        // afterwards.
        let command = command.replace(" 8080:", &format!(" {}:", free_port()));
        return format!(
            "rm -f out; {command} >out & until [ -s out ]; do kill -0 $! || exit; sleep 0.1; done; kill $!"
        );
    }

    command.replace("docker save IMAGE", DOCKER_SAVE)
}

#[tokio::test]
async fn the_commands_of_the_manual_work() {
    let cluster = Cluster::start(&[("node-a", "64Gi"), ("node-b", "64Gi")]).await;
    let shell = Shell::new(&cluster);
    let run = |script: &str| shell.run(script).err();
    assert!(commands().count() > 40, "the page's commands are not found");

    let mut failures = String::new();
    for command in commands() {
        failures.extend(BEFORE.iter().filter(|(part, _)| command.contains(part)).filter_map(|(_, script)| run(script)));
        failures.extend(run(&as_a_person(command)));
    }

    assert!(failures.is_empty(), "{failures}");
    cluster.local.stop().expect("taken down");
}
