//! Reads tar streams entry by entry, with headers in the old, ustar, GNU and pax formats.
//!
//! The tar crate parses single headers. The crate's iterator is not used, for two reasons. The iterator splits pax
//! records at newlines instead of by their length, but a binary `security.capability` may contain a newline. And it
//! reads headers of any size into memory.
//!
//! *Extended headers* (pax, GNU) come before an entry's own header, and carry values that do not fit into it, such as a
//! long path.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom};

use tar::{EntryType, Header};

use super::ImageError;
use super::error::too_big;

const BLOCK: usize = 512;
const XATTR: &[u8] = b"SCHILY.xattr.";

/// The headers of one entry.
#[derive(Debug)]
pub(super) struct Entry {
    /// The path as written in the archive.
    pub(super) path: Vec<u8>,
    /// The target of a symlink or hard link, as written in the archive.
    pub(super) link: Vec<u8>,
    pub(super) kind: EntryType,
    /// The content size in bytes.
    pub(super) size: u64,
    pub(super) mode: u32,
    pub(super) uid: u64,
    pub(super) gid: u64,
    /// Seconds and nanoseconds since the epoch.
    pub(super) mtime: (i64, u32),
    /// Extended attributes in the archive's order: name and value.
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// The position of the content in the stream.
    pub(super) offset: u64,
}

/// A tar stream. Reading from it returns the content of the current entry.
#[derive(Debug)]
pub(super) struct Tar<R> {
    inner: R,
    skip: fn(&mut R, u64) -> io::Result<()>,
    position: u64,
    content_left: u64,
    padding: u64,
    max_header: u64,
    ended: bool,
}

impl<R: Read> Tar<R> {
    /// Reads a stream that cannot seek. `max_header` limits the size of all headers of one entry together.
    pub(super) fn new(inner: R, max_header: u64) -> Self {
        Self { inner, skip: skip_reading, position: 0, content_left: 0, padding: 0, max_header, ended: false }
    }

    /// The underlying stream. Use it only between entries.
    pub(super) fn inner_mut(&mut self) -> &mut R {
        &mut self.inner
    }

    /// Whether the end marker was read. Otherwise the data may be truncated.
    pub(super) fn is_complete(&self) -> bool {
        self.ended
    }

    /// Reads the next entry. Skips the rest of the current one.
    pub(super) fn next(&mut self) -> Result<Option<Entry>, ImageError> {
        let mut extra = ExtendedHeaders::default();
        let mut header_budget = self.max_header;
        loop {
            let Some(header) = self.header()? else {
                return if extra.is_empty() {
                    Ok(None)
                } else {
                    Err(malformed("a header announces a file that is not there"))
                };
            };

            let kind = header.entry_type();
            let size = if has_content(kind) { number_of(&header, header.entry_size(), |old| &old.size)? } else { 0 };
            if kind.is_pax_local_extensions() {
                let records = self.header_content(size, &mut header_budget)?;
                extra.read_pax(&records)?;
            } else if kind.is_gnu_longname() {
                extra.path = Some(until_nul(self.header_content(size, &mut header_budget)?));
            } else if kind.is_gnu_longlink() {
                extra.link = Some(until_nul(self.header_content(size, &mut header_budget)?));
            } else if kind.is_pax_global_extensions() {
                // A global header has comments for the whole archive, such as git's commit id. They are skipped, but
                // count towards the limit.
                self.begin_extended_header(size, &mut header_budget)?;
            } else {
                return self.entry(&header, extra, size).map(Some);
            }
        }
    }

    fn entry(&mut self, header: &Header, extra: ExtendedHeaders, size: u64) -> Result<Entry, ImageError> {
        let mut kind = header.entry_type();
        if kind.is_gnu_sparse() || extra.is_sparse {
            return Err(ImageError::Unsupported("sparse files in an image archive".to_owned()));
        }

        let path = extra.path.unwrap_or_else(|| header.path_bytes().into_owned());
        if kind.is_file() && path.ends_with(b"/") {
            // The oldest tar format stores a directory as a regular file whose name ends with a slash.
            kind = EntryType::Directory;
        }

        let size = if has_content(kind) { extra.size.unwrap_or(size) } else { 0 };
        let link = extra.link.or_else(|| header.link_name_bytes().map(std::borrow::Cow::into_owned));
        let seconds = i64::try_from(number_of(header, header.mtime(), |old| &old.mtime)?).unwrap_or(0);
        let entry = Entry {
            path,
            link: link.unwrap_or_default(),
            kind,
            size,
            mode: number_of(header, header.mode(), |old| &old.mode)?,
            uid: extra.uid.map_or_else(|| number_of(header, header.uid(), |old| &old.uid), Ok)?,
            gid: extra.gid.map_or_else(|| number_of(header, header.gid(), |old| &old.gid), Ok)?,
            mtime: extra.mtime.unwrap_or((seconds, 0)),
            xattrs: extra.xattrs,
            offset: self.position,
        };
        self.begin_content(size)?;
        Ok(entry)
    }

    /// Reads the next header block; `None` at the end.
    fn header(&mut self) -> Result<Option<Header>, ImageError> {
        if self.ended {
            return Ok(None);
        }

        let rest = self.content_left.saturating_add(self.padding);
        (self.skip)(&mut self.inner, rest).map_err(from_io)?;
        self.position = self.position.saturating_add(rest);
        (self.content_left, self.padding) = (0, 0);
        let mut block = [0; BLOCK];

        // Unlike `read_exact`, this distinguishes the end of the archive from a partial block.
        let mut next_block = self.inner.by_ref().take(BLOCK as u64);
        let read_bytes = io::copy(&mut next_block, &mut block.as_mut_slice()).map_err(from_io)?;
        if self.position == 0 {
            check_compression(&block)?;
        }
        match read_bytes as usize {
            0 => return Ok(None),
            BLOCK => {}
            _ => return Err(cut_short()),
        }

        self.position += BLOCK as u64;
        if block.iter().all(|byte| *byte == 0) {
            self.ended = true;
            return Ok(None);
        }

        let header = Header::from_byte_slice(&block);
        if header.cksum().ok() != Some(checksum(&block)) {
            return Err(malformed("not a tar archive, or damaged: a header's checksum is wrong"));
        }
        Ok(Some(header.clone()))
    }

    fn begin_content(&mut self, size: u64) -> Result<(), ImageError> {
        self.padding = (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64;
        if self.position.checked_add(size).and_then(|end| end.checked_add(BLOCK as u64)).is_none() {
            return Err(malformed("an entry claims more bytes than can be"));
        }
        self.content_left = size;
        Ok(())
    }

    /// Starts to read an extended header, and subtracts its size from `header_budget`. All extended headers of an entry
    /// share one limit, because their content stays in memory until the entry itself is read.
    fn begin_extended_header(&mut self, size: u64, header_budget: &mut u64) -> Result<(), ImageError> {
        let left = header_budget.checked_sub(size.saturating_add(BLOCK as u64));
        *header_budget = left.ok_or_else(|| too_big(self.max_header, "header bytes", "the headers of an entry"))?;
        self.begin_content(size)
    }

    /// Reads the content of an extended header.
    fn header_content(&mut self, size: u64, header_budget: &mut u64) -> Result<Vec<u8>, ImageError> {
        self.begin_extended_header(size, header_budget)?;
        let mut content = Vec::new();
        Read::take(&mut *self, size).read_to_end(&mut content).map_err(from_io)?;
        Ok(content)
    }
}

impl<R: Read + Seek> Tar<R> {
    /// Reads a stream that can seek. This is faster than `new` if only the headers are needed.
    pub(super) fn seekable(inner: R, max_header: u64) -> Self {
        Self { skip: skip_seeking, ..Self::new(inner, max_header) }
    }
}

impl<R: Read> Read for Tar<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let max_bytes = usize::try_from(self.content_left).unwrap_or(usize::MAX).min(buffer.len());
        if max_bytes == 0 {
            return Ok(0);
        }

        let count = self.inner.read(&mut buffer[..max_bytes])?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        self.content_left -= count as u64;
        self.position += count as u64;
        Ok(count)
    }
}

/// The content of the pax and GNU headers before an entry.
#[derive(Debug, Default)]
struct ExtendedHeaders {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    uid: Option<u64>,
    gid: Option<u64>,
    mtime: Option<(i64, u32)>,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    is_sparse: bool,
}

impl ExtendedHeaders {
    fn is_empty(&self) -> bool {
        self.path.is_none() && self.link.is_none() && self.size.is_none() && self.xattrs.is_empty()
    }

    /// Reads pax records. Each is `<length> <key>=<value>\n`, and the length counts the whole record.
    fn read_pax(&mut self, mut records: &[u8]) -> Result<(), ImageError> {
        let bad = || malformed("a pax header is malformed");
        while !records.is_empty() {
            let space = records.iter().take(20).position(|b| *b == b' ').ok_or_else(bad)?;
            let length: usize = number(&records[..space]).ok_or_else(bad)?;
            let record = records.get(space + 1..length).ok_or_else(bad)?;
            let record = record.strip_suffix(b"\n").ok_or_else(bad)?;
            let equals = record.iter().position(|b| *b == b'=').ok_or_else(bad)?;
            self.set(&record[..equals], &record[equals + 1..]).ok_or_else(bad)?;
            records = &records[length..];
        }

        Ok(())
    }

    fn set(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match key {
            b"path" => self.path = Some(value.to_vec()),
            b"linkpath" => self.link = Some(value.to_vec()),
            b"size" => self.size = Some(number(value)?),
            b"uid" => self.uid = Some(number(value)?),
            b"gid" => self.gid = Some(number(value)?),
            b"mtime" => self.mtime = Some(time(value)?),
            _ if key.starts_with(b"GNU.sparse.") => self.is_sparse = true,
            _ if key.starts_with(XATTR) => self.xattrs.push((key[XATTR.len()..].to_vec(), value.to_vec())),
            _ => {}
        }

        Some(())
    }
}

fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok().filter(|t| !t.starts_with('+'))?.parse().ok()
}

/// Parses `[-]seconds[.fraction]` into seconds and nanoseconds.
fn time(text: &[u8]) -> Option<(i64, u32)> {
    let text = std::str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }

    let nanos = fraction.bytes().chain(std::iter::repeat(b'0')).take(9).fold(0, |n, b| n * 10 + u32::from(b - b'0'));
    let whole: i64 = seconds.parse().ok()?;
    if text.starts_with('-') && nanos > 0 {
        return Some((whole.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some((whole, nanos))
}

/// The number in a header's `field`. `parsed` is the tar crate's result for it. The crate rejects a blank field, but
/// here a blank field means zero, as in other tar readers.
fn number_of<T: Default>(
    header: &Header,
    parsed: io::Result<T>,
    field: fn(&tar::OldHeader) -> &[u8],
) -> Result<T, ImageError> {
    let blank = || field(header.as_old()).iter().all(|byte| matches!(byte, 0 | b' '));
    parsed.or_else(|error| if blank() { Ok(T::default()) } else { Err(ImageError::Archive(error)) })
}

/// Whether an entry has content. Links, directories, devices and pipes have none, even if their header gives a size.
fn has_content(kind: EntryType) -> bool {
    !(kind.is_hard_link()
        || kind.is_symlink()
        || kind.is_dir()
        || kind.is_character_special()
        || kind.is_block_special()
        || kind.is_fifo())
}

fn checksum(block: &[u8; BLOCK]) -> u32 {
    let sum = |bytes: &[u8]| bytes.iter().map(|b| u32::from(*b)).sum::<u32>();
    // Bytes 148 to 155 are the checksum field itself, which counts as eight spaces.
    sum(&block[..148]) + 8 * u32::from(b' ') + sum(&block[156..])
}

fn until_nul(mut text: Vec<u8>) -> Vec<u8> {
    text.truncate(text.iter().position(|b| *b == 0).unwrap_or(text.len()));
    text
}

fn skip_reading<R: Read>(reader: &mut R, bytes: u64) -> io::Result<()> {
    if io::copy(&mut reader.take(bytes), &mut io::sink())? < bytes {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

fn skip_seeking<R: Read + Seek>(reader: &mut R, bytes: u64) -> io::Result<()> {
    if bytes == 0 {
        return Ok(());
    }
    // Seeking beyond the end is not an error, so this reads the last byte to detect a truncated archive.
    let step = i64::try_from(bytes - 1).map_err(io::Error::other)?;
    reader.seek(SeekFrom::Current(step))?;
    reader.read_exact(&mut [0])
}

/// Converts an I/O error. If the error wraps an [`ImageError`] of an underlying reader, returns that inner error.
pub(super) fn from_io(error: io::Error) -> ImageError {
    match error.downcast::<ImageError>() {
        Ok(image_error) => image_error,
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => cut_short(),
        Err(error) => ImageError::Archive(error),
    }
}

/// Recognizes the first block of a compression format that minipod cannot read.
fn check_compression(block: &[u8; BLOCK]) -> Result<(), ImageError> {
    let program = match block {
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => "xz",
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => "bzip2",
        _ => return Ok(()),
    };
    Err(ImageError::Unsupported(format!(
        "{program} compression; want gzip, zstd or none: {program} -dc FILE | minictl image load -"
    )))
}

fn cut_short() -> ImageError {
    ImageError::Malformed("the archive is cut short".to_owned())
}

fn malformed(text: &str) -> ImageError {
    ImageError::Malformed(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_times() {
        for (text, want) in [
            ("0", Some((0, 0))),
            ("1700000000", Some((1_700_000_000, 0))),
            ("1700000000.5", Some((1_700_000_000, 500_000_000))),
            ("1.000000001999", Some((1, 1))),
            ("-1", Some((-1, 0))),
            ("-1.25", Some((-2, 750_000_000))),
            ("-0.25", Some((-1, 750_000_000))),
            ("1.x", None),
            ("", None),
            ("-9223372036854775808.5", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(time(text.as_bytes()), want, "{text}");
        }
    }

    #[test]
    fn blank_numbers_of_a_header_are_zero() {
        // Fuzzing found that the tar crate rejects these fields. GNU tar and Go read them as 0.
        for blank in [0, b' '] {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[0] = b'a';
            let old = header.as_old_mut();
            for field in [&mut old.uid[..], &mut old.gid, &mut old.mode, &mut old.mtime, &mut old.size] {
                field.fill(blank);
            }

            header.set_cksum();
            let archive = [header.as_bytes().as_slice(), &[0; 2 * BLOCK]].concat();
            let mut tar = Tar::new(archive.as_slice(), 1 << 20);
            let entry = tar.next().expect("read").expect("an entry");
            let numbers = (entry.uid, entry.gid, entry.mode, entry.mtime, entry.size);
            assert_eq!((entry.path.as_slice(), numbers), (b"a".as_slice(), (0, 0, 0, (0, 0), 0)));
            assert!(tar.next().expect("read").is_none() && tar.is_complete());

            header.as_old_mut().uid.copy_from_slice(b"  12x\0  ");
            header.set_cksum();
            assert!(Tar::new(header.as_bytes().as_slice(), 1 << 20).next().is_err(), "what is no number is none");
        }
    }

    #[test]
    fn reads_pax_records_by_length() {
        let mut extra = ExtendedHeaders::default();
        let value = b"\x01\n\0=x";
        let mut records = b"0 path=a\nb\n".to_vec();
        records[0] = b'0' + u8::try_from(records.len()).expect("short") % 10;
        records.insert(0, b'1');

        // "12 path=a\nb\n" is 12 bytes.
        records[1] = b'2';
        let xattr = [b" SCHILY.xattr.security.capability=".as_slice(), value, b"\n"].concat();
        records.extend(format!("{}", xattr.len() + 2).into_bytes());
        records.extend(&xattr);
        extra.read_pax(&records).expect("good records");
        assert_eq!(extra.path.as_deref(), Some(b"a\nb".as_slice()));
        assert_eq!(extra.xattrs, [(b"security.capability".to_vec(), value.to_vec())]);

        for bad in ["5", "x a=b\n", "99 a=b\n", "6 a=bc", "3 a\n", "0 a=b\n", "12 size=-1\n\n", "+6 a=b\n"] {
            assert!(ExtendedHeaders::default().read_pax(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}
