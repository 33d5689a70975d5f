//! Finds the kinds of files by walking directories, so that a new kind joins the sweep without a change here.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Directories whose content apps may change, by the end of their pattern. The patterns are those of [`pattern_of`].
const OF_APPS: &[&str] = &["node/claims/*", "/upper", "/work", "/volumes", "/pods/*/etc"];
/// The files below this pattern are the content of an image. They are all of one kind.
const LAYER_CONTENT: &str = "node/layers/*/fs";
/// The part of the datastore's files, and of the images of standby volumes.
pub const DATASTORE: &str = "datastore";

/// Files whose paths differ only in ids and numbers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileKind {
    /// Files in different parts are no copies of each other, so they may be damaged together.
    pub part: String,
    /// The pattern of the paths.
    pub name: String,
}

pub type FilesByKind = BTreeMap<FileKind, Vec<PathBuf>>;

/// Adds the regular files below `dir`, whose pattern is `pattern`. Mounted file systems are left out.
pub fn walk(dir: &Path, pattern: &str, files: &mut FilesByKind) {
    // Directories of pods vanish at any time.
    let (Ok(entries), Ok(dir_metadata)) = (fs::read_dir(dir), fs::metadata(dir)) else { return };

    for entry in entries.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        let name = if pattern.starts_with(LAYER_CONTENT) {
            format!("{LAYER_CONTENT}/**")
        } else if pattern.ends_with("/data") {
            // A backup repository groups its packs by the first byte of their ids.
            format!("{pattern}/*")
        } else {
            format!("{pattern}/{}", pattern_of(&entry.file_name().to_string_lossy()))
        };

        if metadata.is_file() {
            files.entry(FileKind { part: part_of(&name), name }).or_default().push(entry.path());
        } else if metadata.is_dir()
            && metadata.dev() == dir_metadata.dev()
            && !OF_APPS.iter().any(|end| name.ends_with(end))
        {
            walk(&entry.path(), &name, files);
        }
    }
}

/// Replaces each dot-separated piece of a name that contains an id or a number.
fn pattern_of(name: &str) -> String {
    let pieces = name.split('.').map(|piece| if is_id_or_number(piece) { "*" } else { piece });
    pieces.collect::<Vec<_>>().join(".")
}

fn is_id_or_number(piece: &str) -> bool {
    let digits = piece.bytes().filter(u8::is_ascii_digit).count();
    digits >= 3 || (digits > 0 && digits == piece.len())
}

fn part_of(name: &str) -> String {
    let components: Vec<&str> = name.split('/').collect();
    let with_its_copy = name.trim_end_matches(".copy");

    let part = match components[..] {
        ["backups", ..] => "backups",
        ["server", "pki", ..] => with_its_copy,
        // The datastore records which of a volume's copies is the good one.
        ["server", ..] | ["node", "claims", ".disks", ..] => DATASTORE,
        ["node", "layers", ..] | ["node", "images", "blobs", ..] => "layers",
        _ => with_its_copy,
    };
    part.to_owned()
}
