//! Generates the linker script that groups hot functions, from the linker map and the names of the functions that ran.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::staleness::{CodeSize, END_SYMBOL, ORDERED_END_SYMBOL, START_SYMBOL};

/// A pattern may also match this many bytes of functions that have not run. A larger value gives fewer patterns.
const SLACK_BYTES: u64 = 8_000;
/// The longest pattern. Names of generic functions have hundreds of characters.
const LONGEST_PATTERN: usize = 100;
const TEXT: &str = ".text";
/// In a symbol, each crate's name follows this tag, a hash and `_`. The hash changes with the crate's dependencies.
const CRATE_TAG: &str = "Cs";
/// The hash has 64 bits, in base 62 without leading zeros.
const HASH_DIGITS: RangeInclusive<usize> = 9..=11;
const COLUMNS: usize = 120;

const HEAD: &str = "\
/* Made by `cargo xtask code-order`; docs/design/code-order.md has the reasons. Each entry has a crate, and the
   beginnings of the names of its functions that run in a quiet cluster. A pattern without a match does no harm. */
";

/// The section of one function.
struct Section {
    /// See [`without_hashes`].
    name: String,
    /// With the padding that its alignment causes.
    bytes: u64,
    has_run: bool,
}

/// The names of the functions in a profile that callgrind has written with `--compress-strings=no`.
pub fn functions_of(profile: &str) -> impl Iterator<Item = &str> {
    // callgrind appends `'2` to a function that has called itself.
    profile.lines().filter_map(|line| line.strip_prefix("fn=")?.split('\'').next())
}

/// A script for lld that puts the functions that have run before all others.
///
/// # Errors
/// When the map has none of these functions.
pub fn make(map: &str, have_run: &BTreeSet<&str>) -> Result<String, String> {
    let mut entries = String::new();
    let mut size = CodeSize { total_bytes: text_bytes(map), ordered_bytes: 0 };
    for (name, sections) in sections_by_crate(map, have_run) {
        let mut patterns = Vec::new();
        add_patterns(Vec::from_iter(&sections), TEXT.len(), &mut patterns);
        size.ordered_bytes += matched_bytes(&sections, &patterns);
        if !patterns.is_empty() {
            entries.push_str(&wrapped(format!("*lib{name}-*("), &patterns));
        }
    }

    if entries.is_empty() {
        return Err("the linker's map has no function of the profiles: are both of the same program?".into());
    }

    let ordered = format!("{START_SYMBOL} = .;\n{entries}{ORDERED_END_SYMBOL} = .;");
    let others = format!("*(.text .text.*)\n{END_SYMBOL} = .;");
    Ok(format!("{HEAD}{}\nOVERWRITE_SECTIONS {{ .text : {{\n{ordered}\n{others}\n}} }}\n", size.comment()))
}

/// The size of the output section that has all code.
fn text_bytes(map: &str) -> u64 {
    let size = map.lines().find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
        [_, _, size, _, TEXT] => u64::from_str_radix(size, 16).ok(),
        _ => None,
    });
    size.unwrap_or(0)
}

/// Reads lld's map. A line has two addresses, a size, an alignment, and either `FILE:(SECTION)` or a symbol of the
/// section above it. Identical functions share one section, which then has all of their symbols.
fn sections_by_crate<'a>(map: &'a str, have_run: &BTreeSet<&str>) -> BTreeMap<&'a str, Vec<Section>> {
    let mut crates = BTreeMap::<&str, Vec<Section>>::new();
    let mut present = None;
    for line in map.lines() {
        let words = Vec::from_iter(line.split_whitespace());
        let [_, _, size, alignment, .., last] = words[..] else { continue };
        if let Some((file, name)) = last.strip_suffix(')').and_then(|input| input.rsplit_once(":(")) {
            present = crate_of(file).filter(|_| name.starts_with(TEXT));
            let bytes = u64::from_str_radix(size, 16).unwrap_or(0).next_multiple_of(alignment.parse().unwrap_or(1));
            let section = Section { name: without_hashes(name), bytes, has_run: false };
            if let Some(name) = present {
                crates.entry(name).or_default().push(section);
            }
        } else if let Some(section) = present.and_then(|name| crates.get_mut(name)?.last_mut()) {
            section.has_run |= have_run.contains(last);
        }
    }

    crates
}

/// Replaces the hash of each crate in a section's name with `*`.
fn without_hashes(name: &str) -> String {
    let mut pattern = String::new();
    let mut rest = name;
    while let Some((before, after)) = rest.split_once(CRATE_TAG) {
        pattern.extend([before, CRATE_TAG]);
        rest = after;
        if let Some(digits) = after.find('_').filter(|digits| HASH_DIGITS.contains(digits)) {
            pattern.push('*');
            rest = &after[digits..];
        }
    }
    pattern + rest
}

/// The map names a crate's object file `DIR/libCRATE-HASH.rlib(MEMBER)`.
fn crate_of(file: &str) -> Option<&str> {
    let (archive, _) = file.rsplit('/').next()?.split_once(".rlib(")?;
    Some(archive.strip_prefix("lib")?.split_once('-')?.0)
}

/// Adds the shortest prefixes, of at least `length` characters, that cover the sections that have run.
fn add_patterns<'a>(sections: Vec<&'a Section>, length: usize, patterns: &mut Vec<&'a str>) {
    let mut groups = BTreeMap::<&str, Vec<&Section>>::new();
    for section in sections {
        groups.entry(section.name.get(..length).unwrap_or(&section.name)).or_default().push(section);
    }

    for (start, group) in groups.into_iter().filter(|(_, group)| group.iter().any(|section| section.has_run)) {
        let unused_bytes: u64 = group.iter().filter(|section| !section.has_run).map(|section| section.bytes).sum();
        let is_whole_name = start.len() < length;
        if unused_bytes <= SLACK_BYTES || is_whole_name || length >= LONGEST_PATTERN {
            patterns.push(start);
        } else {
            add_patterns(group, length + 1, patterns);
        }
    }
}

/// The size of the sections that the linker takes for these patterns. To it, a `*` also stands for more than a hash.
fn matched_bytes(sections: &[Section], patterns: &[&str]) -> u64 {
    let patterns: Vec<Vec<&str>> = patterns.iter().map(|pattern| pattern.split('*').collect()).collect();
    let is_matched = |section: &&Section| patterns.iter().any(|parts| has_parts(&section.name, parts));
    sections.iter().filter(is_matched).map(|section| section.bytes).sum()
}

/// Whether a name begins with the first part, and has the others after it in this order.
fn has_parts(name: &str, parts: &[&str]) -> bool {
    let Some(rest) = name.strip_prefix(parts[0]) else { return false };
    parts[1..].iter().try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

fn wrapped(mut text: String, patterns: &[&str]) -> String {
    for pattern in patterns {
        let used = text.rsplit('\n').next().map_or(0, str::len);
        text.push_str(if used + pattern.len() + " *)".len() > COLUMNS { "\n  " } else { " " });
        text.push_str(pattern.trim_end_matches('*'));
        text.push('*');
    }
    text + ")\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "
        1000 1000 9000 64 .text
        1000 1000 3000 16 /t/libstore-2b.rlib(store-2b.store.3c-cgu.0.rcgu.o):(.text._RNvCsaaaaaaaaaaa_5store4read)
        1000 1000 3000  1     _RNvCsaaaaaaaaaaa_5store4read
        4000 4000 3000 16 /t/libstore-2b.rlib(store-2b.store.3c-cgu.0.rcgu.o):(.text._RNvCsbbbbbbbbbb_5store4read)
        4000 4000 3000  1     _RNvCsbbbbbbbbbb_5store4read
        7000 7000 3000 16 /t/libstore-2b.rlib(store-2b.store.3c-cgu.0.rcgu.o):(.text._RNvCsaaaaaaaaaaa_5store6repair)
        7000 7000 3000  1     _RNvCsaaaaaaaaaaa_5store6repair
        a000 a000   10 16 /t/libsmall-4d.rlib(small-4d.small.3c-cgu.0.rcgu.o):(.text._RNvCsccccccccccc_5small1a)
        a000 a000   10  1     _RNvCsccccccccccc_5small1a
        a000 a000   10  1     _RNvCsddddddddddd_4twin1a
        a010 a010   10 16 /t/libcold-6f.rlib(cold-6f.cold.3c-cgu.0.rcgu.o):(.text._RNvCseeeeeeeeeee_4cold1a)
        a010 a010   10  1     _RNvCseeeeeeeeeee_4cold1a
        a020 a020   10 16 /usr/lib/libc.a(malloc.o):(.text)
        a020 a020   10  1     malloc";

    #[test]
    fn a_wildcard_also_matches_across_another_crates_name() {
        for (name, is_matched) in [("_RCs*_1a", true), ("_RCs*_1bCs*_1a", true), ("_RCs*_1b", false), ("Cs*_1a", false)]
        {
            assert_eq!(has_parts(name, &["_RCs", "_1a"]), is_matched, "{name}");
        }
    }

    #[test]
    fn patterns_cover_the_functions_that_have_run_and_have_no_hash() {
        let profile = "fl=a.rs\nfn=_RNvCsaaaaaaaaaaa_5store4read'2\n1 2\nfn=_RNvCsddddddddddd_4twin1a\nfn=malloc\n";
        let script = make(MAP, &functions_of(profile).collect()).expect("a script");
        let entries: Vec<&str> = script.lines().filter(|line| line.starts_with('*')).collect();
        assert_eq!(entries, ["*libsmall-*( .text*)", "*libstore-*( .text._RNvCs*_5store4read*)", "*(.text .text.*)"]);
        assert_eq!(CodeSize::of_script(&script), Some(CodeSize { total_bytes: 0x9000, ordered_bytes: 0x6010 }));
        assert!(make(MAP, &["other"].into()).is_err_and(|error| error.contains("same program")));
    }
}
