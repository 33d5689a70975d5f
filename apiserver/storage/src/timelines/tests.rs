//! Tests the rule against a model of a datastore that is copied, exchanged and restored.

use super::*;

/// A datastore in which every write has a unique value, so that the model knows which writes it has.
#[derive(Clone, Default)]
struct Datastore {
    timelines: Timelines,
    writes: Vec<u64>,
}

impl Datastore {
    fn revision(&self) -> i64 {
        i64::try_from(self.writes.len()).expect("few writes")
    }

    fn write(&mut self, count: usize) {
        self.writes.extend(std::iter::repeat_with(|| uuid::Uuid::new_v4().as_u64_pair().0).take(count));
    }

    fn begin(&mut self, is_restore: bool) {
        self.write(1);
        self.timelines.begin(self.writes[self.writes.len() - 1], is_restore);
        self.timelines = Timelines::read(&self.timelines.encode_to_vec(), self.revision());
    }

    fn started() -> Datastore {
        let mut datastore = Datastore::default();
        datastore.begin(false);
        datastore.write(10);
        datastore
    }

    fn position(&self) -> HistoryPosition {
        self.timelines.position(self.revision()).expect("a timeline")
    }

    fn continuity(&self, seen: &HistoryPosition) -> Continuity {
        self.timelines.continuity(seen, self.revision())
    }
}

/// Tries all sequences of six steps, and then compares each position that was ever seen.
#[test]
fn a_datastore_continues_exactly_the_positions_whose_writes_it_has() {
    for sequence in 0..4_u32.pow(6) {
        let mut datastore = Datastore::started();
        let mut copy = datastore.clone();
        let mut seen = Vec::new();

        for step in (0..6).map(|index| sequence / 4_u32.pow(index) % 4) {
            match step {
                0 => datastore.write(2),
                1 => datastore.begin(false),
                2 => copy = datastore.clone(),
                _ => {
                    std::mem::swap(&mut datastore, &mut copy);
                    datastore.begin(false);
                }
            }
            seen.push((datastore.position(), datastore.writes.clone()));
        }

        for (position, writes) in seen {
            let has_writes = datastore.writes.starts_with(&writes);
            let expected = if has_writes { Continuity::Continues } else { Continuity::WentBack };
            assert_eq!(datastore.continuity(&position), expected, "sequence {sequence}, {position:?}");
        }
    }
}

#[test]
fn each_restore_excuses_only_the_positions_before_it() {
    let mut datastore = Datastore::started();
    let snapshot = datastore.clone();
    datastore.write(5);

    for attempt in ["first", "second"] {
        let seen = datastore.position();
        datastore = snapshot.clone();
        datastore.begin(true);
        assert_eq!(datastore.continuity(&seen), Continuity::Restored, "the {attempt} restore of the snapshot");
        datastore.write(5);
    }

    let copy = datastore.clone();
    datastore.write(1);
    assert_eq!(copy.continuity(&datastore.position()), Continuity::WentBack);
    assert_eq!(snapshot.continuity(&datastore.position()), Continuity::WentBack);
}

#[test]
fn a_datastore_without_timelines_went_back_unless_its_revision_was_bumped() {
    let seen = Datastore::started().position();
    let mut timelines = Timelines::default();
    assert_eq!(timelines.continuity(&seen, 100), Continuity::WentBack);

    timelines.begin(7, false);
    for (start, expected) in [(100, Continuity::WentBack), (1_000_000_005, Continuity::Restored)] {
        timelines.set_newest_start(start);
        assert_eq!(timelines.continuity(&seen, start), expected);
    }
}

#[test]
fn a_position_before_the_remembered_timelines_raises_no_alarm() {
    let mut datastore = Datastore::started();
    let seen = datastore.position();

    (1..MAX_TIMELINES).for_each(|_| datastore.begin(false));
    assert_eq!(datastore.continuity(&seen), Continuity::Continues);

    datastore.begin(false);
    assert_eq!(datastore.continuity(&seen), Continuity::Unknown);
    assert!(datastore.timelines.encoded_len() < 4_096);
}
