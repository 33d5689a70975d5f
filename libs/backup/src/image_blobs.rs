//! Saves the blobs of images, and reads them back.
//!
//! Each blob is a file at the top of a backup's last snapshot, and has its digest in its name. So a later backup takes
//! it over without reading it, and checks and prunes of every release treat it as any other file.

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

/// The name of a blob's file is this, and the hex digits of its digest. This is a stored format.
const FILE_PREFIX: &str = "image-blob-";
const DIGEST_PREFIX: &str = "sha256:";

/// Gives the content of a blob by its digest.
pub type OpenBlob<'a> = &'a dyn Fn(&str) -> io::Result<Box<dyn Read>>;

/// The result of [`Repository::save_blobs`].
#[derive(Default)]
pub struct SavedBlobs {
    pub(crate) files: Vec<Node>,
    /// The reason for each digest that is not saved.
    pub failures: BTreeMap<String, String>,
}

/// The result of [`Repository::find_blobs`].
pub struct FoundBlobs {
    chunks: ReloadingReader,
    files: BTreeMap<String, Node>,
}

impl Repository {
    /// Stores the blobs with these SHA-256 digests for [`Repository::amend_with_blobs`]. It opens only those that no
    /// backup has whole. A blob that cannot be read, or has another digest, is no error: the result names it.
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

    /// Looks for these blobs in all backups. It needs no lock.
    pub fn find_blobs(&self, digests: &BTreeSet<String>) -> Result<FoundBlobs, Error> {
        let chunks = ReloadingReader::new(&self.files);
        let files = Catalog::load(&self.files).and_then(|catalog| newest_files(&catalog, &chunks, digests));
        Ok(FoundBlobs { files: files.context("look for the images")?, chunks })
    }
}

impl FoundBlobs {
    /// Writes the content of a blob.
    pub fn copy(&self, digest: &str, into: &mut dyn Write) -> Result<(), Error> {
        let file = self.files.get(digest).ok_or_else(|| Error::new(format!("no backup has the blob {digest}")))?;
        self.chunks.copy_file(file, into).context(format_args!("read the blob {digest}"))
    }
}

/// Finds each digest's file in the newest backup that has one. All backups share the chunks of equal content. So an
/// older backup has no less damaged copy.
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

/// The blobs in the top directory of a snapshot, each with its digest.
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

/// Returns the reason if the source is at fault. An error is one of the repository.
fn store(writer: &mut Writer, file: &mut Node, digest: &str, open: OpenBlob) -> Result<Option<String>, Error> {
    let mut source = match open(digest) {
        Ok(content) => HashedSource { content, hasher: Hasher::new(), failure: None },
        Err(error) => return Ok(Some(error.to_string())),
    };
    writer.store_file(file, Stream::new(&mut source), digest.as_bytes())?;
    let is_whole = digest.strip_prefix(DIGEST_PREFIX).and_then(Id::parse) == Some(source.hasher.finish());
    Ok((!is_whole).then(|| source.failure.unwrap_or_else(|| format!("the blob {digest} has arrived damaged"))))
}

/// Ends at the first error of its content, and keeps that error.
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
