//! Collects the licence texts of the crates that a release links. Most licences require a copy beside the binaries.

use crate::platform::Platform;
use crate::run;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// How the names of licence files begin, in upper case.
const FILE_PREFIXES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
const RULE: &str = "--------------------------------------------------------------------------------";
const INTRODUCTION: &str = "\
minipod's binaries contain the Rust standard library (MIT OR Apache-2.0) and the crates below. Each licence file of
these crates follows once, after the names of the crates that have it. If a crate has no such file, its entry names the
authors, and the standard text of its licence applies, which this file has for other crates.
";

/// A third-party crate.
struct Crate {
    /// Its name and version.
    title: String,
    /// The licence expression of its manifest.
    licence: String,
    /// The content of its licence files.
    texts: Vec<String>,
    authors: Vec<String>,
}

/// Returns the licences of the crates in `tree`, which is the output of [`super::sbom::linked_crates`].
///
/// # Errors
/// When the source of a crate is missing, or it states no licence.
pub fn collect(platform: Platform, tree: &str) -> Result<String, String> {
    let dirs = source_dirs(platform)?;

    let mut crates = Vec::new();
    for (package, licence) in third_party(tree) {
        let name = package.replacen(" v", "-", 1);
        let dir = dirs.iter().find(|dir| dir.ends_with(&name)).ok_or(format!("cargo has no source of {package}"))?;

        let mut texts = Vec::new();
        read_licence_files(dir, &mut texts)?;
        if texts.is_empty() && licence.is_empty() {
            return Err(format!("the crate {package} states no licence"));
        }

        let authors = authors(&run::read(&dir.join("Cargo.toml"))?);
        crates.push(Crate { title: package.to_owned(), licence: licence.to_owned(), texts, authors });
    }

    Ok(render(&crates))
}

/// The package and licence of each line such as `bytes v1.0.0|MIT|`. minipod's own crates have a path in parentheses.
fn third_party(tree: &str) -> BTreeSet<(&str, &str)> {
    let mut packages = BTreeSet::new();
    for line in tree.lines() {
        if let [package, licence, ..] = line.split('|').collect::<Vec<_>>()[..]
            && !package.contains('(')
        {
            packages.insert((package, licence));
        }
    }
    packages
}

/// The directories of all crates. Those of a registry are named `NAME-VERSION`.
fn source_dirs(platform: Platform) -> Result<Vec<PathBuf>, String> {
    let mut cargo = run::cargo_command();
    cargo.args(["metadata", "--locked", "--format-version=1", "--filter-platform"]);
    let metadata = run::output(cargo.arg(platform.target().unwrap_or("host-tuple")))?;

    // xtask has no JSON parser.
    let manifests = metadata.split(r#""manifest_path":""#).skip(1).filter_map(|rest| rest.split('"').next());
    Ok(manifests.filter_map(|manifest| Path::new(manifest).parent()).map(Path::to_owned).collect())
}

/// Also searches subdirectories, where crates keep the licences of bundled code, such as mimalloc and zstd.
fn read_licence_files(dir: &Path, texts: &mut Vec<String>) -> Result<(), String> {
    let mut entries = run::entries(dir)?;
    entries.sort();

    for entry in entries {
        let name = entry.file_name().unwrap_or_default().to_string_lossy().to_ascii_uppercase();
        if name.starts_with('.') || name.ends_with(".RS") {
            continue;
        }

        if entry.is_dir() {
            read_licence_files(&entry, texts)?;
        } else if FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            let bytes = std::fs::read(&entry).map_err(|e| format!("read {}: {e}", entry.display()))?;
            texts.push(String::from_utf8_lossy(&bytes).into_owned());
        }
    }
    Ok(())
}

/// The list `authors` of a manifest, which cargo has normalised for publishing.
fn authors(manifest: &str) -> Vec<String> {
    let list = manifest.split_once("\nauthors = [").and_then(|(_, rest)| rest.split_once("]\n"));
    let list = list.map_or("", |(list, _)| list);
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

fn render(crates: &[Crate]) -> String {
    let mut output = format!("{INTRODUCTION}\n");
    // Texts that differ only in white space count as one.
    let mut users: BTreeMap<Vec<&str>, (&str, BTreeSet<&str>)> = BTreeMap::new();

    for linked in crates {
        let _ = write!(output, "{}: {}", linked.title, linked.licence);
        if linked.texts.is_empty() {
            let authors = if linked.authors.is_empty() { "its authors".to_owned() } else { linked.authors.join(", ") };
            let _ = write!(output, " (no licence file; by {authors})");
        }
        output.push('\n');

        for text in &linked.texts {
            let (_, titles) = users.entry(text.split_whitespace().collect()).or_insert((text, BTreeSet::new()));
            titles.insert(&linked.title);
        }
    }

    for (text, titles) in users.into_values() {
        let titles = Vec::from_iter(titles).join("\n");
        let _ = write!(output, "\n{RULE}\n{titles}\n{RULE}\n{}\n", text.trim_end());
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_appears_once_with_all_its_crates() {
        let crate_with = |title: &str, texts: &[&str]| Crate {
            title: title.to_owned(),
            licence: "MIT".to_owned(),
            texts: texts.iter().map(|text| (*text).to_owned()).collect(),
            authors: authors("name = \"x\"\nauthors = [\n    \"Ann\",\n    \"Bo\",\n]\nbuild = \"build.rs\"\n"),
        };
        let output = render(&[
            crate_with("a v1", &["same terms", "by Ann"]),
            crate_with("b v1", &["  same\r\nterms\n"]),
            crate_with("c v1", &[]),
        ]);

        assert!(output.contains(&format!("a v1\nb v1\n{RULE}\nsame terms\n")), "{output}");
        assert_eq!(output.matches("terms").count(), 1);
        assert!(output.contains("by Ann\n") && output.contains("c v1: MIT (no licence file; by Ann, Bo)"), "{output}");
    }

    #[test]
    fn the_licences_of_linked_crates_and_of_their_bundled_code_are_found() {
        let tree = crate::dist::sbom::linked_crates(Platform::Native).expect("cargo tree");
        let output = collect(Platform::Native, &tree).expect("the licences");

        // The second is the author of mimalloc, and the third of code in ring's directory `third_party`.
        for holder in ["Tokio Contributors", "Daan Leijen", "fiat-crypto"] {
            assert!(output.contains(holder), "{holder} is missing");
        }
        assert!(!output.contains("minipod-proto") && !output.contains("\nkube v"), "only linked third-party crates");
    }
}
