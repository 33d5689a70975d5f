//! Messages that are a scalar in JSON: times and IntOrString.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::v1::{IntOrString, MicroTime, Time, int_or_string};

const SECONDS_PER_DAY: i64 = 86_400;
/// 0000-01-01T00:00:00Z to 9999-12-31T23:59:59Z: the times whose year has four digits.
const RANGE: std::ops::RangeInclusive<i64> = -62_167_219_200..=253_402_300_799;

/// A string is not an RFC 3339 time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an RFC 3339 time such as 2026-01-31T12:00:00Z")]
pub struct TimeError(String);

impl Time {
    /// Creates a time from seconds since 1970 and nanoseconds within the second.
    pub fn from_unix(seconds: i64, nanos: i32) -> Time {
        Time { seconds, nanos }
    }

    /// Creates a time from milliseconds since 1970.
    pub fn from_unix_ms(ms: i64) -> Time {
        Time { seconds: ms.div_euclid(1000), nanos: (ms.rem_euclid(1000) * 1_000_000) as i32 }
    }

    /// Milliseconds since 1970, saturating.
    pub fn unix_ms(&self) -> i64 {
        self.seconds.saturating_mul(1000).saturating_add(i64::from(self.nanos) / 1_000_000)
    }

    /// This time plus `seconds`, saturating.
    pub fn plus_seconds(&self, seconds: i64) -> Time {
        Time { seconds: self.seconds.saturating_add(seconds), nanos: self.nanos }
    }
}

impl MicroTime {
    /// Creates a time from milliseconds since 1970.
    pub fn from_unix_ms(ms: i64) -> MicroTime {
        Time::from_unix_ms(ms).into()
    }
}

impl From<Time> for MicroTime {
    fn from(time: Time) -> MicroTime {
        MicroTime { seconds: time.seconds, nanos: time.nanos }
    }
}

impl From<std::time::SystemTime> for Time {
    fn from(time: std::time::SystemTime) -> Time {
        match time.duration_since(std::time::UNIX_EPOCH) {
            Ok(after) => {
                Time { seconds: i64::try_from(after.as_secs()).unwrap_or(i64::MAX), nanos: after.subsec_nanos() as i32 }
            }
            Err(before) => {
                let before = before.duration();
                let seconds = i64::try_from(before.as_secs()).unwrap_or(i64::MAX);
                match before.subsec_nanos() {
                    0 => Time { seconds: -seconds, nanos: 0 },
                    nanos => Time { seconds: -seconds - 1, nanos: 1_000_000_000 - nanos as i32 },
                }
            }
        }
    }
}

/// Days since 1970 of a date in the Gregorian calendar.
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    // Years begin in March here, so that the leap day is the last day of its year (H. Hinnant, "chrono-Compatible
    // Low-Level Date Algorithms").
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

/// Year, month and day of a number of days since 1970.
fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let month = (month_from_march + 2) % 12 + 1;
    let year = era * 400 + year_of_era + i64::from(month <= 2);
    (year, month, day_of_year - (153 * month_from_march + 2) / 5 + 1)
}

fn write_seconds(f: &mut fmt::Formatter<'_>, seconds: i64) -> fmt::Result {
    let seconds = seconds.clamp(*RANGE.start(), *RANGE.end());
    let (year, month, day) = civil_from_days(seconds.div_euclid(SECONDS_PER_DAY));
    let rest = seconds.rem_euclid(SECONDS_PER_DAY);
    write!(f, "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}", rest / 3600, rest / 60 % 60, rest % 60)
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_seconds(f, self.seconds)?;
        f.write_str("Z")
    }
}

impl fmt::Display for MicroTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_seconds(f, self.seconds)?;
        write!(f, ".{:06}Z", self.nanos.clamp(0, 999_999_999) / 1000)
    }
}

/// Parses an RFC 3339 timestamp into seconds and nanoseconds.
fn parse_rfc3339(text: &str) -> Option<(i64, i32)> {
    let bytes = text.as_bytes();
    let number = |from: usize, to: usize| -> Option<i64> {
        let digits = bytes.get(from..to)?;
        digits.iter().try_fold(0i64, |sum, byte| byte.is_ascii_digit().then(|| sum * 10 + i64::from(byte - b'0')))
    };

    let expect_byte = |index: usize, allowed: &[u8]| bytes.get(index).filter(|byte| allowed.contains(byte)).map(|_| ());
    let year = number(0, 4)?;
    let month = number(5, 7)?;
    let day = number(8, 10)?;
    let hour = number(11, 13)?;
    let minute = number(14, 16)?;
    let second = number(17, 19)?;
    for (index, allowed) in [(4, &b"-"[..]), (7, b"-"), (10, b"Tt"), (13, b":"), (16, b":")] {
        expect_byte(index, allowed)?;
    }

    let days = days_from_civil(year, month, day);
    // The round trip through `civil_from_days` rejects dates that do not exist. A leap second (`:60`) is valid, and
    // counts as the second before it, as on most clocks.
    if civil_from_days(days) != (year, month, day) || hour > 23 || minute > 59 || second > 60 {
        return None;
    }

    let (nanos, rest) = parse_fraction(&text[19..])?;
    let offset = parse_offset(rest)?;
    let seconds = days * SECONDS_PER_DAY + hour * 3600 + minute * 60 + second.min(59) - offset;
    RANGE.contains(&seconds).then_some((seconds, nanos))
}

/// Nanoseconds of a fraction such as `.123`, and the text after it. Digits beyond nanoseconds are ignored.
fn parse_fraction(text: &str) -> Option<(i32, &str)> {
    let Some(fraction) = text.strip_prefix('.') else { return Some((0, text)) };
    let length = fraction.bytes().take_while(u8::is_ascii_digit).count();
    if length == 0 {
        return None;
    }
    let (digits, rest) = fraction.split_at(length);
    let nanos =
        digits.bytes().chain(std::iter::repeat(b'0')).take(9).fold(0, |sum, byte| sum * 10 + i32::from(byte - b'0'));
    Some((nanos, rest))
}

/// The offset from UTC, in seconds. It is positive east of Greenwich.
fn parse_offset(text: &str) -> Option<i64> {
    let bytes = text.as_bytes();
    match bytes {
        [b'Z' | b'z'] => Some(0),
        [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2] if [h1, h2, m1, m2].iter().all(|digit| digit.is_ascii_digit()) => {
            let two_digits = |tens: &u8, ones: &u8| i64::from(tens - b'0') * 10 + i64::from(ones - b'0');
            let hours = two_digits(h1, h2);
            let minutes = two_digits(m1, m2);
            let offset = hours * 3600 + minutes * 60;
            (hours < 24 && minutes < 60).then_some(if *sign == b'-' { -offset } else { offset })
        }
        _ => None,
    }
}

impl FromStr for Time {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Time, TimeError> {
        let (seconds, nanos) = parse_rfc3339(text).ok_or_else(|| TimeError(text.to_owned()))?;
        Ok(Time { seconds, nanos })
    }
}

impl FromStr for MicroTime {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<MicroTime, TimeError> {
        text.parse::<Time>().map(MicroTime::from)
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for MicroTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Time, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl<'de> Deserialize<'de> for MicroTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MicroTime, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl From<i32> for IntOrString {
    fn from(number: i32) -> IntOrString {
        IntOrString { value: Some(int_or_string::Value::Int(number)) }
    }
}

impl From<&str> for IntOrString {
    fn from(text: &str) -> IntOrString {
        IntOrString { value: Some(int_or_string::Value::Str(text.to_owned())) }
    }
}

impl fmt::Display for IntOrString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(int_or_string::Value::Str(text)) => f.write_str(text),
            Some(int_or_string::Value::Int(number)) => write!(f, "{number}"),
            None => f.write_str("0"),
        }
    }
}

impl Serialize for IntOrString {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.value {
            Some(int_or_string::Value::Str(text)) => serializer.serialize_str(text),
            Some(int_or_string::Value::Int(number)) => serializer.serialize_i32(*number),
            None => serializer.serialize_i32(0),
        }
    }
}

impl<'de> Deserialize<'de> for IntOrString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<IntOrString, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = IntOrString;

            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("a number or a string")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<IntOrString, E> {
                Ok(text.into())
            }
            fn visit_i64<E: de::Error>(self, number: i64) -> Result<IntOrString, E> {
                i32::try_from(number)
                    .map(IntOrString::from)
                    .map_err(|_| E::custom(format!("{number} does not fit 32 bits")))
            }
            fn visit_u64<E: de::Error>(self, number: u64) -> Result<IntOrString, E> {
                i32::try_from(number)
                    .map(IntOrString::from)
                    .map_err(|_| E::custom(format!("{number} does not fit 32 bits")))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        let table = [
            ("1970-01-01T00:00:00Z", 0, "1970-01-01T00:00:00Z"),
            ("2000-02-29T23:59:59Z", 951_868_799, "2000-02-29T23:59:59Z"),
            ("2026-11-24T11:24:03Z", 1_795_519_443, "2026-11-24T11:24:03Z"),
            ("2026-11-24T12:24:03+01:00", 1_795_519_443, "2026-11-24T11:24:03Z"),
            ("2026-11-24T05:54:03.75-05:30", 1_795_519_443, "2026-11-24T11:24:03Z"),
            ("1969-12-31T23:59:59Z", -1, "1969-12-31T23:59:59Z"),
            ("9999-12-31T23:59:59Z", 253_402_300_799, "9999-12-31T23:59:59Z"),
            ("0000-01-01T00:00:00Z", -62_167_219_200, "0000-01-01T00:00:00Z"),
        ];
        for (text, seconds, printed) in table {
            let time: Time = text.parse().unwrap();
            assert_eq!(time.seconds, seconds, "{text}");
            assert_eq!(time.to_string(), printed);
        }

        for bad in [
            "",
            "now",
            "2026-11-24",
            "2026-13-01T00:00:00Z",
            "2025-02-29T00:00:00Z",
            "2026-11-24T24:00:00Z",
            "2026-11-24T00:00:00",
            "2026-11-24T00:00:00.Z",
            "2026-11-24T00:00:00+0100",
            "2026-11-24T00:00:00é",
            "éééééééééééééééééééé",
            "2026-11-24 00:00:00Z",
        ] {
            assert!(bad.parse::<Time>().is_err(), "{bad}");
        }

        assert_eq!(
            "2026-11-24T11:24:03.1234567Z".parse::<MicroTime>().unwrap().to_string(),
            "2026-11-24T11:24:03.123456Z"
        );
    }

    #[test]
    fn dates_convert_correctly_across_eight_centuries() {
        for day in -146_097..146_097 {
            let (year, month, date) = civil_from_days(day);
            assert_eq!(days_from_civil(year, month, date), day);
        }
    }

    #[test]
    fn system_time_before_1970() {
        let half_before = std::time::UNIX_EPOCH - std::time::Duration::from_millis(500);
        assert_eq!(Time::from(half_before), Time { seconds: -1, nanos: 500_000_000 });
    }
}
