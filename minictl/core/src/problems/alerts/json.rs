//! The JSON output of `minictl alerts`.

use minipod_proto::alerts::{AlarmTarget, AlarmTargetSpec};
use minipod_proto::v1::{AlertTestResult, Time};
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ListedTarget<'a> {
    name: &'a str,
    #[serde(flatten)]
    spec: &'a AlarmTargetSpec,
    open_problems: usize,
    delivered_at: Option<Time>,
    failing_since: Option<Time>,
    failure: &'a str,
}

impl ListedTarget<'_> {
    pub fn of(target: &AlarmTarget) -> ListedTarget<'_> {
        ListedTarget {
            name: &target.metadata.name,
            spec: &target.spec,
            open_problems: super::open_problems(target),
            delivered_at: target.status.delivered_at,
            failing_since: target.status.failing_since,
            failure: &target.status.failure,
        }
    }
}

#[derive(Serialize)]
pub(super) struct TestReport<'a> {
    name: &'a str,
    accepted: bool,
    /// The HTTP status or SMTP reply code; 0 if there was no response.
    status: u32,
    response: &'a str,
    failure: &'a str,
    advice: &'a str,
}

impl<'a> TestReport<'a> {
    pub fn of(name: &'a str, result: &'a AlertTestResult) -> TestReport<'a> {
        TestReport {
            name,
            accepted: result.failure.is_empty(),
            status: result.status,
            response: &result.answer,
            failure: &result.failure,
            advice: &result.advice,
        }
    }
}
