//! Parses the kernel's list of mounts (proc_pid_mountinfo(5)). The list is bytes, because a path need not be UTF-8.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

/// The mount list of this process's mount namespace.
pub const OF_PROCESS: &str = "/proc/self/mountinfo";

/// One mount of the list.
#[derive(Debug, Clone, Copy)]
pub struct MountLine<'a> {
    /// The number that /proc/PID/fdinfo shows as `mnt_id`.
    pub id: u64,
    /// Whether new mounts below this mount also appear in its peers.
    pub is_shared: bool,
    /// The type of the file system, such as `cgroup2`.
    pub file_system: &'a [u8],
    root: &'a [u8],
    source: &'a [u8],
    point: &'a [u8],
    options: &'a [u8],
}

/// Parses a mount list in order, skipping malformed lines.
pub fn parse(list: &[u8]) -> impl DoubleEndedIterator<Item = MountLine<'_>> {
    list.split(|byte| *byte == b'\n').filter_map(MountLine::parse)
}

impl<'a> MountLine<'a> {
    /// Parses a line without its newline. `None` if the line is malformed.
    #[must_use]
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let mut fields = line.split(|byte| *byte == b' ');
        let id = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let root = fields.nth(2)?;
        let point = fields.next()?;
        let tags = fields.by_ref().take_while(|field| *field != b"-");
        let is_shared = tags.filter(|tag| tag.starts_with(b"shared:")).count() > 0;
        let file_system = fields.next()?;
        let source = fields.next()?;
        let options = fields.next()?;
        Some(Self { id, is_shared, file_system, root, source, point, options })
    }

    /// The directory of the file system that the mount shows.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        unescape(self.root)
    }

    /// What is mounted, such as `/dev/sda1` or `nas:/photos`.
    #[must_use]
    pub fn source(&self) -> PathBuf {
        unescape(self.source)
    }

    /// The mount point, as a path without symlinks.
    #[must_use]
    pub fn point(&self) -> PathBuf {
        unescape(self.point)
    }

    /// Whether the file system has this option. cgroup v1 controllers appear as options.
    #[must_use]
    pub fn has_option(&self, name: &str) -> bool {
        self.options.split(|byte| *byte == b',').any(|option| option == name.as_bytes())
    }
}

/// Decodes the octal escapes for space, tab, newline and backslash.
fn unescape(field: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((&first, tail)) = rest.split_first() {
        let digits = tail.get(..3).filter(|_| first == b'\\');
        let code = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        path.push(code.unwrap_or(first));
        rest = if code.is_some() { &tail[3..] } else { tail };
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fastrand::Rng;

    use super::*;

    /// A random path made of bytes that resemble mountinfo syntax, and its escaped form.
    fn random_path(random: &mut Rng) -> (Vec<u8>, Vec<u8>) {
        const PIECES: [&[u8]; 10] = [b"/", b" ", b"\t", b"\n", b"\\", b"040", b" - ", b" shared:1", b"\xff", b"a"];
        let pieces = (0..random.usize(..8)).map(|_| PIECES[random.usize(..PIECES.len())]);
        let path: Vec<u8> = b"/".iter().chain(pieces.flatten()).copied().collect();
        let escaped = path.iter().flat_map(|byte| match byte {
            b' ' | b'\t' | b'\n' | b'\\' => format!("\\{byte:03o}").into_bytes(),
            _ => vec![*byte],
        });
        (path.clone(), escaped.collect())
    }

    #[test]
    fn random_lines_round_trip_and_truncated_lines_yield_no_other_path() {
        let mut random = Rng::with_seed(1);
        for _ in 0..2_000 {
            let ((root, escaped_root), (point, escaped_point)) = (random_path(&mut random), random_path(&mut random));
            let id = random.u64(..);
            let tags = ["", " master:2", " shared:1", " shared:1 master:2"][random.usize(..4)];
            let source = ["", "-", "shared:1", "/dev/sda"][random.usize(..4)];
            let head = format!("{id} 1 0:1 ");
            let tail = format!(" rw,cpu{tags} - cgroup {source} rw,cpuset\n");
            let line = [head.as_bytes(), &escaped_root, b" ", &escaped_point, tail.as_bytes()].concat();
            let mounts: Vec<MountLine> = parse(&line).collect();
            let [mount] = mounts[..] else { panic!("{}: {mounts:?}", line.escape_ascii()) };
            assert_eq!((mount.id, mount.is_shared), (id, tags.contains("shared")));
            assert_eq!(mount.root().into_os_string().into_vec(), root);
            assert_eq!(mount.point().into_os_string().into_vec(), point);
            assert!(mount.file_system == b"cgroup" && mount.has_option("cpuset") && !mount.has_option("cpu"));
            assert!(parse(&line[..random.usize(..line.len())]).all(|cut| cut.point() == mount.point()));
        }
    }

    #[test]
    fn only_whole_escapes_are_decoded() {
        assert_eq!(unescape(b"/a\\040b\\134c"), Path::new("/a b\\c"));
        assert_eq!(unescape(b"/a\\9"), Path::new("/a\\9"));
    }

    #[test]
    fn each_line_of_the_kernel_is_a_mount() {
        let list = std::fs::read(OF_PROCESS).expect("the list");
        assert_eq!(parse(&list).count(), list.iter().filter(|byte| **byte == b'\n').count());
        assert!(parse(&list).any(|mount| mount.file_system == b"proc" && mount.point() == Path::new("/proc")));
    }
}
