//! Runs the commands of docs/guides/first-hour.md, and checks what their comments promise. The `console` blocks install
//! machines, which tests/tests/install covers. Here the machines `b` and `c` are cordoned until their section. The last
//! machine, `d`, has a real systemd, because `backup recover` starts services.

use minictl_machine::local::{NodeOptions, Options};
use minipod_tests::cluster::{Cluster, bin_dir, example};
use minipod_tests::wait;

use super::machine::Network;
use super::unpacked;
use crate::manual::shell::Shell;

const PAGE: &str = include_str!("../../../docs/guides/first-hour.md");
/// From this section on, the commands run on machine `d`.
const TOTAL_LOSS: &str = "\n## 7. Lose all machines\n";

/// podman with a storage of its own.
const ENGINE: &str = r#"#!/bin/sh
exec podman --root "$HOME/storage" --runroot "$HOME/run" --tmpdir "$HOME/podman" --storage-driver vfs \
  --cgroup-manager cgroupfs --events-backend none "$@"
"#;

/// Builds the images that a user would pull. podman cannot build on an image without a history, so it copies busybox.
/// The `redis-check-rdb` binary in Debian's redis-tools acts as the server when named `redis-server`.
const IMAGES: &str = r#"set -eo pipefail; chmod +x engine; mkdir -p backups redis/root/bin
./engine load --input target/images/busybox.oci.tar
printf 'FROM scratch\nCOPY --from=minipod.local/busybox / /\n' | ./engine build --tag localhost/busybox:1.37 --file - backups
cd redis
cp /usr/bin/redis-check-rdb root/bin/redis-server
cp /usr/bin/redis-cli root/bin
cp --parents --dereference $(ldd root/bin/* | grep -o '/lib[^ ]*' | sort -u) root
printf 'FROM localhost/busybox:1.37\nCOPY root /\n' >Dockerfile
../engine build --tag docker.io/library/redis:7 .
../engine save docker.io/library/redis:7 | minictl image load -"#;

fn blocks(text: &'static str, language: &str) -> impl Iterator<Item = &'static str> {
    let start = format!("{language}\n");
    text.split("```").skip(1).step_by(2).filter_map(move |block| block.strip_prefix(&start))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_first_hour_work() {
    let files = ["compose.yaml", "compose.prod.yaml"].map(|name| example(&format!("first-hour/{name}")));
    let without_heading = files.each_ref().map(|file| file.split_once('\n').expect("a comment").1);
    assert_eq!(Vec::from_iter(blocks(PAGE, "yaml")), without_heading);

    let nodes = ["a", "b", "c"].map(|name| NodeOptions::with_memory(name, "8Gi")).into();
    let apiserver_flags = vec!["--node-grace=8s".to_owned()];
    let mut cluster = Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), nodes) }).await;
    let shell = Shell::new(&cluster);
    shell.save("engine", ENGINE);
    shell.output_of(IMAGES);
    shell.output_of("minictl cordon b c");

    let [first, second] = [0, 1].map(|node| cluster.local.names().node_ip(node).to_string());
    let mut promises = 0;
    let (before_the_loss, after_the_loss) = PAGE.split_once(TOTAL_LOSS).expect("the section");
    for line in blocks(before_the_loss, "sh").flat_map(str::lines) {
        let line = line.replace("192.0.2.1", &first).replace("192.0.2.2", &second);
        let line = line.replace("/mnt/backups", "$HOME/backups");
        let (command, promise) = line.split_once(" # ").unwrap_or((&line, ""));
        let script = format!("export MINIPOD_ENGINE=$HOME/engine; [ ! -d visits ] || cd visits; {command}");
        if command == "minictl get nodes" {
            shell.output_of("minictl uncordon b c");
        } else if command.starts_with("minictl wait node/a") {
            cluster.local.power_off("a").expect("switched off");
        }

        if let Some(cause) = promise.strip_prefix("fails: ") {
            let failure = shell.run(&script).expect_err(command);
            assert!(failure.contains(cause), "{failure}");
        } else if command.starts_with("curl") {
            // A failed request does not count as a visit. The built-in reverse proxy and a restored database need a
            // moment.
            let script = format!("{script} --fail --silent --show-error --max-time 10");
            assert_eq!(wait::blocking(command, || shell.run(&script)).trim(), promise);
        } else {
            let printed = shell.output_of(&script);
            // Any node's address may come first.
            assert!(printed.contains(promise.split(&first).next().unwrap_or_default()), "{line}: {printed}");
        }
        promises += usize::from(!promise.is_empty());
    }
    assert_eq!(promises, 14);
    let images = shell.output_of("minictl get pods -n visits -o 'jsonpath={.items[*].spec.containers[*].image}'");
    assert!(images.contains("minipod.local/visits-web@sha256:"), "{images}");
    shell.output_of("minictl wait deployment/web -n visits '--for=jsonpath={.status.readyReplicas}=3' --timeout=80s");
    cluster.local.stop().expect("taken down");

    recover_on_a_new_machine(&shell, after_the_loss);
}

/// The machine gets only the backups and the password. No registry has the images of the app.
fn recover_on_a_new_machine(shell: &Shell, section: &'static str) {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let machine = unpacked::installed(&network, "d", 4);
    shell.output_of(&format!("cp -a backups {}", machine.path("/mnt/backups").display()));
    machine.write("/root/password.txt", &shell.output_of("cat visits/password.txt"));

    let home = shell.output_of("pwd");
    let mut promises = 0;
    for line in blocks(section, "sh").flat_map(str::lines) {
        let line = line.replace("192.0.2.4", "10.0.0.4");
        let (command, promise) = line.split_once(" # ").unwrap_or((&line, ""));

        if command.starts_with("curl") {
            // The client is outside the machine, and still trusts the lost cluster's certificate authority.
            let options = "--fail --silent --show-error --noproxy '*' --max-time 10 --output ../answer";
            let retries = "--retry 60 --retry-delay 1 --retry-all-errors";
            network.run_on_router(&format!("cd {}/visits; {command} {options} {retries}", home.trim()));
            assert_eq!(shell.output_of("cat answer").trim(), promise);
        } else {
            let printed = machine.run(command);
            assert!(printed.contains(promise), "{line}: {printed}");
        }
        promises += usize::from(!promise.is_empty());
    }
    assert_eq!(promises, 3);

    machine.run("cd visits; minictl compose up --dry-run");
    machine.run("minictl get clusterbackupplan nightly; minictl backup create --cluster");
}
