//! Tests of parsing cgroup and kernel counters, and of the cache for slow measurements.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use minipod_podshim::cgroup::Cgroups;

use super::background::{MeasurementCache, Timing};
use super::cgroup::{Details, Memory, Reader, Throttling, Usage};
use crate::node::kernel_tables::{DeviceIo, Interface, Traffic, device_io, interface, numbers};
use crate::node::machine::FileSystem;

/// The same cgroup in v1 and v2 form. Each line holds a file name, followed by that file's lines.
const VERSION_1: &str = "cpuacct.usage|3000000000
cpuacct.stat|user 200|system 100
cpu.stat|nr_periods 9|nr_throttled 4|throttled_time 5000000
memory.usage_in_bytes|1000
memory.max_usage_in_bytes|2000
memory.oom_control|oom_kill_disable 0|under_oom 0|oom_kill 2
memory.stat|rss 1|total_cache 400|total_rss 500|total_rss_huge 1|total_mapped_file 60|total_swap 70|total_pgfault 8|\
total_pgmajfault 3|total_inactive_file 300
pids.current|6";
const VERSION_2: &str =
    "cpu.stat|usage_usec 3000000|user_usec 2000000|system_usec 1000000|nr_periods 9|nr_throttled 4|\
throttled_usec 5000
memory.current|1000
memory.peak|2000
memory.swap.current|70
memory.events|oom 5|oom_kill 2|oom_group_kill 1
memory.stat|anon 500|file 400|file_mapped 60|anon_thp 1|inactive_file 300|pgfault 8|pgmajfault 3
io.stat|7:1 |7:0 8:16 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0 dios=0
pids.current|6";

#[test]
fn cgroup_v1_and_v2_give_the_same_stats() {
    for files in [VERSION_1, VERSION_2] {
        let mount = tempfile::tempdir().expect("a directory");
        let is_v2 = files == VERSION_2;
        let hierarchy = |controller: &str| mount.path().join(if is_v2 { "" } else { controller });
        for (name, content) in files.lines().filter_map(|line| line.split_once('|')) {
            let dir = hierarchy(name.split('.').next().expect("a controller")).join("root/pod");
            std::fs::create_dir_all(&dir).expect("a cgroup");
            std::fs::write(dir.join(name), content.replace('|', "\n") + "\n").expect("a file");
        }

        let controllers = ["cpu", "cpuacct", "memory", "pids"].map(|name| (name, hierarchy(name)));
        let cgroups = if is_v2 { Cgroups::V2(hierarchy("")) } else { Cgroups::V1(controllers.into()) };
        let mut reader = Reader::open(&cgroups, "root", Arc::default());
        let memory = Memory {
            usage_bytes: 1000,
            working_set_bytes: 700,
            rss_bytes: 500,
            cache_bytes: 400,
            mapped_bytes: 60,
            swap_bytes: 70,
            faults: 8,
            major_faults: 3,
        };
        assert_eq!(reader.usage("pod"), Some(Usage { cpu: Duration::from_secs(3), memory }));

        let throttling = Throttling { periods: 9, throttled_periods: 4, throttled: Duration::from_millis(5) };
        assert_eq!(reader.throttling("pod"), Some(throttling));
        let io = DeviceIo { major: 8, minor: 16, read_bytes: 1, written_bytes: 2, reads: 3, writes: 4 };
        let details = Details {
            user: Duration::from_secs(2),
            system: Duration::from_secs(1),
            peak_bytes: Some(2000),
            oom_kills: 2,
            threads: Some(6),
            io: Vec::from_iter(is_v2.then_some(io)),
        };
        assert_eq!(reader.details("pod"), Some(details));
        assert_eq!(reader.usage("gone"), None);
    }
}

#[test]
fn kernel_tables_are_parsed_and_a_truncated_line_is_rejected() {
    for seed in 0..2_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let [a, b, c, d] = [(); 4].map(|()| random.u64(..) >> random.u32(..64));
        let gap = " ".repeat(random.usize(..3));
        let line = format!("{gap}eth0:{gap}{a} {b} {gap}{c} {d} 1 2 3 4 {d} {c} {b} {a} 5 6 7 8");
        let receive = Traffic { bytes: a, packets: b, errors: c, dropped: d };
        let transmit = Traffic { bytes: d, packets: c, errors: b, dropped: a };
        assert_eq!(interface(&line), Some(("eth0", Interface { receive, transmit })), "{line}");
        assert_eq!(interface(&line[..random.usize(..line.len())]), None, "{seed}");

        let line = format!("8:1 rbytes={a} wbytes={b} rios={c} wios=7");
        let io = DeviceIo { major: 8, minor: 1, read_bytes: a, written_bytes: b, reads: c, writes: 7 };
        assert_eq!(device_io(&line), Some(io));
        assert_eq!(device_io(&line[..random.usize(..line.len())]), None, "{seed}");
        assert_eq!(numbers(&format!("a {a}\nab {gap}{b} kB\n\nba {c}\n"), ["ab", "a", "b"]), [b, a, 0]);
    }
}

#[test]
fn a_hung_measurement_blocks_no_other_and_uses_one_thread() {
    let background = MeasurementCache::default();
    let server_returns = Arc::new(Barrier::new(2));
    let attempts = Arc::new(AtomicU32::new(0));
    let read = |expiry: Duration| {
        let job = |name: &'static str| {
            let server_returns = server_returns.clone();
            let attempts = attempts.clone();
            let measure = move || {
                if name == "dead" && attempts.fetch_add(1, Ordering::SeqCst) == 0 {
                    server_returns.wait();
                }
            };
            (name, measure)
        };
        let timing = Timing { refresh: Duration::ZERO, max_wait: Duration::from_millis(10), expiry };
        background.get(BTreeMap::from(["dead", "well"].map(job)), timing).into_keys().collect::<Vec<_>>()
    };
    let until = |wanted: &[&str]| {
        let began = Instant::now();
        while read(Duration::MAX) != wanted || attempts.load(Ordering::SeqCst) == 0 {
            assert!(began.elapsed() < Duration::from_secs(120), "no results for just {wanted:?}");
        }
    };
    for _ in 0..5 {
        until(&["well"]);
    }

    assert_eq!(attempts.load(Ordering::SeqCst), 1);
    assert!(read(Duration::ZERO).is_empty(), "old results are not shown");
    server_returns.wait();
    until(&["dead", "well"]);
}

#[test]
fn a_device_has_no_file_system_of_its_own() {
    assert!(FileSystem::of("/".as_ref()).is_some_and(|found| found.capacity_bytes >= found.used_bytes));
    assert_eq!(FileSystem::of("/dev/null".as_ref()), None);
}
