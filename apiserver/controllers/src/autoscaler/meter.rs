//! Turns containers' CPU counters into their average usage since the autoscaler's last decision.
//!
//! An instantaneous sample says little about a bursty process. Its noise would also only ever add replicas, because an
//! autoscaler scales up immediately but scales down only after minutes.

use std::collections::HashMap;

use minipod_proto::v1::{ContainerUsage, CpuCounter, Time};

/// The shortest averaging window. A decision that comes sooner reuses the previous average.
const SHORTEST_WINDOW_US: u64 = 10_000_000;
/// Older readings are dropped: another API server has made the decisions in between.
const RETENTION_S: i64 = 120;

/// The resource usage of one container.
pub(super) struct AveragedUsage<'a> {
    pub pod: &'a str,
    pub container: &'a str,
    /// `None` until the second reading of the container's current run.
    pub cpu_milli: Option<f64>,
    pub memory_bytes: f64,
}

/// The earlier readings of one container.
#[derive(Debug, Default)]
struct Reading {
    /// The counter value at the end of the last averaging window.
    counter: Option<CpuCounter>,
    average_milli: Option<f64>,
}

impl Reading {
    fn add_counter(&mut self, new: &CpuCounter) {
        let old = self.counter.as_ref().filter(|old| old.run == new.run);
        let used_us = old.and_then(|old| new.used_micros.checked_sub(old.used_micros));
        let window_us = old.and_then(|old| new.clock_micros.checked_sub(old.clock_micros));
        self.average_milli = match used_us.zip(window_us) {
            Some((_, window_us)) if window_us < SHORTEST_WINDOW_US => return,
            Some((used_us, window_us)) => Some(used_us as f64 * 1e3 / window_us as f64),
            None => None,
        };
        self.counter = Some(new.clone());
    }
}

/// One autoscaler's readings by pod and container, each with the time it was last used.
#[derive(Debug, Default)]
pub(super) struct UsageMeter(HashMap<(String, String), (Time, Reading)>);

impl UsageMeter {
    /// Records measurements, and returns the averaged usage of their containers.
    pub fn read<'a>(&mut self, usage: impl Iterator<Item = &'a ContainerUsage>, now: Time) -> Vec<AveragedUsage<'a>> {
        self.0.retain(|_, (time, _)| (0..RETENTION_S).contains(&(now.seconds - time.seconds)));
        let mut measurements = Vec::new();
        for one in usage {
            let Some(used) = one.used else { continue };
            let (time, reading) = self.0.entry((one.pod.clone(), one.container.clone())).or_default();
            *time = now;
            if let Some(counter) = &one.cpu_counter {
                reading.add_counter(counter);
            }

            measurements.push(AveragedUsage {
                pod: &one.pod,
                container: &one.container,
                cpu_milli: reading.average_milli,
                memory_bytes: used.memory_bytes as f64,
            });
        }

        measurements
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Amounts;

    use super::*;

    /// Each reading is `SECOND:RUN:VALUE`. The value is the counter in milliseconds.
    #[test]
    fn the_average_covers_the_time_between_two_decisions() {
        for (case, readings, want) in [
            ("steady", "0:a:100 15:a:400 30:a:1900", "- 20 100"),
            ("a decision follows at once", "0:a:0 15:a:300 16:a:1300 30:a:1800", "- 20 20 100"),
            ("a restart", "0:a:100 15:a:400 30:b:9000 45:b:9150", "- 20 - 10"),
            ("a counter goes back", "0:a:900 15:a:0 30:a:150", "- - 10"),
            ("a node misses a decision", "0:a:0 30:a:600", "- 20"),
            ("another server has led", "0:a:0 15:a:300 600:a:90000 615:a:90150", "- 20 - 10"),
        ] {
            let mut meter = UsageMeter::default();
            let read = |reading: &str| {
                let parts: Vec<&str> = reading.split(':').collect();
                let [second, value] = [parts[0], parts[2]].map(|text| text.parse::<u32>().expect("a number"));
                let counter = CpuCounter {
                    run: parts[1].to_owned(),
                    used_micros: u64::from(value) * 1_000,
                    clock_micros: u64::from(second) * 1_000_000,
                };
                let usage = ContainerUsage {
                    used: Some(Amounts { cpu_micros: counter.used_micros, memory_bytes: 0 }),
                    cpu_counter: Some(counter),
                    ..ContainerUsage::default()
                };
                let measurements = meter.read([&usage].into_iter(), Time::from_unix(second.into(), 0));
                measurements[0].cpu_milli.map_or("-".to_owned(), |milli| milli.to_string())
            };
            assert_eq!(readings.split(' ').map(read).collect::<Vec<_>>().join(" "), want, "{case}");
        }
    }
}
