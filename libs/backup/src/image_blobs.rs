//! Backs up container image blobs (layers and configs) and reads them back.
//!
//! Each blob is a file, named after its digest, in the root of the restic snapshot that holds a backup's manifest. A
//! later backup can thus reuse it without reading it, and every minipod version verifies and prunes it like any other
//! file.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    sync::Arc,
};

use crate::{
    catalog::Catalog,
    error::{Context, Error, Unless},
    format::{
        id::{Hasher, Id},
        node::{Node, Type},
    },
    reader::{BlobSource, Reader, ReloadingReader},
    repository::Repository,
    save::{chunker::Stream, writer::Writer},
};

/// A blob's file name is this prefix followed by its hex digest. This is a stored format.
const FILE_PREFIX: &str = "image-blob-";
const DIGEST_PREFIX: &str = "sha256:";

/// Opens an image blob by digest.
pub type OpenBlob<'a> = &'a dyn Fn(&str) -> io::Result<Box<dyn Read>>;

/// The result of [`Repository::save_blobs`].
#[derive(Default)]
pub struct SavedBlobs {
    pub(crate) files: Vec<Node>,
    /// Why each failed blob could not be saved, by digest.
    pub failures: BTreeMap<String, String>,
}

/// The result of [`Repository::find_blobs`].
pub struct FoundBlobs {
    chunks: ReloadingReader,
    files: BTreeMap<String, Node>,
}

impl Repository {
    /// Stores the blobs with these SHA-256 digests for [`Repository::amend_with_blobs`]. It opens only those that no
    /// backup holds intact. A blob that cannot be read, or fails its digest check, is reported in the result instead of
    /// as an error.
    pub fn save_blobs(&self, digests: &BTreeSet<String>, open: OpenBlob) -> Result<SavedBlobs, Error> {
        let save = || {
            let reader = Reader::reliable(&self.files)?;
            let mut earlier = newest_files(&Catalog::load(&self.files)?, &reader, digests)?;
            let mut writer = Writer::new(self, &reader.index, Arc::default(), Arc::default());
            let mut saved = SavedBlobs::default();
            for digest in digests {
                let old = earlier.remove(digest).unwrap_or_default();
                let mut file = Node::private(&digest.replace(DIGEST_PREFIX, FILE_PREFIX), Type::File);
                file.size = old.size;
                let failure = match writer.reuse(&mut file, old.content) {
                    true => None,
                    false => store(&mut writer, &mut file, digest, open)?,
                };
                match failure {
                    Some(reason) => drop(saved.failures.insert(digest.clone(), reason)),
                    None => saved.files.push(file),
                }
            }
            writer.finish().map(|_| saved)
        };
        save().context("save the images")
    }

    /// Searches all backups for these blobs. Needs no lock.
    pub fn find_blobs(&self, digests: &BTreeSet<String>) -> Result<FoundBlobs, Error> {
        let chunks = ReloadingReader::new(&self.files);
        let files = Catalog::load(&self.files).and_then(|catalog| newest_files(&catalog, &chunks, digests));
        Ok(FoundBlobs { files: files.context("look for the images")?, chunks })
    }

    /// The digests of the blobs in each backup, by the backup's name. Needs no lock.
    pub fn image_blobs(&self) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
        let list = || {
            let chunks = ReloadingReader::new(&self.files);
            let mut digests = BTreeMap::new();

            // A later manifest replaces an earlier one of the same name.
            for stored in Catalog::load(&self.files)?.manifests {
                let Some(top) = stored.top else { continue };
                let files = files_in(&chunks, top).unless(Error::is_damage)?.unwrap_or_default();
                digests.insert(stored.manifest.name, files.into_iter().map(|(digest, _)| digest).collect());
            }

            Ok::<_, Error>(digests)
        };
        list().context("list the images")
    }
}

impl FoundBlobs {
    /// Writes the content of a blob.
    pub fn copy(&self, digest: &str, into: &mut dyn Write) -> Result<(), Error> {
        let file = self.files.get(digest).ok_or_else(|| Error::new(format!("no backup has the blob {digest}")))?;
        self.chunks.copy_file(file, into).context(format_args!("read the blob {digest}"))
    }
}

/// Finds each digest's file in the newest backup that has one. Backups share identical chunks, so an older backup
/// cannot have a better copy.
fn newest_files(
    catalog: &Catalog,
    chunks: &dyn BlobSource,
    digests: &BTreeSet<String>,
) -> Result<BTreeMap<String, Node>, Error> {
    let mut found = BTreeMap::new();
    for top in catalog.manifests.iter().rev().filter_map(|stored| stored.top) {
        if found.len() == digests.len() {
            break;
        }
        for (digest, file) in files_in(chunks, top).unless(Error::is_damage)?.unwrap_or_default() {
            if digests.contains(&digest) {
                found.entry(digest).or_insert(file);
            }
        }
    }

    Ok(found)
}

/// The blobs in the root directory of a snapshot, each with its digest.
fn files_in(chunks: &dyn BlobSource, top: Id) -> Result<Vec<(String, Node)>, Error> {
    let mut nodes = chunks.nodes(top)?;
    let mut files = Vec::new();
    while let Some(node) = nodes.next::<Node>()? {
        if let Some(digits) = String::from_utf8_lossy(&node.name()).strip_prefix(FILE_PREFIX) {
            files.push((format!("{DIGEST_PREFIX}{digits}"), node));
        }
    }
    Ok(files)
}

/// Returns `Ok(Some(reason))` if the source failed, and `Err` if the repository did.
fn store(writer: &mut Writer, file: &mut Node, digest: &str, open: OpenBlob) -> Result<Option<String>, Error> {
    let mut source = match open(digest) {
        Ok(content) => HashedSource { content, hasher: Hasher::new(), failure: None },
        Err(error) => return Ok(Some(error.to_string())),
    };
    writer.store_file(file, Stream::new(&mut source), digest.as_bytes())?;
    let is_whole = digest.strip_prefix(DIGEST_PREFIX).and_then(Id::parse) == Some(source.hasher.finish());
    Ok((!is_whole).then(|| source.failure.unwrap_or_else(|| format!("the blob {digest} has arrived damaged"))))
}

/// Hashes what it reads. On the first read error it reports end of file and records the error.
struct HashedSource {
    content: Box<dyn Read>,
    hasher: Hasher,
    failure: Option<String>,
}

impl Read for HashedSource {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(buffer).unwrap_or_else(|error| {
            self.failure = Some(error.to_string());
            0
        });
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}
