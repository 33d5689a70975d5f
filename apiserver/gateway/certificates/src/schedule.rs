//! Decides when the API server orders a host's certificate through ACME, and when it polls the CA for renewal
//! information (ARI, RFC 9773). The stored record calls that information `advice`, and a back-off a `pause`.

use ring::digest::{SHA256, digest};

use crate::{
    acme::{AcmeError, RenewalWindow},
    leaf::{DAY, Validity},
    record::{Attempt, CertificateRecord, RenewalAdvice},
    settings::AcmeSettings,
};

pub(crate) const HOUR: i64 = 3_600;
/// A stored time more than this far in the future indicates a clock jump.
pub(crate) const CLOCK_SKEW: i64 = 300;
/// The back-offs after the first, the second and each later rejection. No hour has more than four attempts, and Let's
/// Encrypt allows five failures for a name in an hour.
const REJECTION_BACKOFFS: [i64; 7] = [30, 300, 900, 2_700, 7_200, 14_400, 28_800];
/// The back-offs while the CA or the nameserver is unavailable.
const OUTAGE_BACKOFFS: [i64; 5] = [30, 60, 120, 300, 900];
/// The shortest back-off, for a CA whose certificates live only for seconds.
const MIN_BACKOFF: i64 = 10;
/// The interval between ARI requests, unless the CA specifies one.
const ARI_POLL_INTERVAL: i64 = 6 * HOUR;

/// The back-off after `count` rejections. It is shorter when the current certificate is about to expire, but stays
/// within Let's Encrypt's rate limit even for its shortest lifetime of six days.
pub(crate) fn backoff_after_rejection(count: usize, serving: Option<Validity>, now: i64) -> i64 {
    let longest = serving.map_or(i64::MAX, |it| {
        quarter_of_remaining_lifetime(it, now).max((it.lifetime() / 200).min(REJECTION_BACKOFFS[3]))
    });
    REJECTION_BACKOFFS[count.clamp(1, REJECTION_BACKOFFS.len()) - 1].min(longest)
}

/// The back-off after `count` outages.
pub(crate) fn backoff_after_outage(count: usize, serving: Option<Validity>, now: i64) -> i64 {
    OUTAGE_BACKOFFS[count.clamp(1, OUTAGE_BACKOFFS.len()) - 1]
        .min(serving.map_or(i64::MAX, |it| quarter_of_remaining_lifetime(it, now)))
}

/// To a clock that is far ahead, every new certificate looks old. This cooldown prevents an endless series of orders.
pub(crate) fn cooldown_after_success(issued: Option<Validity>) -> i64 {
    issued.map_or(0, |it| it.lifetime() / 4).max(MIN_BACKOFF)
}

/// A quarter of the remaining lifetime. After expiry it grows again.
fn quarter_of_remaining_lifetime(validity: Validity, now: i64) -> i64 {
    ((validity.end - now).abs() / 4).max(MIN_BACKOFF)
}

/// The time of the next attempt to get a certificate by ACME.
pub(crate) fn time_of_order(record: &CertificateRecord, acme: &AcmeSettings) -> i64 {
    let last = record.notes.attempt.as_ref().filter(|last| last.directory == acme.directory);
    let after = |last: &Attempt, delay: i64| {
        let is_ended = record.is_requested || last.settings != acme.fingerprint();
        match last.retry_after.max(if is_ended { 0 } else { delay }) {
            0 => i64::MIN,
            delay => last.since.saturating_add(delay),
        }
    };

    let serving = record.validity_from(&acme.directory).filter(|_| !record.is_requested);
    match (last, serving) {
        (Some(last), _) if last.is_running && last.order.is_some() => i64::MIN,
        (Some(last), Some(validity)) if record.attempts() == 0 => {
            // A CA that revokes a recent certificate suggests an early renewal, which shortens the cooldown.
            let renewal = renewal(record, validity);
            renewal.max(after(last, last.pause.min(renewal.saturating_sub(validity.start).max(HOUR))))
        }
        (Some(last), _) => after(last, last.pause),
        (None, serving) => serving.map_or(i64::MIN, |validity| renewal(record, validity)),
    }
}

/// The last tenth of the lifetime is reserved for retries, even if the CA advises a later time.
fn renewal(record: &CertificateRecord, validity: Validity) -> i64 {
    let advised = record.notes.advice.and_then(|advice| advice.renew_at);
    advised.map_or(validity.renewal(), |time| time.min(validity.end - validity.lifetime() / 10))
}

/// The time of the next ARI request. RFC 9773 forbids one about an expired certificate.
pub(crate) fn time_of_ari_poll(record: &CertificateRecord, acme: &AcmeSettings, now: i64) -> i64 {
    let is_open = record.attempts() == 0 && record.validity_from(&acme.directory).is_some_and(|it| now < it.end);
    match record.notes.advice {
        _ if !is_open => i64::MAX,
        Some(RenewalAdvice { pause: None, .. }) => i64::MAX,
        Some(RenewalAdvice { since, pause: Some(delay), .. }) if since <= now + CLOCK_SKEW => {
            since.saturating_add(delay)
        }
        _ => i64::MIN,
    }
}

/// The renewal information after the CA's response. After a failure, the previous one stays.
pub(crate) fn advice(
    record: &CertificateRecord,
    response: Result<Option<RenewalWindow>, AcmeError>,
    now: i64,
) -> RenewalAdvice {
    let (renew_at, retry_after) = match response {
        Ok(None) => return RenewalAdvice::default(),
        Ok(Some(RenewalWindow { start, end, retry_after })) => {
            // The hash spreads the renewals over the window, and gives the same time after each request.
            let share = i64::from(digest(&SHA256, record.pair.chain.as_bytes()).as_ref()[0]);
            (Some(start + (end - start) * share / 256), retry_after)
        }
        Err(failure) => (record.notes.advice.and_then(|advice| advice.renew_at), failure.retry_after),
    };
    let delay = if retry_after == 0 { ARI_POLL_INTERVAL } else { retry_after.clamp(60, DAY) };
    RenewalAdvice { renew_at, since: now, pause: Some(delay) }
}
