//! Checks the write log that a volume's pods keep outside the volume: only one pod writes at a time (invariant N of
//! `docs/development/chaos.md`), and each starts on a copy with all expected writes (invariant F). A *run* is one start
//! of `writer.sh`, named `NODE@UPTIME`.

/// The pods' clock counts in steps of 10 ms, and so does the test's estimate of the boot time.
const CLOCK_GRAIN_MS: i64 = 30;

/// A line that a pod has appended to its volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    pub number: u64,
    pub run: String,
    /// A Unix timestamp taken just after the write.
    pub time_ms: i64,
}

impl Write {
    pub fn node(&self) -> &str {
        self.run.split('@').next().unwrap_or_default()
    }
}

/// Writes that were missing when a pod started, and whose loss the cluster had reported.
#[derive(Debug, Clone)]
pub struct Loss {
    pub first: Write,
    pub last: Write,
}

#[derive(Debug, Default)]
pub struct WriteHistory {
    /// The machine's boot time, as a Unix timestamp.
    boot_ms: i64,
    /// The number of lines checked so far.
    lines: usize,
    runs: Vec<String>,
    /// The writes that the volume must contain.
    writes: Vec<Write>,
    /// The reported recovery point: writes after this time may be missing at the next start.
    pub announced_ms: Option<i64>,
    pub losses: Vec<Loss>,
}

impl WriteHistory {
    pub fn new(boot_ms: i64) -> WriteHistory {
        WriteHistory { boot_ms, ..WriteHistory::default() }
    }

    pub fn last_write(&self) -> Option<&Write> {
        self.writes.last()
    }

    /// The last write that a copy from this time must have.
    pub fn last_write_before(&self, time_ms: i64) -> Option<&Write> {
        self.writes.iter().rfind(|write| write.time_ms < time_ms)
    }

    /// Checks the new lines of the write log. An error begins with the invariant's letter.
    pub fn read(&mut self, record: &str) -> Result<(), String> {
        for line in record.split_inclusive('\n').filter(|line| line.ends_with('\n')).skip(self.lines) {
            self.lines += 1;
            let number = |text: &str| text.parse().map_err(|_| format!("F: a pod has recorded {line:?}"));
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["start", run, "whole", last, last_run] => self.start(run, number(last)?, last_run)?,
                ["start", run, ..] => return Err(format!("F: {run} has started on an empty or partial copy")),
                ["wrote", run, written, uptime] => {
                    let uptime_ms = number(&uptime.replace('.', ""))? as i64 * 10;
                    let time_ms = self.boot_ms + uptime_ms + CLOCK_GRAIN_MS;
                    self.write(Write { number: number(written)?, run: run.to_owned(), time_ms })?;
                }
                _ => panic!("a pod has recorded {line:?}"),
            }
        }

        Ok(())
    }

    fn write(&mut self, write: Write) -> Result<(), String> {
        if let Some(newest) = self.runs.last().filter(|newest| **newest != write.run) {
            return Err(format!("N: {} still writes after {newest} has started", write.run));
        }
        self.writes.push(write);
        Ok(())
    }

    /// `run` has found a copy whose last line has the number `last`, and is from `last_run`.
    fn start(&mut self, run: &str, last: u64, last_run: &str) -> Result<(), String> {
        let lost = self.writes.split_off(self.writes.partition_point(|write| write.number <= last));
        let position = |run: &str| self.runs.iter().position(|known| known == run);

        // A run that is killed may have written one line more than it has recorded.
        let is_same_history = self.writes.last().is_none_or(|kept| {
            kept.run == last_run || (kept.number < last && position(last_run) > position(&kept.run))
        });

        self.runs.push(run.to_owned());
        if !is_same_history {
            return Err(format!("F: {run} has started on a copy that was given up, with line {last} of {last_run}"));
        }

        let Some((first, newest)) = lost.first().zip(lost.last()) else { return Ok(()) };
        let lack = format!("F: {run} has started on an older copy, with {last} of {} lines", newest.number);
        match self.announced_ms.take() {
            None => return Err(format!("{lack}, and nobody has announced that")),
            Some(since_ms) if first.time_ms < since_ms => {
                return Err(format!("{lack}, which is {} ms older than announced", since_ms - first.time_ms));
            }
            Some(_) => self.losses.push(Loss { first: first.clone(), last: newest.clone() }),
        }

        Ok(())
    }
}

#[test]
fn write_history_violations_are_found() {
    let begin = "start a whole 0 nobody;wrote a 1 1.00;wrote a 2 2.00;";
    for (announced_ms, rest, want) in [
        (None, "start b whole 2 a;wrote b 3 3.00;", ""),
        (None, "start b whole 3 a;start c whole 4 b;", ""),
        (None, "start b whole", ""),
        (None, "start b whole 2 a;wrote a 3 3.00;", "N: a still writes"),
        (None, "start b partial 0 nobody;", "empty or partial"),
        (None, "start b whole 1 a;", "nobody has announced"),
        (Some(1_500), "start b whole 1 a;wrote b 2 3.00;", ""),
        (Some(2_500), "start b whole 1 a;", "older than announced"),
        (Some(1_500), "start b whole 1 a;wrote b 2 3.00;start c whole 1 a;", "nobody has announced"),
        (Some(1_500), "start b whole 1 a;wrote b 2 3.00;start c whole 2 a;", "given up"),
        (Some(1_500), "start b whole 1 a;wrote b 2 3.00;start c whole 3 a;", "given up"),
    ] {
        let mut history = WriteHistory { announced_ms, ..WriteHistory::new(0) };
        let verdict = history.read(&format!("{begin}{rest}").replace(';', "\n")).err().unwrap_or_default();
        assert!(verdict.contains(want) && verdict.is_empty() == want.is_empty(), "{rest}: {verdict}");
    }
}
