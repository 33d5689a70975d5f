//! Checks and splits the paths that `minictl cp` sends, without I/O. The *tree* is the file or directory that is
//! copied.

/// Maximum length of a path that the kernel accepts, in bytes, including the NUL at the end.
const PATH_MAX: usize = 4096;

/// Splits a path below the tree's root into components; `None` if the path is too long, contains a NUL, or has a
/// component that is empty, `.` or `..`. Such a path could escape the tree.
pub(crate) fn names(path: &[u8]) -> Option<Vec<&[u8]>> {
    if path.len() >= PATH_MAX || path.contains(&0) {
        return None;
    }
    let names: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
    names.iter().all(|name| !matches!(*name, b"" | b"." | b"..")).then_some(names)
}

/// Whether a symlink at `path` (below the tree's root) could escape the tree.
///
/// `..` is safe only at the beginning of the link's `target`: in `a/..`, `a` may itself be a symbolic link, and then
/// `..` may lead anywhere.
#[must_use]
pub fn symlink_escapes(path: &[u8], target: &[u8]) -> bool {
    if target.starts_with(b"/") {
        return true;
    }
    // A link at `a/b/link` has depth 2: its target may begin with two `..`.
    let depth = path.iter().filter(|byte| **byte == b'/').count();
    let mut parts = target.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b"."));
    let levels_up = parts.by_ref().take_while(|part| *part == b"..").count();
    // `take_while` has also consumed the first name after the leading `..` parts.
    levels_up > depth || parts.any(|part| part == b"..")
}

/// Splits a user's path into its directory and its file name: `/a/b` gives `/a` and `b`. The name is empty if the path
/// refers to a directory's content, such as `/` or `a/.`.
pub(crate) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let end = path.iter().rposition(|byte| *byte != b'/').map_or(0, |index| index + 1);
    let path = path.get(..end).unwrap_or_default();
    let (dir, name) = match path.iter().rposition(|byte| *byte == b'/') {
        Some(0) => (&b"/"[..], path.get(1..).unwrap_or_default()),
        Some(index) => (path.get(..index).unwrap_or_default(), path.get(index + 1..).unwrap_or_default()),
        None => (&b"."[..], path),
    };
    if matches!(name, b"" | b"." | b"..") { (if path.is_empty() { b"/" } else { path }, b"") } else { (dir, name) }
}

/// The name that a copy of this path gets in a directory; empty if the path refers to a directory's content (`/`, `.`,
/// `a/.`).
#[must_use]
pub fn copy_name(path: &[u8]) -> &[u8] {
    split(path).1
}

pub(crate) fn join(parent: &[u8], name: &[u8]) -> Vec<u8> {
    match (parent.is_empty(), name.is_empty()) {
        (true, _) => name.to_vec(),
        (false, true) => parent.to_vec(),
        (false, false) => [parent, b"/", name].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_paths_are_taken() {
        assert_eq!(names(b"a/b"), Some(vec![&b"a"[..], b"b"]));
        assert_eq!(names(b"..a/b."), Some(vec![&b"..a"[..], b"b."]));
        for bad in [&b""[..], b"/a", b"a/", b"a//b", b".", b"..", b"a/../b", b"../a", b"./a", b"a\0b", &[b'x'; 5000]] {
            assert_eq!(names(bad), None, "{:?}", String::from_utf8_lossy(bad));
        }
    }

    #[test]
    fn symlinks_that_escape_the_tree_are_detected() {
        for (path, text, out) in [
            ("l", "a", false),
            ("l", "a/b/c", false),
            ("l", "./a", false),
            ("l", "", false),
            ("l", "..", true),
            ("l", "../a", true),
            ("l", "/etc/passwd", true),
            ("l", "//etc", true),
            ("d/l", "..", false),
            ("d/l", "../a", false),
            ("d/l", "../../a", true),
            ("d/e/l", "../../a", false),
            ("d/e/l", ".././../a", false),
            // `a` may be a link to the tree's root.
            ("d/l", "a/..", true),
            ("l", "a/../b", true),
            ("d/l", "../a/..", true),
        ] {
            assert_eq!(symlink_escapes(path.as_bytes(), text.as_bytes()), out, "{path} -> {text}");
        }
    }

    #[test]
    fn users_paths_are_split() {
        for (path, dir, name) in [
            ("/a/b", "/a", "b"),
            ("/a/b/", "/a", "b"),
            ("/a", "/", "a"),
            ("a", ".", "a"),
            ("a/b", "a", "b"),
            ("/", "/", ""),
            ("//", "/", ""),
            (".", ".", ""),
            ("a/.", "a/.", ""),
            ("/a/..", "/a/..", ""),
        ] {
            let (got_dir, got_name) = split(path.as_bytes());
            assert_eq!((got_dir, got_name), (dir.as_bytes(), name.as_bytes()), "{path}");
        }
    }
}
