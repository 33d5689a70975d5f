//! Checks that the modules keep the order in the last diagram of `lib.rs`: a module uses only modules on lower lines.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The line of each module in the last diagram of lib.rs.
fn picture() -> BTreeMap<&'static str, usize> {
    let (_, picture) = include_str!("lib.rs").rsplit_once("//! ```text\n").expect("lib.rs has the picture");
    let lines = picture.lines().take_while(|line| !line.contains("```")).enumerate();
    lines.flat_map(|(number, line)| line.split_whitespace().skip(1).map(move |module| (module, number))).collect()
}

/// The modules that follow `crate::` in the code, alone or in braces.
fn used(code: &str) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let (mut depth, mut name) = (0, String::new());
        for c in path.chars() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 1 => drop(used.insert(std::mem::take(&mut name))),
                // `:` is kept too, because it ends the name of the module.
                c if depth <= 1 && (c.is_alphanumeric() || c == '_' || c == ':') => name.push(c),
                _ => {}
            }
            if depth == 0 && !(c.is_alphanumeric() || c == '_') {
                break;
            }
        }
        used.insert(name);
    }
    let modules = used.iter().filter_map(|name| name.split(':').next());
    modules.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The code of a module without its comments and tests.
fn code(path: &Path) -> String {
    if path.is_dir() {
        let files = fs::read_dir(path).expect("a directory").map(|file| file.expect("a file").path());
        let files = files.filter(|file| !file.to_string_lossy().ends_with("tests.rs"));
        return files.map(|file| code(&file)).collect();
    }
    let text = fs::read_to_string(path).expect("a source file");
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    text.lines().filter(|line| !line.trim_start().starts_with("//")).map(|line| format!("{line}\n")).collect()
}

#[test]
fn modules_use_only_lower_ones() {
    let example = "use crate::{\n    a::{self, X},\n    b,\n};\nuse crate::c;\nlet d = crate::d::new(crate::e::F, g);";
    assert_eq!(used(example).into_iter().collect::<String>(), "abcde");

    let (picture, src) = (picture(), PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src"));
    let mut wrong = Vec::new();
    for entry in fs::read_dir(src).expect("the sources") {
        let path = entry.expect("an entry").path();
        let module = path.file_stem().expect("a name").to_string_lossy().into_owned();
        if ["lib", "main", "failpoints_main", "test_rng", "module_order"].contains(&module.as_str()) {
            continue;
        }
        let Some(line) = picture.get(module.as_str()) else {
            wrong.push(format!("{module} is missing: add it above all modules that it uses"));
            continue;
        };
        for other in used(&code(&path)).into_iter().filter(|other| *other != module) {
            if picture.get(other.as_str()).is_none_or(|below| below <= line) {
                wrong.push(format!("{module} uses {other}, which is not below it"));
            }
        }
    }
    assert!(wrong.is_empty(), "the order of the modules in apiserver/src/lib.rs:\n  {}", wrong.join("\n  "));
}
