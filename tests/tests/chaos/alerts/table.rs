//! Parses `faults.txt`, the table of the alerts that each chaos fault must raise.

use std::collections::BTreeSet;

/// An alert that a round (one cycle of breaking and healing the cluster) expects.
#[derive(Debug)]
pub struct ExpectedAlert {
    pub kind: String,
    pub object: String,
    /// Fragments of the expected cause, separated by `…`.
    pub cause: String,
}

impl ExpectedAlert {
    pub fn has_cause(&self, cause: &str) -> bool {
        self.cause
            .split(" OR ")
            .any(|wanted| wanted.split('…').try_fold(cause, |rest, piece| Some(rest.split_once(piece)?.1)).is_some())
    }
}

fn rows() -> impl Iterator<Item = Vec<&'static str>> {
    let lines = include_str!("faults.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split(" | ").collect())
}

pub fn alarms_of(round: &str) -> Vec<ExpectedAlert> {
    let alarms = Vec::from_iter(rows().filter_map(|row| match row[..] {
        [_, name, kind, object, cause] if name == round => {
            Some(ExpectedAlert { kind: kind.to_owned(), object: object.to_owned(), cause: cause.to_owned() })
        }
        _ => None,
    }));
    assert!(!alarms.is_empty(), "faults.txt lacks the round {round}");
    alarms
}

#[test]
fn each_fault_is_tested_or_has_a_reason_for_exemption() {
    let tests =
        [include_str!("mod.rs"), include_str!("servers.rs"), include_str!("machines.rs"), include_str!("work.rs")];
    let is_played = |fault: &str| rows().any(|row| row[0] == fault && row.len() == 5);
    for row in rows() {
        let is_right = match row[..] {
            [_, round, _, _, _] => tests.concat().contains(&format!("Round::begin(run, \"{round}\")")),
            [_, others] => others.strip_prefix("as ").is_some_and(|others| others.split(' ').all(is_played)),
            [_, "short" | "silent", _] => true,
            _ => false,
        };
        assert!(is_right, "this row of faults.txt has a wrong form, or no test plays it: {row:?}");
    }

    let words = include_str!("../faults/mod.rs").split([' ', '_']);
    let is_fault = |word: &&str| word.strip_prefix('f').is_some_and(|number| number.parse::<u8>().is_ok());
    let listed = BTreeSet::from_iter(rows().map(|row| row[0]).filter(is_fault));
    assert_eq!(listed, words.filter(is_fault).collect(), "faults.txt needs a row for each fault");
}
