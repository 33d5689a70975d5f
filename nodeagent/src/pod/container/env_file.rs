//! Reads environment variable files. A container writes such a file into a volume for the containers that start later
//! (KEP-3721).
//!
//! A line is `NAME='value'`. The text between the quotes is the value, without escapes, and can span several lines.
//! Spaces around the name and the value, empty lines, and lines that begin with `#` are ignored. Any other shell
//! syntax, such as double quotes, is an error that reports the line number. If the parser accepted such a line, it
//! could read a different value than a shell does.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open};
use nix::sys::stat::Mode;

use minipod_fs::lookup::open_within;

/// Larger files are rejected. ConfigMap data has the same limit.
const MAX_BYTES: u64 = 1 << 20;

/// Reads the variables from the file `path` in a volume. `None` if there is no such file.
///
/// The container that writes to the volume is not trusted. A symlink cannot lead out of the volume, and only regular
/// files are opened: reading a pipe could block, and opening a device can have side effects (`/dev/watchdog`).
///
/// # Errors
/// When the file cannot be used. The message gives the reason.
pub fn read(volume: &Path, path: &str) -> Result<Option<BTreeMap<String, String>>, String> {
    let failed = |errno: Errno| format!("open it: {}", errno.desc());
    let dir = open(volume, OFlag::O_DIRECTORY | OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).map_err(failed)?;
    let resolve_flags =
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    let path_fd =
        match open_within(&dir, path, OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve_flags)) {
            Ok(path_fd) => File::from(path_fd),
            Err(Errno::ENOENT | Errno::ENOTDIR) => return Ok(None),
            Err(Errno::EXDEV) => return Err("it leads out of the volume".to_owned()),
            Err(errno) => return Err(failed(errno)),
        };

    let unreadable = |error: io::Error| format!("read it: {error}");
    if !path_fd.metadata().map_err(unreadable)?.is_file() {
        return Err("it is not a regular file".to_owned());
    }

    // Reopen through the descriptor to get exactly the file that was checked, which may have been replaced since.
    let path = format!("/proc/self/fd/{}", path_fd.as_raw_fd());
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let file = File::from(open(path.as_str(), flags, Mode::empty()).map_err(failed)?);
    let mut bytes = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(format!("it has more than {MAX_BYTES} bytes"));
    }

    let text = String::from_utf8(bytes).map_err(|_| "it is not UTF-8 text".to_owned())?;
    parse(&text).map(Some)
}

/// Parses the variables. If a name occurs several times the last value wins, as in a shell.
fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut values = BTreeMap::new();
    let mut rest = text;
    let mut line = 1;
    loop {
        let blanks = rest.len() - rest.trim_start_matches([' ', '\t', '\n']).len();
        line += rest[..blanks].matches('\n').count();
        rest = &rest[blanks..];
        if rest.is_empty() {
            return Ok(values);
        }

        let end = rest.find('\n').unwrap_or(rest.len());
        if rest.starts_with('#') {
            rest = &rest[end..];
            continue;
        }

        let (name, value) = rest[..end].split_once('=').ok_or_else(|| format!("line {line}: want NAME='value'"))?;
        let name = name.trim_end_matches([' ', '\t']);
        let is_name_char = |c: char| c.is_ascii_graphic() && !matches!(c, '\'' | '"' | '`' | '$' | '\\');
        if name.is_empty() || !name.chars().all(is_name_char) {
            return Err(format!("line {line}: want a name before =, found {name:?}"));
        }

        let value_at = end - value.trim_start_matches([' ', '\t']).len();
        let quoted = rest[value_at..].strip_prefix('\'');
        let quoted = quoted.ok_or_else(|| format!("line {line}: want the value of {name} in single quotes"))?;
        let (value, after) =
            quoted.split_once('\'').ok_or_else(|| format!("line {line}: the quote of {name} is not closed"))?;
        values.insert(name.to_owned(), value.to_owned());
        line += value.matches('\n').count();
        rest = after.trim_start_matches([' ', '\t']);
        if !rest.is_empty() && !rest.starts_with('\n') {
            return Err(format!("line {line}: want nothing after the value of {name}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::{SFlag, mknod};

    use super::*;

    #[test]
    fn env_files_are_parsed_and_errors_report_the_line() {
        type Values<'a> = &'a [(&'a str, &'a str)];
        let table: &[(&str, Result<Values<'_>, &str>)] = &[
            ("", Ok(&[])),
            ("\n \t\n# A='no'\n  # B=no", Ok(&[])),
            ("A='a'", Ok(&[("A", "a")])),
            ("  A = 'a'  \nB=''\nC.d-e='#$`\"\\n'\n", Ok(&[("A", "a"), ("B", ""), ("C.d-e", "#$`\"\\n")])),
            ("A='one\n\n  two # '\nB='b'", Ok(&[("A", "one\n\n  two # "), ("B", "b")])),
            ("A='1'\nA='2'", Ok(&[("A", "2")])),
            ("\nA", Err("line 2: want NAME='value'")),
            ("A='x\ny'\n\nexport B", Err("line 4: want NAME='value'")),
            ("A='a'\nB=b", Err("line 2: want the value of B in single quotes")),
            ("A=\"a\"", Err("line 1: want the value of A in single quotes")),
            ("A=", Err("line 1: want the value of A in single quotes")),
            ("A=\n'a'", Err("line 1: want the value of A in single quotes")),
            ("A='a\nB=b", Err("line 1: the quote of A is not closed")),
            ("A='a''b'", Err("line 1: want nothing after the value of A")),
            ("A='a'$B", Err("line 1: want nothing after the value of A")),
            ("A='x\ny' # why", Err("line 2: want nothing after the value of A")),
            ("A='a'\r\n", Err("line 1: want nothing after the value of A")),
            ("='a'", Err("line 1: want a name before =, found \"\"")),
            ("export A='a'", Err("line 1: want a name before =, found \"export A\"")),
            ("$(x)='a'", Err("line 1: want a name before =, found \"$(x)\"")),
            ("ü='a'", Err("line 1: want a name before =, found \"ü\"")),
        ];

        for (text, expected) in table {
            let own = |pairs: Values<'_>| {
                pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
            };
            assert_eq!(parse(text), expected.map(own).map_err(str::to_owned), "{text:?}");
        }
    }

    #[test]
    fn only_files_of_the_volume_are_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let volume = dir.path().join("v");
        std::fs::create_dir_all(volume.join("deep")).expect("made");
        std::fs::write(dir.path().join("outside"), "A='secret'").expect("written");
        std::fs::write(volume.join("deep/file"), "A='a'").expect("written");
        symlink("deep/file", volume.join("link")).expect("linked");
        symlink("../outside", volume.join("out")).expect("linked");
        symlink(dir.path().join("outside"), volume.join("far")).expect("linked");
        symlink("loop", volume.join("loop")).expect("linked");
        nix::unistd::mkfifo(&volume.join("pipe"), Mode::S_IRUSR).expect("made");

        // No driver has this device number, so opening the device would fail.
        mknod(&volume.join("device"), SFlag::S_IFCHR, Mode::S_IRUSR, 0).expect("made (needs root)");
        std::fs::write(volume.join("large"), "x".repeat((1 << 20) + 1)).expect("written");
        std::fs::write(volume.join("bytes"), [0xff]).expect("written");
        let a = || Ok(Some([("A".to_owned(), "a".to_owned())].into()));

        for (path, expected) in [
            ("deep/file", a()),
            ("link", a()),
            ("none", Ok(None)),
            ("deep/file/none", Ok(None)),
            ("out", Err("it leads out of the volume")),
            ("far", Err("it leads out of the volume")),
            ("deep", Err("it is not a regular file")),
            ("pipe", Err("it is not a regular file")),
            ("device", Err("it is not a regular file")),
            ("large", Err("it has more than 1048576 bytes")),
            ("bytes", Err("it is not UTF-8 text")),
        ] {
            assert_eq!(read(&volume, path), expected.map_err(str::to_owned), "{path}");
        }

        assert!(read(&volume, "loop").is_err_and(|why| why.starts_with("open it: ")));
        assert!(read(&dir.path().join("gone"), "x").is_err());
    }
}
