//! Functions that run external commands, and the paths of the project's directories.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The root of the source tree.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}

/// The directory `target/`, or `CARGO_TARGET_DIR` if it is set.
pub fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => root().join(dir),
        None => root().join("target"),
    }
}

/// The directory of cargo's debug binaries. xtask itself is one of them.
pub fn bin_dir() -> PathBuf {
    match std::env::current_exe() {
        Ok(exe) => exe.parent().map(Path::to_path_buf).unwrap_or_default(),
        Err(_) => target().join("debug"),
    }
}

/// The paths of a directory's entries.
///
/// # Errors
/// When the directory cannot be read.
pub fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let listed = std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    listed.map_err(|e| format!("list {}: {e}", dir.display()))
}

/// The contents of a file.
///
/// # Errors
/// When the file cannot be read.
pub fn read(file: &Path) -> Result<String, String> {
    std::fs::read_to_string(file).map_err(|e| format!("read {}: {e}", file.display()))
}

/// Prints the name of a step on standard error.
pub fn step(text: &str) {
    let _ = writeln!(std::io::stderr(), "==> {text}");
}

/// Prints on standard output. Unlike `print!`, it does not panic when the reader has gone, as `head` does.
pub fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// The full path of an executable. It also searches the `sbin` directories, which PATH may lack.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var("PATH").unwrap_or_default();
    let dirs = path.split(':').chain(["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin", "/bin"]);
    dirs.map(|dir| Path::new(dir).join(program)).find(|file| file.is_file())
}

/// Runs a command to completion. It inherits xtask's standard input and output.
///
/// # Errors
/// When the command cannot be started or its exit code is not 0.
pub fn command(command: &mut Command) -> Result<(), String> {
    let status = command.status().map_err(|e| format!("start {}: {e}", shown(command)))?;
    if status.success() { Ok(()) } else { Err(format!("{} failed: {status}", shown(command))) }
}

/// Runs a command and returns its standard output.
///
/// # Errors
/// When the command cannot be started or its exit code is not 0. The error contains the command's output.
pub fn output(command: &mut Command) -> Result<String, String> {
    let out = command.stdin(Stdio::null()).output().map_err(|e| format!("start {}: {e}", shown(command)))?;
    let stdout = String::from_utf8_lossy(&out.stdout).into_owned();
    if out.status.success() {
        return Ok(stdout);
    }
    let stderr = String::from_utf8_lossy(&out.stderr);
    Err(format!("{} failed: {}\n{stdout}{stderr}", shown(command), out.status))
}

/// Runs the same cargo that started xtask, in the root of the source tree.
///
/// # Errors
/// As [`command`].
pub fn cargo(args: &[&str]) -> Result<(), String> {
    command(cargo_command().args(args))
}

/// The same cargo that started xtask, in the root of the source tree.
pub fn cargo_command() -> Command {
    let mut cargo = outside_of_xtask(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    cargo.current_dir(root());
    // With huge pages for its allocator, jemalloc, rustc needs a few percent less time.
    cargo.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    cargo
}

/// Runs git in the root of the source tree, and returns its output without the last line break.
///
/// # Errors
/// As [`output`].
pub fn git(args: &[&str]) -> Result<String, String> {
    output(Command::new("git").args(args).current_dir(root())).map(|text| text.trim_end_matches('\n').to_owned())
}

/// A command without the environment variables that cargo sets for xtask's own package.
///
/// Some build scripts (ring's) depend on these variables. If the command inherited them, a switch between `cargo xtask`
/// and `cargo build` would rebuild ring and every crate that uses it.
pub fn outside_of_xtask(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    let of_package = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(of_package) {
            command.env_remove(name);
        }
    }
    command
}

/// The command line, as a user would type it.
pub fn shown(command: &Command) -> String {
    let mut words = vec![command.get_program().to_string_lossy().into_owned()];
    words.extend(command.get_args().map(|a| a.to_string_lossy().into_owned()));
    words.join(" ")
}
