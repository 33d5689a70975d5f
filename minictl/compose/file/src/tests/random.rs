//! Property tests of the Compose loader on random input. A failure prints its seed.

use std::time::Duration;

use fastrand::Rng;

use super::load;
use crate::syntax::{amounts, ports, words};

const FRAGMENTS: &[&str] = &[
    "a",
    "B",
    "7",
    " ",
    "$",
    "$$",
    "${",
    "}",
    "{",
    ":-",
    "'",
    "\"",
    "\\",
    "#",
    " #",
    "=",
    ":",
    ": ",
    "\n",
    "é",
    "-",
    "[",
    "]",
    ",",
    "&",
    "*",
    "!reset ",
    "<<: ",
    "(",
    "`",
    "/",
    "${SECRET}",
    "\u{a0}",
];

fn text(random: &mut Rng) -> String {
    (0..random.usize(..8)).map(|_| FRAGMENTS[random.usize(..FRAGMENTS.len())]).collect()
}

fn for_seeds(count: u64, check: impl Fn(u64, &mut Rng)) {
    for seed in 0..count {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(seed, &mut Rng::with_seed(seed))));
        assert!(outcome.is_ok(), "seed {seed}");
    }
}

#[test]
fn any_value_of_an_env_file_reaches_the_container_as_it_is() {
    let compose = "services:\n  web:\n    image: a\n    env_file: .env\n    environment: ['B=${A}', 'C=${NONE:-$A}']";
    for_seeds(500, |_, random| {
        let value = text(random);
        let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
        let project =
            load(&[("compose.yaml", compose), (".env", &format!("A=\"{escaped}\" # note"))]).expect("a project");
        for name in ["A", "B", "C"] {
            assert_eq!(project.services["web"].environment[name].value, value);
        }
    });
}

#[test]
fn quoted_words_round_trip() {
    for_seeds(1000, |_, random| {
        let expected: Vec<String> = (0..random.usize(..5)).map(|_| text(random)).collect();
        let quoted = expected.iter().map(|word| match random.bool() {
            true => format!("'{}' ", word.replace('\'', "'\\''")),
            false => format!("\"{}\"\n", word.replace('\\', "\\\\").replace('"', "\\\"")),
        });
        assert_eq!(words::split(&quoted.collect::<String>()).expect("a command").words, expected);
    });
}

#[test]
fn amounts_and_ranges_have_their_values() {
    for_seeds(300, |_, random| {
        let hours = random.u64(..1000);
        let seconds = random.u64(..1000);
        let millis = random.u64(..1000);
        let expected = Duration::from_millis((hours * 3600 + seconds) * 1000 + millis);
        assert_eq!(amounts::duration(&format!("{hours}h{seconds}.{millis:03}s")), Some(expected));
        assert_eq!(amounts::bytes(&format!("{hours}.5MB")), Some((hours << 20) + (1 << 19)));
        assert_eq!(amounts::cpu_millis(&format!("{hours}.{millis:03}")), Some(hours * 1000 + millis));

        let more = random.u16(1..50);
        let target = random.u16(1..60_000);
        let published = u16::MAX - more;
        let mappings = ports::mappings(&format!("[::1]:{published}-65535:{target}-{}", target + more));
        let found: Vec<_> = mappings.expect("ranges").map(|port| (port.published, port.target)).collect();
        let expected = (0..=more).map(|step| (Some(published + step..=published + step), target + step));
        assert_eq!(found, expected.collect::<Vec<_>>());
    });
}

/// Randomly corrupts the `testdata` cases. No input may panic, and no message may reveal a secret.
#[test]
fn damaged_files_give_problems_without_secrets() {
    let table = include_str!("../../testdata/keys.txt");
    let files = table.split("--- compose.yaml\n").skip(1).filter_map(|rest| rest.split("\n--- ").next());
    let files: Vec<&str> = files.collect();
    let refused = std::cell::Cell::new(0);
    for_seeds(1500, |_, random| {
        let mut lines: Vec<String> = files[random.usize(..files.len())].lines().map(str::to_owned).collect();
        for _ in 0..random.usize(1..4) {
            let number = random.usize(..lines.len());
            let line = &mut lines[number];
            let start = line.find(": ").or(line.find("- ")).map_or(line.len(), |position| position + 2);
            match random.u8(..3) {
                0 => line.replace_range(
                    start..,
                    ["${SECRET}", "[$SECRET]", "{a: $SECRET}", "a:a:$SECRET"][random.usize(..4)],
                ),
                1 => line.replace_range(start.., &text(random)),
                _ => line.insert_str(line.floor_char_boundary(random.usize(..=line.len())), &text(random)),
            }
        }

        let variables = format!("SECRET=hunter2\nOTHER={}hunter2{}", text(random), text(random));
        let problems = match load(&[("compose.yaml", lines.join("\n")), (".env", variables)]) {
            Ok(project) => project.warnings,
            Err(problems) => {
                assert!(!problems.0.is_empty());
                refused.set(refused.get() + 1);
                problems.0
            }
        };
        assert!(!format!("{problems:?}").contains("hunter2"), "{problems:#?}");
    });
    assert!((500..1450).contains(&refused.get()), "{} of the files were refused", refused.get());
}
