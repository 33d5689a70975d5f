//! Formats a request's path through the ingress gateway, and access log entries.

use minipod_proto::v1::MicroTime;
use minipod_proto::v1::route_explanation::Step;
use minipod_routing::control::AccessLogEntry;

use crate::view::text;

/// One line for each step, and a last line that identifies the first failing step.
pub fn steps(steps: &[Step]) -> String {
    let lines = step_lines(steps);
    match steps.iter().find(|step| step.is_wrong) {
        Some(step) => format!("{lines}The first wrong step is: {}\n", text::line(&step.name)),
        None => lines + "No step is wrong.\n",
    }
}

/// One line for each step, without a verdict.
pub(crate) fn step_lines(steps: &[Step]) -> String {
    let mut lines = String::new();
    for step in steps {
        let verdict = match step {
            Step { is_wrong: true, .. } => "WRONG",
            Step { is_warning: true, .. } => "note",
            _ => "ok",
        };
        lines += &format!("{verdict:<7}{:<13}{}\n", text::line(&step.name), text::line(&step.text));
    }

    lines
}

/// One request as a line. Only the reason may have spaces, so a client cannot forge a column or a line.
pub fn access(entry: &AccessLogEntry) -> String {
    let word = |value: &str| if value.is_empty() { "-".to_owned() } else { text::line(value).replace(' ', "%20") };
    let time = MicroTime::from_unix_ms(i64::try_from(entry.time_ms).unwrap_or(0)).to_string();
    let client = entry.client.map(|address| address.to_string()).unwrap_or_default();
    let reason = if entry.reason.is_empty() { String::new() } else { format!(" {}", text::line(&entry.reason)) };
    let id = if entry.request_id.is_empty() { String::new() } else { format!(" id={}", word(&entry.request_id)) };
    let grpc = entry.grpc_status.map(|status| format!(" grpc-status={status}")).unwrap_or_default();
    format!(
        "{} {} {} {} {} {} {} {}.{}ms {}{grpc}{reason}{id}\n",
        time.replace("000Z", "Z"),
        word(&entry.node),
        word(&client),
        word(&entry.method),
        word(&entry.host),
        word(&entry.path),
        entry.status,
        entry.duration_us / 1_000,
        entry.duration_us % 1_000 / 100,
        word(&entry.endpoint),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_reports_the_first_failing_step() {
        let step =
            |name: &str, is_wrong, is_warning| Step { name: name.into(), text: "a\n".into(), is_wrong, is_warning };
        let all = [step("address", false, true), step("service", true, false), step("policy", true, false)];
        let want = "note   address      a\\n\nWRONG  service      a\\n\nWRONG  policy       a\\n\n";
        assert_eq!(steps(&all), format!("{want}The first wrong step is: service\n"));
        assert_eq!(steps(&[step("route", false, false)]), "ok     route        a\\n\nNo step is wrong.\n");
    }

    #[test]
    fn the_text_of_a_client_stays_in_its_column() {
        let entry = AccessLogEntry {
            time_ms: 1_800_000_000_120,
            node: "a".into(),
            client: "192.0.2.1".parse().ok(),
            method: "GET".into(),
            host: "shop\u{1b}[2J".into(),
            path: "/a 200\n".into(),
            status: 503,
            grpc_status: None,
            duration_us: 12_345,
            endpoint: String::new(),
            reason: "no pod".into(),
            request_id: "7".into(),
        };
        let want = "2027-01-15T08:00:00.120Z a 192.0.2.1 GET shop\\u{1b}[2J /a%20200\\n 503 12.3ms - no pod id=7\n";
        assert_eq!(access(&entry), want);

        let call = AccessLogEntry { grpc_status: Some(13), reason: String::new(), ..entry };
        assert!(access(&call).ends_with(" 12.3ms - grpc-status=13 id=7\n"));
    }
}
