//! The `responses` step of `minictl why`: what visitors have recently got from the gateways (the built-in ingress
//! proxies). It finds the failures that no object shows.

use std::{cmp::Reverse, collections::BTreeSet};

use minipod_proto::{Kind, v1::route_explanation::Step};
use minipod_routing::traffic::{FailureReason, FailureStreak, RequestCounts};

use super::{
    inputs::{Cause, ExplanationInputs, StepResult, Steps, listed, service_and_port},
    selection::ServiceSelection,
};

const STEP: &str = "responses";
/// The counts are shown for the last hour, and for this many minutes.
const RECENT_MINUTES: usize = 5;
/// The maximum number of failing rules that the step lists.
const MAX_RULES: usize = 10;
/// Fewer failures than this make the step wrong only for [`FRESH_MS`].
const CONVINCING_FAILURES: u64 = 3;
const FRESH_MS: u64 = 30_000;

/// The steps for one Ingress or route. `minutes` has the oldest first, and `streaks` has those of all gateways. There
/// is no step without a request.
pub fn responses(facts: &ExplanationInputs, minutes: &[RequestCounts], mut streaks: Vec<&FailureStreak>) -> Vec<Step> {
    let mut steps = Steps::default();
    let mut shown = BTreeSet::new();
    streaks.sort_by_key(|streak| (!streak.affects_whole_rule, Reverse(streak.failures)));
    streaks.retain(|streak| shown.insert((streak.rule.clone(), streak.backend.clone())));
    for streak in streaks.into_iter().take(MAX_RULES) {
        add_streak(facts, streak, &mut steps);
    }

    let hour = sum(minutes);
    if let Some(mean_us) = hour.total_latency_us.checked_div(hour.requests) {
        let recent = sum(&minutes[minutes.len().saturating_sub(RECENT_MINUTES)..]);
        let has_failures = recent.server_errors > 0 || recent.grpc_errors > 0 || recent.abandoned > 0;
        let verdict = if has_failures { StepResult::Warning } else { StepResult::Passes };
        let text = format!(
            "last {RECENT_MINUTES} minutes: {}. Last hour: {}, mean latency {} ms",
            counts_text(&recent),
            counts_text(&hour),
            mean_us.div_ceil(1_000)
        );
        steps.add(STEP, verdict, text);
    }

    steps.list
}

fn sum(minutes: &[RequestCounts]) -> RequestCounts {
    let mut total = RequestCounts::default();
    minutes.iter().for_each(|minute| total.merge(minute));
    total
}

fn counts_text(counts: &RequestCounts) -> String {
    let noun = if counts.requests == 1 { "request" } else { "requests" };
    let RequestCounts { requests, client_errors, server_errors, grpc_errors, abandoned, .. } = *counts;
    let grpc = if grpc_errors > 0 { format!(", {grpc_errors} got a gRPC server error") } else { String::new() };
    let unanswered = if abandoned > 0 { format!(", {abandoned} got no response") } else { String::new() };
    format!("{requests} {noun} ({client_errors} got 4xx, {server_errors} got 5xx{grpc}{unanswered})")
}

fn add_streak(facts: &ExplanationInputs, streak: &FailureStreak, steps: &mut Steps) {
    let Cause { text, remedy, .. } = cause_of(facts, streak);
    let count = format!("Failures in a row: {}, the latest {} s ago", streak.failures, streak.idle_ms / 1_000);

    if !streak.affects_whole_rule {
        steps.warning(STEP, format!("some {text}. {count}, at only one or two paths"));
    } else if streak.failures >= CONVINCING_FAILURES || streak.idle_ms < FRESH_MS {
        steps.wrong(STEP, format!("{text}. {count}. Fix: {remedy}"));
    } else {
        steps.warning(STEP, format!("some {text}. {count}"));
    }
}

/// Describes the failures of a backend. It uses neither the counts nor the times, so a problem's text stays the same.
pub(super) fn cause_of(facts: &ExplanationInputs, streak: &FailureStreak) -> Cause {
    let (service, _) = service_and_port(&streak.backend);
    let is_at_home = service.split('/').next() == streak.source.split('/').next();
    let is_readable = is_at_home || (facts.may_read)(Kind::Service, service);
    let ports = if is_readable { ports_text(facts, &streak.backend) } else { String::new() };

    let (behavior, remedy) = match streak.reason {
        FailureReason::ConnectionRefused => (
            format!("have refused the connection{ports}"),
            "set the Service's targetPort to the port on which the app listens, and let it listen on 0.0.0.0",
        ),
        FailureReason::BackendUnreachable => (
            format!("cannot be reached{ports}"),
            "check the NetworkPolicies, the network between the nodes, and whether the app accepts connections",
        ),
        FailureReason::BackendTlsFailed => {
            (format!("fail the TLS handshake{ports}"), "make the route's backend protocol match the app's")
        }
        FailureReason::ConnectionReset => (
            format!("close the connection without a response{ports}"),
            "check the app's log, and whether this port expects TLS or another protocol",
        ),
        FailureReason::InvalidResponse => {
            (format!("do not respond with valid HTTP{ports}"), "check the targetPort and the route's backend protocol")
        }
        FailureReason::ResponseTimeout => {
            ("do not respond in time".to_owned(), "check the app's log, and the services that it waits for")
        }
        FailureReason::ServerError => ("send this error themselves".to_owned(), "check the app's log"),
        FailureReason::AuthServerFailed => {
            ("fail as its auth server".to_owned(), "check the auth server's log, and its URL in the route")
        }
        FailureReason::WakeTimeout => (
            "do not become ready in time when a request wakes them".to_owned(),
            "check the app's log, whether it listens on the Service's targetPort, and minipod.dev/wake-timeout",
        ),
        FailureReason::RequestsFailing => ("fail them".to_owned(), "check the route's access log"),
    };

    // A lower status is only in the access log: the client had left.
    let outcome = if streak.status >= 500 { streak.status.to_string() } else { "no response".to_owned() };
    let text = format!("requests for {} get {outcome}: the pods of the Service {service} {behavior}", streak.rule);
    Cause { reason: streak.reason.name(), text, remedy }
}

/// Such as ` at targetPort 3000; they declare 8080 (http)`.
fn ports_text(facts: &ExplanationInputs, backend: &str) -> String {
    let endpoints = facts.backend(backend).map(|row| row.endpoints).unwrap_or_default();
    if endpoints.is_empty() {
        return String::new();
    }

    let targets = listed(BTreeSet::from_iter(endpoints.iter().map(|endpoint| endpoint.port())));
    let (service, _) = service_and_port(backend);
    match ServiceSelection::read(facts.view, service).and_then(|selection| selection.declared_ports()) {
        Some(declared) => format!(" at targetPort {targets}; they declare {declared}"),
        None => format!(" at targetPort {targets}"),
    }
}
