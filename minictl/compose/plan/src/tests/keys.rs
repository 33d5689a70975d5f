//! Tests that no Compose key is silently ignored: each one changes the objects or the plan, gets a note, or is
//! rejected.

use std::collections::BTreeSet;

use minipod_compose_file::{ComposeService, UNTYPED_SERVICE_KEYS};

use super::{inputs_of, plan_of, printed, project_of};
use crate::unsupported_keys::SERVICE_KEYS;

/// One entry for each field of a service's model.
const SAMPLES: &str = "build: .; pull_policy: always; platform: linux/arm64; \
    command: $HOME; entrypoint: $HOME; \
    environment: [A=b]; working_dir: /a; user: a; group_add: [7]; init: true; tty: true; stdin_open: true; \
    stop_signal: SIGINT; stop_grace_period: 1m; pre_start: [{command: a}]; \
    post_start: [{command: a}]; pre_stop: [{command: a}]; \
    healthcheck: {test: a}; restart: on-failure; depends_on: [db]; ports: [80]; networks: [back]; network_mode: host; \
    links: ['db:a']; container_name: a; hostname: a; domainname: a; extra_hosts: ['a:192.0.2.1']; dns: 192.0.2.1; \
    dns_search: a; dns_opt: [rotate]; volumes: [/a]; tmpfs: /a; volumes_from: [db]; configs: [a]; secrets: [a]; \
    devices: [/dev/a]; shm_size: 1g; privileged: true; read_only: true; cap_add: [KILL]; cap_drop: [KILL]; \
    security_opt: [no-new-privileges]; sysctls: [net.a=1]; ulimits: {nproc: 1}; pid: host; ipc: host; scale: 2; \
    cpus: 1; mem_limit: 1g; mem_reservation: 1g; pids_limit: 9; gpus: all; labels: [a=b]; annotations: [a=b]; \
    deploy: {resources: {reservations: {cpus: '1'}}}; deploy: {mode: global}; \
    deploy: {placement: {constraints: [node.hostname == a]}}; deploy: {update_config: {order: stop-first}}; \
    deploy: {update_config: {parallelism: 2}}; deploy: {update_config: {failure_action: pause}}; \
    deploy: {update_config: {monitor: 9s}}; x-minipod: {sleep: 1m}; logging: {driver: syslog}";
/// `expose` opens nothing in Docker either, and the file loader handles `profiles`. The golden tests cover both.
const WITHOUT_SAMPLE: [&str; 4] = ["location", "image", "expose", "profiles"];

fn file_with(entry: &str) -> String {
    format!(
        "services:\n  db: {{image: db, volumes: [/data]}}\n  web:\n    image: web\n    {entry}\n\
         networks: {{back: {{}}}}\nconfigs: {{a: {{content: a}}}}\nsecrets: {{a: {{file: a}}}}\n--- a\na"
    )
}

/// The name and the printed value of each field.
fn fields(service: &ComposeService) -> BTreeSet<(String, String)> {
    let mut fields: Vec<(String, String)> = Vec::new();
    for line in format!("{service:#?}").lines().skip(1) {
        match line.strip_prefix("    ").filter(|rest| !rest.starts_with(' ')).and_then(|rest| rest.split_once(": ")) {
            Some((name, value)) => fields.push((name.to_owned(), value.to_owned())),
            None => fields.last_mut().expect("a field").1.push_str(line),
        }
    }
    fields.into_iter().collect()
}

#[test]
fn each_typed_key_has_an_effect_or_a_message() {
    let fields_with = |entry: &str| fields(&project_of(&inputs_of(&file_with(entry))).services["web"]);
    let result_with = |entry: &str| printed(&plan_of(&file_with(entry)), &["all", "plan"]);
    let plain_fields = fields_with("");
    let plain_result = result_with("");
    let mut untested: BTreeSet<&str> = plain_fields.iter().map(|(name, _)| name.as_str()).collect();

    for entry in SAMPLES.split("; ") {
        assert_ne!(result_with(entry), plain_result, "{entry}");
        for (name, _) in fields_with(entry).difference(&plain_fields) {
            untested.remove(name.as_str());
        }
    }

    assert_eq!(untested, BTreeSet::from(WITHOUT_SAMPLE));
}

#[test]
fn each_untyped_key_is_classified_once() {
    let mut classified: Vec<&str> = SERVICE_KEYS.iter().flat_map(|(keys, _)| keys.split(' ')).collect();
    classified.sort_unstable();
    assert_eq!(classified, UNTYPED_SERVICE_KEYS);
}

#[test]
fn the_manual_names_each_key() {
    let manual = include_str!("../../../../../docs/reference/compose.md");
    let typed = SAMPLES.split("; ").filter_map(|entry| entry.split(':').next());
    for key in typed.chain(UNTYPED_SERVICE_KEYS.iter().copied()) {
        let last = key.rsplit('.').next().unwrap_or(key);
        assert!(manual.contains(&format!("{last}`")) || manual.contains(&format!("`{last}")), "{key}");
    }
}
