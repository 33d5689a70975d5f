//! Counts how often Compose services run under each restart policy.

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// A service that logs the number of its run, which it counts in its writable layer, and then runs `script`.
fn service(name: &str, script: &str, keys: &str) -> String {
    format!(
        "  {name}:
    image: minipod.local/busybox
    command: [sh, -c, 'echo >>/runs; run=$$(wc -l </runs); echo $$run; {script}']
    deploy: {{update_config: {{monitor: 2s}}}}
    {keys}
"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn services_run_as_often_as_under_docker() {
    let mut cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let services = [
        service("seed", "true", ""),
        service("flaky", "test $$run -ge 3", "restart: on-failure"),
        service("worker", "trap \"exit 7\" TERM; sleep 1000 & wait", "depends_on: [seed]"),
    ];
    shell.save("compose.yaml", &format!("name: shop\nservices:\n{}", services.concat()));

    let up = || shell.run("MINIPOD_ENGINE=none minictl compose up 2>&1");
    let last_run = |name: &str| shell.output_of(&format!("minictl logs deployment/{name} -n shop")).trim().to_owned();

    let printed = up().expect("a successful up");
    assert!(printed.contains("seed: has exited with code 0") && printed.contains("worker: is ready"), "{printed}");
    until_pods_are(&shell, "flaky Completed 2, seed Completed 0, worker Running 0");
    assert_eq!(["seed", "flaky", "worker"].map(last_run), ["1", "3", "1"]);

    // When process 1 exits, the kernel kills the container's other processes, which may still include `kill`.
    shell.output_of("minictl exec deployment/worker -n shop -- kill 1 || test $? = 137");
    until_pods_are(&shell, "flaky Completed 2, seed Completed 0, worker Error 0");
    let why = shell.output_of("minictl why deployment/worker -n shop; true");
    assert!(why.contains("has exited with code 7, and is not restarted"), "{why}");

    // The new agent knows that the containers have exited, and `up` starts each of them once.
    cluster.local.restart("a").expect("a new agent");
    wait::blocking("the new agent", || shell.run("minictl logs deployment/seed -n shop"));
    up().expect("a successful up");
    until_pods_are(&shell, "flaky Completed 3, seed Completed 1, worker Running 1");
    assert_eq!(["seed", "flaky", "worker"].map(last_run), ["2", "4", "2"]);

    cluster.local.power_off("a").expect("turned off");
    cluster.local.restart("a").expect("turned on");
    until_pods_are(&shell, "flaky Completed 3, seed Completed 1, worker Running 2");
    assert_eq!(last_run("worker"), "3", "the reboot has removed its files");

    let broken = service("broken", "exit 3", "restart: 'on-failure:2'");
    shell.save("compose.yaml", &format!("name: shop\nservices:\n{}{broken}", services.concat()));
    let failure = shell.run("MINIPOD_ENGINE=none minictl compose up broken 2>&1").expect_err("a failed up");
    assert!(failure.contains("has exited with code 3, and is not restarted"), "{failure}");
    until_pods_are(&shell, "broken Error 2, flaky Completed 3, seed Completed 1, worker Running 2");

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_service_keeps_its_files_until_down() {
    let mut cluster = Cluster::start(&[("a", "1Gi"), ("b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let worker = service("worker", "trap exit TERM; sleep 1000 & wait", "");
    shell.save("compose.yaml", &format!("name: shop\nservices:\n{worker}"));
    let compose = |command: &str| shell.output_of(&format!("MINIPOD_ENGINE=none minictl compose {command}"));
    let runs = || wait::blocking("a run", || shell.run("minictl compose exec -T worker sh -c 'grep -c ^ /runs'"));

    // The scheduler would choose the first node.
    shell.output_of("minictl cordon a");
    compose("up");
    shell.output_of("minictl uncordon a");
    for (command, expected) in [("start", "2\n"), ("up", "3\n")] {
        compose("stop");
        if command == "up" {
            cluster.local.power_off("b").expect("turned off");
            cluster.local.restart("b").expect("turned on");
        }
        compose(command);
        wait::blocking(command, || Some(runs()).filter(|found| found == expected).ok_or_else(runs));
    }

    compose("stop");
    let kept = cluster.local.names().node_data_dir(1).join("kept-layers");
    let count = || std::fs::read_dir(&kept).map_or(0, Iterator::count);
    wait::blocking("the kept files", || if count() == 1 { Ok(()) } else { Err(count().to_string()) });
    compose("down");
    wait::blocking("their removal", || if count() == 0 { Ok(()) } else { Err(count().to_string()) });

    compose("up");
    assert_eq!(runs(), "1\n");
    cluster.local.stop().expect("taken down");
}

/// Waits until `minictl get pods` shows this service, status and restart count for each pod.
fn until_pods_are(shell: &Shell, wanted: &str) {
    wait::blocking(wanted, || {
        let table = shell.run("minictl get pods -n shop --no-headers")?;
        let found = table.lines().map(summary_of).collect::<Vec<_>>().join(", ");
        if found == wanted { Ok(()) } else { Err(found) }
    });
}

fn summary_of(row: &str) -> String {
    let cells: Vec<&str> = row.split_whitespace().collect();
    let [name, _ready, status, restarts, ..] = cells[..] else { panic!("too few columns: {row}") };

    format!("{} {status} {restarts}", name.split('-').next().unwrap_or(name))
}
