//! Tracks the findings of `minictl check` across passes over the cluster. Decides which *suspects* (unconfirmed
//! findings) are real violations, and whether another pass is needed. The caller supplies the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::finding::{Confirmation, Evaluation, Finding, Invariant, Source};

/// A finding with [`Confirmation::Lasting`] must last this long. A force-deleted pod gets 2 s to terminate, and the
/// rest is a margin for a busy node. The checker also retries an unresponsive source for this long.
const CONFIRMATION_PERIOD: Duration = Duration::from_secs(15);
/// A finding with [`Confirmation::Probed`] must last this long. Agents probe each other at least every 30 s.
const PROBE_CONFIRMATION_PERIOD: Duration = Duration::from_secs(45);
/// The delay after the first pass. It doubles with each pass, up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// The findings of all passes so far.
#[derive(Debug, Default)]
pub struct FindingTracker {
    passes: u32,
    /// The time at which each unconfirmed finding was first seen.
    open: BTreeMap<(Invariant, String), Duration>,
    proven: BTreeMap<(Invariant, String), String>,
    /// The unresponsive sources that are being retried.
    retried: BTreeSet<Source>,
}

/// When to run the next pass, and which sources it reads.
#[derive(Debug, PartialEq, Eq)]
pub struct NextPass {
    pub delay: Duration,
    pub sources: BTreeSet<Source>,
}

impl FindingTracker {
    /// Records the result of a pass. `now` is the time since the first one. Returns `None` when the check is complete.
    pub fn note(&mut self, evaluation: &Evaluation, now: Duration) -> Option<NextPass> {
        let before = std::mem::take(&mut self.open);
        let mut sources = BTreeSet::new();
        for finding in &evaluation.findings {
            let key = (finding.invariant, finding.id.clone());
            let since = before.get(&key).copied();
            if self.proven.contains_key(&key) || since.is_none() && !self.admits(finding) {
                continue;
            }

            let is_proven = match finding.confirmation {
                Confirmation::Once => true,
                Confirmation::Twice => since.is_some(),
                Confirmation::Lasting => since.is_some_and(|since| now >= since + CONFIRMATION_PERIOD),
                Confirmation::Probed => since.is_some_and(|since| now >= since + PROBE_CONFIRMATION_PERIOD),
            };

            if is_proven {
                self.proven.insert(key, finding.text.clone());
            } else {
                self.open.insert(key, since.unwrap_or(now));
                sources.extend(finding.sources.iter().cloned());
            }
        }

        let gaps = || evaluation.gaps.iter().filter(|_| now < CONFIRMATION_PERIOD);
        self.retried = gaps().map(|gap| gap.source.clone()).collect();
        sources.extend(self.retried.iter().cloned());
        let delay = INITIAL_BACKOFF.saturating_mul(2_u32.saturating_pow(self.passes)).min(MAX_BACKOFF);
        self.passes += 1;
        (!self.open.is_empty() || gaps().any(|gap| gap.is_transient)).then_some(NextPass { delay, sources })
    }

    /// Whether a new finding counts. After the first pass, most sources are not read again, and a busy cluster has new
    /// suspects at every moment. So a later finding counts only if it needs no confirmation, or if one of its sources
    /// had not responded in the previous pass.
    fn admits(&self, finding: &Finding) -> bool {
        self.passes == 0
            || finding.confirmation == Confirmation::Once
            || finding.sources.iter().any(|source| self.retried.contains(source))
    }

    /// The confirmed violations with their messages.
    pub fn into_confirmed_violations(self) -> Vec<(Invariant, String)> {
        self.proven.into_iter().map(|((invariant, _), text)| (invariant, text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::CoverageGap;
    use super::*;

    /// Builds the result of a pass from a short notation. `1x`, `2x`, `Lx` and `Px` are findings on node x with the
    /// confirmations Once, Twice, Lasting and Probed. `?x` and `!x` say that node x has not responded, for a transient
    /// and for a permanent reason.
    fn evaluation(words: &str) -> Evaluation {
        let mut evaluation = Evaluation::default();
        for (sign, node) in words.split_whitespace().map(|word| word.split_at(1)) {
            let confirmation = match sign {
                "1" => Confirmation::Once,
                "2" => Confirmation::Twice,
                "L" => Confirmation::Lasting,
                "P" => Confirmation::Probed,
                _ => {
                    let source = Source::Node(node.to_owned());
                    let text = String::new();
                    evaluation.gaps.push(CoverageGap { invariants: &[], source, text, is_transient: sign == "?" });
                    continue;
                }
            };
            evaluation.findings.push(Finding::new(Invariant::Orphans, confirmation, node.to_owned()).on([node]));
        }

        evaluation
    }

    #[test]
    fn only_proven_findings_are_reported() {
        // `|` separates the passes, which are 6 s apart. Each row has exactly the passes that the check must request.
        for (why, passes, proven) in [
            ("healthy", "", ""),
            ("one revision is proof", "1a", "a"),
            ("seen once", "2a|", ""),
            ("seen twice", "2a|2a", "a"),
            ("passes", "La|La|La|", ""),
            ("lasts", "La|La|La|La", "a"),
            ("passes at the next probe", "Pa|Pa|Pa|Pa|Pa|Pa|", ""),
            ("outlasts a probe", "Pa|Pa|Pa|Pa|Pa|Pa|Pa|Pa|Pa", "a"),
            ("a busy cluster has other suspects each time", "La|Lb", ""),
            ("a proven finding stays", "2a Lb|2a Lb|", "a"),
            ("a node without an agent is not waited for", "!a", ""),
            ("a node that stays away", "?a|?a|?a|?a", ""),
            ("a late node's suspects get their whole time", "?a|La|La|La|La", "a"),
            ("a suspect's node is away in between", "La|?a|La|La|La|La", "a"),
        ] {
            let mut suspects = FindingTracker::default();
            let passes = passes.split('|').collect::<Vec<_>>();
            for (index, pass) in passes.iter().enumerate() {
                let next = suspects.note(&evaluation(pass), Duration::from_secs(6 * index as u64));
                assert_eq!(next.is_some(), index + 1 < passes.len(), "{why}: after look {index}");
            }
            assert_eq!(
                suspects.into_confirmed_violations().into_iter().map(|(_, text)| text).collect::<String>(),
                proven,
                "{why}"
            );
        }
    }

    #[test]
    fn the_next_pass_reads_only_suspects_and_missing_nodes() {
        let next = FindingTracker::default().note(&evaluation("1a Lb ?c"), Duration::ZERO).expect("another look");
        assert_eq!(next.sources, ["b", "c"].map(|node| Source::Node(node.to_owned())).into());
    }
}
