//! Build script: determines the commit for `minictl version` and sets the linker options.

use std::path::Path;
use std::process::Command;

/// The environment variable that specifies the commit, for builds without a git repository, such as from a source
/// archive.
const COMMIT: &str = "MINIPOD_COMMIT";
/// The environment variable that specifies where to write the linker map, which `cargo xtask code-order` reads.
const LINKER_MAP: &str = "MINIPOD_LINKER_MAP";
/// With an older glibc, a binary with packed relocations crashes on startup.
const GLIBC_WITH_PACKED_RELOCATIONS: (u32, u32) = (2, 36);

/// Exposes the commit as the compile-time environment variable `BUILT_FROM`, and sets the linker options.
pub fn main() {
    choose_linker();
    println!("cargo:rerun-if-env-changed={COMMIT}");
    println!("cargo:rustc-env=BUILT_FROM={}", std::env::var(COMMIT).ok().or_else(commit).unwrap_or_default());

    // `--icf=all` makes the linker merge identical functions. A fifth of all functions are duplicates, and their pages
    // would add to the memory use of every daemon.
    if variable("PROFILE") == "release" && links_with_lld() {
        println!("cargo:rustc-link-arg-bins=-Wl,--icf=all");
        // The package for `cargo install` omits the linker script. Its build has another profile, and may have other
        // versions of the dependencies.
        let script = Path::new(&variable("CARGO_MANIFEST_DIR")).join("code-order.ld");
        if script.exists() {
            order_code(&script);
            merge_constants();
        }
        // Packed relocations (RELR) make the binary about 2 MB smaller.
        if glibc_version().is_some_and(|version| version >= GLIBC_WITH_PACKED_RELOCATIONS) {
            println!("cargo:rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
        }
    }
}

/// Groups the functions that an idle cluster runs; see docs/design/code-order.md.
fn order_code(script: &Path) {
    println!("cargo:rerun-if-changed={}", script.display());
    println!("cargo:rustc-link-arg-bins=-T{}", script.display());

    println!("cargo:rerun-if-env-changed={LINKER_MAP}");
    if let Ok(map) = std::env::var(LINKER_MAP) {
        println!("cargo:rustc-link-arg-bins=-Wl,--no-demangle,-Map={map}");
    }
}

/// Merges identical read-only data, and thus the functions that differ only in their copy of it. That saves 5 MB.
/// `cargo xtask dist` checks which variables have lost their own address.
fn merge_constants() {
    println!("cargo:rustc-link-arg-bins=-Wl,--ignore-data-address-equality");
    // mimalloc tells this from its twin by its address.
    println!("cargo:rustc-link-arg-bins=-Wl,--keep-unique=_mi_theap_empty_wrong");
}

/// The version of glibc that is linked into the binary. Unknown when cross-compiling.
fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok().filter(|_| variable("HOST") == variable("TARGET"))?;
    let mut numbers = text.trim().strip_prefix("glibc ")?.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

/// Whether rustc links with its bundled lld for this target. GNU's linker cannot merge identical functions.
fn links_with_lld() -> bool {
    let target = variable("TARGET");
    let chosen_by_user = !variable("RUSTC_LINKER").is_empty() || variable("CARGO_ENCODED_RUSTFLAGS").contains("link");
    if target != "x86_64-unknown-linux-gnu" || chosen_by_user {
        return false;
    }
    Command::new(variable("RUSTC")).args(["--print", "sysroot"]).output().is_ok_and(|output| {
        let sysroot = String::from_utf8_lossy(&output.stdout);
        Path::new(sysroot.trim()).join("lib/rustlib").join(target).join("bin/gcc-ld/ld.lld").exists()
    })
}

fn commit() -> Option<String> {
    // Checks that git tracks this file, because a source archive may be unpacked inside the repository of another
    // project.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;

    // git appends a line to `logs/HEAD` for each commit and checkout. Missing files are skipped, because cargo would
    // treat them as changed in every build.
    for file in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", file]).filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }

    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// A debug build for arm64 has more entries in its global offset table than the static glibc can address. GNU ld then
/// fails with "relocation truncated to fit", and gold does not.
fn choose_linker() {
    let chosen_by_user = variable("CARGO_ENCODED_RUSTFLAGS").contains("-fuse-ld");
    if variable("CARGO_CFG_TARGET_ARCH") == "aarch64" && variable("PROFILE") == "debug" && !chosen_by_user {
        println!("cargo:rustc-link-arg-bins=-fuse-ld=gold");
    }
}

/// Reads an environment variable. Returns an empty string if it is unset.
fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}
