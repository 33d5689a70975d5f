//! Renders the durations of the agent's operations as Prometheus histograms. `page` is the metrics output.

use minipod_component_base::exposition::{Exposition, SeriesLabels};

use crate::metrics::counts::{BOUNDS_S, Durations};

pub(super) fn add_histogram(page: &mut Exposition, name: &str, help: &str, series: &[(SeriesLabels, Durations)]) {
    let mut family = page.histogram(name, help);
    for (labels, durations) in series {
        family.buckets(labels, BOUNDS_S.into_iter().zip(durations.buckets), durations.count, durations.sum);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn buckets_are_cumulative() {
        let mut durations = Durations::default();
        for seconds in [1, 70, 1_000] {
            durations.observe(Duration::from_secs(seconds), false);
        }

        let mut page = Exposition::default();
        add_histogram(&mut page, "a", "A.", &[(SeriesLabels::default(), durations)]);
        let text = page.finish();
        for part in ["\"0.5\"} 0\n", "\"1\"} 1\n", "\"120\"} 2\n", "\"+Inf\"} 3\na_sum 1071.000000000\na_count 3\n"] {
            assert!(text.contains(&format!("\na_bucket{{le={part}")), "{part} is not in\n{text}");
        }
    }
}
