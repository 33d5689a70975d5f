//! Tests inactive legacy objects, which version 0.1.1 stored but ignored. They take effect on their next write, not on
//! upgrade.

use minipod_proto::v1::{PatchRequest, objects_client::ObjectsClient};
use minipod_tests::cluster::bin_dir;

use crate::daemons::{Daemons, SERVERS, minictl};
use crate::old_user::OldUser;
use crate::support::{planted, until};

const REQUEST: &str = include_str!("../../../apiserver/testdata/request.base64");
/// The objects of `dormant.yaml`, each with a string that it contains only once it is active.
const OBJECTS: [(&str, &str, &str); 4] = [
    ("secret", "old-token", r#""token":"#),
    ("csr", "old-request", r#""certificate":"#),
    ("pv", "old-volume", "Released"),
    ("hpa", "old-autoscaler", "no APIService serves"),
];

/// Stores the objects with the old binaries.
pub fn store(user: &OldUser, daemons: &Daemons) {
    planted::apply(&include_str!("dormant.yaml").replace("REQUEST", REQUEST.trim()), |apply| user.run(apply));
    // The old minictl cannot approve a CertificateSigningRequest, and the old API server treats an approval as a status
    // write.
    let line = daemons.command_line(SERVERS[0]);
    let port = line.iter().find_map(|word| word.strip_prefix("--local-port=")).expect("a local port");
    let approval = PatchRequest {
        kind: "CertificateSigningRequest".into(),
        name: "old-request".into(),
        merge_patch: r#"{"status": {"conditions": [{"type": "Approved", "status": "True"}]}}"#.into(),
        status: true,
        ..PatchRequest::default()
    };
    let approved = tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut api = ObjectsClient::connect(format!("http://127.0.0.1:{port}")).await.expect("the API server");
        api.patch(approval).await.expect("an approval").into_inner().to_json()
    });
    assert_eq!(approved["status"]["conditions"][0]["type"], "Approved");
}

/// Checks the objects after the upgrade, and then activates them.
pub fn wake(user: &OldUser) {
    let run = |arguments: &[&str]| until("minictl", || minictl(&bin_dir(), &user.home, arguments));
    let report = run(&["check", "-o", "json"]);
    for (kind, name, effect) in OBJECTS {
        let shown = || run(&["get", kind, name, "-o", "json"]);
        assert!(!shown().contains(effect), "the upgrade has given {name} its effect: {}", shown());
        assert!(lists_as_inactive(&report, name), "minictl check does not list {name}: {report}");
        run(&["annotate", kind, name, "reviewed=yes", "--overwrite"]);
        until(&format!("{name} has its effect"), || if shown().contains(effect) { Ok(()) } else { Err(shown()) });
    }

    let report = run(&["check", "-o", "json"]);
    assert!(OBJECTS.iter().all(|(_, name, _)| !lists_as_inactive(&report, name)), "{report}");
}

/// The name alone proves nothing, because the report also has the problem of the autoscaler, which lacks its metric.
fn lists_as_inactive(report: &str, name: &str) -> bool {
    let report: serde_json::Value = serde_json::from_str(report).expect("JSON");
    let mut warnings = report["warnings"].as_array().expect("warnings").iter().filter_map(serde_json::Value::as_str);

    warnings.any(|warning| warning.contains(name) && warning.contains("an earlier version has stored it"))
}
