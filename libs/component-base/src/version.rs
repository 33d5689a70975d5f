//! The version of this binary, and the commit that it was built from.
//!
//! Only the binary `minipod` knows its commit. If a library knew it, each commit would rebuild all crates.

use std::sync::OnceLock;

/// The version without the commit.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static WITH_COMMIT: OnceLock<String> = OnceLock::new();

/// Records the commit. Call this at the start of the process. An empty string means that the commit is unknown.
pub fn set_commit(commit: &str) {
    if !commit.is_empty() {
        WITH_COMMIT.get_or_init(|| format!("{VERSION}+{commit}"));
    }
}

/// The version with the commit if that is known, as in `1.2.0+abc1234`.
#[must_use]
pub fn full() -> &'static str {
    WITH_COMMIT.get().map_or(VERSION, String::as_str)
}

/// The architecture of this build, by the name that Go and OCI images use.
#[must_use]
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
