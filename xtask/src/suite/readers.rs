//! Finds the sources that depend on a file in a way that cargo's dependency graph does not show.

use crate::run;
use std::collections::BTreeSet;
use std::path::Path;

/// The files, and the sources that read one of them as data or include it as a module.
pub fn with_readers(files: Vec<String>) -> Vec<String> {
    let mut all = BTreeSet::from_iter(readers_of_data(&files));
    all.extend(files);
    let mut others = inclusions();
    // An included file can include another one.
    while let Some(index) = others.iter().position(|inclusion| all.iter().any(|file| inclusion.covers(file))) {
        all.insert(others.swap_remove(index).source);
    }
    all.into_iter().collect()
}

/// The sources that mention one of the files or its directory, such as a test that runs the commands of a documentation
/// page.
fn readers_of_data(files: &[String]) -> Vec<String> {
    let mut patterns = BTreeSet::new();
    for file in files.iter().filter(|file| !file.ends_with(".rs")) {
        // A source refers to a file by a relative path, which ends with the file's directory and name.
        let start = file.rmatch_indices('/').nth(1).map_or(0, |(slash, _)| slash + 1);
        patterns.insert(format!("-e/{}\"", &file[start..]));
        // The name of a top-level directory is too common a word.
        patterns.extend(file.match_indices('/').skip(1).map(|(slash, _)| format!("-e/{}\"", &file[..slash])));
    }

    if patterns.is_empty() {
        return Vec::new();
    }

    let arguments = ["--files-with-matches", "--fixed-strings"].into_iter().chain(patterns.iter().map(String::as_str));
    search_sources(&Vec::from_iter(arguments)).split_terminator('\0').map(str::to_owned).collect()
}

/// A `#[path]` attribute that points outside its source's directory. Both paths are relative to the root.
struct Inclusion {
    source: String,
    module: String,
}

impl Inclusion {
    fn covers(&self, file: &str) -> bool {
        file == self.module || self.module.strip_suffix("/mod.rs").is_some_and(|dir| Path::new(file).starts_with(dir))
    }
}

fn inclusions() -> Vec<Inclusion> {
    search_sources(&[r#"-e^ *#\[path = "\.\./"#]).lines().filter_map(read_inclusion).collect()
}

/// Reads a line of `git grep`. The module need not exist, because the change may have deleted it.
fn read_inclusion(line: &str) -> Option<Inclusion> {
    let (source, attribute) = line.split_once('\0')?;
    let path = attribute.split('"').nth(1)?;
    let above = Path::new(source).ancestors().nth(1 + path.matches("../").count())?;
    Some(Inclusion {
        source: source.to_owned(),
        module: above.join(path.trim_start_matches("../")).display().to_string(),
    })
}

fn search_sources(arguments: &[&str]) -> String {
    // git also fails if it finds nothing.
    run::git(&[&["grep", "--untracked", "--no-color", "-z"], arguments, &["--", "*.rs"]].concat()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_of_a_directory_and_of_an_included_module_are_found() {
        for (file, reader) in [
            ("deploy/examples/new.yaml", "proto/src/"),
            ("scheduler/tests/reference/mod.rs", "apiserver/cache/src/"),
            ("nodeagent/gateway/src/message/new.rs", "fuzz/"),
            ("minictl/machine/src/local/port.rs", "store/tests/"),
        ] {
            let found = with_readers(vec![file.to_owned()]);
            assert!(found.iter().any(|source| source.starts_with(reader)), "{file}: {found:?}");
        }

        assert_eq!(with_readers(vec!["store/src/lib.rs".to_owned()]), ["store/src/lib.rs"]);
    }
}
