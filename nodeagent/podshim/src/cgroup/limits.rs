//! Translates resource limits to cgroup files and values, and initialises the cpuset files of cgroup v1.

use std::fs;
use std::path::Path;

use minipod_fs::{FileError, file_error, ignore_absence};

use super::dirs::write_value;
use crate::protocol::Limits;

const DEFAULT_PERIOD_US: u64 = 100_000;

/// A value to write to a cgroup file.
pub(super) struct Setting {
    pub(super) file: &'static str,
    pub(super) value: String,
    /// Whether the file may be missing, because not every kernel has it.
    pub(super) optional: bool,
}

impl Setting {
    /// Writes the value into the cgroup `dir`.
    pub(super) fn write(&self, dir: &Path) -> Result<(), FileError> {
        let path = dir.join(self.file);
        let written = write_value(&path, &self.value);
        let written = if self.optional { ignore_absence(written) } else { written };
        written.map_err(file_error("set", &path))
    }
}

/// The files and values for a controller. Cgroup v2 has one directory for all controllers, so it ignores `controller`.
pub(super) fn settings_of(controller: &str, v2: bool, limits: &Limits) -> Vec<Setting> {
    let period_us = if limits.cpu_period_us == 0 { DEFAULT_PERIOD_US } else { limits.cpu_period_us };
    let mut out = Vec::new();
    let mut set = |file, value: Option<String>, optional| {
        if let Some(value) = value {
            out.push(Setting { file, value, optional });
        }
    };

    let number = |value: Option<u64>| value.map(|value| value.to_string());
    let text = |value: &String| (!value.is_empty()).then(|| value.clone());
    match (v2, controller) {
        (true, _) => {
            set("cpu.weight", number(limits.cpu_weight), false);
            set("cpu.max", limits.cpu_quota_us.map(|quota_us| format!("{quota_us} {period_us}")), false);
            set("memory.max", number(limits.memory_limit_bytes), false);
            set("memory.swap.max", limits.memory_limit_bytes.map(|_| "0".to_owned()), true);
            set("memory.oom.group", limits.oom_group.then(|| "1".to_owned()), true);
            set("pids.max", number(limits.pids_limit), false);
            set("cpuset.cpus", text(&limits.cpuset_cpus), false);
            set("cpuset.mems", text(&limits.cpuset_mems), false);
        }
        (false, "cpu") => {
            set("cpu.shares", number(limits.cpu_shares), false);
            set("cpu.cfs_period_us", limits.cpu_quota_us.map(|_| period_us.to_string()), false);
            set("cpu.cfs_quota_us", number(limits.cpu_quota_us), false);
        }
        (false, "memory") => {
            set("memory.limit_in_bytes", number(limits.memory_limit_bytes), false);
            // The memory+swap limit equals the memory limit, so the cgroup cannot use swap. The file exists only if
            // swap accounting is enabled.
            set("memory.memsw.limit_in_bytes", number(limits.memory_limit_bytes), true);
        }
        (false, "pids") => set("pids.max", number(limits.pids_limit), false),
        _ => {}
    }

    out
}

/// The values that remove the cgroup's CPU quota if `limits` has no quota, and its memory limit if `limits` has no
/// memory limit.
pub(super) fn removals(controller: &str, v2: bool, limits: &Limits) -> Vec<Setting> {
    let no_quota = limits.cpu_quota_us.is_none();
    let no_limit = limits.memory_limit_bytes.is_none();
    let none = if v2 { "max" } else { "-1" };
    let setting = |file, optional| Setting { file, value: none.to_owned(), optional };
    let mut out = Vec::new();
    if no_quota && (v2 || controller == "cpu") {
        out.push(setting(if v2 { "cpu.max" } else { "cpu.cfs_quota_us" }, false));
    }
    if no_limit && (v2 || controller == "memory") {
        out.push(setting(if v2 { "memory.max" } else { "memory.limit_in_bytes" }, false));
        out.push(setting(if v2 { "memory.swap.max" } else { "memory.memsw.limit_in_bytes" }, true));
    }

    out
}

/// Whether the limits restrict the CPUs or NUMA memory nodes.
pub(super) fn has_cpuset(limits: &Limits) -> bool {
    !limits.cpuset_cpus.is_empty() || !limits.cpuset_mems.is_empty()
}

/// Fills in the cpuset files of cgroup v1, because no process can join a cgroup while they are empty. A value
/// that `limits` lacks is copied from the parent.
pub(super) fn fill_cpuset(dir: &Path, limits: &Limits) -> Result<(), FileError> {
    for (file, wanted) in [("cpuset.cpus", &limits.cpuset_cpus), ("cpuset.mems", &limits.cpuset_mems)] {
        let present = inherit_if_empty(dir, file)?;
        if !wanted.is_empty() && present != *wanted {
            let path = dir.join(file);
            write_value(&path, wanted).map_err(file_error("set", &path))?;
        }
    }
    Ok(())
}

/// Reads a cpuset file. If the file is empty, first fills it with the parent's value.
fn inherit_if_empty(dir: &Path, file: &str) -> Result<String, FileError> {
    let path = dir.join(file);
    let value = fs::read_to_string(&path).map_err(file_error("read", &path))?.trim().to_owned();
    if !value.is_empty() {
        return Ok(value);
    }

    let parent = dir.parent().filter(|parent| parent.join(file).exists());
    let Some(parent) = parent else { return Ok(value) };
    let value = inherit_if_empty(parent, file)?;
    write_value(&path, &value).map_err(file_error("set", &path))?;

    // An optimization: the kernel then fills new child cgroups itself, five times as fast as this function. So an error
    // can be ignored.
    let _ = write_value(&dir.join("cgroup.clone_children"), "1");
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::hierarchies::V1_CONTROLLERS;

    fn written(controller: &str, v2: bool, limits: &Limits) -> Vec<String> {
        settings_of(controller, v2, limits).iter().map(|s| format!("{}={}", s.file, s.value)).collect()
    }

    #[test]
    fn limits_map_to_cgroup_files() {
        let limits = Limits {
            cpu_shares: Some(102),
            cpu_weight: Some(4),
            cpu_quota_us: Some(25_000),
            memory_limit_bytes: Some(1 << 20),
            pids_limit: Some(9),
            oom_group: true,
            ..Limits::default()
        };
        assert_eq!(
            written("cpu", false, &limits),
            ["cpu.shares=102", "cpu.cfs_period_us=100000", "cpu.cfs_quota_us=25000"]
        );
        assert_eq!(
            written("memory", false, &limits),
            ["memory.limit_in_bytes=1048576", "memory.memsw.limit_in_bytes=1048576"]
        );
        assert_eq!(written("pids", false, &limits), ["pids.max=9"]);

        let v2 = written("", true, &limits);
        assert_eq!(v2[..3], ["cpu.weight=4", "cpu.max=25000 100000", "memory.max=1048576"]);
        assert_eq!(v2[3..], ["memory.swap.max=0", "memory.oom.group=1", "pids.max=9"]);

        for controller in V1_CONTROLLERS {
            assert!(written(controller, false, &Limits::default()).is_empty());
        }

        let taken = |controller, v2, limits: &Limits| -> Vec<String> {
            removals(controller, v2, limits).iter().map(|s| format!("{}={}", s.file, s.value)).collect()
        };
        assert_eq!(taken("cpu", false, &Limits::default()), ["cpu.cfs_quota_us=-1"]);
        assert_eq!(
            taken("memory", false, &Limits::default()),
            ["memory.limit_in_bytes=-1", "memory.memsw.limit_in_bytes=-1"]
        );
        assert_eq!(taken("", true, &Limits::default()), ["cpu.max=max", "memory.max=max", "memory.swap.max=max"]);
        assert!(taken("", true, &limits).is_empty());
    }
}
