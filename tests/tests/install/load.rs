//! Requests and writes that go on during an upgrade (`upgrade-load.sh`), and the check that none was lost.

use crate::machine::Machine;

/// Starts the load on a machine with an API server, once the Service `web` responds there.
pub fn start(machine: &Machine) {
    machine.until("bash /opt/test/upgrade-load.sh --once | grep -x served");
    machine
        .run(": >requests; : >acknowledged; systemd-run --quiet --unit=load --same-dir bash /opt/test/upgrade-load.sh");
}

/// Waits until each file on the machine has a further line.
pub fn await_progress(machine: &Machine, files: &[&str]) {
    for file in files {
        machine.run(&format!("lines=$(wc -l <{file}); until (($(wc -l <{file}) > lines)); do sleep 0.1; done"));
    }
}

/// Stops the load, and checks that each request was served and each acknowledged write is stored.
pub fn stop_and_assert_no_loss(machine: &Machine) {
    await_progress(machine, &["requests", "acknowledged"]);
    machine.run("systemctl stop load");
    assert_eq!(machine.run("sort -u requests"), "served\n");

    let stored = machine.run("minictl get configmaps -o name");
    let stored: Vec<&str> = stored.lines().filter_map(|line| line.rsplit('/').next()).collect();
    let acknowledged = machine.run("cat acknowledged");
    let lost: Vec<&str> = acknowledged.lines().filter(|name| !stored.contains(name)).collect();
    assert!(lost.is_empty(), "lost {lost:?} of {acknowledged}");
}
