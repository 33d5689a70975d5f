//! Glob patterns that exclude paths from a backup. Every string is a valid pattern, and matching is always fast.

/// The components of each pattern in reverse order, because most paths differ in the last one.
pub(crate) struct Exclusions(Vec<Vec<String>>);

const ANY_NAMES: &str = "**";

impl Exclusions {
    pub(crate) fn new(patterns: &[String]) -> Exclusions {
        let parse = |pattern: &String| {
            let mut names: Vec<_> = pattern.rsplit('/').filter(|name| !name.is_empty()).map(str::to_owned).collect();
            // `cache/**` leaves the directory itself in the backup.
            if names.first()? == ANY_NAMES {
                names[0] = "*".to_owned();
            }
            names.extend((!pattern.starts_with('/')).then(|| ANY_NAMES.to_owned()));
            Some(names)
        };
        Exclusions(patterns.iter().filter_map(parse).collect())
    }

    /// Whether a pattern matches this exact path. The root never matches.
    pub(crate) fn has(&self, path: &[u8]) -> bool {
        if self.0.is_empty() || path.is_empty() {
            return false;
        }
        let path = String::from_utf8_lossy(path);
        let fits = |wanted: &str, name: &str| matches(wanted.chars(), name.chars(), '*', |a, b| a == '?' || a == b);
        self.0.iter().any(|names| matches(names.iter().map(String::as_str), path.rsplit('/'), ANY_NAMES, fits))
    }
}

/// `star` matches any number of items. After a mismatch, only the last star needs to consume one more.
fn matches<T: Copy + PartialEq>(
    mut pattern: impl Iterator<Item = T> + Clone,
    mut text: impl Iterator<Item = T> + Clone,
    star: T,
    fits: impl Fn(T, T) -> bool,
) -> bool {
    let mut after_star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some(star) {
            after_star = Some((pattern.clone(), text.clone()));
            continue;
        }

        match (wanted, text.next(), &mut after_star) {
            (_, None, _) => return wanted.is_none(),
            (Some(wanted), Some(item), _) if fits(wanted, item) => {}
            (_, _, None) => return false,
            (_, _, Some(retry)) => {
                retry.1.next();
                (pattern, text) = retry.clone();
            }
        }
    }
}
