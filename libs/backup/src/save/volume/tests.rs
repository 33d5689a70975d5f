//! Tests of the exclude patterns. They are not in `exclude.rs`, because a fuzz target includes that file.

use super::exclude::Exclusions;

fn excludes(pattern: &str, path: &str) -> bool {
    Exclusions::new(&[pattern.to_owned()]).has(path.as_bytes())
}

#[test]
fn patterns_match_paths() {
    for (pattern, named, others) in [
        ("/cache", "cache", "a/cache cached"),
        ("cache/", "cache a/b/cache", "a-cache"),
        ("*.tmp", ".tmp a/b.tmp", "a.tmp.b"),
        ("/a/*/c", "a/b/c", "a/c a/b/b/c"),
        ("/a/**/c", "a/c a/b/b/c", "b/a/c"),
        ("a/**", "a/b x/a/b", "a"),
        ("gr?n", "gr\u{fc}n", "grn gruen gr/n"),
        ("[a\\", "[a\\", "a"),
        ("", "", "a"),
        ("/", "", "a"),
    ] {
        named.split_whitespace().for_each(|path| assert!(excludes(pattern, path), "{pattern} {path}"));
        others.split_whitespace().for_each(|path| assert!(!excludes(pattern, path), "{pattern} {path}"));
    }

    assert!(!excludes("*", ""));
    assert!(!excludes(&("*a".repeat(100) + "b"), &"a".repeat(255)));
}

#[test]
fn patterns_agree_with_an_exhaustive_search() {
    fn search(pattern: &[u8], name: &[u8]) -> bool {
        match (pattern, name) {
            ([b'*', rest @ ..], _) => (0..=name.len()).any(|taken| search(rest, &name[taken..])),
            ([wanted, rest @ ..], [first, name @ ..]) => [b'?', *first].contains(wanted) && search(rest, name),
            _ => pattern.is_empty() && name.is_empty(),
        }
    }

    let mut random = fastrand::Rng::with_seed(1);
    let mut word = |letters: &[u8]| -> String {
        (0..random.usize(1..8)).map(|_| char::from(letters[random.usize(..letters.len())])).collect()
    };
    for _ in 0..20_000 {
        let pattern = word(b"ab*?");
        let name = word(b"ab");
        assert_eq!(excludes(&pattern, &name), search(pattern.as_bytes(), name.as_bytes()), "{pattern} {name}");
    }
}
