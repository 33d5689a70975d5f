//! Decides when the API server orders a host's certificate, and when it asks the CA for advice.

use ring::digest::{SHA256, digest};

use crate::{
    acme::{AcmeError, RenewalWindow},
    leaf::{DAY, Validity},
    record::{Attempt, CertificateRecord, RenewalAdvice},
    settings::AcmeSettings,
};

pub(crate) const HOUR: i64 = 3_600;
/// A stored time that is further in the future shows that a clock has jumped.
pub(crate) const CLOCK_SKEW: i64 = 300;
/// The pauses after the first, the second and each further refusal. No hour has more than four attempts, and Let's
/// Encrypt allows five failures for a name in an hour.
const REJECTION_BACKOFFS: [i64; 7] = [30, 300, 900, 2_700, 7_200, 14_400, 28_800];
/// The pauses while the CA or the nameserver is away.
const OUTAGE_BACKOFFS: [i64; 5] = [30, 60, 120, 300, 900];
/// The shortest pause, for a CA whose certificates live only for seconds.
const MIN_BACKOFF: i64 = 10;
/// The pause between two questions for advice, unless the CA names one.
const ARI_POLL_INTERVAL: i64 = 6 * HOUR;

/// The pause after the refusal with this number. It is shorter near the end of the certificate that serves. But with a
/// life of six days, the shortest of Let's Encrypt, it still keeps that CA's limit.
pub(crate) fn backoff_after_rejection(count: usize, serving: Option<Validity>, now: i64) -> i64 {
    let longest = serving.map_or(i64::MAX, |it| {
        quarter_of_remaining_lifetime(it, now).max((it.lifetime() / 200).min(REJECTION_BACKOFFS[3]))
    });
    REJECTION_BACKOFFS[count.clamp(1, REJECTION_BACKOFFS.len()) - 1].min(longest)
}

/// The pause after the outage with this number.
pub(crate) fn backoff_after_outage(count: usize, serving: Option<Validity>, now: i64) -> i64 {
    OUTAGE_BACKOFFS[count.clamp(1, OUTAGE_BACKOFFS.len()) - 1]
        .min(serving.map_or(i64::MAX, |it| quarter_of_remaining_lifetime(it, now)))
}

/// For a clock that is far ahead each new certificate is old. This pause prevents a chain of orders.
pub(crate) fn cooldown_after_success(issued: Option<Validity>) -> i64 {
    issued.map_or(0, |it| it.lifetime() / 4).max(MIN_BACKOFF)
}

/// A quarter of the remaining life. After the end it grows again.
fn quarter_of_remaining_lifetime(validity: Validity, now: i64) -> i64 {
    ((validity.end - now).abs() / 4).max(MIN_BACKOFF)
}

/// The time of the next attempt to get a certificate by ACME.
pub(crate) fn time_of_order(record: &CertificateRecord, acme: &AcmeSettings) -> i64 {
    let last = record.notes.attempt.as_ref().filter(|last| last.directory == acme.directory);
    let after = |last: &Attempt, pause: i64| {
        let is_ended = record.is_requested || last.settings != acme.fingerprint();
        match last.demanded_pause.max(if is_ended { 0 } else { pause }) {
            0 => i64::MIN,
            pause => last.since.saturating_add(pause),
        }
    };

    let serving = record.validity_from(&acme.directory).filter(|_| !record.is_requested);
    match (last, serving) {
        (Some(last), _) if last.is_running && last.order.is_some() => i64::MIN,
        (Some(last), Some(validity)) if record.attempts() == 0 => {
            // A CA that revokes a young certificate advises an early time, and that shortens the pause.
            let renewal = renewal(record, validity);
            renewal.max(after(last, last.pause.min(renewal.saturating_sub(validity.start).max(HOUR))))
        }
        (Some(last), _) => after(last, last.pause),
        (None, serving) => serving.map_or(i64::MIN, |validity| renewal(record, validity)),
    }
}

/// The last tenth of the life stays free for retries, even if the CA advises a later time.
fn renewal(record: &CertificateRecord, validity: Validity) -> i64 {
    let advised = record.notes.advice.and_then(|advice| advice.renew_at);
    advised.map_or(validity.renewal(), |time| time.min(validity.end - validity.lifetime() / 10))
}

/// The time of the next question for advice. RFC 9773 forbids one about an expired certificate.
pub(crate) fn time_of_ari_poll(record: &CertificateRecord, acme: &AcmeSettings, now: i64) -> i64 {
    let is_open = record.attempts() == 0 && record.validity_from(&acme.directory).is_some_and(|it| now < it.end);
    match record.notes.advice {
        _ if !is_open => i64::MAX,
        Some(RenewalAdvice { pause: None, .. }) => i64::MAX,
        Some(RenewalAdvice { since, pause: Some(pause), .. }) if since <= now + CLOCK_SKEW => {
            since.saturating_add(pause)
        }
        _ => i64::MIN,
    }
}

/// The advice after the CA's answer. After a failure, the last advice holds.
pub(crate) fn advice(
    record: &CertificateRecord,
    response: Result<Option<RenewalWindow>, AcmeError>,
    now: i64,
) -> RenewalAdvice {
    let (renew_at, demanded_pause) = match response {
        Ok(None) => return RenewalAdvice::default(),
        Ok(Some(RenewalWindow { start, end, demanded_pause })) => {
            // The hash spreads the renewals over the window, and gives the same time after each question.
            let share = i64::from(digest(&SHA256, record.pair.chain.as_bytes()).as_ref()[0]);
            (Some(start + (end - start) * share / 256), demanded_pause)
        }
        Err(failure) => (record.notes.advice.and_then(|advice| advice.renew_at), failure.demanded_pause),
    };
    let pause = if demanded_pause == 0 { ARI_POLL_INTERVAL } else { demanded_pause.clamp(60, DAY) };
    RenewalAdvice { renew_at, since: now, pause: Some(pause) }
}
