//! Mounts images as a container sees them, with their layers combined by overlayfs. Needs root.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tar::{Builder, Header};

use super::tests::{DIR, FILE, Item, SYMLINK, header, load, names, no_change, oci, store, tarball};
use super::*;

/// A mounted image. Dropping it unmounts the image.
pub(super) struct MountedImage(pub(super) PathBuf);

impl MountedImage {
    pub(super) fn new(store: &ImageStore, image: &ImageRecord, at: &Path) -> Self {
        use nix::mount::{MsFlags, mount};
        fs::create_dir(at).expect("make");
        let lowers: Vec<String> = store.lower_dirs(image).iter().map(|lower| lower.display().to_string()).collect();
        let options = format!("lowerdir={}", lowers.join(":"));
        mount(Some("overlay"), at, Some("overlay"), MsFlags::MS_RDONLY, Some(options.as_str())).expect("mount");
        Self(at.to_owned())
    }
}

impl Drop for MountedImage {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

#[test]
fn implied_directories_inherit_their_attributes_from_lower_layers() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let mode = |path: &str, mode: u32| {
        let mut header = header(DIR, path, "");
        header.set_mode(mode);
        header.set_cksum();
        header
    };

    let layer = |dirs: &[Header], items: &[Item<'_>]| {
        let mut tar = Builder::new(Vec::new());
        for header in dirs {
            tar.append(header, std::io::empty()).expect("append");
        }
        // The end marker of the first archive is cut off, so that the second one continues it.
        let dirs = tar.into_inner().expect("a tar");
        [&dirs[..dirs.len() - 1024], &tarball(items)].concat()
    };

    let private = ["home/web", "gone", "old", "anew"].map(|path| mode(path, 0o700));
    let base = layer(
        &[&[mode("tmp", 0o1777), mode("home", 0o751)], &private[..]].concat(),
        &[(FILE, "tmp/below", ""), (FILE, "file", ""), (FILE, "anew/below", "")],
    );

    let middle =
        layer(&[mode("home", 0o750)], &[(FILE, "tmp/x", ""), (FILE, "old/.wh..wh..opq", ""), (FILE, ".wh.gone", "")]);
    let top = layer(
        &[],
        &[
            (FILE, "tmp/y", ""),
            (FILE, "home/web/mail/new", ""),
            (FILE, "gone/new", ""),
            (FILE, "old/new", ""),
            (FILE, "file/new", ""),
            (FILE, ".wh.anew", ""),
            (FILE, "anew/new", ""),
            (FILE, "late/new", ""),
            (DIR, "late", ""),
        ],
    );
    let layers = [base, middle, top];
    let image = load(&store, dir.path(), &oci(&layers, no_change), "x").expect("load").remove(0);
    assert_eq!(image.layers.len(), 4, "one of ours");

    let shown = MountedImage::new(&store, &image, &dir.path().join("shown"));
    let about = |path: &str| {
        let about = fs::metadata(shown.0.join(path)).expect(path);
        (about.mode() & 0o7777, about.uid())
    };

    for (path, want) in [
        ("tmp", (0o1777, 7)),
        ("home", (0o750, 7)),
        ("home/web", (0o700, 7)),
        // No layer has an entry for these directories, or only a layer whose directory is hidden.
        ("home/web/mail", (0o755, 0)),
        ("gone", (0o755, 0)),
        ("old", (0o755, 0)),
        ("file", (0o755, 0)),
        ("anew", (0o755, 0)),
        ("late", (0o755, 7)),
    ] {
        assert_eq!(about(path), want, "{path}");
    }

    assert_eq!(names(&shown.0.join("tmp")), ["below", "x", "y"]);
    assert_eq!(
        (names(&shown.0.join("home")), names(&shown.0.join("anew"))),
        (vec!["web".to_owned()], vec!["new".to_owned()])
    );

    drop(shown);
    // Loading the image again gives the same layers. An image without wrong attributes gets no generated layer.
    // Removing an image removes its generated layer too.
    let again = load(&store, dir.path(), &oci(&layers, no_change), "x").expect("load").remove(0);
    assert_eq!(again.layers, image.layers);

    let flat = [layers[0].clone(), tarball(&[(FILE, "new", "")])];
    let plain = load(&store, dir.path(), &oci(&flat, no_change), "y").expect("load").remove(0);
    assert_eq!(plain.layers.len(), 2);

    for image in [image, plain] {
        store.remove(image.id.as_str(), &HashSet::new()).expect("removed");
    }
    assert_eq!(names(&dir.path().join("layers")), [""; 0]);
}

#[test]
fn a_layer_that_an_image_has_twice_is_shown_as_the_upper_one() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let twice = tarball(&[(FILE, "a", "1"), (FILE, ".wh.b", "")]);
    let between = tarball(&[(FILE, "a", "2"), (FILE, "b", "2"), (FILE, "c", "2")]);
    let image =
        load(&store, dir.path(), &oci(&[twice.clone(), between, twice], no_change), "x").expect("load").remove(0);
    assert_eq!(image.layers.len(), 3);

    // overlayfs refuses to mount a directory that is listed twice.
    let shown = MountedImage::new(&store, &image, &dir.path().join("shown"));
    assert_eq!(names(&shown.0), ["a", "c"]);
    assert_eq!(fs::read(shown.0.join("a")).expect("read"), b"1");
}

#[test]
fn users_are_found_where_etc_is_a_link() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let base = tarball(&[
        (DIR, "nix/etc", ""),
        (SYMLINK, "etc", "/nix/etc"),
        (FILE, "nix/users", "web:x:33:34::/srv:/bin/sh\n"),
        (SYMLINK, "nix/etc/passwd", "../users"),
    ]);

    let top = tarball(&[(FILE, "nix/etc/group", "log:x:50:web\n")]);
    let image = load(&store, dir.path(), &oci(&[base, top], no_change), "x").expect("load").remove(0);
    let user = store.resolve_user(&image, "web").expect("found");
    assert_eq!((user.uid, user.gid, user.groups), (33, 34, vec![50]));
}
