//! Parses eviction thresholds from flags, in the kubelet's format. A threshold, such as `memory.available<100Mi`, is
//! crossed when less than this amount is free. At a hard threshold the agent evicts pods immediately, at a soft one
//! only after a delay.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use minipod_proto::duration;
use minipod_proto::quantity::Quantity;

use crate::node::capacity::Supply;

/// An eviction signal. Images are on the same file system as the other data, so `imagefs` and `nodefs` have the same
/// values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Signal {
    /// Memory that is available without swapping.
    MemoryAvailable,
    /// Bytes free on the data directory's file system.
    NodefsAvailable,
    /// Free inodes on the data directory's file system: files that can still be created.
    NodefsInodesFree,
    /// Bytes free on the images' file system.
    ImagefsAvailable,
    /// Free inodes on the images' file system.
    ImagefsInodesFree,
    /// Processes and threads that can still be started.
    PidAvailable,
}

impl Signal {
    /// All signals in the order in which the node acts on them: memory first.
    pub const ALL: [Self; 6] = [
        Self::MemoryAvailable,
        Self::NodefsAvailable,
        Self::NodefsInodesFree,
        Self::ImagefsAvailable,
        Self::ImagefsInodesFree,
        Self::PidAvailable,
    ];

    /// The name in flags.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MemoryAvailable => "memory.available",
            Self::NodefsAvailable => "nodefs.available",
            Self::NodefsInodesFree => "nodefs.inodesFree",
            Self::ImagefsAvailable => "imagefs.available",
            Self::ImagefsInodesFree => "imagefs.inodesFree",
            Self::PidAvailable => "pid.available",
        }
    }

    /// The name of the resource in events.
    #[must_use]
    pub fn resource(self) -> &'static str {
        match self {
            Self::MemoryAvailable => "memory",
            Self::NodefsAvailable | Self::ImagefsAvailable => "ephemeral-storage",
            Self::NodefsInodesFree | Self::ImagefsInodesFree => "inodes",
            Self::PidAvailable => "pids",
        }
    }

    /// Whether the signal is about the disk.
    #[must_use]
    pub fn is_disk(self) -> bool {
        !matches!(self, Self::MemoryAvailable | Self::PidAvailable)
    }

    /// Whether the signal counts the disk's inodes.
    #[must_use]
    pub fn is_inodes(self) -> bool {
        matches!(self, Self::NodefsInodesFree | Self::ImagefsInodesFree)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|signal| signal.as_str() == text);
        found.ok_or_else(|| format!("{text:?}: want one of {}", Self::ALL.map(Self::as_str).join(", ")))
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The limit of a threshold. The node is short of a resource when less than this is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Amount {
    /// Bytes, files, or processes.
    Units(u64),
    /// A fraction of the total amount, in thousandths of a percent.
    MilliPercent(u64),
    /// A fixed amount that shrinks on a small node.
    Scaled {
        /// Bytes, files, or processes.
        units: u64,
        /// The amount is at most this share of the total.
        max_percent: u64,
    },
}

impl Amount {
    /// The limit in bytes, files or processes, for a total amount of `capacity`.
    #[must_use]
    pub fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Units(units) => units,
            Self::Scaled { units, max_percent } => units.min(capacity.saturating_mul(max_percent) / 100),
            Self::MilliPercent(share) => {
                u64::try_from(u128::from(capacity) * u128::from(share) / 100_000).unwrap_or(u64::MAX)
            }
        }
    }
}

/// Thresholds as `SIGNAL<AMOUNT`, separated by commas: `memory.available<100Mi,nodefs.available<10%`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EvictionLimits(pub Vec<(Signal, Amount)>);

impl EvictionLimits {
    /// The hard thresholds of an agent without `--eviction-hard`. That of the process ids is above the reserve that
    /// pods leave free, so that pods which reach their common limit cross it.
    #[must_use]
    pub fn default_hard() -> Self {
        Self(vec![
            (Signal::MemoryAvailable, Amount::Scaled { units: 100 << 20, max_percent: 10 }),
            (Signal::NodefsAvailable, Amount::MilliPercent(10_000)),
            (Signal::NodefsInodesFree, Amount::MilliPercent(5_000)),
            (Signal::PidAvailable, Amount::Scaled { units: 2000, max_percent: 20 }),
        ])
    }
}

impl FromStr for EvictionLimits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all: Vec<(Signal, Amount)> = Vec::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (signal, amount) = part
                .split_once('<')
                .ok_or_else(|| format!("{part:?}: want SIGNAL<AMOUNT, such as memory.available<100Mi"))?;
            let signal = Signal::parse(signal.trim())?;
            let amount = parse_amount(amount.trim())?;
            if all.iter().any(|(known, _)| *known == signal) {
                return Err(format!("{signal} is there twice"));
            }

            // A threshold of 0 can never be crossed, so it is left out, as in the kubelet.
            if amount.of(u64::MAX) > 0 {
                all.push((signal, amount));
            }
        }

        Ok(Self(all))
    }
}

fn parse_amount(text: &str) -> Result<Amount, String> {
    let format_error = || format!("{text:?}: want a quantity such as 100Mi, or a share such as 10%");
    if let Some(share) = text.strip_suffix('%') {
        let share: f64 = share.parse().map_err(|_| format_error())?;
        if !(0.0..=100.0).contains(&share) {
            return Err(format!("{text:?}: want 0% to 100%"));
        }
        // The result is between 0 and 100,000, so the conversion is safe.
        return Ok(Amount::MilliPercent((share * 1000.0).round() as u64));
    }

    let quantity: Quantity = text.parse().map_err(|_| format_error())?;
    u64::try_from(quantity.value_ceil()).map(Amount::Units).map_err(|_| format_error())
}

/// Grace periods as `SIGNAL=DURATION`, separated by commas: `memory.available=1m30s`. The map's values are
/// milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GracePeriods(pub BTreeMap<Signal, u64>);

impl FromStr for GracePeriods {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (signal, time) = part
                .split_once('=')
                .ok_or_else(|| format!("{part:?}: want SIGNAL=DURATION, such as memory.available=1m30s"))?;
            let ms = duration::parse_ms(time.trim())?;
            all.insert(Signal::parse(signal.trim())?, ms);
        }
        Ok(Self(all))
    }
}

/// An eviction threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Threshold {
    /// The measured signal.
    pub signal: Signal,
    /// The threshold is crossed when less than this is free.
    pub amount: Amount,
    /// How long the threshold has to be crossed, in milliseconds. `None`: a hard threshold, for which pods are evicted
    /// immediately.
    pub grace_ms: Option<u64>,
}

impl Threshold {
    /// Whether less is free than the threshold demands.
    #[must_use]
    pub fn is_crossed(&self, supply: Supply) -> bool {
        supply.available < self.amount.of(supply.capacity)
    }
}

/// Combines the hard and the soft thresholds.
///
/// # Errors
/// When a soft threshold has no grace period.
pub fn thresholds(
    hard: &EvictionLimits,
    soft: &EvictionLimits,
    graces: &GracePeriods,
) -> Result<Vec<Threshold>, String> {
    let mut all: Vec<Threshold> =
        hard.0.iter().map(|(signal, amount)| Threshold { signal: *signal, amount: *amount, grace_ms: None }).collect();
    for (signal, amount) in &soft.0 {
        let missing = || format!("--eviction-soft-grace-period: {signal} is missing, every soft threshold wants one");
        let grace_ms = Some(*graces.0.get(signal).ok_or_else(missing)?);
        all.push(Threshold { signal: *signal, amount: *amount, grace_ms });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_and_checked() {
        let limits: EvictionLimits =
            "memory.available<100Mi, nodefs.available<12.5%,nodefs.inodesFree<5%".parse().expect("good");
        assert_eq!(
            limits.0,
            [
                (Signal::MemoryAvailable, Amount::Units(100 << 20)),
                (Signal::NodefsAvailable, Amount::MilliPercent(12_500)),
                (Signal::NodefsInodesFree, Amount::MilliPercent(5_000)),
            ]
        );
        assert_eq!(limits.0[1].1.of(8_000), 1_000);
        assert_eq!("".parse(), Ok(EvictionLimits::default()));
        assert_eq!("imagefs.available<0%".parse(), Ok(EvictionLimits::default()), "nothing is never short");

        for bad in [
            "memory.available",
            "memory<1Gi",
            "memory.available<x",
            "nodefs.available<101%",
            "nodefs.available<-1",
            "memory.available<1Gi,memory.available<2Gi",
        ] {
            assert!(bad.parse::<EvictionLimits>().is_err(), "{bad}");
        }
    }

    #[test]
    fn soft_thresholds_require_a_grace_period() {
        let (hard, soft): (EvictionLimits, EvictionLimits) =
            ("memory.available<1Gi".parse().expect("good"), "memory.available<2Gi".parse().expect("good"));
        let graces: GracePeriods = "memory.available=1m30s".parse().expect("good");
        let all = thresholds(&hard, &soft, &graces).expect("complete");
        assert_eq!(all.iter().map(|one| one.grace_ms).collect::<Vec<_>>(), [None, Some(90_000)]);

        let error = thresholds(&hard, &soft, &GracePeriods::default()).expect_err("incomplete");
        assert!(error.contains("memory.available is missing"), "{error}");
        for bad in ["memory.available", "memory.available=", "memory.available=1m5", "x=5s", "memory.available=5y"] {
            assert!(bad.parse::<GracePeriods>().is_err(), "{bad}");
        }
    }
}
