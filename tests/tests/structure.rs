//! Checks the dependencies between crates and between modules, and the uses of `unsafe`, against the rules of
//! ARCHITECTURE.md ("The crates"). It reads `cargo metadata`, `Cargo.lock` and the sources.
//!
//! Each crate belongs to a layer and may depend only on crates of lower layers. This includes dev- and
//! build-dependencies.

mod annotation_records;
mod data_deletion;
mod docs;
mod message_parsing;
mod previous_release;

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The page whose diagram assigns each crate to a layer.
const ARCHITECTURE: &str = include_str!("../../ARCHITECTURE.md");

/// Binaries with private sub-crates in their directory. Only the binary, its other sub-crates, the tests and the fuzz
/// targets may use them.
const WITH_PARTS: &[&str] = &["apiserver", "nodeagent"];

/// Crates that only the crates in the listed top-level directories may depend on, whatever their layers.
const RESERVED: &[(&str, &[&str])] = &[
    ("etcd-client", &["apiserver", "store"]),
    ("store", &["apiserver", "minictl", "multicall", "tests"]),
    ("apiserver/gateway/rules", &["apiserver", "fuzz", "minictl", "tests"]),
    ("apiserver/pki", &["apiserver", "fuzz", "minictl", "tests"]),
];

/// The crate of the write chain, through which the API server stores every object.
const WRITE_CHAIN: &str = "apiserver/write";

/// The crates with a feature's controllers and services. They use the write chain, so the logic that admission needs
/// belongs in a crate below it, such as the feature's `rules`.
const FEATURES: &[&str] =
    &["apiserver/gateway", "apiserver/images", "apiserver/network", "apiserver/problems", "apiserver/volumes"];

/// More top-level directories would hide the important ones.
const MAX_TOP_FOLDERS: usize = 14;

/// Crates that use the standard library only.
const STD_ONLY: &[&str] = &["xtask"];

/// Paths where `unsafe` is allowed.
const UNSAFE_ALLOWED: &[&str] = &[
    "nodeagent/podshim/",
    "nodeagent/pause/",
    "nodeagent/src/security/identity.rs",
    "libs/component-base/src/memory.rs",
];

/// Production source paths that read the wall clock without `libs/clock`.
const KERNEL_CLOCK_ALLOWED: &[&str] = &[
    "libs/clock/",
    // These compare the time with file timestamps, or set them.
    "libs/tree-copy/src/linux/sync_point.rs",
    "nodeagent/src/node/virtual_ips/plan.rs",
    // The time only makes the name of a replaced directory unique, and nothing reads it.
    "libs/tree-copy/src/linux/destination.rs",
    // The pod supervisor (shim) gets no environment variables, so no test can shift its log timestamps.
    "nodeagent/podshim/",
    "nodeagent/src/streams/logs.rs",
];

/// Modules whose child modules must not depend on each other in a cycle. Each entry is a directory and its module path.
const WITHOUT_CYCLES: &[(&str, &str)] = &[
    ("apiserver/volumes/src", "crate"),
    ("client/src", "crate"),
    ("libs/component-base/src", "crate"),
    ("minictl/core/src", "crate"),
    ("minictl/machine/src", "crate"),
    ("minictl/src", "crate"),
    ("nodeagent/image/src", "crate"),
    ("nodeagent/logs/src", "crate"),
    ("nodeagent/network/src", "crate"),
    ("nodeagent/seccomp/src", "crate"),
    ("nodeagent/src", "crate"),
    ("nodeagent/src/api", "crate::api"),
    ("nodeagent/src/node", "crate::node"),
    ("nodeagent/src/pod", "crate::pod"),
    ("nodeagent/src/volumes", "crate::volumes"),
    ("scheduler/src", "crate"),
    ("libs/transfer/src", "crate"),
];

/// The project uses ring for TLS. These alternatives need a C toolchain and are hard to link statically.
const BANNED: &[&str] = &["openssl", "openssl-sys", "native-tls", "aws-lc-rs", "aws-lc-sys"];

#[test]
fn every_crate_depends_only_on_lower_layers() {
    let crates = workspace();
    let mut wrong = Vec::new();
    let unknown = crates.keys().filter(|name| layer(name).is_none());
    wrong.extend(unknown.map(|name| format!("{name} is in the workspace: add it to the picture in ARCHITECTURE.md")));
    let gone = layers().into_keys().filter(|name| !crates.contains_key(*name));
    wrong.extend(gone.map(|name| format!("{name} is in the picture in ARCHITECTURE.md but not in the workspace")));
    for (name, package) in &crates {
        wrong.extend(dependencies(package).iter().filter_map(|dependency| offence(name, dependency)));
    }

    assert!(wrong.is_empty(), "dependencies against the layers:\n  {}", wrong.join("\n  "));
}

#[test]
fn the_write_chain_depends_on_no_feature() {
    let crates = workspace();
    let mut below = BTreeSet::new();
    let mut pending = vec![WRITE_CHAIN.to_owned()];
    while let Some(name) = pending.pop() {
        let Some(package) = crates.get(&name) else { continue };
        for dependency in dependencies(package) {
            assert!(!FEATURES.contains(&dependency.as_str()), "{name} -> {dependency}: move the logic to its rules");
            if below.insert(dependency.clone()) {
                pending.push(dependency);
            }
        }
    }

    assert!(below.contains("apiserver/storage"), "the scan misses the crates below the write chain: {below:?}");
    for feature in FEATURES {
        assert!(crates.contains_key(*feature), "{feature} is not a crate");
    }
}

#[test]
fn the_layer_rules_reject_violations() {
    for (name, dependency) in [
        ("scheduler", "apiserver"),
        ("libs/component-base", "proto"),
        ("client", "nodeagent"),
        ("minictl", "nodeagent/podshim"),
        ("minictl", "minictl/machine"),
        ("scheduler", "apiserver/cache"),
        ("apiserver/write", "apiserver/grpc"),
        ("scheduler", "store"),
        ("scheduler", "etcd-client"),
        ("tests", "etcd-client"),
        ("tests", "xtask"),
        ("xtask", "serde"),
    ] {
        assert!(offence(name, dependency).is_some(), "{name} -> {dependency} must be refused");
    }

    for (name, dependency) in [
        ("client", "proto"),
        ("nodeagent", "nodeagent/podshim"),
        ("apiserver/grpc", "apiserver/write"),
        ("libs/component-base", "tokio"),
    ] {
        assert_eq!(offence(name, dependency), None, "{name} -> {dependency}");
    }
}

#[test]
fn there_are_few_top_level_directories() {
    let mut folders = names_in(&root());
    folders.retain(|name| root().join(name).is_dir() && name != "target" && !name.starts_with('.'));
    assert!(folders.len() <= MAX_TOP_FOLDERS, "want at most {MAX_TOP_FOLDERS} folders: {folders:?}");
}

#[test]
fn every_file_of_tests_is_compiled() {
    let mut forgotten = Vec::new();
    for (name, package) in workspace() {
        let dir = root().join(name).join("tests");
        let Ok(main) = fs::read_to_string(dir.join("main.rs")) else { continue };
        let targets = package["targets"].as_array().expect("targets");
        for entry in names_in(&dir) {
            let file = if entry.ends_with(".rs") { dir.join(&entry) } else { dir.join(&entry).join("main.rs") };
            let is_program = targets.iter().any(|target| Path::new(&text(&target["src_path"])) == file);
            let is_module = main.contains(&format!("mod {};", entry.trim_end_matches(".rs")));
            if file.is_file() && !is_program && !is_module {
                forgotten.push(file);
            }
        }
    }

    assert!(forgotten.is_empty(), "add `mod NAME;` to the crate's tests/main.rs for {forgotten:?}");
}

#[test]
fn no_banned_crate_is_locked() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock is committed");
    let locked = lock.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
    let found: Vec<&str> = locked.filter(|name| BANNED.contains(name)).collect();
    assert!(found.is_empty(), "Cargo.lock has {found:?}: find out who asks with `cargo tree -i NAME`");
}

#[test]
fn cargo_install_uses_the_workspace_versions() {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--offline", "--depth=0"]).current_dir(root().join("deploy/cargo-install"));
    let tree = tree.output().expect("cargo starts");
    let advice = "see deploy/cargo-install/Cargo.toml";
    assert!(tree.status.success(), "{advice}: {}", String::from_utf8_lossy(&tree.stderr));
    assert!(tree.stdout.starts_with(concat!("minipod v", env!("CARGO_PKG_VERSION"), " ").as_bytes()), "{advice}");

    let read = |file| fs::read_to_string(root().join(file)).expect(file);
    let ours = read("Cargo.lock");
    let theirs = read("deploy/cargo-install/Cargo.lock");
    let other: Vec<&str> = theirs.lines().filter(|line| line.starts_with("checksum") && !ours.contains(line)).collect();
    assert!(other.is_empty(), "{advice}: {other:?}");
}

#[test]
fn cargo_install_has_the_dependencies_of_its_binaries() {
    let manifest = fs::read_to_string(root().join("deploy/cargo-install/Cargo.toml")).expect("the manifest");
    let crates = workspace();
    for program in ["multicall", "nodeagent/pause", "nodeagent/podshim"] {
        let dependencies = crates[program]["dependencies"].as_array().expect("a list");
        for dependency in dependencies.iter().filter(|dependency| dependency["kind"].is_null()) {
            let name = text(&dependency["name"]);
            assert!(manifest.contains(&format!("\n{name} = ")), "add {name} of {program} to deploy/cargo-install");
        }
    }
}

#[test]
fn a_build_without_protoc_fails_fast_and_lists_the_packages() {
    // The check for protoc runs when cargo asks the wrapper script `.cargo/rustc` for the compiler's version. Cargo
    // caches the result in the target directory, so the test needs an empty target directory.
    let target = tempfile::tempdir().expect("a directory");
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--offline", "--package", "minipod-proto", "--target-dir"]).arg(target.path());
    build
        .current_dir(root())
        .env("PROTOC", "/no/protoc")
        .env_remove("MINIPOD_XTASK")
        .env_remove("RUSTC_WORKSPACE_WRAPPER");

    let built = build.output().expect("cargo starts");
    let text = String::from_utf8_lossy(&built.stderr);
    assert!(!built.status.success() && text.contains("apt-get install protobuf-compiler"), "{text}");
    assert!(!text.contains("Compiling"), "{text}");

    // With protoc, the next build must get past the cached failure. The unknown package then ends it.
    let built = build.env_remove("PROTOC").args(["--package", "no-such-package"]).output().expect("cargo starts");
    let text = String::from_utf8_lossy(&built.stderr);
    assert!(text.contains("no-such-package") && !text.contains("protobuf-compiler"), "{text}");
}

/// An unknown key keeps a Service or a route from being published.
#[test]
fn each_key_of_minipod_is_known() {
    const LIST: &str = "apiserver/decisions/src/restrictions/own_keys.txt";
    let known = fs::read_to_string(root().join(LIST)).expect("the list");
    let mut files = Vec::new();
    rust_files(&root(), &mut files);

    let mut missing = BTreeSet::new();
    for file in files.iter().filter(|file| !file.starts_with(root().join("tests"))) {
        let text = fs::read_to_string(file).expect("a source file");
        let names = text.split(": &str = \"minipod.dev/").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0));
        let keys = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'));
        missing
            .extend(keys.filter(|key| !key.is_empty() && !known.lines().any(|line| line == *key)).map(str::to_owned));
    }

    assert!(missing.is_empty(), "add {missing:?} to {LIST}");
}

#[test]
fn unsafe_code_appears_only_where_allowed() {
    let mut files = Vec::new();
    rust_files(&root(), &mut files);
    assert!(files.len() > 20, "the scan found only {} files: it looks in the wrong place", files.len());

    let mut wrong = Vec::new();
    for file in files {
        let relative = file.strip_prefix(root()).expect("below the root").to_string_lossy().into_owned();
        if UNSAFE_ALLOWED.iter().any(|place| relative.starts_with(place)) {
            continue;
        }
        let text = fs::read_to_string(&file).expect("sources are readable");
        wrong.extend(unsafe_lines(&text).into_iter().map(|line| format!("{relative}:{line}")));
    }

    assert!(wrong.is_empty(), "`unsafe` outside {UNSAFE_ALLOWED:?}:\n  {}", wrong.join("\n  "));
}

#[test]
fn the_product_has_one_wall_clock() {
    const READINGS: [&str; 6] =
        ["Time::now", "Timestamp::now", "Utc::now", "now_utc", "EPOCH.elapsed", "CLOCK_REALTIME"];
    let mut files = Vec::new();
    rust_files(&root(), &mut files);
    let mut readers = Vec::new();

    for file in files {
        let relative = folder(&file.to_string_lossy());
        let text = fs::read_to_string(&file).expect("sources are readable");
        let product = text.split("mod tests {").next().unwrap_or_default();
        let is_tool = ["tests/", "tests.rs", "benches/", "xtask/"].iter().any(|part| relative.contains(part));
        if !is_tool && READINGS.iter().any(|reading| product.contains(reading)) {
            readers.push(relative);
        }
    }

    assert!(readers.contains(&"libs/clock/src/lib.rs".to_owned()), "the scan misses the clock itself: {readers:?}");
    readers.retain(|file| !KERNEL_CLOCK_ALLOWED.iter().any(|place| file.starts_with(place)));
    assert!(readers.is_empty(), "call minipod_clock::now() in {readers:?}");
}

#[test]
fn the_scan_ignores_comments_and_strings() {
    let text = "#![forbid(unsafe_code)]\n// unsafe {}\n/* unsafe */ let s = \"unsafe \\\" unsafe\";\nlet c = '\"'; unsafe { x() }\nlet r = r#\"unsafe \" \"#;\nfn f<'a>() {} unsafe fn g() {}\n";
    assert_eq!(unsafe_lines(text), [4, 6]);
}

#[test]
fn modules_have_no_dependency_cycles() {
    for (dir, parent) in WITHOUT_CYCLES {
        let dir = root().join(dir);
        let mut paths = Vec::new();
        rust_files(&dir, &mut paths);
        let read = |path: &PathBuf| {
            let relative = path.strip_prefix(&dir).expect("below the directory").to_string_lossy().into_owned();
            (relative, fs::read_to_string(path).expect("sources are readable"))
        };
        let files: Vec<(String, String)> = paths.iter().map(read).collect();
        assert!(files.len() > 1, "{} has no modules: the scan looks in the wrong place", dir.display());

        let cycles = cycles(parent, &files);
        assert!(cycles.is_empty(), "modules use each other in {}:\n  {}", dir.display(), cycles.join("\n  "));
    }
}

#[test]
fn module_cycles_are_found() {
    /// A parent module, the paths and contents of its files, and the uses that are part of a cycle.
    type Case = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);
    let cases: &[Case] = &[
        ("crate", &[("a.rs", "use crate::b::X;"), ("b.rs", "use crate::c;"), ("c.rs", "use std::fmt;")], &[]),
        ("crate", &[("a.rs", "use crate::b::X;"), ("b.rs", "fn f() { crate::a::g() }")], &["a -> b", "b -> a"]),
        // Files in a directory belong to the directory's module. `d` uses the cycle and `e` is used by it.
        (
            "crate",
            &[
                ("a/mod.rs", "use crate::e;"),
                ("a/x.rs", "use crate::{\n    b::{X, Y},\n    e,\n};"),
                ("b.rs", "use crate::c::Z;"),
                ("c/deep/y.rs", "pub(in crate::c) use crate::a;"),
                ("d.rs", "use crate::a;"),
                ("e.rs", ""),
            ],
            &["a -> b", "b -> c", "c -> a"],
        ),
        // Paths in the crate's root, in comments and in strings do not count. Nor does `crate::z`, which is not a
        // module.
        (
            "crate",
            &[("lib.rs", "use crate::a;"), ("a.rs", "use crate::z;"), ("b.rs", "// crate::a\nlet b = \"crate::b\";")],
            &[],
        ),
        ("crate::p", &[("mod.rs", "use crate::p::a;"), ("a.rs", "use crate::b;"), ("b.rs", "use crate::p::a;")], &[]),
        (
            "crate::p",
            &[("a.rs", "use crate::{c as d, p::b};"), ("b.rs", "use crate::p::{a, c};")],
            &["a -> b", "b -> a"],
        ),
    ];
    for (parent, files, expected) in cases {
        let files: Vec<(String, String)> = files.iter().map(|(path, text)| ((*path).into(), (*text).into())).collect();
        assert_eq!(cycles(parent, &files), *expected, "{files:?}");
    }
}

/// The layer of each crate in the diagram, by the crate's directory.
fn layers() -> BTreeMap<&'static str, u32> {
    let (_, section) = ARCHITECTURE.split_once("## The crates").expect("the section");
    let picture = section.split("```").nth(1).expect("the picture");
    let mut layers = BTreeMap::new();
    let mut layer = None;
    for line in picture.trim().lines() {
        let mut words = line.split_whitespace();
        if line.starts_with("layer ") {
            layer = words.nth(1).and_then(|number| number.parse().ok());
        }
        layers.insert(words.next().expect("a crate's folder"), layer.expect("a layer's number"));
    }

    layers
}

fn layer(name: &str) -> Option<u32> {
    layers().get(name).copied()
}

/// Returns an error message if `name` may not depend on `dependency`. Workspace crates are identified by their
/// directory.
fn offence(name: &str, dependency: &str) -> Option<String> {
    // A crate's own tests may depend on the crate, with other features.
    if name == dependency {
        return None;
    }

    let top = name.split('/').next().unwrap_or(name);
    let reserved = RESERVED.iter().find(|(thing, _)| *thing == dependency);
    if let Some((_, users)) = reserved
        && !users.contains(&top)
    {
        return Some(format!("{name} -> {dependency}: only {} may use it", users.join(", ")));
    }

    if let Some((program, _)) = dependency.split_once('/')
        && WITH_PARTS.contains(&program)
        && reserved.is_none()
        && ![program, "tests", "fuzz"].contains(&top)
    {
        return Some(format!("{name} -> {dependency}: only {program}, tests and fuzz may use it"));
    }

    if STD_ONLY.contains(&name) {
        return Some(format!("{name} -> {dependency}: {name} uses the standard library only"));
    }

    match (layer(name), layer(dependency)) {
        (Some(own), Some(other)) if other >= own => {
            Some(format!("{name} (layer {own}) -> {dependency} (layer {other})"))
        }
        _ => None,
    }
}

/// The crates of the workspace by directory, as `cargo metadata` describes them.
fn workspace() -> BTreeMap<String, Value> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["metadata", "--no-deps", "--format-version", "1", "--offline"]).current_dir(root());
    let output = command.output().expect("cargo can be started");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    let packages = metadata["packages"].as_array().expect("packages");
    let name = |package: &Value| folder(text(&package["manifest_path"]).trim_end_matches("/Cargo.toml"));
    packages.iter().map(|package| (name(package), package.clone())).collect()
}

/// All dependencies of a crate, including dev- and build-dependencies. Third-party crates appear as `name`, and ours as
/// their directories.
fn dependencies(package: &Value) -> Vec<String> {
    let name = |dependency: &Value| match dependency["path"].as_str() {
        Some(path) => folder(path),
        None => text(&dependency["name"]),
    };
    package["dependencies"].as_array().into_iter().flatten().map(name).collect()
}

/// A directory's path relative to the root.
fn folder(path: &str) -> String {
    Path::new(path).strip_prefix(root()).expect("below the root").to_string_lossy().into_owned()
}

/// Whether a source file belongs to a crate or a module with this name.
fn is_in_module(path: &str, module: &str) -> bool {
    path.trim_end_matches(".rs").split('/').any(|part| part == module)
}

fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("directories are readable");
    entries.map(|entry| entry.expect("entries are readable").file_name().to_string_lossy().into_owned()).collect()
}

fn text(value: &Value) -> String {
    value.as_str().expect("a name is a string").to_owned()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace").to_path_buf()
}

/// Collects all Rust files below `dir`, except build output.
fn rust_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("directories are readable") {
        let path = entry.expect("entries are readable").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && !path.is_symlink() && name != "target" && !name.starts_with('.') {
            rust_files(&path, files);
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
}

/// Numbers of the lines that contain the keyword `unsafe` outside comments and literals.
fn unsafe_lines(text: &str) -> Vec<usize> {
    let code = blank_out(text);
    let has = |line: &str| line.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe");
    code.lines().enumerate().filter(|(_, line)| has(line)).map(|(index, _)| index + 1).collect()
}

/// Finds cycles among the child modules of `parent`, and returns their edges as `a -> b` (`a` uses `b`). `files` has
/// the path below the parent's directory and the text of each source file. Only uses that begin with `crate::` count.
fn cycles(parent: &str, files: &[(String, String)]) -> Vec<String> {
    let module = |path: &str| path.split('/').next().unwrap_or_default().trim_end_matches(".rs").to_owned();
    let modules: BTreeSet<String> = files.iter().map(|(path, _)| module(path)).collect();
    let prefix = format!("{parent}::");
    let mut uses = BTreeSet::new();
    for (path, text) in files {
        let user = module(path);
        if ["lib", "main", "mod"].contains(&user.as_str()) {
            continue;
        }

        for used in crate_paths(&blank_out(text)) {
            let used = used.strip_prefix(&prefix).and_then(|below| below.split("::").next());
            if let Some(used) = used.filter(|used| *used != user && modules.contains(*used)) {
                uses.insert((user.clone(), used.to_owned()));
            }
        }
    }

    // An edge `a -> b` can be part of a cycle only if an edge leads to `a` and an edge leaves `b`. Drop all other
    // edges, and repeat until nothing changes.
    loop {
        let (users, used): (BTreeSet<String>, BTreeSet<String>) = uses.iter().cloned().unzip();
        let before = uses.len();
        uses.retain(|(from, to)| used.contains(from) && users.contains(to));
        if uses.len() == before {
            return uses.iter().map(|(from, to)| format!("{from} -> {to}")).collect();
        }
    }
}

/// All paths in the code that begin with `crate::`. `crate::{a, b::c}` gives `crate::a` and `crate::b::c`.
fn crate_paths(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for (at, start) in code.match_indices("crate::") {
        expand("crate::", &code[at + start.len()..], &mut paths);
    }
    paths
}

/// Adds the paths of the use tree at the start of `code` to `paths`, each after `prefix`. Returns the rest of the code.
fn expand<'a>(prefix: &str, code: &'a str, paths: &mut Vec<String>) -> &'a str {
    let code = code.trim_start();
    if let Some(mut rest) = code.strip_prefix('{') {
        loop {
            rest = expand(prefix, rest, paths);
            // Skips the alias in `b as c`.
            rest = &rest[rest.find([',', '}']).unwrap_or(rest.len())..];
            match rest.strip_prefix(',') {
                Some(next) => rest = next,
                None => return rest.strip_prefix('}').unwrap_or(rest),
            }
        }
    }

    let (name, rest) = code.split_at(code.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(code.len()));
    match rest.strip_prefix("::") {
        Some(below) => expand(&format!("{prefix}{name}::"), below, paths),
        None => {
            paths.push(format!("{prefix}{name}"));
            rest
        }
    }
}

/// Replaces comments, strings and characters with spaces and keeps the line breaks.
fn blank_out(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = literal_length(rest);
        if length == 0 {
            out.push(first);
            rest = &rest[first.len_utf8()..];

            // Letters inside an identifier do not start a literal: the `r"` in `for"` is not a raw string.
            if first.is_alphanumeric() || first == '_' {
                let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
                if first != 'r' && first != 'b' {
                    out.push_str(&rest[..word]);
                    rest = &rest[word..];
                }
            }
        } else {
            out.extend(rest[..length].chars().map(|c| if c == '\n' { '\n' } else { ' ' }));
            rest = &rest[length..];
        }
    }

    out
}

/// The length in bytes of the comment or literal at the start of `text`; 0 if there is none.
fn literal_length(text: &str) -> usize {
    if text.starts_with("//") {
        return text.find('\n').unwrap_or(text.len());
    }
    if text.starts_with("/*") {
        return text.find("*/").map_or(text.len(), |end| end + 2);
    }

    if let Some(raw) = text.strip_prefix('r') {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        if raw[hashes..].starts_with('"') {
            let end = format!("\"{}", "#".repeat(hashes));
            let body = 1 + hashes + 1;
            return text[body..].find(&end).map_or(text.len(), |at| body + at + end.len());
        }
    }

    if text.starts_with('"') {
        return quoted(text, '"');
    }

    // A character literal (`'x'` or `'\…'`), not a lifetime.
    let mut chars = text.chars();
    if chars.next() == Some('\'') && (text[1..].starts_with('\\') || chars.nth(1) == Some('\'')) {
        return quoted(text, '\'');
    }
    0
}

fn quoted(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (index, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            c if c == quote => return index + c.len_utf8(),
            _ => {}
        }
    }

    text.len()
}
