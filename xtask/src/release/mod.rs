//! `cargo xtask release`: the steps of the workflows in `.github/workflows`, which also run on a maintainer's machine.
//! docs/development/releasing.md describes the procedure.
//!
//! [`readiness`] decides whether a commit can be released, [`tools`] installs what the steps need, and [`publish`]
//! signs and uploads the files.

mod publish;
mod readiness;
mod tools;

use crate::{dist, run};
use std::process::Command;

/// The version of a release from this tree.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The maintainer commits the public half of the signing key here.
const PUBLIC_KEY_FILE: &str = "deploy/package/release-key.pem";
/// The environment variable with the private key in PEM format.
const SECRET_VARIABLE: &str = "MINIPOD_SIGNING_KEY";

const USAGE: &str = "want one of: tools, check TAG, audit, macos, build ARCH, sign, publish";

/// Runs one step.
///
/// # Errors
/// When the step fails.
pub fn run(arguments: &[&str]) -> Result<(), String> {
    let dir = run::target().join("dist");
    match arguments {
        ["tools"] => tools::install_rust_components(),
        ["check", tag] => readiness::check(tag),
        ["audit"] => audit(),
        ["macos"] => {
            let mut xtask = run::outside_of_xtask(run::bin_dir().join("xtask"));
            run::command(xtask.arg("check-macos").envs(tools::macos_environment()?))
        }
        ["build", arch] => dist::run(&["--arch", arch, "--version", VERSION]),
        ["sign"] => {
            let secret = variable(SECRET_VARIABLE, "the private signing key in PEM format")?;
            let public_key = run::read(&run::root().join(PUBLIC_KEY_FILE))?;
            publish::sign(&dir, &secret, &public_key, &repository_url()?)
        }
        ["publish"] => run::command(&mut publish::upload_command(&dir, &repository_url()?, &changelog()?)?),
        _ => Err(format!("release {}: {USAGE}", arguments.join(" "))),
    }
}

/// Checks advisories, licences, banned crates and sources against `deny.toml`.
fn audit() -> Result<(), String> {
    run::command(Command::new(tools::cargo_deny()?).args(["--workspace", "--locked", "check"]).current_dir(run::root()))
}

fn tag() -> String {
    format!("v{VERSION}")
}

fn changelog() -> Result<String, String> {
    run::read(&run::root().join("CHANGELOG.md"))
}

/// GitHub sets both variables in a workflow.
fn repository_url() -> Result<String, String> {
    let server = variable("GITHUB_SERVER_URL", "the URL of the GitHub server")?;
    let repository = variable("GITHUB_REPOSITORY", "the repository as OWNER/NAME")?;
    dist::checksums::parse_url(&format!("{server}/{repository}"))
}

/// A workflow passes a secret that does not exist as an empty value.
fn variable(name: &str, content: &str) -> Result<String, String> {
    match std::env::var(name) {
        Ok(value) if !value.trim().is_empty() => Ok(value),
        _ => Err(format!("the environment variable {name} is not set: want {content}")),
    }
}
