//! Checks that every Markdown link resolves, that every documentation page mentioned in a source file exists, and that
//! the index lists every page.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use minipod_tests::manual::with_checkout_paths;

use super::root;

const DOCS: &str = "docs/";
const INDEX: &str = "docs/README.md";

/// Each file's contents, by its path relative to the root. Binary files are empty.
type Files = BTreeMap<String, String>;

/// The target of a link. `path` is relative to the root.
struct Link {
    path: String,
    anchor: Option<String>,
}

#[test]
fn every_link_resolves_and_the_index_lists_every_page() {
    let files = files_of_checkout();
    let links: usize = files.iter().map(|(path, text)| markdown_links(path, text).len()).sum();
    assert!(links > 500, "the scan found only {links} links: it looks in the wrong place");
    let faults = faults(&files);
    assert!(faults.is_empty(), "faults in the docs:\n  {}", faults.join("\n  "));
}

#[test]
fn broken_links_and_forgotten_pages_are_found() {
    // `@` stands for the docs directory. Otherwise the test above would look for these pages.
    let files = [
        ("@README.md", "[a](guides/a.md#when-up-fails), [folder](guides), [web](https://example.org/@x.md)"),
        ("@guides/a.md", "## When `up` fails?\n```\n# comment [x](in-code.md)\n```\n[a](#comment) ![b](../b.png)"),
        ("@guides/forgotten.md", "[source](../../src/lib.rs) [part of a name](../guide) [out](../../../src)"),
        ("src/lib.rs", "// See @guides/a.md#when-up-fails, `../@guides/a.md#old` and @a.md.\n// v[0](x)"),
    ];
    let files = files.into_iter().map(|(path, text)| (path.replace('@', DOCS), text.replace('@', DOCS))).collect();
    let expected = [
        "@guides/a.md: @guides/a.md has no heading #comment",
        "@guides/a.md: @b.png does not exist",
        "@guides/forgotten.md: @guide does not exist",
        "@guides/forgotten.md: ../src does not exist",
        "@guides/forgotten.md: add this page to @README.md",
        "src/lib.rs: @guides/a.md has no heading #old",
        "src/lib.rs: @a.md does not exist",
    ];
    assert_eq!(faults(&files), expected.map(|fault| fault.replace('@', DOCS)));
}

#[test]
fn the_guides_use_only_files_that_an_installation_has() {
    let files = files_of_checkout();
    let is_guide = |path: &str| path.starts_with("docs/guides/") || path.starts_with("docs/concepts/");

    let mut checked = 0;
    for (path, text) in files.iter().filter(|(path, _)| is_guide(path)) {
        let is_about_checkout = path == "docs/guides/local-cluster.md";
        assert!(is_about_checkout || !text.contains("-f deploy/"), "{path}: use /usr/share/minipod instead of deploy");

        let words = text.split([' ', '\n', '`']);
        for manifest in words.filter(|word| word.starts_with("/usr/share/minipod/") && word.ends_with(".yaml")) {
            assert!(files.contains_key(&with_checkout_paths(manifest)), "{path}: {manifest} does not exist");
            checked += 1;
        }
    }

    assert!(checked > 25, "the scan found only {checked} manifests");
}

/// The files that git tracks or would add.
fn files_of_checkout() -> Files {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root());
    let listed = git.output().expect("git starts");
    assert!(listed.status.success(), "git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    let paths = String::from_utf8_lossy(&listed.stdout);
    // git also lists a file whose deletion is not committed.
    let existing = paths.split_terminator('\0').filter(|path| root().join(path).is_file());
    existing.map(|path| (path.to_owned(), fs::read_to_string(root().join(path)).unwrap_or_default())).collect()
}

fn faults(files: &Files) -> Vec<String> {
    let indexed = markdown_links(INDEX, files.get(INDEX).expect("the index"));
    let mut faults = Vec::new();
    for (path, text) in files {
        let links = markdown_links(path, text).into_iter().chain(named_pages(text));
        faults.extend(links.filter_map(|link| link.fault(files)).map(|fault| format!("{path}: {fault}")));
        let is_page = path.starts_with(DOCS) && path.ends_with(".md") && path != INDEX;
        if is_page && !indexed.iter().any(|link| link.path == *path) {
            faults.push(format!("{path}: add this page to {INDEX}"));
        }
    }

    faults
}

impl Link {
    /// Resolves `target` relative to the file `from`. An empty `from` means the root.
    fn new(from: &str, target: &str) -> Link {
        let (relative, anchor) = target.split_once('#').map_or((target, None), |(path, anchor)| (path, Some(anchor)));
        let mut parts: Vec<&str> = from.split('/').collect();
        if !relative.is_empty() {
            parts.pop();
        }

        for part in relative.split('/').filter(|part| !["", "."].contains(part)) {
            if part == ".." && parts.last().is_some_and(|last| *last != "..") {
                parts.pop();
            } else {
                parts.push(part);
            }
        }

        Link { path: parts.join("/"), anchor: anchor.map(str::to_owned) }
    }

    fn fault(&self, files: &Files) -> Option<String> {
        let Some(text) = files.get(&self.path) else {
            let folder = format!("{}/", self.path);
            let is_folder = files.keys().any(|path| path.starts_with(&folder));
            return (!is_folder).then(|| format!("{} does not exist", self.path));
        };
        let anchor = self.anchor.as_ref()?;
        let has_heading = prose(text).filter_map(anchor_of_heading).any(|heading| heading == *anchor);
        (!has_heading).then(|| format!("{} has no heading #{anchor}", self.path))
    }
}

/// The links and images of a Markdown file, excluding external ones. Other files have none.
fn markdown_links(path: &str, text: &str) -> Vec<Link> {
    if !path.ends_with(".md") {
        return Vec::new();
    }
    let targets = prose(text).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(|target| Link::new(path, target)).collect()
}

/// The documentation pages that `text` mentions by their path from the root, as comments, help and manifests do.
fn named_pages(text: &str) -> Vec<Link> {
    if !text.contains(DOCS) {
        return Vec::new();
    }
    let lines = text.lines().filter(|line| line.contains(DOCS));
    let words = lines.flat_map(|line| line.split(|sign: char| !sign.is_alphanumeric() && !"/.-_#:".contains(sign)));
    let paths = words.filter(|word| !word.contains("://")).filter_map(|word| word.find(DOCS).map(|at| &word[at..]));
    let links = paths.map(|path| Link::new("", path.trim_end_matches(['.', ':'])));
    links.filter(|link| link.path.ends_with(".md")).collect()
}

/// The lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The anchor that GitHub gives to the line, if the line is a heading.
fn anchor_of_heading(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|sign| sign.is_alphanumeric() || "-_".contains(sign));
    Some(anchor)
}
