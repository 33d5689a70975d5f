//! The file in which the node agent stores the Services, for the DNS server and for its own next start.
//!
//! The file begins with a snapshot: a complete `NetworkRules` protobuf message. Each change is appended as field 15, so
//! the cost for the writer and the reader is proportional to the change. When the changes outgrow the snapshot, the
//! agent rewrites the file. The agent does not fsync the file, so after a power failure a reader applies the changes up
//! to the first corrupt one. The snapshot and each change begin with their checksum.
//!
//! The fuzz target `rules_file` includes this module, so it uses no other module of its crate.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::MetadataExt,
    path::PathBuf,
};

use minipod_fs::checksum;
use minipod_fs::replace::{Fsync, ReadableBy, replace_and_keep_open};
use minipod_proto::v1::{NetworkRules, ServiceRoute};
use prost::{
    Message as _,
    encoding::{self, DecodeContext},
};

/// The protobuf field number of `services`.
const SERVICES: u32 = 1;
/// The protobuf field number of a change, and the tag byte that starts such a field.
const CHANGE: u32 = 15;
const CHANGE_KEY: u8 = 15 << 3 | 2;
/// The minimum budget for appended changes, so that a small file is not rewritten all the time.
const CHANGES_BYTES: usize = 64 << 10;

/// Splits a message with a length prefix off the start of `bytes`. Returns the message, and the bytes after it.
#[must_use]
pub fn split_message(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = prost::decode_length_delimiter(&mut bytes).ok()?;
    bytes.split_at_checked(length)
}

/// Writes the file.
#[derive(Debug)]
pub struct RulesWriter {
    path: PathBuf,
    /// The file, and the bytes that may still be appended. `None`: the file has to be replaced.
    open: Option<(File, usize)>,
    /// The checksum of all bytes in the file.
    written: crc32fast::Hasher,
}

impl RulesWriter {
    /// Creates a writer without touching the file.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, open: None, written: crc32fast::Hasher::new() }
    }

    /// Whether the file contains everything that was passed to this writer. If not, the caller must call
    /// [`RulesWriter::replace`].
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.open.as_ref().is_some_and(|(file, _)| file.metadata().is_ok_and(|file| file.nlink() > 0))
    }

    /// Whether `content` is what this writer has put into the file. If not, the file is no longer current.
    pub fn verify(&mut self, content: &[u8]) -> bool {
        let is_intact = crc32fast::hash(content) == self.written.clone().finalize();
        if !is_intact {
            self.open = None;
        }
        is_intact
    }

    /// Appends a change. If it exceeds the budget or the write fails, the file is no longer current.
    pub fn append(&mut self, change: &NetworkRules) {
        let Some((mut file, remaining_bytes)) = self.open.take() else { return };
        let mut bytes = Vec::new();
        encoding::bytes::encode(CHANGE, &checksum::add(&change.encode_to_vec()), &mut bytes);
        if let Some(remaining_bytes) = remaining_bytes.checked_sub(bytes.len())
            && file.write_all(&bytes).is_ok()
        {
            self.written.update(&bytes);
            self.open = Some((file, remaining_bytes));
        }
    }

    /// Replaces the file with a snapshot of these Services. `base` supplies the snapshot's other fields.
    ///
    /// # Errors
    /// When the file cannot be written. The old one stays.
    pub fn replace<'a>(
        &mut self,
        services: impl Iterator<Item = &'a ServiceRoute>,
        base: &NetworkRules,
    ) -> io::Result<()> {
        self.open = None;
        let mut bytes = base.encode_to_vec();
        for service in services {
            encoding::message::encode(SERVICES, service, &mut bytes);
        }

        // `is_complete` is written last, so a truncated file lacks it.
        bytes.extend(NetworkRules { is_complete: true, ..NetworkRules::default() }.encode_to_vec());
        let bytes = checksum::add(&bytes);

        let temp_path = self.path.with_extension("draft");
        let file = replace_and_keep_open(&self.path, &temp_path, &bytes, ReadableBy::Umask, Fsync::Nothing)?;
        self.written.reset();
        self.written.update(&bytes);
        self.open = Some((file, bytes.len().max(CHANGES_BYTES)));
        Ok(())
    }
}

/// Identifies a state of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
}

impl Version {
    fn of(file: &fs::Metadata) -> Version {
        Version { inode: file.ino(), bytes: file.len(), modified: (file.mtime(), file.mtime_nsec()) }
    }
}

/// Reads the file incrementally.
#[derive(Debug)]
pub struct RulesReader {
    path: PathBuf,
    seen: Option<Version>,
    /// The file whose snapshot has been read, and the position of its next change. While the file is open, no other
    /// file gets its inode number.
    open: Option<(File, u64)>,
}

impl RulesReader {
    /// Reads nothing yet.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, seen: None, open: None }
    }

    /// The messages that are new since the last call. One with `is_complete` replaces all earlier ones, and the very
    /// first is such a message. A missing or corrupt file yields no messages.
    pub fn read_updates(&mut self) -> Vec<NetworkRules> {
        let Ok(version) = fs::metadata(&self.path).map(|file| Version::of(&file)) else { return Vec::new() };
        if self.seen == Some(version) {
            return Vec::new();
        }
        let Ok(updates) = self.read(version) else { return Vec::new() };
        self.seen = Some(version);
        updates
    }

    fn read(&mut self, version: Version) -> io::Result<Vec<NetworkRules>> {
        let mut bytes = Vec::new();
        if let Some((file, position)) = &mut self.open
            && file.metadata()?.ino() == version.inode
        {
            file.seek(SeekFrom::Start(*position))?;
            file.read_to_end(&mut bytes)?;
            // The previous call may have read past the file size that it recorded.
            if bytes.first() == Some(&CHANGE_KEY) || self.seen.is_some_and(|seen| seen.bytes < *position) {
                let (updates, used) = changes(&bytes);
                *position += used as u64;
                return Ok(updates);
            }
        }

        let mut file = File::open(&self.path)?;
        bytes.clear();
        file.read_to_end(&mut bytes)?;
        let (updates, used) = parse(&bytes);
        self.open = (!updates.is_empty()).then_some((file, used as u64));
        Ok(updates)
    }
}

/// The messages of a whole file, and their total size in bytes.
fn parse(bytes: &[u8]) -> (Vec<NetworkRules>, usize) {
    let mut rest = bytes;
    let mut length = 0;
    while let Ok((field, wire_type)) = encoding::decode_key(&mut rest)
        && field != CHANGE
        && encoding::skip_field(wire_type, field, &mut rest, DecodeContext::default()).is_ok()
    {
        length = bytes.len() - rest.len();
    }

    let Some(first) = decode(&bytes[..length]).filter(|first| first.is_complete) else {
        return (Vec::new(), 0);
    };
    let (mut updates, used) = changes(&bytes[length..]);
    updates.insert(0, first);
    (updates, length + used)
}

fn decode(stored: &[u8]) -> Option<NetworkRules> {
    NetworkRules::decode(checksum::verify(stored)?).ok()
}

/// The intact changes at the start of `bytes`, and their total size in bytes.
fn changes(bytes: &[u8]) -> (Vec<NetworkRules>, usize) {
    let mut updates = Vec::new();
    let mut used = 0;
    while let Some((message, rest)) = bytes[used..].strip_prefix(&[CHANGE_KEY]).and_then(split_message)
        && let Some(change) = decode(message)
    {
        updates.push(change);
        used = bytes.len() - rest.len();
    }
    (updates, used)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(key: &str) -> ServiceRoute {
        ServiceRoute { key: key.into(), ..ServiceRoute::default() }
    }

    fn change(key: &str) -> NetworkRules {
        NetworkRules { services: vec![service(key)], ..NetworkRules::default() }
    }

    /// The keys of the Services, with `!` after each complete message.
    fn shown(updates: &[NetworkRules]) -> String {
        let mut text = String::new();
        for message in updates {
            text.extend(message.services.iter().map(|service| service.key.as_str()));
            text += if message.is_complete { "!" } else { "" };
        }
        text
    }

    #[test]
    fn a_reader_gets_only_what_is_new() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("rules");
        let mut reader = RulesReader::new(path.clone());
        let mut writer = RulesWriter::new(path.clone());
        assert_eq!((shown(&reader.read_updates()).as_str(), writer.is_current()), ("", false));

        fs::write(&path, NetworkRules { is_complete: true, ..change("old") }.encode_to_vec()).expect("written");
        assert_eq!(shown(&reader.read_updates()), "old!");
        writer.replace([service("a"), service("b")].iter(), &NetworkRules::default()).expect("written");
        writer.append(&change("c"));
        assert_eq!(shown(&reader.read_updates()), "ab!c");

        writer.append(&change("d"));
        writer.append(&change("e"));
        assert_eq!((shown(&reader.read_updates()).as_str(), shown(&reader.read_updates()).as_str()), ("de", ""));

        let by_old_program = NetworkRules::decode(&*fs::read(&path).expect("read")).expect("decoded");
        assert_eq!(shown(&[by_old_program]), "ab!");
        assert!(writer.is_current());

        writer.append(&change(&"x".repeat(CHANGES_BYTES)));
        assert_eq!((shown(&reader.read_updates()).as_str(), writer.is_current()), ("", false));
    }

    #[test]
    fn a_corrupt_byte_does_not_affect_earlier_messages() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("rules");
        for seed in 0..200_usize {
            // A linear congruential generator.
            let mut state = seed;
            let mut below = |end: usize| {
                state = state.wrapping_mul(1_103_515_245).wrapping_add(12_345);
                (state >> 8) % end
            };
            let mut writer = RulesWriter::new(path.clone());
            writer.replace([service("a")].iter(), &NetworkRules::default()).expect("written");
            let mut ends = vec![fs::read(&path).expect("read").len()];
            let mut written = Vec::new();
            for _ in 0..below(6) {
                let next = change(&"x".repeat(below(300)));
                writer.append(&next);
                ends.push(fs::read(&path).expect("read").len());
                written.push(next);
            }
            let mut bytes = fs::read(&path).expect("read");
            let (whole, used) = parse(&bytes);
            assert_eq!(whole[1..], written[..], "seed {seed}");
            assert_eq!(used, bytes.len(), "seed {seed}");

            let offset = below(bytes.len());
            let intact = ends.iter().filter(|end| **end <= offset).count();
            assert_eq!(parse(&bytes[..offset]).0, whole[..intact], "seed {seed}");
            bytes[offset] = below(256).to_le_bytes()[0];
            // The snapshot has no length prefix, so a corrupt tag of the first change can look like a part of it.
            assert!(parse(&bytes).0.starts_with(&whole[..intact]) || offset == ends[0], "seed {seed}");
        }
    }

    #[test]
    fn no_changed_bit_yields_a_wrong_message() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("rules");
        let mut writer = RulesWriter::new(path.clone());
        writer.replace([service("a"), service("b")].iter(), &NetworkRules::default()).expect("written");
        writer.append(&change("c"));
        writer.append(&change("d"));
        let bytes = fs::read(&path).expect("read");
        assert!(writer.verify(&bytes));

        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&bytes).0.starts_with(&parse(&damaged).0), "bit {bit}");
            assert!(!writer.verify(&damaged) && !writer.is_current());
        }
    }

    #[test]
    fn a_truncated_file_yields_its_intact_changes() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("rules");
        let mut writer = RulesWriter::new(path.clone());
        writer.replace([service("a")].iter(), &NetworkRules::default()).expect("written");
        writer.append(&change("b"));
        writer.append(&change("c"));
        let bytes = fs::read(&path).expect("read");
        let mut states: Vec<String> = (0..=bytes.len()).map(|length| shown(&parse(&bytes[..length]).0)).collect();
        states.dedup();
        assert_eq!(states, ["", "a!", "a!b", "a!bc"]);
        assert_eq!(shown(&parse(&[&bytes[..], &[0; 9]].concat()).0), "a!bc");

        // A reader that sees a partly written change returns it once the rest has arrived.
        let mut reader = RulesReader::new(path.clone());
        let (start, end) = bytes.split_at(bytes.len() - 2);
        fs::write(&path, start).expect("written");
        assert_eq!(shown(&reader.read_updates()), "a!b");
        File::options().append(true).open(&path).and_then(|mut file| file.write_all(end)).expect("written");
        assert_eq!(shown(&reader.read_updates()), "c");
    }
}
