//! Locates and reads the files of an image archive: a directory, a tar file, or files that were uploaded one by one.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crate::error::{io_error, too_big};
use crate::tarball::{Tar, from_io};
use crate::{Digest, ImageError, Limits};

/// Maximum number of files in a tar whose offsets are indexed. An image archive stays below this limit. A root file
/// system may exceed it, but is unpacked as one layer and needs no index.
const MAX_INDEXED: usize = 20_000;

/// The archive that blobs are read from.
#[derive(Debug)]
pub(crate) enum Archive {
    /// A directory with an oci-layout.
    Dir(PathBuf),
    /// A tar file, and the offset and size in bytes of each file in it, by the file's name.
    Tar(PathBuf, HashMap<String, (u64, u64)>),
    /// The files of a tar that were uploaded one by one: the path on disk of each, by its name in the tar.
    Listed(HashMap<String, PathBuf>),
}

impl Archive {
    /// Opens an archive. For a tar it also indexes the file offsets.
    pub(crate) fn open(path: &Path, limits: &Limits) -> Result<Self, ImageError> {
        if path.is_dir() {
            return Ok(Self::Dir(path.to_owned()));
        }

        let file = File::open(path).map_err(io_error("open", path))?;
        let mut tar = Tar::seekable(BufReader::new(file), limits.metadata_bytes);
        let mut files = HashMap::new();
        let mut links = Vec::new();
        let mut entries = 0_u64;

        while let Some(entry) = tar.next()? {
            entries += 1;
            if entries > limits.entries {
                return Err(too_big(limits.entries, "entries", "the archive"));
            }

            let Ok(name) = std::str::from_utf8(&entry.path) else { continue };
            let name = name.strip_prefix("./").unwrap_or(name);
            if !is_image_file(name) || files.len() + links.len() >= MAX_INDEXED {
                continue;
            }

            if entry.kind.is_file() {
                files.insert(name.to_owned(), (entry.offset, entry.size));
            } else if entry.kind.is_symlink() {
                links.push((name.to_owned(), resolve_link_target(name, &String::from_utf8_lossy(&entry.link))));
            }
        }

        // Docker before version 25 saves a repeated layer once, and writes a symlink for each repetition.
        for (name, target) in links {
            if let Some(extent) = files.get(&target).copied() {
                files.insert(name, extent);
            }
        }

        Ok(Self::Tar(path.to_owned(), files))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        match self {
            Self::Dir(dir) => dir.join(name).is_file(),
            Self::Tar(_, files) => files.contains_key(name),
            Self::Listed(files) => files.contains_key(name),
        }
    }

    pub(super) fn is_oci_layout(&self) -> bool {
        self.has("index.json") && self.has("oci-layout")
    }

    /// Opens the file `name` of the archive. `name` needs no check for `..`: an [`Archive::Dir`] comes only from a
    /// registry pull or a fetch from another node, whose files are named by constants or digests.
    pub(crate) fn read(&self, name: &str) -> Result<Box<dyn Read>, ImageError> {
        match self {
            Self::Tar(path, _) if name.is_empty() => Ok(Box::new(File::open(path).map_err(io_error("open", path))?)),
            Self::Listed(files) => {
                let path = files.get(name).ok_or_else(|| missing_file(name))?;
                Ok(Box::new(File::open(path).map_err(io_error("open", path))?))
            }
            Self::Dir(dir) => {
                let path = dir.join(name);
                match File::open(&path) {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(missing_file(name)),
                    file => Ok(Box::new(file.map_err(io_error("open", &path))?)),
                }
            }
            Self::Tar(path, files) => {
                let (offset, size) = *files.get(name).ok_or_else(|| missing_file(name))?;
                let mut file = File::open(path).map_err(io_error("open", path))?;
                file.seek(SeekFrom::Start(offset)).map_err(io_error("seek in", path))?;
                Ok(Box::new(file.take(size)))
            }
        }
    }

    pub(super) fn read_small(&self, name: &str, limits: &Limits) -> Result<Vec<u8>, ImageError> {
        let limit = limits.metadata_bytes;
        let mut bytes = Vec::new();
        self.read(name)?.take(limit + 1).read_to_end(&mut bytes).map_err(from_io)?;
        if bytes.len() as u64 > limit {
            return Err(too_big(limit, "bytes", name));
        }
        Ok(bytes)
    }

    /// Reads a small blob of an oci-layout and verifies it against its digest.
    pub(crate) fn blob(&self, digest: &Digest, limits: &Limits) -> Result<Vec<u8>, ImageError> {
        let bytes = self.read_small(&blob_name(digest), limits)?;
        let actual = Digest::of(&bytes);
        if actual == *digest { Ok(bytes) } else { Err(mismatch("blob", digest, &actual)) }
    }
}

fn is_image_file(name: &str) -> bool {
    let plain = !name.starts_with('/') && name.split('/').all(|part| !matches!(part, "" | "." | ".."));
    plain
        && (matches!(name, "oci-layout" | "index.json" | "manifest.json")
            || name.starts_with("blobs/sha256/")
            // The names in a docker-archive depend on the tool: docker writes `ID.json` and `ID/layer.tar`, crane and
            // kaniko write `sha256:ID` and `ID.tar.gz`.
            || name.split('/').count() <= 2)
}

/// The target of a symlink in the archive. `..` never escapes the archive.
fn resolve_link_target(name: &str, target: &str) -> String {
    let mut parts: Vec<&str> = name.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }

    parts.join("/")
}

pub(crate) fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn missing_file(name: &str) -> ImageError {
    ImageError::FileAbsent(name.to_owned())
}

pub(crate) fn mismatch(what: &str, expected: &Digest, actual: &Digest) -> ImageError {
    ImageError::DigestMismatch { what: what.to_owned(), expected: expected.to_string(), actual: actual.to_string() }
}
