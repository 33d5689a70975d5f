//! Reads supercomputer job logs for the scheduling simulator, in the Standard Workload Format (SWF), version 2. Each
//! line is a job with 18 fields, separated by spaces. Comments and the header begin with `;`. Feitelson's Parallel
//! Workloads Archive describes the format: <https://www.cs.huji.ac.il/labs/parallel/workload/swf.html>.

use super::{Problem, ReadError, into_result};
use crate::sim::job::{Amounts, Job, SECOND_US, Workload};

/// The field names, in file order.
const FIELDS: [&str; 18] = [
    "job number",
    "submit time",
    "wait time",
    "run time",
    "allocated processors",
    "average CPU time",
    "used memory",
    "requested processors",
    "requested time",
    "requested memory",
    "status",
    "user",
    "group",
    "executable",
    "queue",
    "partition",
    "preceding job",
    "think time",
];

/// The 18 fields of one job. A field is `None` if the log has -1, which means unknown. Times are in seconds.
#[derive(Debug, Clone, PartialEq)]
pub struct Record([Option<f64>; FIELDS.len()]);

impl Record {
    /// Converts the record to a simulated job. `None` if the job did not run (as with many cancelled jobs), or if its
    /// size or its arrival time is unknown.
    fn job(&self) -> Option<Job> {
        let [_, submit_s, _, run_s, allocated_processors, _, _, requested_processors, ..] = self.0;
        let processors = allocated_processors.or(requested_processors).filter(|count| *count >= 1.0)?;
        let submit_s = submit_s?;
        let run_s = run_s.filter(|run| *run > 0.0)?;
        let count = processors as u32;
        Some(Job {
            service: false,
            submit_us: (submit_s * SECOND_US as f64) as u64,
            duration_us: (run_s * SECOND_US as f64) as u64,
            parts: vec![PROCESSOR],
            count,
            min_count: count,
        })
    }
}

/// One processor. It is both the request of each simulated pod and the size of each simulated node.
const PROCESSOR: Amounts = Amounts([1000, 1024, 0]);

/// A log in the Standard Workload Format.
#[derive(Debug, Clone, PartialEq)]
pub struct Swf {
    /// The machine's processor count: `MaxProcs` in the header, or else `MaxNodes`.
    pub processors: Option<u32>,
    /// The jobs.
    pub records: Vec<Record>,
}

/// Reads a log.
///
/// # Errors
/// When a line does not have 18 fields, or a field is not a number. The error lists every occurrence.
pub fn swf(text: &str) -> Result<Swf, ReadError> {
    let mut records = Vec::new();
    let mut problems = Vec::new();
    let mut nodes = None;
    let mut processors = None;
    for (at, line) in text.lines().enumerate() {
        let at = at + 1;
        let line = line.trim();
        if let Some(comment) = line.strip_prefix(';') {
            let Some((key, value)) = comment.split_once(':') else { continue };
            let number = value.split_whitespace().next().and_then(|number| number.parse().ok());
            match key.trim() {
                "MaxNodes" => nodes = nodes.or(number),
                "MaxProcs" => processors = processors.or(number),
                _ => {}
            }
        } else if !line.is_empty() {
            match record(at, line) {
                Ok(record) => records.push(record),
                Err(more) => problems.extend(more),
            }
        }
    }

    into_result(problems, Swf { processors: processors.or(nodes), records })
}

fn record(line: usize, text: &str) -> Result<Record, Vec<Problem>> {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.len() != FIELDS.len() {
        let value = format!("{} fields", words.len());
        return Err(vec![Problem { line, field: "record".into(), value, want: "18 fields, -1 for what is not known" }]);
    }

    let mut problems = Vec::new();
    let fields = std::array::from_fn(|at| {
        let number = words[at].parse::<f64>().ok().filter(|number| number.is_finite() && number.abs() < 1e12);
        if number.is_none() {
            let field = format!("field {} ({})", at + 1, FIELDS[at]);
            problems.push(Problem { line, field, value: words[at].into(), want: "a number, or -1 if it is not known" });
        }
        number.filter(|number| *number >= 0.0)
    });
    if problems.is_empty() { Ok(Record(fields)) } else { Err(problems) }
}

impl Swf {
    /// Creates a workload with one simulated node for each processor. `nodes` is the number of nodes. With `None`, the
    /// number comes from the header, or else from the size of the largest job. Also returns the number of jobs that are
    /// dropped because they did not run or need more nodes than there are.
    pub fn workload(&self, nodes: Option<u32>) -> (Workload, usize) {
        let mut jobs: Vec<Job> = self.records.iter().filter_map(Record::job).collect();
        jobs.sort_by_key(|job| job.submit_us);
        let first_us = jobs.first().map_or(0, |job| job.submit_us);
        jobs.iter_mut().for_each(|job| job.submit_us -= first_us);
        let largest = jobs.iter().map(|job| job.count).max().unwrap_or(1);
        let nodes = nodes.or(self.processors).unwrap_or(largest);
        let mut workload =
            Workload { name: format!("SWF, {nodes} nodes"), nodes: vec![PROCESSOR; nodes as usize], jobs };
        workload.drop_oversized_jobs();
        let left_out = self.records.len() - workload.jobs.len();
        (workload, left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_all_eighteen_fields() {
        let text = "; Version: 2\n;  MaxNodes: 128\n; MaxProcs: 256 \n\n  7 10 3 60.5 4 59.25 1000 8 120 2000 1 11 12 13 0 14 6 15\n";
        let log = swf(text).unwrap();
        assert_eq!(log.processors, Some(256));
        let fields =
            [7.0, 10.0, 3.0, 60.5, 4.0, 59.25, 1000.0, 8.0, 120.0, 2000.0, 1.0, 11.0, 12.0, 13.0, 0.0, 14.0, 6.0, 15.0];
        assert_eq!(log.records, [Record(fields.map(Some))]);
        let record = &log.records[0];
        assert_eq!((record.0[9], record.0[17]), (Some(2000.0), Some(15.0)));
    }

    #[test]
    fn processor_counts_default_to_the_request_and_jobs_that_never_ran_are_skipped() {
        let text = "1 100 -1 60 -1 -1 -1 8 -1 -1 1 -1 -1 -1 -1 -1 -1 -1\n\
                    2 90 -1 30 4 -1 -1 8 -1 -1 1 -1 -1 -1 -1 -1 -1 -1\n\
                    3 110 -1 0 4 -1 -1 8 -1 -1 5 -1 -1 -1 -1 -1 -1 -1\n\
                    4 110 -1 9 99 -1 -1 8 -1 -1 1 -1 -1 -1 -1 -1 -1 -1\n";
        let (workload, left_out) = swf(text).unwrap().workload(Some(8));
        let summary: Vec<(u64, u32)> = workload.jobs.iter().map(|job| (job.submit_us / SECOND_US, job.count)).collect();
        assert_eq!((summary, left_out), (vec![(0, 4), (10, 8)], 2));
    }

    #[test]
    fn errors_include_line_field_and_value() {
        let text = "; c\n1 2 3\n1 2 3 4 5 6 7 8 9 10 11 12 x 14 15 16 17 NaN\n";
        let problem = swf(text).unwrap_err().to_string();
        assert_eq!(
            problem,
            "line 2: record: \"3 fields\": want 18 fields, -1 for what is not known\n\
             line 3: field 13 (group): \"x\": want a number, or -1 if it is not known\n\
             line 3: field 18 (think time): \"NaN\": want a number, or -1 if it is not known"
        );

        let many = swf(&"a\n".repeat(30)).unwrap_err().to_string();
        assert!(
            many.ends_with("line 10: record: \"1 fields\": want 18 fields, -1 for what is not known\nand 20 more"),
            "{many}"
        );
    }
}
