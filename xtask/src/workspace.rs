//! The crates of the workspace and their targets with tests, as `cargo metadata` describes them.

use crate::run;
use std::path::{Path, PathBuf};

/// A member of the workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Crate {
    /// The directory, relative to the root of the source tree.
    pub dir: String,
    /// The name for cargo's `--package`.
    pub package: String,
    pub targets: Vec<Target>,
}

/// A library, a binary or a file in `tests/`, from which cargo builds a test binary.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// Its crate's directory.
    pub dir: String,
    pub package: String,
    pub kind: TargetKind,
    /// The name of the binary or the test binary, or [`LIBRARY`].
    pub name: String,
    /// The root file of its modules.
    pub source: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetKind {
    Library,
    Binary,
    Test,
}

/// The name of every library's test binary.
pub const LIBRARY: &str = "lib";
/// The name of the test binary whose modules are a crate's integration tests.
pub const INTEGRATION: &str = "integration";

impl TargetKind {
    /// Reads a target in cargo's JSON, from the text after `"kind":["`. Returns its kind and its name.
    pub fn with_name(target: &str) -> Option<(Self, &str)> {
        let name = text_after(target, r#""name":""#)?;
        match target.split('"').next()? {
            "lib" => Some((Self::Library, LIBRARY)),
            "bin" => Some((Self::Binary, name)),
            "test" => Some((Self::Test, name)),
            _ => None,
        }
    }
}

impl Target {
    /// The cargo argument that selects this target within its package.
    pub fn argument(&self) -> String {
        match self.kind {
            TargetKind::Library => "--lib".to_owned(),
            TargetKind::Binary => format!("--bin={}", self.name),
            TargetKind::Test => format!("--test={}", self.name),
        }
    }
}

/// The short name of the group that a test belongs to: its module in the test binary [`INTEGRATION`], or else its test
/// binary.
pub fn group_of<'a>(program: &'a str, test: &'a str) -> &'a str {
    if program == INTEGRATION { test.split("::").next().unwrap_or(test) } else { program }
}

/// Queries cargo for the crates.
///
/// # Errors
/// When a manifest is invalid.
pub fn crates() -> Result<Vec<Crate>, String> {
    let metadata = run::output(run::cargo_command().args(["metadata", "--no-deps", "--format-version=1"]))?;
    // A package's name and targets come before the path of its manifest.
    let parts: Vec<&str> = metadata.split(r#""manifest_path":""#).collect();
    let crates: Option<Vec<Crate>> = parts.windows(2).map(|pair| read_crate(pair[0], pair[1])).collect();
    crates.filter(|crates| !crates.is_empty()).ok_or_else(|| "cargo metadata has an unknown format".to_owned())
}

fn read_crate(before_manifest: &str, from_manifest: &str) -> Option<Crate> {
    let dir = manifest_directory(from_manifest.split('"').next()?)?;
    let package = text_after(before_manifest, r#"{"name":""#)?.to_owned();
    let read_target = |target: &str| {
        let (kind, name) = TargetKind::with_name(target)?;
        let source = text_after(target, r#""src_path":""#)?.into();
        let has_tests = target.split('}').next()?.contains(r#""test":true"#);
        has_tests.then(|| Target { dir: dir.clone(), package: package.clone(), kind, name: name.to_owned(), source })
    };
    let targets = before_manifest.split(r#"{"kind":[""#).skip(1).filter_map(read_target).collect();
    Some(Crate { dir, package, targets })
}

/// The directory of a manifest, relative to the root of the source tree.
pub fn manifest_directory(manifest: &str) -> Option<String> {
    let dir = Path::new(manifest).parent()?;
    Some(dir.strip_prefix(run::root()).unwrap_or(dir).display().to_string())
}

/// The text between `before` and the next quotation mark.
pub fn text_after<'a>(json: &'a str, before: &str) -> Option<&'a str> {
    json.split_once(before)?.1.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cargo_lists_the_targets_that_have_tests() {
        let crates = crates().expect("the workspace");
        let targets = |package: &str| {
            let found = crates.iter().find(|member| member.package == package).expect(package);
            found.targets.iter().map(|target| format!("{} {}", target.dir, target.argument())).collect::<Vec<_>>()
        };
        assert_eq!(targets("xtask"), ["xtask --bin=xtask", "xtask --test=features"]);
        assert_eq!(targets("minipod-backup"), ["libs/backup --lib", "libs/backup --test=integration"]);
        assert_eq!(targets("minipod-pause"), [""; 0]);
    }
}
