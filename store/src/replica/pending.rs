//! A replica's in-flight requests: proposals until they are applied here, and reads until their index is applied. No
//! I/O.
//!
//! A *proposal* is a command or membership change submitted to the Raft log. A linearizable read first needs the
//! leader's commit index. One `ReadIndex` request for it is a *round*, and serves many reads. Time is counted in Raft's
//! *ticks*. `W` identifies a caller that waits for a response.

use crate::records::ChangeRecord;
use bytes::Bytes;
use std::collections::VecDeque;

/// The content of a proposal.
#[derive(Debug, Clone)]
pub enum Proposal {
    /// A command for the state machine.
    Command(Bytes),
    /// A membership change.
    Change(ChangeRecord),
}

/// A proposal in progress.
#[derive(Debug)]
pub struct Pending<W> {
    /// The caller that waits for the response.
    pub waiter: W,
    /// The content.
    pub proposal: Proposal,
    /// The term and the leader's id when Raft last accepted the proposal; `None` if it still has to be submitted, for
    /// the first time or again.
    pub submitted_to: Option<(u64, u64)>,
    /// Ticks since Raft last accepted the proposal.
    pub submitted_ticks: u32,
    /// Ticks since the proposal arrived.
    pub age_ticks: u32,
}

/// Proposals by number, in order. The replica abandons a proposal that gets too old, so the queue stays short.
#[derive(Debug)]
pub struct Proposals<W> {
    /// The number of the first proposal in `window`. All proposals before it are settled: completed or abandoned.
    low_watermark: u64,
    /// `None` is a proposal that was settled while an earlier one is still in progress.
    window: VecDeque<Option<Pending<W>>>,
}

impl<W> Default for Proposals<W> {
    fn default() -> Self {
        Self { low_watermark: 1, window: VecDeque::new() }
    }
}

impl<W> Proposals<W> {
    /// Whether all proposals are settled.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.window.is_empty()
    }

    /// All proposals before this number are settled.
    #[must_use]
    pub const fn low_watermark(&self) -> u64 {
        self.low_watermark
    }

    /// Adds a proposal and returns its number.
    pub fn push(&mut self, waiter: W, proposal: Proposal) -> u64 {
        let number = self.low_watermark + self.window.len() as u64;
        self.window.push_back(Some(Pending { waiter, proposal, submitted_to: None, submitted_ticks: 0, age_ticks: 0 }));
        number
    }

    /// Removes a proposal and returns it; `None` if it was settled before.
    pub fn settle(&mut self, number: u64) -> Option<Pending<W>> {
        let offset = usize::try_from(number.checked_sub(self.low_watermark)?).ok()?;
        let pending = self.window.get_mut(offset)?.take();
        while let Some(None) = self.window.front() {
            self.window.pop_front();
            self.low_watermark += 1;
        }
        pending
    }

    /// The unsettled proposals with their numbers, in order.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut Pending<W>)> {
        (self.low_watermark..).zip(self.window.iter_mut()).filter_map(|(number, slot)| Some((number, slot.as_mut()?)))
    }

    /// Settles and returns all proposals for which `choose` is true.
    pub fn settle_where(&mut self, mut choose: impl FnMut(u64, &Pending<W>) -> bool) -> Vec<Pending<W>> {
        let chosen: Vec<u64> =
            self.iter_mut().filter_map(|(number, pending)| choose(number, pending).then_some(number)).collect();
        chosen.into_iter().filter_map(|number| self.settle(number)).collect()
    }
}

/// Linearizable reads in progress. One `ReadIndex` round confirms all reads that arrived before the round began. The
/// next round begins when the current one is completed or abandoned.
#[derive(Debug)]
pub struct Reads<W> {
    /// The number of the last round.
    round: u64,
    /// Ticks since the last round began; `None` once the round is completed or abandoned.
    round_ticks: Option<u32>,
    /// Reads that arrived after the last round began, each with its age in ticks.
    waiting: Vec<(W, u32)>,
    /// Unconfirmed reads with their ages, grouped by the first round that began after their arrival.
    unconfirmed: VecDeque<(u64, Vec<(W, u32)>)>,
    /// Confirmed reads with their ages, grouped by the index that must be applied before they complete.
    confirmed: VecDeque<(u64, Vec<(W, u32)>)>,
}

impl<W> Default for Reads<W> {
    fn default() -> Self {
        Self {
            round: 0,
            round_ticks: None,
            waiting: Vec::new(),
            unconfirmed: VecDeque::new(),
            confirmed: VecDeque::new(),
        }
    }
}

impl<W> Reads<W> {
    /// Whether there are no pending reads.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.unconfirmed.is_empty() && self.confirmed.is_empty()
    }

    /// Adds a read.
    pub fn push(&mut self, waiter: W) {
        self.waiting.push((waiter, 0));
    }

    /// Begins a round if there are unconfirmed reads and no round is in progress. Returns its number.
    pub fn begin_round(&mut self) -> Option<u64> {
        if self.round_ticks.is_some() || (self.waiting.is_empty() && self.unconfirmed.is_empty()) {
            return None;
        }
        self.round_ticks = Some(0);
        self.round += 1;
        if !self.waiting.is_empty() {
            self.unconfirmed.push_back((self.round, std::mem::take(&mut self.waiting)));
        }
        Some(self.round)
    }

    /// Lets the next round begin without a response to the current one. This is necessary when a round takes too long
    /// or the leader changes. Raft drops reads silently while there is no leader, or the leader has committed nothing
    /// yet.
    pub fn give_up_round(&mut self) {
        self.round_ticks = None;
    }

    /// Advances the clock by one tick. Abandons a round that has had no response for `retry_ticks`, so that the next
    /// round can begin. Removes and returns the reads that have waited `limit_ticks`.
    pub fn tick(&mut self, retry_ticks: u32, limit_ticks: u32) -> Vec<W> {
        self.round_ticks = self.round_ticks.map(|ticks| ticks + 1).filter(|ticks| *ticks < retry_ticks);
        let groups = self.unconfirmed.iter_mut().chain(&mut self.confirmed).map(|(_, reads)| reads);
        let mut late = Vec::new();
        for reads in groups.chain([&mut self.waiting]) {
            reads.iter_mut().for_each(|(_, age)| *age += 1);
            late.extend(reads.extract_if(.., |(_, age)| *age >= limit_ticks).map(|(waiter, _)| waiter));
        }
        self.unconfirmed.retain(|(_, reads)| !reads.is_empty());
        late
    }

    /// Records the response to a round: everything that was committed when the round began is at or before `index`.
    ///
    /// A late response to an abandoned round still counts, for the reads that arrived before that round. Otherwise no
    /// read would ever succeed over a link whose round trip is longer than the time between two rounds.
    pub fn confirm(&mut self, round: u64, index: u64) {
        while let Some((_, reads)) = self.unconfirmed.pop_front_if(|(first, _)| *first <= round) {
            self.confirmed.push_back((index, reads));
        }
        if self.unconfirmed.is_empty() {
            self.round_ticks = None;
        }
    }

    /// Removes the confirmed reads whose index is at most `applied`. Returns their waiters, each paired with `applied`.
    pub fn applied(&mut self, applied: u64) -> Vec<(W, u64)> {
        let mut ready = Vec::new();
        while self.confirmed.front().is_some_and(|(index, _)| *index <= applied) {
            let Some((_, reads)) = self.confirmed.pop_front() else { break };
            ready.extend(reads.into_iter().map(|(waiter, _)| (waiter, applied)));
        }
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_low_watermark_advances_past_settled_proposals() {
        let mut proposals = Proposals::default();
        let command = || Proposal::Command(Bytes::new());
        assert_eq!([(); 4].map(|()| proposals.push("w", command())), [1, 2, 3, 4]);
        assert!(proposals.settle(2).is_some() && proposals.settle(2).is_none());
        assert_eq!(proposals.low_watermark(), 1);
        assert!(proposals.settle(1).is_some());
        assert_eq!(proposals.low_watermark(), 3);
        assert_eq!(proposals.iter_mut().map(|(number, _)| number).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(proposals.settle_where(|number, _| number == 4).len(), 1);
        assert!(proposals.settle(0).is_none() && proposals.settle(99).is_none());
        assert_eq!(proposals.push("w", command()), 5);
    }

    #[test]
    fn a_read_index_round_serves_only_earlier_reads() {
        let mut reads = Reads::default();
        assert_eq!(reads.begin_round(), None, "nobody reads");
        reads.push("a");
        assert_eq!(reads.begin_round(), Some(1));

        reads.push("b");
        assert_eq!(reads.begin_round(), None, "one at a time");
        reads.confirm(1, 10);
        assert_eq!(reads.applied(9), []);
        assert_eq!(reads.applied(10), [("a", 10)]);
        assert_eq!(reads.begin_round(), Some(2), "b goes into the next one");

        reads.give_up_round();
        reads.push("c");
        assert_eq!(reads.begin_round(), Some(3));

        reads.confirm(1, 10);
        assert_eq!(reads.applied(99), [], "the response of a round that began before b and c");
        reads.confirm(2, 11);
        assert_eq!(reads.applied(99), [("b", 99)], "a late answer counts for the reads before its round");
        assert_eq!(reads.tick(5, 2), Vec::<&str>::new());
        assert_eq!(reads.tick(2, 2), ["c"], "too late");
    }
}
