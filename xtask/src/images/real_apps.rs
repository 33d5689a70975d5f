//! Builds the images of Gitea, WordPress and MariaDB, for the tests in `tests/tests/compose/real_apps`. Gitea comes from
//! conda-forge, and everything else from Debian.
//!
//! Each app has the images `APP-old`, `APP-new` and `APP-bad`, whose file `/version` has that last word.

use super::{Layer, SHELL, archive, busybox_rootfs, copy, dir, filebox, make_dir, write};
use crate::platform::Platform::Native;
use crate::{debian_root, run};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Any change to this file rebuilds the images.
const RECIPE: &str = include_str!("real_apps.rs");
const PACKAGES: &[&str] =
    &["apache2", "git", "libapache2-mod-php", "mariadb-server", "php-mysql", "postgresql-client", "wordpress"];

const OLD_GITEA: &str = "1.25.4";
const NEW_GITEA: &str = "1.25.5";

/// What an image takes from the Debian system with [`PACKAGES`], as patterns for the shell.
struct Content {
    name: &'static str,
    /// These bring their shared libraries.
    binaries: &'static str,
    other_files: &'static str,
}

const GITEA_TOOLS: Content = Content {
    name: "gitea-tools",
    binaries: "usr/bin/git usr/bin/git-receive-pack usr/bin/git-upload-pack usr/lib/postgresql/*/bin/psql \
               lib/*/libdl.so.2 lib/*/libpthread.so.0 lib/*/libresolv.so.2",
    other_files: "usr/share/git-core/templates",
};
const WORDPRESS: Content = Content {
    name: "wordpress",
    binaries: "usr/sbin/apache2 usr/lib/apache2/modules/libphp*.so usr/lib/php/*/*.so usr/bin/php usr/bin/mariadb \
               lib/*/libgcc_s.so.1",
    other_files: "etc/php usr/lib/apache2/modules/mod_*.so usr/share/wordpress usr/share/zoneinfo/UTC",
};
const MARIADB: Content = Content {
    name: "mariadb",
    binaries: "usr/sbin/mariadbd usr/bin/mariadb usr/bin/my_print_defaults",
    other_files: "usr/bin/mariadb-install-db usr/share/mysql",
};

/// Prints an archive of the binaries `$1` with their libraries, and of the files `$2`.
const PACK: &str =
    "tar --create --dereference --hard-dereference $1 $2 $(ldd $1 | grep -o '[[:space:]]/[^ ]*' | sort -u)";

/// Builds the images, unless they were built from the same recipe.
///
/// # Errors
/// When a package cannot be fetched, or a file cannot be written.
pub fn build() -> Result<(), String> {
    let stamp = dir().join("real-apps.recipe");
    if fs::read_to_string(&stamp).is_ok_and(|made_by| made_by == RECIPE) {
        return Ok(());
    }

    debian_root::build_with("real-apps", PACKAGES)?;
    run::step("build the images of Gitea, WordPress and MariaDB");
    let work = dir().join(format!("work-real-apps-{}", std::process::id()));
    let built = build_in(&work);
    let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
    built.and(cleaned).and_then(|()| write(&stamp, RECIPE))
}

fn build_in(work: &Path) -> Result<(), String> {
    let gitea_tools = debian_layer(work, &GITEA_TOOLS)?;
    let old_gitea = gitea_layer(work, OLD_GITEA)?;
    let new_gitea = gitea_layer(work, NEW_GITEA)?;
    let wordpress = debian_layer(work, &WORDPRESS)?;

    for (version, gitea) in [("old", &old_gitea), ("new", &new_gitea), ("bad", &new_gitea)] {
        let root = work.join(version);
        make_dir(&root)?;
        write(&root.join("version"), version)?;
        let version_layer = Layer::pack(&root, &root.with_added_extension("tar"))?;

        write_image(work, &format!("gitea-{version}"), &[&gitea_tools, gitea, &version_layer])?;
        write_image(work, &format!("wordpress-{version}"), &[&wordpress, &version_layer])?;
    }
    write_image(work, "mariadb", &[&debian_layer(work, &MARIADB)?])
}

/// busybox with `content`, and the mount point `/data`.
fn debian_layer(work: &Path, content: &Content) -> Result<Layer, String> {
    let root = work.join(content.name);
    busybox_rootfs(Native, &root)?;
    filebox::make_mount_point(&root.join("data"))?;

    let script = r#"chroot "$1" sh -c "$2" pack "$3" "$4" | tar --extract --keep-directory-symlink"#;
    let mut extract = Command::new("bash");
    extract.args(["-o", "pipefail", "-c", script, "extract"]).arg(dir().join("debian-real-apps"));
    run::output(extract.args([PACK, content.binaries, content.other_files]).current_dir(&root))?;

    Layer::pack(&root, &root.with_added_extension("tar"))
}

fn gitea_layer(work: &Path, version: &str) -> Result<Layer, String> {
    let prefix = work.join(format!("conda-{version}"));
    let mut install = Command::new("micromamba");
    install.args(["create", "--yes", "--no-deps", "--channel=conda-forge", "--prefix"]).arg(&prefix);
    run::output(install.arg(format!("gitea={version}")))?;

    let root = work.join(format!("gitea-{version}"));
    copy(&prefix.join("bin/gitea"), &root.join("usr/local/bin/gitea"))?;
    Layer::pack(&root, &root.with_added_extension("tar"))
}

fn write_image(work: &Path, name: &str, layers: &[&Layer]) -> Result<(), String> {
    let layout = work.join(format!("{name}-layout"));
    let to = dir().join(format!("{name}.oci.tar"));
    archive(Native, &format!("minipod.local/{name}:latest"), layers, SHELL, &layout, &to)
}
