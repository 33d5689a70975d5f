//! Reads files of an image as a new container sees them. Layers are combined as overlayfs does it. Symlinks are
//! followed inside the image, never on the node.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use super::ImageError;
use super::error::io_error;
use super::tree::{Dir, EntryKind};

/// Maximum number of symlinks followed while resolving one path, as in the kernel. Each `..` counts as a symlink too.
const MAX_LINKS: usize = 40;
/// Maximum number of path components. Each is looked up in every layer.
const MAX_NAMES: usize = 32;
/// Maximum number of bytes that are read from a file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The layers of an image, the uppermost first.
#[derive(Debug)]
pub(super) struct ImageView(Vec<Dir>);

/// The result of following a path.
enum PathStep {
    /// The path is fully resolved. `None` if there is no such file.
    End(Option<File>),
    /// The path contains a symlink or `..`. This is the same path with that part resolved.
    Continue(PathBuf),
}

/// The result of looking up one name in the same directory of all layers.
enum Lookup {
    Nothing,
    Dirs(Vec<Dir>),
    Link(OsString),
    File(File),
}

impl ImageView {
    pub(super) fn open(layers: &[PathBuf]) -> Result<Self, ImageError> {
        let open = |layer: &PathBuf| Dir::top(layer).map_err(io_error("open", layer));
        layers.iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Reads a text file by its absolute path. Empty if there is no such file.
    pub(super) fn read(&self, path: &str) -> Result<String, ImageError> {
        let mut bytes = Vec::new();
        let read = self.find(path).and_then(|file| match file {
            Some(file) => file.take(MAX_FILE_BYTES).read_to_end(&mut bytes),
            None => Ok(0),
        });
        read.map_err(io_error("read the image's", Path::new(path)))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn find(&self, path: &str) -> io::Result<Option<File>> {
        let mut path = PathBuf::from(path);
        for _ in 0..=MAX_LINKS {
            match self.walk(&path)? {
                PathStep::End(file) => return Ok(file),
                PathStep::Continue(rewritten) => path = rewritten,
            }
        }
        Ok(None)
    }

    /// Follows a path up to its end, or to the first symlink or `..`.
    fn walk(&self, path: &Path) -> io::Result<PathStep> {
        let mut current = PathBuf::new();
        let mut dirs = None::<Vec<Dir>>;
        let mut names = path.components();
        for _ in 0..MAX_NAMES {
            let name = match names.next() {
                Some(Component::Normal(name)) => name,
                Some(Component::ParentDir) => {
                    // The parent of the root is the root.
                    current.pop();
                    return Ok(PathStep::Continue(current.join(names.as_path())));
                }
                Some(_) => continue,
                None => break,
            };
            let lookup = look_up(dirs.as_deref().unwrap_or(&self.0), name.as_bytes())?;
            dirs = match lookup {
                Lookup::Dirs(subdirs) => Some(subdirs),
                // An absolute target begins at the image's root.
                Lookup::Link(target) => return Ok(PathStep::Continue(current.join(target).join(names.as_path()))),
                Lookup::File(file) => return Ok(PathStep::End(names.next().is_none().then_some(file))),
                Lookup::Nothing => break,
            };
            current.push(name);
        }

        Ok(PathStep::End(None))
    }
}

/// Looks up a name in `dirs`: the same directory in each layer that has it, the uppermost first.
fn look_up(dirs: &[Dir], name: &[u8]) -> io::Result<Lookup> {
    let mut subdirs: Vec<Dir> = Vec::new();
    for dir in dirs {
        match dir.kind_of(name)? {
            EntryKind::Nothing => continue,
            EntryKind::Dir => subdirs.push(dir.open(name)?),
            EntryKind::Other if subdirs.is_empty() => {
                let target = dir.read_link(name)?;
                return target.map_or_else(|| dir.open_file(name).map(Lookup::File), |target| Ok(Lookup::Link(target)));
            }
            // This file hides the name in the layers below.
            EntryKind::Whiteout | EntryKind::Other => break,
        }

        if subdirs.last().is_some_and(Dir::is_opaque) {
            break;
        }
    }

    Ok(if subdirs.is_empty() { Lookup::Nothing } else { Lookup::Dirs(subdirs) })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use nix::sys::stat::{Mode, SFlag, mknod};

    use super::*;

    #[test]
    fn links_are_followed_across_the_layers_and_never_out_of_them() {
        let dir = tempfile::tempdir().expect("tempdir");
        let at = |path: &str| {
            let location = dir.path().join(path);
            fs::create_dir_all(location.parent().expect("a parent")).expect("make");
            location
        };
        for (path, text) in [
            ("secret", "the node's"),
            ("upper/etc/above", "above"),
            ("upper/fresh/new", "new"),
            ("lower/etc/above", "hidden"),
            ("lower/etc/below", "below"),
            ("lower/fresh/old", "hidden"),
            ("lower/gone/file", "hidden"),
            ("lower/real/file", "real"),
            ("lower/chain/0", "end"),
        ] {
            fs::write(at(path), text).expect("write");
        }
        for (target, path) in [
            ("/real", "upper/linked"),
            ("./etc", "upper/alias"),
            ("/etc/below", "upper/etc/across"),
            ("../../../real/../real/file", "lower/etc/back"),
            ("../../secret", "upper/etc/out"),
            ("loop", "upper/etc/loop"),
        ] {
            symlink(target, at(path)).expect("link");
        }
        symlink(at("secret"), at("upper/etc/far")).expect("link");
        for number in 1..=41 {
            symlink((number - 1).to_string(), at(&format!("lower/chain/{number}"))).expect("link");
        }
        mknod(&at("upper/gone"), SFlag::S_IFCHR, Mode::empty(), 0).expect("whiteout (needs root)");
        xattr::set(at("upper/fresh"), "trusted.overlay.opaque", b"y").expect("attribute (needs root)");

        let view = ImageView::open(&["upper", "lower"].map(at)).expect("open");
        for (path, text) in [
            ("/etc/above", "above"),
            ("/etc/below", "below"),
            ("/etc/across", "below"),
            ("/etc/back", "real"),
            ("/linked/file", "real"),
            ("/alias/above", "above"),
            ("/fresh/new", "new"),
            ("/fresh/old", ""),
            ("/gone/file", ""),
            ("/etc/out", ""),
            ("/etc/far", ""),
            ("/etc/loop", ""),
            ("/chain/40", "end"),
            ("/chain/41", ""),
            ("/etc", ""),
            ("/etc/above/x", ""),
            ("/none/x", ""),
        ] {
            assert_eq!(view.read(path).expect(path), text, "{path}");
        }
    }
}
