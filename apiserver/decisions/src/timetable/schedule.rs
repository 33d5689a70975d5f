//! Parses a CronJob's schedule, and computes its run times.
//!
//! The semantics are those of robfig/cron v3, the library that Kubernetes uses. No Rust library agrees with it on
//! steps, on how day of month and day of week combine, and on daylight saving time.

use std::ops::RangeInclusive;

use jiff::{
    SignedDuration, Timestamp,
    civil::{Date, DateTime},
    tz::{AmbiguousOffset, TimeZone},
};

/// How many days to search for a run time. The 29th of February may be eight years away.
const SEARCHED_DAYS: usize = 8 * 366;
/// The shortest interval of `@every`. The timestamp in a Job's name has minute resolution.
const SHORTEST_INTERVAL_S: i64 = 60;

/// The values that one of the five fields may have.
struct Field {
    name: &'static str,
    range: RangeInclusive<u32>,
    /// The names of the values, beginning with the lowest.
    words: &'static [&'static str],
}

const MINUTE: Field = Field { name: "minute", range: 0..=59, words: &[] };
const HOUR: Field = Field { name: "hour", range: 0..=23, words: &[] };
const DAY: Field = Field { name: "day of the month", range: 1..=31, words: &[] };
const MONTH: Field = Field {
    name: "month",
    range: 1..=12,
    words: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
const WEEKDAY: Field =
    Field { name: "day of the week", range: 0..=6, words: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

/// The values that a field selects.
#[derive(Debug, Clone, Copy, Default)]
struct Values {
    bits: u64,
    /// Whether the field has `*` or `?` without a step above 1.
    is_open: bool,
}

impl Values {
    fn has(self, value: i8) -> bool {
        (self.bits >> value) & 1 == 1
    }
}

impl Field {
    fn parse(&self, text: &str) -> Result<Values, String> {
        let mut values = Values::default();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let more = self.part(part).ok_or_else(|| {
                let Field { name, range, .. } = self;
                format!(
                    "{name} {part:.20?}: want *, N, N-M or one of these with /STEP, from {} to {}",
                    range.start(),
                    range.end()
                )
            })?;
            values.bits |= more.bits;
            values.is_open |= more.is_open;
        }

        Ok(values)
    }

    fn part(&self, text: &str) -> Option<Values> {
        let (span, step) = match text.split_once('/') {
            Some((span, step)) => (span, Some(step.parse::<usize>().ok().filter(|step| *step > 0)?)),
            None => (text, None),
        };

        let is_star = matches!(span, "*" | "?");
        let selected = match span.split_once('-') {
            _ if is_star => self.range.clone(),
            Some((first, last)) => self.value(first)?..=self.value(last)?,
            None if step.is_some() => self.value(span)?..=*self.range.end(),
            None => self.value(span)?..=self.value(span)?,
        };

        let step = step.unwrap_or(1);
        let bits = selected.step_by(step).fold(0, |bits, value| bits | (1_u64 << value));
        (bits != 0).then_some(Values { bits, is_open: is_star && step == 1 })
    }

    fn value(&self, text: &str) -> Option<u32> {
        let named = self.range.clone().zip(self.words).find(|(_, word)| word.eq_ignore_ascii_case(text));
        named.map(|(value, _)| value).or_else(|| text.parse().ok()).filter(|value| self.range.contains(value))
    }
}

/// The five fields of a schedule.
#[derive(Debug)]
struct Calendar {
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    weekdays: Values,
}

impl Calendar {
    /// If both day of month and day of week are restricted, a match of either is enough.
    fn has_date(&self, date: Date) -> bool {
        let by_day = self.days.has(date.day());
        let by_weekday = self.weekdays.has(date.weekday().to_sunday_zero_offset());
        let needs_both = self.days.is_open || self.weekdays.is_open;
        self.months.has(date.month()) && if needs_both { by_day && by_weekday } else { by_day || by_weekday }
    }

    /// The instants on a date whose local time matches the schedule. A daylight saving transition skips or repeats some
    /// local times.
    fn times_of(&self, date: Date, zone: &TimeZone) -> Vec<i64> {
        let midnight_s = regular_midnight_s(date, zone);
        let mut times = Vec::new();
        for hour in (0..24).filter(|hour| self.hours.has(*hour)) {
            for minute in (0..60).filter(|minute| self.minutes.has(*minute)) {
                match midnight_s {
                    Some(midnight_s) => times.push(midnight_s + 3_600 * i64::from(hour) + 60 * i64::from(minute)),
                    None => times.extend(moments_s(date.at(hour, minute, 0, 0), zone).into_iter().flatten()),
                }
            }
        }

        times
    }

    fn around(&self, now_s: i64, zone: &TimeZone) -> AdjacentTimes {
        let Ok(now) = Timestamp::from_second(now_s) else { return AdjacentTimes::default() };
        let today = zone.to_datetime(now).date();
        let days = |step: fn(Date) -> Option<Date>| {
            let dates = std::iter::successors(Some(today), move |date| step(*date)).take(SEARCHED_DAYS);
            dates.filter(|date| self.has_date(*date)).map(|date| self.times_of(date, zone).into_iter())
        };
        AdjacentTimes {
            last_s: days(|date| date.yesterday().ok()).find_map(|times| times.filter(|time| *time <= now_s).max()),
            next_s: days(|date| date.tomorrow().ok()).find_map(|times| times.filter(|time| *time > now_s).min()),
        }
    }
}

/// The instants that correspond to a local time: none, one or two.
fn moments_s(shown: DateTime, zone: &TimeZone) -> [Option<i64>; 2] {
    let offsets = match zone.to_ambiguous_timestamp(shown).offset() {
        AmbiguousOffset::Unambiguous { offset } => [Some(offset), None],
        AmbiguousOffset::Fold { before, after } => [Some(before), Some(after)],
        AmbiguousOffset::Gap { .. } => [None, None],
    };
    offsets.map(|offset| Some(offset?.to_timestamp(shown).ok()?.as_second()))
}

/// The start of a date; `None` if the zone's UTC offset changes on that date.
fn regular_midnight_s(date: Date, zone: &TimeZone) -> Option<i64> {
    let [Some(first_s), None] = moments_s(date.at(0, 0, 0, 0), zone) else { return None };
    let last_minute_s = first_s + 23 * 3_600 + 59 * 60;
    (moments_s(date.at(23, 59, 0, 0), zone) == [Some(last_minute_s), None]).then_some(first_s)
}

/// The scheduled times on both sides of a moment, in seconds since the Unix epoch.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AdjacentTimes {
    /// The last time up to the moment.
    pub last_s: Option<i64>,
    /// The first time after the moment.
    pub next_s: Option<i64>,
}

#[derive(Debug)]
enum Rule {
    Calendar(Calendar),
    Every { interval_s: i64 },
}

/// A parsed schedule.
#[derive(Debug)]
pub struct Schedule(Rule);

impl Schedule {
    /// Parses five fields, a name such as `@daily`, or `@every` with a duration.
    ///
    /// # Errors
    /// Says which part is wrong.
    pub fn parse(text: &str) -> Result<Schedule, String> {
        if let Some(duration) = text.strip_prefix("@every ") {
            let is_plain = duration.chars().all(|letter| letter.is_ascii_digit() || ".hms".contains(letter));
            let interval_s = duration.parse::<SignedDuration>().ok().map(|duration| duration.as_secs());
            return match interval_s.filter(|seconds| is_plain && *seconds >= SHORTEST_INTERVAL_S) {
                Some(interval_s) => Ok(Schedule(Rule::Every { interval_s })),
                None => Err("@every needs a duration of 1m or more, such as 1h30m".to_owned()),
            };
        }

        let fields = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.contains("TZ=") => return Err("the zone belongs into spec.timeZone".to_owned()),
            fields => fields,
        };
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err("or @hourly, @daily, @weekly, @monthly, @yearly, @every 1h30m".to_owned());
        };

        Ok(Schedule(Rule::Calendar(Calendar {
            minutes: MINUTE.parse(minutes)?,
            hours: HOUR.parse(hours)?,
            days: DAY.parse(days)?,
            months: MONTH.parse(months)?,
            weekdays: WEEKDAY.parse(weekdays)?,
        })))
    }

    /// The times around `now_s`. The intervals of `@every` count from `since_s`.
    #[must_use]
    pub fn around(&self, now_s: i64, since_s: i64, zone: &TimeZone) -> AdjacentTimes {
        match &self.0 {
            Rule::Calendar(calendar) => calendar.around(now_s, zone),
            Rule::Every { interval_s } => {
                let passed = now_s.saturating_sub(since_s).max(0) / interval_s;
                let last_s = since_s + passed * interval_s;
                AdjacentTimes { last_s: (passed > 0).then_some(last_s), next_s: last_s.checked_add(*interval_s) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the search with a minute-by-minute scan, around both daylight saving transitions.
    #[test]
    fn random_schedules_match_a_simulated_wall_clock() {
        const PARTS: [&str; 12] = ["*", "*", "*", "?", "*/1", "*/2", "2", "1,3", "1-4", "2/3", "1-6/2", "x"];
        const LOOKED_AT_MINUTES: i64 = 1_500;
        let zones =
            ["Europe/Berlin", "America/Havana", "Australia/Lord_Howe"].map(|it| TimeZone::get(it).expect("tzdata"));

        // The noons before 2026-03-08, 03-29, 04-05, 10-04, 10-25 and 11-01.
        let noons_s = [1_772_884_800, 1_774_699_200, 1_775_304_000, 1_791_028_800, 1_792_843_200, 1_793_448_000];
        let mut found = 0;
        for seed in 1..=400_u64 {
            let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut roll = |sides: usize| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33) as usize % sides
            };
            let text = [12, 12, 6, 3, 6].map(|choices| PARTS[roll(choices)]).join(" ");
            let Ok(Schedule(Rule::Calendar(calendar))) = Schedule::parse(&text) else {
                assert!(text.contains('x'), "seed {seed}: {text}");
                continue;
            };

            let zone = &zones[roll(zones.len())];
            let now_s = noons_s[roll(noons_s.len())] + 60 * roll(1_200) as i64;
            let is_due = |time_s: &i64| {
                let shown = zone.to_datetime(Timestamp::from_second(*time_s).expect("a time"));
                calendar.has_date(shown.date())
                    && calendar.hours.has(shown.hour())
                    && calendar.minutes.has(shown.minute())
            };
            let last_s = (0..LOOKED_AT_MINUTES).map(|minutes| now_s - 60 * minutes).find(is_due);
            let next_s = (1..LOOKED_AT_MINUTES).map(|minutes| now_s + 60 * minutes).find(is_due);
            let is_near = |time_s: &i64| (time_s - now_s).abs() < 60 * LOOKED_AT_MINUTES;
            let around = calendar.around(now_s, zone);
            let near = (around.last_s.filter(is_near), around.next_s.filter(is_near));
            assert_eq!(near, (last_s, next_s), "seed {seed}: {text}");
            found += usize::from(next_s.is_some());
        }

        assert!(found > 200, "{found}");
    }
}
