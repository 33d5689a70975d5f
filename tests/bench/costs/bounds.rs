//! Compares counts with the table in `bounds.txt`, without I/O.

use super::trace::Counts;

/// A cell of the table.
#[derive(Debug, PartialEq)]
pub struct Bound {
    /// `PHASE_DAEMON_COUNT`.
    key: String,
    expected: f64,
    tolerance_percent: f64,
}

/// Reads the column of one case.
pub fn parse(table: &str, case: &str) -> Result<Vec<Bound>, String> {
    let mut lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let header = lines.next().unwrap_or_default();
    let column = header.split_whitespace().position(|title| title == case);
    let column = column.ok_or_else(|| format!("the bounds have no column {case}"))?;

    lines
        .map(|line| parse_row(line, column).ok_or_else(|| format!("want KEY PERCENT% NUMBER..., not {line:?}")))
        .collect()
}

fn parse_row(line: &str, column: usize) -> Option<Bound> {
    let cells: Vec<&str> = line.split_whitespace().collect();
    Some(Bound {
        key: (*cells.first()?).to_owned(),
        expected: cells.get(column)?.parse().ok()?,
        tolerance_percent: cells.get(1)?.strip_suffix('%')?.parse().ok()?,
    })
}

/// Describes each bound that no sample meets. One sample is enough, because periodic work only adds to a count.
///
/// `idle` has the work per second of the idle daemons, by `DAEMON_COUNT`.
pub fn violations(bounds: &[Bound], samples: &[Counts], idle: &Counts) -> Vec<String> {
    bounds.iter().filter_map(|bound| violation(bound, samples, idle)).collect()
}

fn violation(bound: &Bound, samples: &[Counts], idle: &Counts) -> Option<String> {
    let Bound { key, expected, tolerance_percent } = bound;
    let counts = samples.iter().filter_map(|sample| without_idle_work(key, sample, idle));
    let Some(lowest) = counts.reduce(f64::min) else {
        return Some(format!("{key} was not counted"));
    };

    let limit = expected * (100.0 + tolerance_percent) / 100.0;
    if lowest <= limit {
        return None;
    }
    Some(format!("{key} grew from {expected} to {}, and its limit is {}", lowest.ceil(), limit.floor()))
}

/// On a slow machine, each sample contains periodic work. This subtracts what idle daemons do in the time that the
/// phase took. Returns `None` for a count of 0, so that a broken meter does not pass.
fn without_idle_work(key: &str, sample: &Counts, idle: &Counts) -> Option<f64> {
    let count = sample.get(key).filter(|count| **count > 0.0)?;
    let (phase, daemon_and_count) = key.split_once('_')?;
    let (daemon, _) = daemon_and_count.split_once('_')?;

    let seconds = sample.get(&format!("{phase}_{daemon}_seconds")).copied().unwrap_or_default();
    let idle_rate = idle.get(daemon_and_count).copied().unwrap_or_default();
    Some(count - idle_rate * seconds)
}
