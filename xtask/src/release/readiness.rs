//! Decides whether the checked-out commit can be released, before the workflow spends hours on tests and builds.

use super::{PUBLIC_KEY_FILE, VERSION};
use crate::dist::checksums;
use crate::run;

/// SECURITY.md has this sentence until the maintainer replaces it with a contact.
const NO_CONTACT: &str = "No contact has been published yet.";

/// What the decision depends on.
#[derive(Clone)]
struct Checkout {
    version: String,
    /// The tags of the checked-out commit.
    tags: Vec<String>,
    has_uncommitted_changes: bool,
    changelog: String,
    security_policy: String,
    /// Empty if the file is missing.
    public_key: String,
}

/// Checks that the checkout is ready to be released as `tag`.
///
/// # Errors
/// With everything that is not.
pub fn check(tag: &str) -> Result<(), String> {
    let checkout = Checkout {
        version: VERSION.to_owned(),
        tags: run::git(&["tag", "--points-at", "HEAD"])?.lines().map(str::to_owned).collect(),
        has_uncommitted_changes: !run::git(&["status", "--porcelain"])?.is_empty(),
        changelog: super::changelog()?,
        security_policy: run::read(&run::root().join("SECURITY.md"))?,
        public_key: run::read(&run::root().join(PUBLIC_KEY_FILE)).unwrap_or_default(),
    };

    let problems = problems(&checkout, tag);
    if !problems.is_empty() {
        return Err(format!("cannot release; see docs/development/releasing.md\n  {}", problems.join("\n  ")));
    }

    run::step(&format!("{tag} can be released"));
    Ok(())
}

fn problems(checkout: &Checkout, tag: &str) -> Vec<String> {
    let version = &checkout.version;
    let mut problems = Vec::new();

    if tag != format!("v{version}") {
        problems.push(format!("found tag {tag:?}: want v{version}, after the version in Cargo.toml"));
    } else if !checkout.tags.iter().any(|existing| existing == tag) {
        problems.push(format!("the checked-out commit does not have the tag {tag}"));
    }
    // Cargo and dpkg write prereleases differently, and would sort them differently.
    if !version.chars().all(|sign| sign.is_ascii_digit() || sign == '.') {
        problems.push(format!("Cargo.toml: found version {version}: want three numbers, such as 0.2.0"));
    }
    if checkout.has_uncommitted_changes {
        problems.push("the checkout has uncommitted changes".to_owned());
    }

    if let Err(problem) = release_notes(&checkout.changelog, version) {
        problems.push(problem);
    }
    if checkout.security_policy.contains(NO_CONTACT) {
        problems.push(format!("SECURITY.md: replace {NO_CONTACT:?} with a contact"));
    }
    if checksums::public_key(&checkout.public_key).is_none() {
        problems.push(format!("{PUBLIC_KEY_FILE}: want the Ed25519 public key that verifies releases"));
    }

    problems
}

/// The changelog's section on `version`, without its heading.
///
/// # Errors
/// When there is none, or its heading says that it is unreleased.
pub fn release_notes<'a>(changelog: &'a str, version: &str) -> Result<&'a str, String> {
    let heading = format!("## [{version}]");
    let section = changelog.split_once(&format!("\n{heading}")).and_then(|(_, rest)| rest.split_once('\n'));

    match section {
        Some((rest_of_heading, _)) if rest_of_heading.contains("unreleased") => {
            Err(format!("CHANGELOG.md: replace \"unreleased\" after {heading} with the date"))
        }
        Some((_, body)) => Ok(body.split("\n## ").next().unwrap_or(body).trim()),
        None => Err(format!("CHANGELOG.md: want a section {heading}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready() -> Checkout {
        Checkout {
            version: "0.2.0".to_owned(),
            tags: vec!["v0.2.0".to_owned()],
            has_uncommitted_changes: false,
            changelog: "# Changelog\n\n## [0.2.0] (2027-01-04)\n\nNew.\n\n### Fixes\n\n## [0.1.0]\n\nOld.\n".to_owned(),
            security_policy: "Write to us.".to_owned(),
            public_key: format!("MCowBQYDK2VwAyEA{}=\n", "A".repeat(43)),
        }
    }

    #[test]
    fn each_obstacle_to_a_release_is_named() {
        assert_eq!(problems(&ready(), "v0.2.0"), [""; 0]);

        let unreleased = ready().changelog.replace("2027-01-04", "unreleased");
        for (checkout, tag, expected) in [
            (ready(), "v0.2.1", "found tag \"v0.2.1\": want v0.2.0"),
            (Checkout { tags: Vec::new(), ..ready() }, "v0.2.0", "does not have the tag"),
            (Checkout { version: "0.2.0-rc.1".to_owned(), ..ready() }, "v0.2.0-rc.1", "want three numbers"),
            (Checkout { has_uncommitted_changes: true, ..ready() }, "v0.2.0", "uncommitted"),
            (Checkout { changelog: unreleased, ..ready() }, "v0.2.0", "replace \"unreleased\""),
            (Checkout { changelog: String::new(), ..ready() }, "v0.2.0", "want a section ## [0.2.0]"),
            (Checkout { security_policy: NO_CONTACT.to_owned(), ..ready() }, "v0.2.0", "SECURITY.md"),
            (Checkout { public_key: String::new(), ..ready() }, "v0.2.0", PUBLIC_KEY_FILE),
        ] {
            let problems = problems(&checkout, tag);
            assert!(problems.iter().any(|problem| problem.contains(expected)), "{expected}: {problems:?}");
        }
    }

    #[test]
    fn the_notes_are_one_section_of_the_changelog() {
        assert_eq!(release_notes(&ready().changelog, "0.2.0"), Ok("New.\n\n### Fixes"));
        assert_eq!(release_notes(&ready().changelog, "0.1.0"), Ok("Old."));
    }
}
