//! Formats the results of the scheduling simulator as tables for the terminal.

use super::outcome::Outcome;
use super::packing::{LOADS, Packing, shares_text};
use super::study::{Point, TwoNode};

/// Formats rows in columns that are as wide as their widest cell. The first column is left-aligned, and the others are
/// right-aligned.
fn columns(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain([head[column].chars().count()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded = cells.zip(&widths).enumerate().map(|(column, (cell, width))| match column {
            0 => format!("{cell:<width$}"),
            _ => format!("{cell:>width$}"),
        });
        padded.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    let mut text = line(&mut head.iter().copied());
    rows.iter().for_each(|row| text += &line(&mut row.iter().map(String::as_str)));
    text
}

/// A column of a table: its heading, and the function that creates its cell for a row.
type Column<'a, Row> = (&'a str, fn(&Row) -> String);

fn table<Row>(rows: &[Row], layout: &[Column<Row>]) -> String {
    let head: Vec<&str> = layout.iter().map(|(heading, _)| *heading).collect();
    let cells = |row: &Row| layout.iter().map(|(_, cell)| cell(row)).collect();
    columns(&head, &rows.iter().map(cells).collect::<Vec<_>>())
}

fn percent(share: f64) -> String {
    format!("{:.1}", share * 100.0)
}

fn seconds(value: f64) -> String {
    if value < 100.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

/// Compares the scheduling strategies on one workload, one per line. Capacity is *useful* while pods run on it, *held*
/// while it is allocated to pods that have not started, and *wasted* if it is released before they start.
pub fn comparison(outcomes: &[Outcome]) -> String {
    let layout: &[Column<Outcome>] = &[
        ("STRATEGY", |run| run.strategy.clone()),
        ("STARTED", |run| run.started.to_string()),
        ("OF", |run| run.jobs.to_string()),
        ("USEFUL%", |run| percent(run.shares.useful)),
        ("HELD%", |run| percent(run.shares.held)),
        ("WASTED%", |run| percent(run.shares.wasted)),
        ("FREE%", |run| percent(run.shares.free)),
        ("WAIT-MEAN", |run| seconds(run.wait.mean_s)),
        ("P50", |run| seconds(run.wait.p50_s)),
        ("P95", |run| seconds(run.wait.p95_s)),
        ("CONFLICTS/JOB", |run| format!("{:.3}", run.conflict_fraction)),
        ("BUSY%", |run| percent(run.busyness)),
        ("STUCK-SINCE", |run| run.stuck_since_s.map_or("-".into(), |since| format!("{since:.0} s"))),
    ];
    table(outcomes, layout)
}

/// The results of the two-node deadlock experiment, with one line per strategy and pair count. A *pair* is two
/// containers that must share a node, and only one of the two nodes fits both.
pub fn two_node(all: &[TwoNode]) -> String {
    let layout: &[Column<TwoNode>] = &[
        ("STRATEGY", |case| case.strategy.clone()),
        ("PAIRS", |case| case.pairs.to_string()),
        ("STUCK%", |case| percent(case.stuck as f64 / case.runs.max(1) as f64)),
        ("PAIRS-RUN", |case| format!("{:.2}", case.ran)),
        ("DONE-AFTER", |case| case.done_s.map_or("-".into(), seconds)),
        ("MEMORY-HELD-IDLE%", |case| percent(case.idle_or_wasted)),
    ];
    table(all, layout)
}

/// A table with one line for each strategy and each value of a parameter. `parameter` is the heading of that column. A
/// *service* is a long-running job, and a decision is *lost* if conflicts reject all of it.
pub fn points(parameter: &str, points: &[Point]) -> String {
    let layout: &[Column<Point>] = &[
        ("STRATEGY", |point| point.outcome.strategy.clone()),
        (parameter, |point| point.at.to_string()),
        ("CONFLICTS/JOB", |point| format!("{:.3}", point.outcome.conflict_fraction)),
        ("PER-SERVICE", |point| format!("{:.3}", point.outcome.conflict_fraction_service)),
        ("BUSY-FIRST%", |point| percent(point.outcome.busyness_by_scheduler.first().copied().unwrap_or(0.0))),
        ("BUSY-MEAN%", |point| percent(point.outcome.busyness)),
        ("DECISIONS-LOST%", |point| percent(point.outcome.decisions_lost)),
        ("USEFUL%", |point| percent(point.outcome.shares.useful)),
        ("WAIT-MEAN", |point| seconds(point.outcome.wait.mean_s)),
        ("P95", |point| seconds(point.outcome.wait.p95_s)),
    ];
    table(points, layout)
}

/// The results of the bin-packing experiment, with one line per placement algorithm (`filler`). *Stranded* capacity is
/// free, but on nodes where the median pod does not fit.
pub fn packing(all: &[Packing]) -> String {
    let row = |one: &Packing| {
        let mut cells = vec![
            one.filler.to_owned(),
            one.nodes_over_bound.map_or("-".into(), |over| format!("{over:.3}")),
            percent(one.load_at_first_refusal),
            percent(one.load_full),
        ];
        cells.extend(one.largest.iter().map(|share| share.map_or("-".into(), percent)));
        cells.push(shares_text(&one.stranded));
        cells
    };

    let largest = LOADS.map(|load| format!("LARGEST%@{:.0}", load * 100.0));
    let mut head = vec!["FILLER", "NODES/BOUND", "FIRST-REFUSAL%", "FULL%"];
    head.extend(largest.iter().map(String::as_str));
    head.push("STRANDED");
    columns(&head, &all.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["long".to_owned(), "234567".to_owned()]];
        assert_eq!(columns(&["NAME", "N"], &rows), "NAME       N\na          1\nlong  234567\n");
    }
}
