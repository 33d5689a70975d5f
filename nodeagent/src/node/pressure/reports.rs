//! Words the messages of the conditions MemoryPressure, DiskPressure and PIDPressure while they are true. Each new
//! message costs a datastore write, so a change of its numbers alone replaces it only now and then.

use std::collections::BTreeMap;

use minipod_proto::images::FREE_SPACE_HINT;

use super::consumers::Consumer;
use super::eviction::{CrossedThreshold, Resource};
use super::thresholds::Signal;

/// How long the numbers of a message may be out of date.
const REFRESH_MS: u64 = 600_000;

/// Why a resource is short, and what the node can do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShortageCause {
    /// The largest consumer and its amount, once they are known.
    pub largest: Option<(Consumer, u64)>,
    /// Whether evicting pods can end the shortage.
    pub can_evict: bool,
}

/// The report of one shortage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    crossed: CrossedThreshold,
    cause: Option<ShortageCause>,
    /// On the boot clock.
    measured_at_ms: u64,
}

impl Shortage {
    /// Whether the disk lacks inodes, and not bytes.
    #[must_use]
    pub fn lacks_inodes(&self) -> bool {
        self.crossed.signal().is_inodes()
    }

    /// The message of the condition.
    #[must_use]
    pub fn message(&self) -> String {
        let signal = self.crossed.signal();
        let supply = self.crossed.supply();
        let shortage = format!(
            "{} of {} {} free, and the threshold of {signal} is {}",
            amount_text(signal, supply.available),
            amount_text(signal, supply.capacity),
            subject(signal),
            amount_text(signal, self.crossed.threshold_amount()),
        );
        let Some(cause) = &self.cause else { return shortage };

        let mut parts = vec![shortage];
        if let Some((consumer, amount)) = &cause.largest {
            parts.push(format!("largest consumer: {consumer}, with {}", amount_text(signal, *amount)));
            parts.extend((*consumer == Consumer::Images).then(|| FREE_SPACE_HINT.to_owned()));
        }
        if !cause.can_evict {
            parts.push("no pod is evicted, because that would not end the shortage".to_owned());
        }

        parts.join("; ")
    }

    /// What the message says apart from its numbers.
    fn gist(&self) -> (Signal, Option<(Option<&Consumer>, bool)>) {
        let cause = self.cause.as_ref();
        let cause = cause.map(|cause| (cause.largest.as_ref().map(|(consumer, _)| consumer), cause.can_evict));
        (self.crossed.signal(), cause)
    }
}

fn subject(signal: Signal) -> &'static str {
    match signal {
        Signal::MemoryAvailable => "of memory",
        Signal::NodefsAvailable | Signal::ImagefsAvailable => "of disk space",
        Signal::NodefsInodesFree | Signal::ImagefsInodesFree => "inodes",
        Signal::PidAvailable => "process ids",
    }
}

fn amount_text(signal: Signal, amount: u64) -> String {
    match signal {
        Signal::PidAvailable | Signal::NodefsInodesFree | Signal::ImagefsInodesFree => amount.to_string(),
        _ if amount >= 10 << 30 => format!("{} GiB", amount >> 30),
        _ => format!("{} MiB", amount >> 20),
    }
}

/// What the node reports about the resources that it lacks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResourceReports {
    shortages: BTreeMap<Resource, Shortage>,
    /// The message of the condition `Overcommitted`, if the node has it.
    pub overcommit: Option<String>,
}

impl ResourceReports {
    /// The shortage of a resource, while one of its thresholds is crossed.
    #[must_use]
    pub fn shortage(&self, resource: Resource) -> Option<&Shortage> {
        self.shortages.get(&resource)
    }

    /// Reports the first of the `crossed` thresholds of each resource, and no others.
    pub fn set_crossed(&mut self, crossed: &[CrossedThreshold], now_ms: u64) {
        let mut before = std::mem::take(&mut self.shortages);
        for crossed in crossed {
            let resource = Resource::of(crossed.signal());
            let known = before.remove(&resource).filter(|known| known.crossed.signal() == crossed.signal());
            let new = Shortage { crossed: *crossed, cause: None, measured_at_ms: now_ms };

            self.shortages.entry(resource).or_insert(known.unwrap_or(new));
        }
    }

    /// Adds the cause to the report of a threshold, if that is the one which is reported for its resource.
    pub fn explain(&mut self, crossed: &CrossedThreshold, cause: ShortageCause, now_ms: u64) {
        let Some(known) = self.shortages.get_mut(&Resource::of(crossed.signal())) else { return };
        let new = Shortage { crossed: *crossed, cause: Some(cause), measured_at_ms: now_ms };

        let is_outdated = known.gist() != new.gist() || now_ms - known.measured_at_ms >= REFRESH_MS;
        if known.crossed.signal() == crossed.signal() && is_outdated {
            *known = new;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::eviction::tests::crossed;
    use super::*;

    fn message_after(reports: &mut ResourceReports, free_inodes: u64, claim: &str, now_ms: u64) -> String {
        let crossed = crossed(Signal::NodefsInodesFree, free_inodes, 50);
        let largest = Some((Consumer::Claim(claim.into()), 900));

        reports.set_crossed(&[crossed], now_ms);
        reports.explain(&crossed, ShortageCause { largest, can_evict: false }, now_ms);
        reports.shortage(Resource::Disk).expect("reported").message()
    }

    #[test]
    fn a_message_names_the_signal_and_the_consumer_and_rarely_changes_for_its_numbers() {
        let mut reports = ResourceReports::default();
        let first = message_after(&mut reports, 7, "shop/db", 0);
        assert_eq!(
            first,
            "7 of 1000 inodes free, and the threshold of nodefs.inodesFree is 50; largest consumer: the PVC shop/db, \
             with 900; no pod is evicted, because that would not end the shortage"
        );

        assert_eq!(message_after(&mut reports, 6, "shop/db", REFRESH_MS - 1), first);
        assert!(message_after(&mut reports, 5, "shop/db", REFRESH_MS).starts_with("5 of 1000"));
        assert!(message_after(&mut reports, 5, "shop/mail", REFRESH_MS).contains("shop/mail"));

        reports.set_crossed(&[], REFRESH_MS);
        assert_eq!(reports, ResourceReports::default());
    }
}
