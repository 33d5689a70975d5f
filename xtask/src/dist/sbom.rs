//! Lists the software in a release, as a bill of materials (SBOM) in the format CycloneDX 1.5.

use crate::platform::Platform;
use crate::run;
use std::collections::BTreeSet;

/// Lists the crates in the release's binaries, in lines such as `bytes v1.0.0|MIT|`.
pub fn linked_crates(platform: Platform) -> Result<String, String> {
    let mut tree = run::cargo_command();
    tree.args(["tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}|{l}|"]);
    tree.args(platform.target().into_iter().flat_map(|target| ["--target", target]));
    run::output(tree.args(["--package=minipod-multicall", "--package=minipod-podshim"]))
}

/// Returns the bill of materials as JSON text. `crates` is the result of [`linked_crates`].
pub fn cyclone_dx(platform: Platform, version: &str, crates: &str) -> Result<String, String> {
    let lock = run::read(&run::root().join("Cargo.lock"))?;
    let mut components: BTreeSet<String> = crates.lines().filter_map(|line| of_crate(line, &lock)).collect();

    for (name, version) in platform.package_versions()? {
        components.insert(component(&name, &version, "deb/debian", ""));
    }
    let compiler = run::output(platform.rustc().arg("--version"))?;
    components.insert(component("rust-std", compiler.split(' ').nth(1).unwrap_or_default(), "generic", ""));

    let components = components.into_iter().collect::<Vec<_>>().join(",\n    ");
    Ok(format!(
        r#"{{
  "bomFormat": "CycloneDX",
  "specVersion": "1.5",
  "version": 1,
  "metadata": {{"component": {{"type": "application", "name": "minipod", "version": "{version}"}}}},
  "components": [
    {components}
  ]
}}
"#
    ))
}

/// Builds the component for a line of `cargo tree`, such as `bytes v1.0.0|MIT|`. Returns `None` for minipod's own
/// crates, because they have no checksum in `lock`.
fn of_crate(line: &str, lock: &str) -> Option<String> {
    let (package, rest) = line.split_once('|')?;
    let (name, version) = package.split_once(" v")?;
    let (_, entry) = lock.split_once(&format!("\nname = \"{name}\"\nversion = \"{version}\"\n"))?;
    let checksum = entry.split("\n\n").next()?.split_once("checksum = \"")?.1.split('"').next()?;
    let mut more = format!(r#", "hashes": [{{"alg": "SHA-256", "content": "{checksum}"}}]"#);

    // Old crates write a slash for OR in their licence, as in `MIT/Apache-2.0`.
    let licence = rest.split('|').next()?.replace(" / ", "/").replace('/', " OR ");
    if !licence.is_empty() {
        more += &format!(r#", "licenses": [{{"expression": {licence:?}}}]"#);
    }
    Some(component(name, version, "cargo", &more))
}

/// Builds the JSON object of one component. `origin` is the prefix of the package's URL (purl), such as `cargo` or
/// `deb/debian`. `more` has additional JSON fields.
fn component(name: &str, version: &str, origin: &str, more: &str) -> String {
    let url = format!("pkg:{origin}/{name}@{}", version.replace('+', "%2B"));
    format!(r#"{{"type": "library", "name": "{name}", "version": "{version}", "purl": "{url}"{more}}}"#)
}
