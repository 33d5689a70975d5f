//! Tests of the matching of Docker's volumes and containers, on what the engine prints.

use minictl_core::volumes::engine::{EngineContainer, EngineVolume};
use minictl_core::volumes::transfer::awaiting_claim;
use minipod_proto::Resource;
use minipod_proto::host_paths::INITIAL_NODE;
use serde_json::json;

use super::sharing::{DataUse, Overlap, overlaps};
use super::sources::{self, VolumeSource};

fn container(project: &str, state: &str, mounts: &serde_json::Value) -> EngineContainer {
    let inspected = json!({
        "Name": "/old",
        "State": {"Running": state == "running"},
        "Config": {"Labels": {"com.docker.compose.project": project, "com.docker.compose.service": "db",
            "com.docker.compose.oneoff": if state == "one-off" { "True" } else { "False" }}},
        "HostConfig": {"RestartPolicy": {"Name": state}},
        "Mounts": mounts,
    });
    serde_json::from_value(inspected).expect("a container")
}

fn volume(name: &str, options: &serde_json::Value) -> EngineVolume {
    let inspected =
        json!({"Name": name, "Driver": "local", "Mountpoint": "/docker/_data", "Options": options, "Labels": null});
    serde_json::from_value(inspected).expect("a volume")
}

#[test]
fn only_a_container_that_can_harm_the_data_counts() {
    let written = DataUse { path: "/no/app/data".into(), is_written: true, ..DataUse::default() };
    let read = DataUse { is_written: false, ..written.clone() };
    let mounted = DataUse { is_mounted: true, ..written.clone() };

    for (data, project, state, source, is_writable, expected) in [
        (&written, "app", "running", "/no/app/data", true, Some(Overlap::Running)),
        (&written, "other", "running", "/no/app", true, Some(Overlap::Running)),
        (&written, "other", "running", "/no/app/data/db", true, Some(Overlap::Running)),
        (&written, "app", "running", "/no/app/data2", true, None),
        (&written, "app", "running", "", true, None),
        (&written, "app", "running", "/no/app/data", false, Some(Overlap::Running)),
        (&written, "monitor", "running", "/", false, None),
        (&read, "other", "running", "/no/app/data", true, None),
        (&read, "app", "running", "/no/app/data", false, None),
        (&mounted, "other", "running", "/no/app/data", true, Some(Overlap::AlreadyShared)),
        (&written, "app", "always", "/no/app/data", true, Some(Overlap::ReturnsAtBoot)),
        (&written, "app", "unless-stopped", "/no/app/data", true, None),
    ] {
        let containers = [container(project, state, &json!([{"Source": source, "RW": is_writable}]))];
        let found = overlaps(std::slice::from_ref(data), &containers, "app").first().map(|(overlap, ..)| *overlap);
        assert_eq!(found, expected, "{data:?} {project} {state} {source} {is_writable}");
    }
}

#[test]
fn an_anonymous_volume_is_found_through_a_container_of_the_project() {
    let volumes = ["app_files", "new", "old", "foreign", "of-run"].map(|name| volume(name, &json!(null)));
    let named = [VolumeSource { claim: "files".into(), volume: volumes[0].clone(), shown: String::new() }];
    let at_data = |name: &str| json!({"Name": name, "Destination": "/data"});
    let containers = [
        container("other", "no", &json!([at_data("foreign")])),
        container("app", "one-off", &json!([at_data("of-run")])),
        container("app", "no", &json!([{"Name": "app_files", "Destination": "/files"}, at_data("new")])),
        container("app", "no", &json!([at_data("old")])),
    ];

    let found = sources::of_anonymous("app", &containers, &volumes, &named);
    let found: Vec<_> = found.iter().map(|source| (source.claim.clone(), source.volume.name.as_str())).collect();
    assert_eq!(found, [(minipod_compose::data_layout::anonymous_claim("db", "/data"), "new")]);
}

#[test]
fn an_early_pass_creates_the_planned_claim() {
    let source = VolumeSource { claim: "db".into(), volume: EngineVolume::default(), shown: "app_db".into() };
    let command = "minictl volume import db -n app --from docker:app_db --live";
    assert_eq!(source.early_pass_command("app", &awaiting_claim("app", "db", "1Gi", None)), command);

    let mut planned = awaiting_claim("app", "db", "200Mi", Some("standby"));
    planned.meta_mut().annotations.insert(INITIAL_NODE.to_owned(), "b".to_owned());
    assert_eq!(source.early_pass_command("app", &planned), format!("{command} --size 200Mi --class standby --node b"));
}

#[test]
fn a_volume_that_the_engine_mounts_on_demand_has_no_directory() {
    for (options, expected) in [
        (json!(null), Some("/docker/_data")),
        (json!({"type": "none", "o": "rw,bind", "device": "/srv/data"}), Some("/srv/data")),
        (json!({"type": "nfs", "o": "addr=nas", "device": ":/data"}), None),
    ] {
        assert_eq!(volume("data", &options).directory(), expected.map(std::path::Path::new), "{options}");
    }
}
