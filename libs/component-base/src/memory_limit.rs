//! How much memory this process may use, and how much it does use.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// The machine's memory in bytes.
#[must_use]
pub fn machine_bytes() -> Option<u64> {
    kilobytes(&read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// The memory of this process that the kernel cannot drop, in bytes.
#[must_use]
pub fn anonymous_bytes() -> Option<u64> {
    kilobytes(&read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// The lowest memory limit of this process's cgroup and of those above it, in bytes.
#[must_use]
pub fn cgroup_bytes() -> Option<u64> {
    let files = limit_files(&read_to_string("/proc/self/cgroup").ok()?);
    files.iter().filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).min()
}

/// The files that may have a limit, for the content of `/proc/PID/cgroup`. A container has only those of the root.
fn limit_files(cgroups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        let (root, names, own): (&str, &[&str], &str) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", own] => ("/sys/fs/cgroup", &["memory.max", "memory.high"], own),
            [_, "memory", own] => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], own),
            _ => continue,
        };
        for cgroup in Path::new(own.trim_start_matches('/')).ancestors() {
            files.extend(names.iter().map(|name| Path::new(root).join(cgroup).join(name)));
        }
    }
    files
}

fn kilobytes(table: &str, name: &str) -> Option<u64> {
    let amount = table.lines().find_map(|line| line.strip_prefix(name))?;
    Some(amount.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_all_ancestors_count() {
        let v2 = limit_files("0::/system.slice/api.service\n");
        assert!(v2.contains(&"/sys/fs/cgroup/system.slice/api.service/memory.max".into()));
        assert!(v2.contains(&"/sys/fs/cgroup/system.slice/memory.high".into()));
        assert!(v2.contains(&"/sys/fs/cgroup/memory.max".into()));

        let v1 = limit_files("5:cpu,cpuacct:/a\n4:memory:/b\n");
        let expected = ["/sys/fs/cgroup/memory/b/memory.limit_in_bytes", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
        assert_eq!(v1, expected.map(PathBuf::from));
    }

    #[test]
    fn an_amount_is_in_bytes() {
        assert_eq!(kilobytes("VmRSS:\t 9 kB\nRssAnon:\t    2 kB\n", "RssAnon:"), Some(2_048));
    }
}
