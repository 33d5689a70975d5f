//! Parses the kernel's tables of counters: files with a name and a number on each line, `io.stat`, and `/proc/net/dev`.

/// The traffic of a network interface in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the kernel's names")]
pub struct Traffic {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// The traffic of a network interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the kernel's names")]
pub struct Interface {
    pub receive: Traffic,
    pub transmit: Traffic,
}

/// A cgroup's I/O on one block device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the kernel's names")]
pub struct DeviceIo {
    pub major: u32,
    pub minor: u32,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub reads: u64,
    pub writes: u64,
}

/// The numbers that follow these names at the start of a line; 0 for a name that is missing.
#[must_use]
pub fn numbers<const N: usize>(text: &str, names: [&str; N]) -> [u64; N] {
    let mut found = [0; N];
    for line in text.lines() {
        let mut words = line.split_ascii_whitespace();
        let name = words.next();
        if let Some(index) = names.iter().position(|wanted| Some(*wanted) == name) {
            found[index] = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
        }
    }
    found
}

/// Parses a line of `/proc/net/dev`: a name, a colon, and eight numbers for each direction.
#[must_use]
pub fn interface(line: &str) -> Option<(&str, Interface)> {
    let (name, counters) = line.rsplit_once(':')?;
    let mut words = counters.split_ascii_whitespace();
    let mut direction = || {
        let mut next = || words.next()?.parse().ok();
        let traffic = Traffic { bytes: next()?, packets: next()?, errors: next()?, dropped: next()? };
        words.nth(3).map(|_| traffic)
    };
    Some((name.trim(), Interface { receive: direction()?, transmit: direction()? }))
}

/// Parses a line of `io.stat`, such as `8:0 rbytes=512 wbytes=0 rios=1 wios=0`.
#[must_use]
pub fn device_io(line: &str) -> Option<DeviceIo> {
    let words = line.split_ascii_whitespace();
    // Some kernels omit the newline after a device without counters. The counters belong to the last device.
    let (major, minor) = words.clone().rev().find_map(|word| word.split_once(':'))?;
    let counter = |name: &str| words.clone().find_map(|word| word.strip_prefix(name)?.parse().ok());
    Some(DeviceIo {
        major: major.parse().ok()?,
        minor: minor.parse().ok()?,
        read_bytes: counter("rbytes=")?,
        written_bytes: counter("wbytes=")?,
        reads: counter("rios=")?,
        writes: counter("wios=")?,
    })
}
