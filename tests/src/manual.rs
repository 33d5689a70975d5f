//! Adapts commands from the documentation, which assume an installed minipod, to run in a source checkout.

/// Replaces the paths of the installed examples by their paths relative to the repository root.
#[must_use]
pub fn with_checkout_paths(script: &str) -> String {
    script
        .replace("/usr/share/minipod/examples", "deploy/examples")
        .replace("/usr/share/minipod/extensions", "deploy/extensions")
        .replace("/usr/share/minipod/images", "target/images")
}
