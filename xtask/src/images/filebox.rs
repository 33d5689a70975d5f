//! Builds the three images of the example filebox, without a registry or a container engine.
//!
//! Each image follows its Dockerfile, except for `FROM` and `RUN`: busybox replaces Debian's base image, and the
//! programs are copied from this machine's packages.

use super::{Layer, archive, busybox_rootfs, copy, copy_with_libraries, dir, link, make_dir, nginx, write};
use crate::platform::Platform::Native;
use crate::setup::{RequiredPackage, need};
use crate::{run, setup};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The packages that the images are made of.
pub const PACKAGES: &[RequiredPackage] = &[
    need("postgresql", "/var/lib/dpkg/info/postgresql.list", "the database of the example filebox"),
    need("python3-grpcio", "/usr/lib/python3/dist-packages/grpc", "the back end of the example filebox"),
    need("python3-gunicorn", "/usr/lib/python3/dist-packages/gunicorn", "the front end of the example filebox"),
    need("python3-psycopg2", "/usr/lib/python3/dist-packages/psycopg2", "the example filebox queries its database"),
];

/// Does the work of a Dockerfile's `RUN` lines, in the given root directory.
type Install = fn(&Path) -> Result<(), String>;

/// Each image's directory in the example.
const PARTS: [(&str, Install); 3] = [("app", install_python), ("db", install_postgres), ("proxy", nginx::install)];
/// Any change to this file rebuilds the images.
const RECIPE: &str = include_str!("filebox.rs");

const PYTHON: &str = "/usr/bin/python3";
const PYTHON_PACKAGES: [&str; 5] = ["google/protobuf", "grpc", "gunicorn", "pkg_resources", "psycopg2"];
/// Everything that the app loads when it starts.
const IMPORTS: &str = "import backend, check, web, worker, runpy, encodings.idna, gunicorn.app.wsgiapp, \
                       gunicorn.glogging, gunicorn.workers.gthread";

const POSTGRES_PROGRAMS: [&str; 4] = ["initdb", "pg_isready", "postgres", "psql"];
/// amcheck, and the libraries that `initdb` loads.
const POSTGRES_LIBRARIES: [&str; 3] = ["amcheck.so", "dict_snowball.so", "plpgsql.so"];

/// Builds each image that is missing, or whose sources have changed.
///
/// # Errors
/// When a package cannot be installed, a file cannot be written, or the app's code does not load.
pub fn build() -> Result<(), String> {
    for (part, install) in PARTS {
        let sources = run::root().join("deploy/examples/filebox").join(part);
        let to = dir().join(format!("filebox-{part}.oci.tar"));
        let stamp = dir().join(format!("filebox-{part}.recipe"));
        let recipe = recipe(&sources)?;
        if to.is_file() && fs::read_to_string(&stamp).is_ok_and(|made_by| made_by == recipe) {
            continue;
        }

        setup::install(PACKAGES)?;
        let name = format!("minipod.local/filebox-{part}:1");
        run::step(&format!("build the image {name}"));
        let work = dir().join(format!("work-filebox-{}", std::process::id()));
        let built = build_in(&work, &name, &sources, install, &to);
        let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
        built.and(cleaned).and_then(|()| write(&stamp, &recipe))?;
    }
    Ok(())
}

fn recipe(sources: &Path) -> Result<String, String> {
    let texts: Result<String, String> = files_in(sources)?.iter().map(|file| run::read(file)).collect();
    Ok(texts? + RECIPE)
}

/// The sorted files of a directory, without subdirectories such as `__pycache__`.
fn files_in(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let mut files = run::entries(directory)?;
    files.retain(|file| file.is_file());
    files.sort();
    Ok(files)
}

fn build_in(work: &Path, name: &str, sources: &Path, install: Install, to: &Path) -> Result<(), String> {
    let root = work.join("root");
    busybox_rootfs(Native, &root)?;

    let mut process = Vec::new();
    let dockerfile = run::read(&sources.join("Dockerfile"))?.replace("\\\n", "");
    for line in dockerfile.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once(' ') {
            Some(("FROM" | "RUN", _)) => {}
            Some(("CMD", words)) => process.push(format!(r#""Cmd":{words}"#)),
            Some(("STOPSIGNAL", signal)) => process.push(format!(r#""StopSignal":"{signal}""#)),
            Some(("USER", user)) => process.push(format!(r#""User":"{user}""#)),
            Some(("WORKDIR", path)) => process.push(format!(r#""WorkingDir":"{path}""#)),
            _ => {
                let unknown = || format!("the Dockerfile of {name} has a line that xtask does not support: {line}");
                let destination = root.join(line.strip_prefix("COPY . /").ok_or_else(unknown)?);
                for file in files_in(sources)? {
                    copy(&file, &destination.join(file.file_name().unwrap_or_default()))?;
                }
            }
        }
    }
    install(&root)?;

    let layer = Layer::pack(&root, &work.join("root.tar"))?;
    archive(Native, name, &[&layer], &process.join(","), &work.join("layout"), to)
}

fn install_python(root: &Path) -> Result<(), String> {
    copy_with_libraries(Native, Path::new(PYTHON), root, "usr/local/bin/python3")?;
    let print_path = "import sysconfig; print(sysconfig.get_path('stdlib'))";
    let standard_library = run::output(Command::new(PYTHON).args(["-c", print_path]))?;
    copy_tree(Path::new(standard_library.trim()), root)?;
    for package in PYTHON_PACKAGES {
        copy_tree(&Path::new("/usr/lib/python3/dist-packages").join(package), root)?;
    }

    run::output(Command::new("protoc").args(["--python_out=.", "filebox.proto"]).current_dir(root.join("app")))?;
    make_mount_point(&root.join("uploads"))?;

    // The imports prove that the image is complete, and cache their bytecode, which saves seconds at each start. That
    // cache is valid only for the modification time that the files have in the layer.
    let mut touch = Command::new("find");
    run::output(touch.arg(root).args(["-name", "*.py", "-exec", "touch", "--date=@0", "{}", "+"]))?;
    let mut import = Command::new("unshare");
    import.args(["--net", "--wd=/app", "--root"]).arg(root).args(["/usr/local/bin/python3", "-c", IMPORTS]);
    run::output(import.env_remove("PYTHONDONTWRITEBYTECODE")).map(drop)
}

fn install_postgres(root: &Path) -> Result<(), String> {
    let versions = run::entries(Path::new("/usr/lib/postgresql"))?;
    let home = versions.into_iter().filter(|home| home.join("bin/initdb").exists()).max();
    let home = home.ok_or("no directory in /usr/lib/postgresql has bin/initdb")?;

    let commands = root.join("usr/local/bin");
    make_dir(&commands)?;
    for name in POSTGRES_PROGRAMS {
        let program = home.join("bin").join(name);
        copy_file(&program, root)?;
        link(&program.to_string_lossy(), &commands.join(name))?;
    }
    for name in POSTGRES_LIBRARIES {
        copy_file(&home.join("lib").join(name), root)?;
    }

    copy_tree(&Path::new("/usr/share/postgresql").join(home.file_name().unwrap_or_default()), root)?;
    copy_file(Path::new("/usr/share/zoneinfo/UTC"), root)?;
    make_mount_point(&root.join("data"))
}

/// Copies a directory of this machine to the same path below `root`, except for what no program needs at run time.
fn copy_tree(directory: &Path, root: &Path) -> Result<(), String> {
    for entry in run::entries(directory)? {
        let name = entry.file_name().unwrap_or_default().to_string_lossy();
        if matches!(&*name, "__pycache__" | "man" | "test") || name.starts_with("config-") {
            continue;
        }

        if entry.is_dir() {
            copy_tree(&entry, root)?;
        } else if entry.is_file() {
            copy_file(&entry, root)?;
        }
    }
    Ok(())
}

/// Copies a file of this machine to the same path below `root`. A binary brings its shared libraries.
fn copy_file(file: &Path, root: &Path) -> Result<(), String> {
    let path = file.strip_prefix("/").unwrap_or(file);
    let is_library = file.extension().is_some_and(|extension| extension == "so");
    if is_library || file.parent().is_some_and(|parent| parent.ends_with("bin")) {
        copy_with_libraries(Native, file, root, &path.to_string_lossy())
    } else {
        copy(file, &root.join(path))
    }
}

/// A new volume gets the mode of this directory. All files of a layer belong to root, so the app needs it to be open.
pub(super) fn make_mount_point(directory: &Path) -> Result<(), String> {
    make_dir(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o1777))
        .map_err(|e| format!("chmod {}: {e}", directory.display()))
}
