//! Writes images as an archive: an OCI layout in one tar, with a `manifest.json` so that docker can load it too.
//!
//! The image store keeps layers unpacked, so it has to rebuild their tars. The new tars contain the same files with
//! their owners, modes, links and attributes, and mtimes in whole seconds. But they are not byte for byte the layers
//! that the image came with, so they have different digests. An image that is saved, loaded and saved again keeps its
//! digests.
//!
//! Every layer is read twice: once for its digest and size, and once for the archive. So the archive needs no temporary
//! copy.
//!
//! A layer can delete files of the layers below it. A *whiteout* hides one name, and an *opaque* marker hides the
//! content of a directory. On disk they are a character device and an extended attribute. In a tar they are empty files
//! whose names begin with `.wh.`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use super::archive::blob_name;
use super::error::io_error;
use super::record::architecture;
use super::tree::{is_image_xattr, join, parent_and_name};
use super::unpack::{Hashing, OPAQUE, WHITEOUT};
use super::{Digest, ImageError, ImageRecord, Reference};

const BLOCK: usize = 512;
/// The size of a tar header's path and link target fields. A longer path or target goes into a pax record before the
/// header.
const HEADER_PATH_BYTES: usize = 100;

/// One image to save.
#[derive(Debug)]
pub(super) struct ImageToSave<'a> {
    pub(super) record: &'a ImageRecord,
    /// The image's names in the archive. Loading the archive moves these names to this image.
    pub(super) names: Vec<String>,
    /// Its unpacked layers, the lowest first.
    pub(super) layers: Vec<PathBuf>,
}

/// The names under which an image is saved. If `reference` is a name, only that name. If it is `repository@digest`, the
/// names in that repository. If it is the image's id, all names.
pub(super) fn names_for(record: &ImageRecord, reference: &str) -> BTreeSet<String> {
    let requested = if Digest::parse(reference).is_some() { None } else { Reference::parse(reference).ok() };
    // An image that was pulled by digest lacks the tag in `repository:tag@digest`.
    if let Some(pinned) = &requested
        && pinned.digest.is_some()
        && let Some(name) = pinned.name()
    {
        return BTreeSet::from([name]);
    }

    let is_requested = |name: &&String| {
        // After a pull by digest the image has a name with that digest. An archive can contain only names with tags.
        let own = Reference::parse(name).ok().filter(|own| own.digest.is_none());
        own.is_some_and(|own| {
            requested.as_ref().is_none_or(|requested| {
                own.repository == requested.repository && (requested.tag.is_none() || own.tag == requested.tag)
            })
        })
    };
    record.names.iter().filter(is_requested).cloned().collect()
}

/// Writes the images as one archive.
///
/// # Errors
/// [`ImageError::Io`] if a layer cannot be read, [`ImageError::Archive`] if the archive cannot be written.
pub(super) fn save(images: &[ImageToSave<'_>], out: &mut impl Write) -> Result<(), ImageError> {
    let mut blobs = Blobs::new();
    let mut manifests = Vec::new();
    let mut docker = Vec::new();
    // Images can share layers. The digest and size of each layer are computed once.
    let mut measured: HashMap<&Path, (Digest, u64)> = HashMap::new();
    for ImageToSave { record, names, layers } in images {
        let mut descriptors = Vec::new();
        let mut paths = Vec::new();
        let mut diff_ids = Vec::new();
        for layer in layers {
            let (digest, bytes) = match measured.get(layer.as_path()) {
                Some(known) => known.clone(),
                None => {
                    let mut all = Hashing::new(io::sink());
                    write_layer(layer, &mut all)?;
                    measured.entry(layer.as_path()).or_insert(all.finish()).clone()
                }
            };
            descriptors.push(descriptor("application/vnd.oci.image.layer.v1.tar", &digest, bytes));
            paths.push(blob_name(&digest));
            diff_ids.push(digest.as_str().to_owned());
            blobs.insert(digest, (bytes, Blob::Layer(layer)));
        }

        let (config, config_bytes) = add_blob(&mut blobs, &config_of(record, &diff_ids));
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": descriptor("application/vnd.oci.image.config.v1+json", &config, config_bytes),
            "layers": descriptors,
        });
        let (manifest, manifest_bytes) = add_blob(&mut blobs, &manifest);
        let of_image = descriptor("application/vnd.oci.image.manifest.v1+json", &manifest, manifest_bytes);

        // The index lists the image once for each of its names.
        let named = |name: &String| {
            let mut entry = of_image.clone();
            entry["annotations"] = json!({"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name});
            entry
        };
        manifests.extend(names.iter().map(named));
        if names.is_empty() {
            manifests.push(of_image);
        }
        docker.push(json!({"Config": blob_name(&config), "RepoTags": names, "Layers": paths}));
    }
    let index =
        json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": manifests});

    for (name, text) in [
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string()),
        ("index.json", index.to_string()),
        ("manifest.json", json!(docker).to_string()),
    ] {
        write_file(out, name, &Blob::Text(text.clone().into_bytes()), text.len() as u64, None)?;
    }
    for (digest, (bytes, blob)) in &blobs {
        write_file(out, &blob_name(digest), blob, *bytes, Some(digest))?;
    }
    out.write_all(&[0; 2 * BLOCK]).and_then(|()| out.flush()).map_err(ImageError::Archive)
}

/// The archive's blobs with their sizes in bytes.
type Blobs<'a> = BTreeMap<Digest, (u64, Blob<'a>)>;

/// Adds a small blob. Returns its digest and size.
fn add_blob(blobs: &mut Blobs<'_>, value: &Value) -> (Digest, u64) {
    let text = value.to_string().into_bytes();
    let digest = Digest::of(&text);
    let bytes = text.len() as u64;
    blobs.insert(digest.clone(), (bytes, Blob::Text(text)));
    (digest, bytes)
}

/// The source of a blob's content.
enum Blob<'a> {
    Text(Vec<u8>),
    Layer(&'a Path),
}

fn descriptor(media_type: &str, digest: &Digest, bytes: u64) -> Value {
    json!({"mediaType": media_type, "digest": digest.as_str(), "size": bytes})
}

fn config_of(record: &ImageRecord, diff_ids: &[String]) -> Value {
    let config = &record.config;
    let mut process = serde_json::Map::new();
    let mut add = |name: &str, value: Value, is_empty: bool| {
        if !is_empty {
            process.insert(name.to_owned(), value);
        }
    };
    add("Env", json!(config.env), config.env.is_empty());
    add("Entrypoint", json!(config.entrypoint), config.entrypoint.is_empty());
    add("Cmd", json!(config.cmd), config.cmd.is_empty());
    add("WorkingDir", json!(config.working_dir), config.working_dir.is_empty());
    add("User", json!(config.user), config.user.is_empty());
    add("StopSignal", json!(config.stop_signal), config.stop_signal.is_empty());
    add("Labels", json!(config.labels), config.labels.is_empty());

    let volumes: BTreeMap<&String, Value> = config.volumes.iter().map(|path| (path, json!({}))).collect();
    add("Volumes", json!(volumes), volumes.is_empty());

    let ports: BTreeMap<&String, Value> = config.exposed_ports.iter().map(|port| (port, json!({}))).collect();
    add("ExposedPorts", json!(ports), ports.is_empty());
    add("Healthcheck", json!(config.healthcheck), config.healthcheck.is_none());

    let foreign = record.foreign_architecture.as_str();
    json!({
        "architecture": if foreign.is_empty() { architecture() } else { foreign },
        "os": "linux",
        "config": process,
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    })
}

/// Writes one file of the archive. A layer's tar is generated a second time here. If its digest differs from the first
/// time, the layer has changed in between.
fn write_file(
    out: &mut impl Write,
    name: &str,
    blob: &Blob<'_>,
    bytes: u64,
    digest: Option<&Digest>,
) -> Result<(), ImageError> {
    let mut header = new_header(EntryType::Regular, 0o644, bytes);
    header.set_path(name).map_err(ImageError::Archive)?;
    header.set_cksum();
    out.write_all(header.as_bytes()).map_err(ImageError::Archive)?;
    match blob {
        Blob::Text(text) => out.write_all(text).map_err(ImageError::Archive)?,
        Blob::Layer(layer) => {
            let mut measured = Hashing::new(&mut *out);
            write_layer(layer, &mut measured)?;
            if digest != Some(&measured.finish().0) {
                return Err(ImageError::Malformed(format!("layer {} has changed while it was saved", layer.display())));
            }
        }
    }

    let padding = (BLOCK - usize::try_from(bytes % BLOCK as u64).unwrap_or(0)) % BLOCK;
    out.write_all(&[0; BLOCK][..padding]).map_err(ImageError::Archive)
}

fn new_header(kind: EntryType, mode: u32, bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_mtime(0);
    header
}

// ------------------------------------------------------------------------------------------------------- one layer

/// Writes the tar of an unpacked layer. A directory comes before its content, and names are sorted.
fn write_layer(top: &Path, out: &mut impl Write) -> Result<(), ImageError> {
    let mut layer = Layer { builder: Builder::new(out), links: HashMap::new() };
    let mut stack = vec![(top.to_owned(), Vec::new())];
    while let Some((path, name)) = stack.pop() {
        let meta = path.symlink_metadata().map_err(io_error("look at", &path))?;
        layer.entry(&path, &name, &meta)?;
        if meta.is_dir() {
            let entries =
                path.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(io_error("read", &path))?;
            let mut names: Vec<_> = entries.into_iter().map(|entry| entry.file_name()).collect();
            // Sorted in reverse, because the loop pops paths from the end of the stack.
            names.sort_by(|a, b| b.cmp(a));
            stack.extend(names.into_iter().map(|child| (path.join(&child), join(&name, child.as_bytes()))));
        }
    }

    layer.builder.finish().map_err(ImageError::Archive)
}

struct Layer<'w, W: Write> {
    builder: Builder<&'w mut W>,
    /// The first name of each file with several hard links, by device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
}

impl<W: Write> Layer<'_, W> {
    fn entry(&mut self, path: &Path, name: &[u8], meta: &Metadata) -> Result<(), ImageError> {
        let kind = meta.file_type();
        if kind.is_dir() {
            let attributes = attributes(path)?;
            let slash = if name.is_empty() { b"./".to_vec() } else { [name, b"/"].concat() };
            self.write(EntryType::Directory, &slash, meta, (b"", &attributes), (io::empty(), 0))?;
            let opaque = xattr::get(path, "trusted.overlay.opaque").map_err(io_error("read attributes of", path))?;
            if opaque.as_deref() == Some(b"y") {
                self.write_marker(&join(name, OPAQUE))?;
            }
            return Ok(());
        }

        if kind.is_char_device() {
            // A whiteout of overlayfs. Unpacked layers contain no other devices.
            let (parent, last) = parent_and_name(name);
            return self.write_marker(&join(parent, &[WHITEOUT, last].concat()));
        }

        if kind.is_socket() || kind.is_block_device() {
            return Ok(());
        }

        if meta.nlink() > 1 {
            if let Some(first) = self.links.get(&(meta.dev(), meta.ino())).cloned() {
                return self.write(EntryType::Link, name, meta, (&first, &[]), (io::empty(), 0));
            }
            self.links.insert((meta.dev(), meta.ino()), name.to_vec());
        }

        if kind.is_symlink() {
            let target = path.read_link().map_err(io_error("read the link", path))?;
            return self.write(EntryType::Symlink, name, meta, (target.as_os_str().as_bytes(), &[]), (io::empty(), 0));
        }
        if kind.is_fifo() {
            return self.write(EntryType::Fifo, name, meta, (b"", &[]), (io::empty(), 0));
        }

        let flags = OFlag::O_NOFOLLOW.bits();
        let file = File::options().read(true).custom_flags(flags).open(path).map_err(io_error("open", path))?;
        let attributes = attributes(path)?;
        self.write(EntryType::Regular, name, meta, (b"", &attributes), (file.take(meta.len()), meta.len()))
    }

    /// Adds an empty file whose name is a whiteout or an opaque marker.
    fn write_marker(&mut self, name: &[u8]) -> Result<(), ImageError> {
        let header = new_header(EntryType::Regular, 0o644, 0);
        self.append(header, name, (b"", &[]), io::empty())
    }

    fn write(
        &mut self,
        kind: EntryType,
        name: &[u8],
        meta: &Metadata,
        link_and_xattrs: (&[u8], &[(String, Vec<u8>)]),
        (content, bytes): (impl io::Read, u64),
    ) -> Result<(), ImageError> {
        let mut header = new_header(kind, meta.mode() & 0o7777, bytes);
        header.set_uid(meta.uid().into());
        header.set_gid(meta.gid().into());
        header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
        self.append(header, name, link_and_xattrs, content)
    }

    fn append(
        &mut self,
        mut header: Header,
        name: &[u8],
        (link, attributes): (&[u8], &[(String, Vec<u8>)]),
        content: impl io::Read,
    ) -> Result<(), ImageError> {
        let mut records: Vec<(&str, &[u8])> = Vec::new();
        if name.len() > HEADER_PATH_BYTES {
            records.push(("path", name));
        }
        if link.len() > HEADER_PATH_BYTES {
            records.push(("linkpath", link));
        }

        records.extend(attributes.iter().map(|(name, value)| (name.as_str(), value.as_slice())));
        if !records.is_empty() {
            self.builder.append_pax_extensions(records).map_err(ImageError::Archive)?;
        }

        let fields = header.as_old_mut();
        let fill = |field: &mut [u8; HEADER_PATH_BYTES], text: &[u8]| {
            let bytes = text.len().min(HEADER_PATH_BYTES);
            field[..bytes].copy_from_slice(&text[..bytes]);
        };
        fill(&mut fields.name, name);
        fill(&mut fields.linkname, link);
        header.set_cksum();
        self.builder.append(&header, content).map_err(ImageError::Archive)
    }
}

/// The extended attributes that belong to the image (`user.*` and `security.capability`), as pax records.
fn attributes(path: &Path) -> Result<Vec<(String, Vec<u8>)>, ImageError> {
    let names = xattr::list(path).map_err(io_error("list attributes of", path))?;
    let mut found = Vec::new();
    for name in names.filter(|name| is_image_xattr(name.as_bytes())) {
        if let (Some(text), Some(value)) =
            (name.to_str(), xattr::get(path, &name).map_err(io_error("read attributes of", path))?)
        {
            found.push((format!("SCHILY.xattr.{text}"), value));
        }
    }

    found.sort();
    Ok(found)
}
