//! Checks the counts of the `costs` benchmark against `bounds.txt`, and tests the code that counts and compares.

mod bounds;
mod trace;

use std::process::Command;

use trace::{Counts, Trace};

/// A count, and the time that its phase took.
type CallsAndSeconds = (f64, f64);

#[test]
fn the_costs_of_a_pod_stay_within_their_bounds() {
    let bounds = concat!(env!("CARGO_MANIFEST_DIR"), "/costs/bounds.txt");
    let mut bench = Command::new(env!("CARGO_BIN_EXE_minipod-bench"));
    let output = bench.args(["costs", "--pods=20", "--bounds", bounds]).output().expect("the benchmark starts");

    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn costs_violate_a_bound_unless_periodic_work_explains_them() {
    let table = "# A comment.\nkey tolerance a b\n\nstart_agent_calls 10% 1 100\n";
    let bounds = bounds::parse(table, "b").expect("the table is valid");
    let idle = Counts::from([("agent_calls".to_owned(), 5.0)]);
    let grew = "start_agent_calls grew from 100 to 111, and its limit is 110";

    let cases: [(&[CallsAndSeconds], &[&str]); 6] = [
        (&[(110.0, 0.0)], &[]),
        (&[(300.0, 0.5), (116.0, 1.0)], &[grew]),
        (&[(300.0, 0.5), (100.0, 0.5)], &[]),
        (&[(135.0, 5.0)], &[]),
        (&[(136.0, 5.0)], &[grew]),
        (&[(0.0, 0.5)], &["start_agent_calls was not counted"]),
    ];
    for (samples, expected) in cases {
        let counts: Vec<Counts> = samples.iter().map(|(calls, seconds)| sample(*calls, *seconds)).collect();
        assert_eq!(bounds::violations(&bounds, &counts, &idle), expected, "{samples:?}");
    }

    assert!(bounds::parse(table, "c").is_err());
    assert!(bounds::parse("key tolerance a\nstart_agent_calls 10%\n", "a").is_err());
}

fn sample(calls: f64, seconds: f64) -> Counts {
    Counts::from([("start_agent_calls".to_owned(), calls), ("start_agent_seconds".to_owned(), seconds)])
}

#[test]
fn the_costs_in_a_trace_are_attributed_to_the_daemon_or_its_children() {
    let first = r#"10    clone3({flags=CLONE_VM|CLONE_THREAD} <unfinished ...>
11    openat(AT_FDCWD, "a", O_RDONLY) = 3
10    <... clone3 resumed> => {parent_tid=[11]}, 88) = 11
10    clone3({flags=CLONE_VM|CLONE_THREAD}, 88) = 12
12    prctl(PR_SET_NAME, "allocations") = 0
12    close(4)                          = 0
11    write(5, "\1\0\0\0\0\0\0\0", 8)   = 8
11    vfork( <unfinished ...>
"#;
    let second = r#"13    execve("/usr/sbin/nft", ["nft"], 0x1 /* 0 vars */) = 0
11    <... vfork resumed>)              = 13
13    clone(child_stack=NULL, flags=SIGCHLD) = -1 EAGAIN (Resource temporarily unavailable)
13    +++ exited with 0 +++
10    --- SIGCHLD {si_signo=SIGCHLD} ---
"#;
    let mut trace = Trace::new(10);
    let mut counts = Counts::new();
    for lines in [first, second] {
        trace.read(lines);
        trace.count(&mut counts);
    }

    let keys = ["system_calls", "child_system_calls", "runtime_calls", "processes", "system_calls:openat"];
    assert_eq!(keys.map(|key| counts[key]), [2.0, 2.0, 3.0, 1.0, 1.0]);
    assert_eq!(Vec::from_iter(trace.live_threads()), [10, 11, 12]);
    assert_eq!(Vec::from_iter(trace.own_threads()), [10, 11, 12]);
}
