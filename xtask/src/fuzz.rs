//! `cargo xtask fuzz`: fuzzes the parsers of untrusted input with cargo-fuzz (rust-fuzz.github.io/book).
//!
//! It runs on the stable compiler, which has no sanitizers. Our code is safe Rust, so the fuzzer looks for panics,
//! endless loops, unbounded memory and failed assertions of the targets.

use crate::run;
use std::process::Command;

/// Each fuzz target, with a directory of valid inputs to start from, if the project has one.
const TARGETS: [(&str, Option<&str>); 30] = [
    ("manifest", Some("deploy/examples")),
    ("layer", None),
    ("image_config", Some("fuzz/seeds/image_config")),
    ("shim_protocol", None),
    ("compose_file", Some("fuzz/seeds/compose_file")),
    ("compose_values", None),
    ("kubernetes", None),
    ("job_indexes", None),
    ("release_metadata", None),
    ("acme_settings", None),
    ("ingress_snippet", None),
    ("sleep_ignore", None),
    ("alerts", None),
    ("rollout_annotations", Some("fuzz/seeds/rollout_annotations")),
    ("cron_schedule", None),
    ("plugin_headers", None),
    ("ip_header", None),
    ("hello", None),
    ("socket_tables", None),
    ("uapi_answer", None),
    ("kernel_tables", None),
    ("process_stat", None),
    ("rules_file", None),
    ("cel", Some("apiserver/cel/testdata")),
    ("pattern", None),
    ("tree_copy", None),
    ("backup_pack", None),
    ("backup_pattern", None),
    ("gateway_path", None),
    ("gateway_headers", None),
];

/// The version of cargo-fuzz that the targets were written for.
const CARGO_FUZZ: &str = "0.13.2";

/// The package of the targets.
pub const PACKAGE: &str = "minipod-fuzz";

/// The clippy argument that adds the targets. It leaves out the fuzzer's engine, so it needs neither cargo-fuzz nor a
/// C++ compiler.
pub const FOR_LINTS: &str = "--features=minipod-fuzz/targets";

/// The settings in which the targets' build differs from a release.
const PROFILE: [(&str, &str); 2] =
    [("CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS", "true"), ("CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS", "true")];

/// Runs a target for ten minutes, or as long as `--minutes N` says. The fuzzer writes each failing input to
/// `fuzz/artifacts/NAME`.
pub fn run(name: &str, flags: &[&str]) -> Result<(), String> {
    let Some((_, seeds)) = TARGETS.iter().find(|(target, _)| *target == name) else {
        let names: Vec<&str> = TARGETS.iter().map(|(target, _)| *target).collect();
        return Err(format!("there is no fuzz target {name:?}; there are {}", names.join(", ")));
    };

    let minutes: u32 = match flags {
        [] => 10,
        ["--minutes", number] => number.parse().map_err(|_| format!("--minutes {number:?}: want a whole number"))?,
        other => return Err(format!("{}: want --minutes N", other.join(" "))),
    };

    let installed = Command::new("cargo").args(["fuzz", "--version"]).output().is_ok_and(|out| out.status.success());
    if !installed {
        run::cargo(&["install", "cargo-fuzz", "--version", CARGO_FUZZ, "--locked"])?;
    }

    let root = run::root();
    let corpus = root.join("fuzz/corpus").join(name);
    std::fs::create_dir_all(&corpus).map_err(|e| format!("make {}: {e}", corpus.display()))?;
    let mut fuzz = run::cargo_command();

    // cargo-fuzz looks for its package in the current directory.
    fuzz.current_dir(root.join("fuzz")).envs(PROFILE);
    fuzz.args(["fuzz", "run", "--sanitizer=none", "--features=engine", name]).arg(&corpus);
    fuzz.args(seeds.iter().map(|seeds| root.join(seeds)));
    fuzz.env("CARGO_TARGET_DIR", run::target().join("fuzz"));

    // The time and memory limits are far above what one input should need. `-len_control=0` makes the fuzzer try long
    // inputs from the start, because a short input of the target `layer` holds only one file.
    fuzz.args(["--", "-timeout=20", "-rss_limit_mb=1024", "-print_final_stats=1", "-len_control=0"]);
    fuzz.arg(format!("-max_total_time={}", minutes * 60));
    run::command(&mut fuzz)
}

#[cfg(test)]
mod tests {
    use super::{TARGETS, run};

    #[test]
    fn every_fuzz_target_exists_and_unknown_ones_are_rejected() {
        let manifest = include_str!("../../fuzz/Cargo.toml");
        for (name, _) in TARGETS {
            assert!(manifest.contains(&format!("path = \"fuzz_targets/{name}.rs\"")), "{name}");
        }

        assert_eq!(manifest.matches("[[bin]]").count(), TARGETS.len());
        let error = run("nothing", &[]).expect_err("no target");
        assert!(error.contains("manifest, layer, image_config, shim_protocol"), "{error}");

        for flags in [&["--minutes", "x"][..], &["--seconds", "1"]] {
            assert!(run("manifest", flags).is_err());
        }
    }
}
