//! Prints metrics in Prometheus' text format 0.0.4.

use std::fmt::{self, Write as _};
use std::time::Duration;

/// The text of a metrics response.
#[derive(Debug, Default)]
pub struct Exposition(String);

/// Prints the samples of one metric. A metric without samples appears only after [`MetricFamily::always_shown`].
#[derive(Debug)]
pub struct MetricFamily<'a> {
    text: &'a mut String,
    name: &'a str,
    /// The lines that precede the first sample.
    header: Option<String>,
}

/// The labels of a series. They are escaped once, and can serve many metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesLabels(String);

/// The value of a sample.
pub trait SampleValue {
    /// Appends the value to the output.
    ///
    /// # Errors
    /// Never, because writing to a `String` cannot fail.
    fn print(&self, text: &mut String) -> fmt::Result;
}

/// A value with the time of its measurement, in milliseconds since 1970.
#[derive(Debug)]
pub struct TimedSample<V>(pub V, pub u64);

/// Creates labels from names and values.
#[must_use]
pub fn labels(pairs: &[(&str, &str)]) -> SeriesLabels {
    SeriesLabels::default().and(pairs)
}

impl SeriesLabels {
    /// These labels and additional ones.
    #[must_use]
    pub fn and(&self, pairs: &[(&str, &str)]) -> SeriesLabels {
        let mut text = self.0.clone();
        for (name, value) in pairs {
            let comma = if text.is_empty() { "" } else { "," };
            text.extend([comma, name, "=\""]);
            for letter in value.chars() {
                match letter {
                    '\\' | '"' => text.extend(['\\', letter]),
                    '\n' => text.push_str("\\n"),
                    _ => text.push(letter),
                }
            }
            text.push('"');
        }

        SeriesLabels(text)
    }
}

impl Exposition {
    /// An empty buffer with this capacity in bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Exposition {
        Exposition(String::with_capacity(bytes))
    }

    /// Begins a gauge.
    pub fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> MetricFamily<'a> {
        self.family(name, "gauge", help)
    }

    /// Begins a counter. A name without `_total` gets the type `untyped`: Prometheus' tools reject such a counter, and
    /// the kubelet has one.
    pub fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> MetricFamily<'a> {
        self.family(name, if name.ends_with("_total") { "counter" } else { "untyped" }, help)
    }

    /// Begins a histogram. [`MetricFamily::buckets`] adds its series.
    pub fn histogram<'a>(&'a mut self, name: &'a str, help: &str) -> MetricFamily<'a> {
        self.family(name, "histogram", help)
    }

    pub(crate) fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> MetricFamily<'a> {
        MetricFamily { text: &mut self.0, name, header: Some(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")) }
    }

    /// The finished response body.
    #[must_use]
    pub fn finish(self) -> String {
        self.0
    }
}

impl MetricFamily<'_> {
    /// Prints the help and the type immediately, so that the metric appears without samples too.
    #[must_use]
    pub fn always_shown(mut self) -> Self {
        self.text.extend(self.header.take());
        self
    }

    /// Adds the sample of one series.
    pub fn sample(&mut self, labels: &SeriesLabels, value: impl SampleValue) {
        self.line("", labels, "", value);
    }

    /// Adds the only sample, which has no labels.
    pub fn only(mut self, value: impl SampleValue) {
        self.sample(&SeriesLabels::default(), value);
    }

    /// Adds a sample for each series that has a value.
    pub fn each<T, V: SampleValue>(mut self, series: &[(SeriesLabels, T)], value: impl Fn(&T) -> Option<V>) {
        for (labels, source) in series {
            if let Some(value) = value(source) {
                self.sample(labels, value);
            }
        }
    }

    /// Adds one series of a histogram. `buckets` has each upper bound with its cumulative count.
    pub fn buckets(
        &mut self,
        labels: &SeriesLabels,
        buckets: impl IntoIterator<Item = (f64, u64)>,
        count: u64,
        sum: impl SampleValue,
    ) {
        for (bound, up_to_bound) in buckets {
            self.line("_bucket", labels, &format!("le=\"{bound}\""), up_to_bound);
        }
        self.line("_bucket", labels, "le=\"+Inf\"", count);
        self.line("_sum", labels, "", sum);
        self.line("_count", labels, "", count);
    }

    fn line(&mut self, suffix: &str, labels: &SeriesLabels, last_label: &str, value: impl SampleValue) {
        self.text.extend(self.header.take());
        self.text.extend([self.name, suffix]);
        match (labels.0.as_str(), last_label) {
            ("", "") => self.text.push(' '),
            ("", only) | (only, "") => self.text.extend(["{", only, "} "]),
            (first, last) => self.text.extend(["{", first, ",", last, "} "]),
        }

        // Writing to a String cannot fail.
        let _ = value.print(self.text);
        self.text.push('\n');
    }
}

/// Converts per-bucket counts to the cumulative counts that [`MetricFamily::buckets`] expects.
pub fn cumulative(counts: impl IntoIterator<Item = u64>) -> impl Iterator<Item = u64> {
    counts.into_iter().scan(0, |sum, count| {
        *sum += count;
        Some(*sum)
    })
}

impl SampleValue for u64 {
    fn print(&self, text: &mut String) -> fmt::Result {
        write!(text, "{self}")
    }
}

impl SampleValue for i64 {
    fn print(&self, text: &mut String) -> fmt::Result {
        write!(text, "{self}")
    }
}

impl SampleValue for f64 {
    fn print(&self, text: &mut String) -> fmt::Result {
        write!(text, "{self}")
    }
}

impl SampleValue for Duration {
    fn print(&self, text: &mut String) -> fmt::Result {
        write!(text, "{}.{:09}", self.as_secs(), self.subsec_nanos())
    }
}

impl<V: SampleValue> SampleValue for TimedSample<V> {
    fn print(&self, text: &mut String) -> fmt::Result {
        self.0.print(text)?;
        write!(text, " {}", self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut page = Exposition::default();
        page.gauge("empty", "None.");
        let odd = labels(&[("image", "a\"} 1\nb\\")]).and(&[("pod", "ü")]);
        page.counter("a_total", "A.").sample(&odd, TimedSample(Duration::from_millis(1_005), 7));
        let sample = r#"a_total{image="a\"} 1\nb\\",pod="ü"} 1.005000000 7"#;
        assert_eq!(page.finish(), format!("# HELP a_total A.\n# TYPE a_total counter\n{sample}\n"));
    }

    #[test]
    fn a_histogram_and_a_metric_without_samples_have_their_exact_lines() {
        let mut page = Exposition::default();
        let _ = page.gauge("empty", "None.").always_shown();
        let buckets = [0.5, 1.0].into_iter().zip(cumulative([2, 1]));
        page.histogram("a", "A.").always_shown().buckets(&labels(&[("b", "c")]), buckets, 4, 7.25);
        let want = r#"# HELP empty None.
# TYPE empty gauge
# HELP a A.
# TYPE a histogram
a_bucket{b="c",le="0.5"} 2
a_bucket{b="c",le="1"} 3
a_bucket{b="c",le="+Inf"} 4
a_sum{b="c"} 7.25
a_count{b="c"} 4
"#;
        assert_eq!(page.finish(), want);
    }
}
