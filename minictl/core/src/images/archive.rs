//! For `minictl image load`: lists the files of an image archive with their digests, and streams the requested ones.
//! Only the nodes parse the images.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read, Seek as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use minipod_cluster_images::BLOB_FRAME_BYTES;
use minipod_proto::v1::cluster_image_load_start::File as ListedFile;
use sha2::{Digest as _, Sha256};

use crate::error::CliError;

/// The maximum number of files that the API server accepts in a listing. An archive with more is sent whole.
const MAX_FILES: usize = 10_000;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
pub const ARCHIVE_HINT: &str = "an image archive is one tar file: an OCI layout or a root file system";

/// Where an archive is read from.
pub enum ArchiveSource {
    /// A file, or `-` for standard input.
    Path(PathBuf),
    /// The output of a subprocess.
    Pipe {
        /// The pipe's name in messages, such as `standard input`.
        name: String,
        /// The archive's bytes.
        reader: Box<dyn Read + Send>,
    },
}

/// An archive whose files are hashed.
pub struct ListedArchive {
    pub files: Vec<ListedFile>,
    /// The file that has the blobs: the original, or its decompressed copy.
    content: Arc<File>,
    /// The byte range of each blob in `content`, by its digest.
    blobs: BTreeMap<String, Range<u64>>,
}

impl ListedArchive {
    /// Reads and hashes the archive (blocking). Pipes and compressed archives are spooled to anonymous temporary files.
    pub fn read(source: ArchiveSource) -> Result<ListedArchive, CliError> {
        let (name, original) = open(source)?;
        let unreadable = || CliError::file("read", &name);
        let original_bytes = original.metadata().map_err(unreadable())?.len();
        if original_bytes == 0 {
            return Err(CliError::failed(format!("{name} is empty"), ARCHIVE_HINT));
        }

        let original = Arc::new(original);
        let mut content = match inflater(&original).map_err(unreadable())? {
            Some(mut inflated) => Arc::new(spool(&mut inflated, &name)?),
            None => Arc::clone(&original),
        };
        let ranges = image_files(&content).map_err(unreadable())?.unwrap_or_else(|| {
            content = Arc::clone(&original);
            BTreeMap::from([(String::new(), 0..original_bytes)])
        });

        let mut files = Vec::new();
        let mut blobs = BTreeMap::new();
        let mut by_start = BTreeMap::<u64, String>::new();
        for (path, range) in ranges {
            // Several links may point to the same large layer.
            let known = by_start.get(&range.start).cloned();
            let digest = known.map_or_else(|| digest_of(&content, &range), Ok).map_err(unreadable())?;
            by_start.insert(range.start, digest.clone());
            files.push(ListedFile { path, digest: digest.clone(), bytes: range.end - range.start });
            blobs.insert(digest, range);
        }

        Ok(ListedArchive { files, content, blobs })
    }

    /// The size of all blobs.
    pub fn bytes(&self) -> u64 {
        self.blobs.values().map(|range| range.end - range.start).sum()
    }

    /// Streams these blobs in sequence. Also returns their total size.
    pub fn blobs(
        &self,
        digests: &[String],
    ) -> Result<(impl Stream<Item = io::Result<Bytes>> + Send + use<>, u64), CliError> {
        let unknown =
            |digest| CliError::FailedWithoutHint(format!("the API server wants {digest}, which is no file here"));
        let ranges = digests.iter().map(|digest| self.blobs.get(digest).cloned().ok_or_else(|| unknown(digest)));
        let ranges = ranges.collect::<Result<Vec<_>, _>>()?;
        let bytes = ranges.iter().map(|range| range.end - range.start).sum();
        Ok((chunks(Arc::clone(&self.content), ranges), bytes))
    }
}

/// Returns the archive's name for messages, and a seekable file.
fn open(source: ArchiveSource) -> Result<(String, File), CliError> {
    match source {
        ArchiveSource::Pipe { name, mut reader } => spool(&mut reader, &name).map(|file| (name, file)),
        ArchiveSource::Path(path) if path == Path::new("-") => {
            if io::stdin().is_terminal() {
                return Err(CliError::usage(
                    "standard input is a terminal",
                    "docker save IMAGE | minictl image load -",
                ));
            }
            open(ArchiveSource::Pipe { name: "standard input".to_owned(), reader: Box::new(io::stdin()) })
        }
        ArchiveSource::Path(path) => {
            let file = File::open(&path).map_err(CliError::file("read", &path))?;
            if !file.metadata().map_err(CliError::file("read", &path))?.is_file() {
                return Err(CliError::usage(format!("{} is not a file", path.display()), ARCHIVE_HINT));
            }
            Ok((path.display().to_string(), file))
        }
    }
}

fn spool(reader: &mut dyn Read, name: &str) -> Result<File, CliError> {
    let no_room = |error| {
        let message = format!("copy {name} into {}: {error}", std::env::temp_dir().display());
        CliError::failed(message, "set TMPDIR to a directory with room for the whole archive")
    };
    let mut file = tempfile::tempfile().map_err(no_room)?;

    match io::copy(&mut BufReader::with_capacity(BLOB_FRAME_BYTES, reader), &mut file) {
        Ok(_) => Ok(file),
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            Err(no_room(error))
        }
        Err(error) => Err(CliError::file("read", name)(error)),
    }
}

/// A decompressing reader, if the file is compressed with gzip or zstd.
fn inflater(mut file: &File) -> io::Result<Option<Box<dyn Read + '_>>> {
    let mut head = [0; 4];
    let count = file.read_at(&mut head, 0)?;
    file.rewind()?;
    Ok(match &head[..count] {
        head if head.starts_with(&GZIP_MAGIC) => Some(Box::new(flate2::read::MultiGzDecoder::new(file))),
        head if head == ZSTD_MAGIC => Some(Box::new(zstd::Decoder::new(file)?)),
        _ => None,
    })
}

/// The byte range of each file in an OCI layout or `docker save` archive. `None` for any other format, which is left to
/// the node to validate.
fn image_files(mut file: &File) -> io::Result<Option<BTreeMap<String, Range<u64>>>> {
    let length = file.metadata()?.len();
    file.rewind()?;
    let mut files = BTreeMap::new();
    let mut links = Vec::new();
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let Ok(entry) = entry else { return Ok(None) };
        let range = entry.raw_file_position()..entry.raw_file_position().saturating_add(entry.size());
        let kind = entry.header().entry_type();
        if kind.is_file() && range.end > length {
            return Err(io::Error::other("the archive is cut off"));
        }

        let Ok(path) = String::from_utf8(entry.path_bytes().into_owned()) else { continue };
        let path = path.strip_prefix("./").unwrap_or(&path);
        if normalize_path(path) != path {
            continue;
        }

        let target = String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
        if kind.is_file() {
            files.insert(path.to_owned(), range);
        } else if kind.is_symlink() {
            links.push((path.to_owned(), normalize_path(&format!("{path}/../{target}"))));
        } else if kind.is_hard_link() {
            links.push((path.to_owned(), normalize_path(&target)));
        }

        if files.len() + links.len() > MAX_FILES {
            return Ok(None);
        }
    }

    // Docker before version 25 saves a repeated layer once, and writes a link for each repetition.
    for (path, target) in links {
        if let Some(range) = files.get(&target).cloned() {
            files.insert(path, range);
        }
    }

    let is_layout = files.contains_key("index.json") && files.contains_key("oci-layout");
    Ok((is_layout || files.contains_key("manifest.json")).then_some(files))
}

/// Removes `.`, `..` and empty components. The result never escapes the archive.
fn normalize_path(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Splits a byte range into chunks of one message each.
fn frames(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    range.clone().step_by(BLOB_FRAME_BYTES).map(move |start| start..range.end.min(start + BLOB_FRAME_BYTES as u64))
}

fn read_frame(file: &File, frame: Range<u64>) -> io::Result<Bytes> {
    let mut chunk = vec![0; usize::try_from(frame.end - frame.start).map_err(io::Error::other)?];
    file.read_exact_at(&mut chunk, frame.start).map(|()| chunk.into())
}

fn digest_of(file: &File, range: &Range<u64>) -> io::Result<String> {
    let mut hasher = Sha256::new();
    for frame in frames(range.clone()) {
        hasher.update(read_frame(file, frame)?);
    }
    Ok(format!("sha256:{}", hex::encode(hasher.finalize())))
}

fn chunks(file: Arc<File>, ranges: Vec<Range<u64>>) -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::iter(ranges.into_iter().flat_map(frames)).then(move |frame| {
        let file = Arc::clone(&file);
        async move { tokio::task::spawn_blocking(move || read_frame(&file, frame)).await? }
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write as _};

    use super::*;

    /// Each word is `PATH=CONTENT`, a symbolic link `PATH>TARGET`, or a hard link `PATH:TARGET`.
    fn tar_of(words: &str) -> Vec<u8> {
        let mut tar = tar::Builder::new(Vec::new());
        for word in words.split(' ') {
            let (path, rest) = word.split_once(['=', '>', ':']).expect("a separator");
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            let content = if word.contains('=') { rest } else { "" };
            if !word.contains('=') {
                header.set_entry_type(if word.contains('>') { tar::EntryType::Symlink } else { tar::EntryType::Link });
                header.set_link_name(rest).expect("a target");
            }

            header.set_size(content.len() as u64);
            header.set_cksum();
            tar.append(&header, content.as_bytes()).expect("appended");
        }

        tar.into_inner().expect("a tar")
    }

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(plain).expect("written");
        packed.finish().expect("packed")
    }

    fn listed(bytes: &[u8]) -> Result<ListedArchive, CliError> {
        ListedArchive::read(ArchiveSource::Pipe { name: "it".into(), reader: Box::new(Cursor::new(bytes.to_vec())) })
    }

    /// Each listed file as `PATH=CONTENT`, after verifying its digest. `whole` means the unmodified archive.
    async fn contents(bytes: &[u8]) -> String {
        let archive = listed(bytes).expect("listed");
        let mut words = Vec::new();
        for file in &archive.files {
            let (chunks, size) = archive.blobs(std::slice::from_ref(&file.digest)).expect("a blob");
            let content = chunks.map(|chunk| chunk.expect("read").to_vec()).concat().await;
            assert_eq!(file.digest, format!("sha256:{}", hex::encode(Sha256::digest(&content))));
            assert_eq!([file.bytes, size], [content.len() as u64; 2]);
            let text = if content == bytes { "whole".into() } else { String::from_utf8_lossy(&content) };
            words.push(format!("{}={text}", file.path));
        }

        words.join(" ")
    }

    #[tokio::test]
    async fn an_image_archive_is_split_and_anything_else_stays_whole() {
        let large = format!("big={} manifest.json=m", "x".repeat(BLOB_FRAME_BYTES + 1));
        for (words, want) in [
            ("./oci-layout=o ./index.json=i blobs/sha256/a=A", "blobs/sha256/a=A index.json=i oci-layout=o"),
            ("b/l>../a/l a/l=A c/l:a/l manifest.json=m", "a/l=A b/l=A c/l=A manifest.json=m"),
            ("manifest.json=old manifest.json=new empty=", "empty= manifest.json=new"),
            ("manifest.json=m ../up=U /top=T out>../../../etc/passwd loop>loop", "manifest.json=m"),
            (&large, &large),
            ("index.json=i bin/sh=S", "=whole"),
        ] {
            let plain = tar_of(words);
            for bytes in [gzip(&plain), zstd::encode_all(&plain[..], 1).expect("packed"), plain] {
                assert_eq!(contents(&bytes).await, want);
            }
        }

        assert_eq!(contents(b"no tar").await, "=whole");
        let many = Vec::from_iter((0..MAX_FILES).map(|number| format!("{number}="))).join(" ");
        assert_eq!(contents(&tar_of(&format!("manifest.json=m {many}"))).await, "=whole");
    }

    #[test]
    fn a_broken_archive_is_refused_before_it_is_sent() {
        let plain = tar_of("layer=content manifest.json=m");
        for (bytes, want) in [(&[][..], "it is empty"), (&plain[..515], "is cut off"), (&gzip(&plain)[..20], "read it")]
        {
            let error = listed(bytes).err().expect("refused").message_with_causes();
            assert!(error.contains(want), "{error}");
        }
    }
}
