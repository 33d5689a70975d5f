//! Prints metrics in Prometheus' text format 0.0.4. The labels of a container are escaped once, for all of its metrics.

use std::fmt::Write as _;
use std::time::Duration;

use crate::metrics::counts::{BOUNDS_S, Durations};

/// The escaped labels of a series.
#[derive(Debug, Clone, Default)]
pub(super) struct Labels(String);

pub(super) fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::default().and(pairs)
}

impl Labels {
    /// These labels and further ones.
    pub fn and(&self, pairs: &[(&str, &str)]) -> Labels {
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
        Labels(text)
    }
}

/// The value of a sample.
pub(super) trait Value {
    fn print(&self, text: &mut String) -> std::fmt::Result;
}

impl Value for u64 {
    fn print(&self, text: &mut String) -> std::fmt::Result {
        write!(text, "{self}")
    }
}

impl Value for Duration {
    fn print(&self, text: &mut String) -> std::fmt::Result {
        write!(text, "{}.{:09}", self.as_secs(), self.subsec_nanos())
    }
}

/// A value with the time of its measurement, in milliseconds since 1970.
pub(super) struct Timed<V>(pub V, pub u64);

impl<V: Value> Value for Timed<V> {
    fn print(&self, text: &mut String) -> std::fmt::Result {
        self.0.print(text)?;
        write!(text, " {}", self.1)
    }
}

/// A page of metrics.
#[derive(Default)]
pub(super) struct Exposition(String);

/// The samples of one metric. A metric without samples does not appear.
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
    /// The lines that precede the first sample.
    header: Option<String>,
}

impl Exposition {
    pub fn with_capacity(bytes: usize) -> Exposition {
        Exposition(String::with_capacity(bytes))
    }

    pub fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "gauge", help)
    }

    /// Prometheus' tools refuse the type `counter` for a name without `_total`, and the kubelet has such a name.
    pub fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, if name.ends_with("_total") { "counter" } else { "untyped" }, help)
    }

    pub fn histogram(&mut self, name: &str, help: &str, series: &[(Labels, Durations)]) {
        let mut family = self.family(name, "histogram", help);
        let bounds = BOUNDS_S.map(|bound| format!("le=\"{bound}\""));
        for (labels, durations) in series {
            for (bound, count) in bounds.iter().zip(durations.buckets) {
                family.line("_bucket", labels, bound, count);
            }
            family.line("_bucket", labels, "le=\"+Inf\"", durations.count);
            family.line("_sum", labels, "", durations.sum);
            family.line("_count", labels, "", durations.count);
        }
    }

    fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        Family { text: &mut self.0, name, header: Some(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")) }
    }

    pub fn finish(self) -> String {
        self.0
    }
}

impl Family<'_> {
    pub fn sample(&mut self, labels: &Labels, value: impl Value) {
        self.line("", labels, "", value);
    }

    /// The only sample, which has no labels.
    pub fn only(mut self, value: impl Value) {
        self.sample(&Labels::default(), value);
    }

    /// A sample for each series that has a value.
    pub fn each<T, V: Value>(mut self, series: &[(Labels, T)], value: impl Fn(&T) -> Option<V>) {
        for (labels, source) in series {
            if let Some(value) = value(source) {
                self.sample(labels, value);
            }
        }
    }

    fn line(&mut self, suffix: &str, labels: &Labels, last_label: &str, value: impl Value) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_in_labels_stays_text() {
        let mut page = Exposition::default();
        page.gauge("empty", "None.");
        let odd = labels(&[("image", "a\"} 1\nb\\")]).and(&[("pod", "ü")]);
        page.counter("a_total", "A.").sample(&odd, Timed(Duration::from_millis(1_005), 7));
        let sample = r#"a_total{image="a\"} 1\nb\\",pod="ü"} 1.005000000 7"#;
        assert_eq!(page.finish(), format!("# HELP a_total A.\n# TYPE a_total counter\n{sample}\n"));
    }

    #[test]
    fn buckets_are_cumulative() {
        let mut durations = Durations::default();
        for seconds in [1, 70, 1_000] {
            durations.observe(Duration::from_secs(seconds), false);
        }
        let mut page = Exposition::default();
        page.histogram("a", "A.", &[(Labels::default(), durations)]);
        let text = page.finish();
        for part in ["\"0.5\"} 0\n", "\"1\"} 1\n", "\"120\"} 2\n", "\"+Inf\"} 3\na_sum 1071.000000000\na_count 3\n"] {
            assert!(text.contains(&format!("\na_bucket{{le={part}")), "{part} is not in\n{text}");
        }
    }
}
