//! One test for each Pod Security Standards rule, with allowed and forbidden values, and tests of the namespace policy.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;

/// A pod's spec with the containers `a`, `b` and so on, which have these security contexts.
fn contexts(contexts: &[Value]) -> Value {
    let containers = contexts.iter().zip('a'..);
    let containers: Vec<Value> =
        containers.map(|(context, name)| json!({"name": name, "securityContext": context})).collect();
    json!({"containers": containers})
}

fn pod(spec: &Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).expect("a pod")
}

/// The message of one rule about a pod.
fn violation_message(rule: &str, minor: u32, pod: &Pod) -> Option<String> {
    let rule = baseline::RULES.iter().chain(restricted::RULES).find(|known| known.id == rule).expect("a rule");
    let metadata = pod.metadata.as_ref().expect("metadata");
    (rule.check)(&Subject { metadata, spec: pod.spec(), minor }).map(|violation| violation.to_string())
}

/// Checks one rule with the specs of pods. Forbidden ones are given with the message, which has `'` for `"`.
fn check(rule: &str, allowed: &[Value], forbidden: &[(Value, &str)]) {
    let allowed = allowed.iter().map(|spec| (spec, None));
    let forbidden = forbidden.iter().map(|(spec, message)| (spec, Some(message.replace('\'', "\""))));
    for (spec, wanted) in allowed.chain(forbidden) {
        assert_eq!(violation_message(rule, 33, &pod(spec)), wanted, "{rule}: {spec}");
    }
}

#[test]
fn app_armor_profiles() {
    let profile = |kind: &str| json!({"appArmorProfile": {"type": kind}});
    check(
        "appArmorProfile",
        &[
            json!({}),
            json!({"securityContext": profile("RuntimeDefault")}),
            contexts(&[json!({}), profile("RuntimeDefault"), profile("Localhost")]),
        ],
        &[
            (
                json!({"securityContext": profile("Unconfined")}),
                "forbidden AppArmor profile (pod must not set AppArmor profile type to 'Unconfined')",
            ),
            (
                contexts(&[profile("Unconfined"), profile("Localhost"), profile("Other")]),
                "forbidden AppArmor profiles (containers 'a', 'c' must not set AppArmor profile type to 'Other', \
                 'Unconfined')",
            ),
        ],
    );

    let annotated = |value: &str| {
        let mut pod = pod(&json!({"containers": [{"name": "a"}]}));
        let annotations = [(apparmor_annotation(), value.to_owned()), ("other".to_owned(), "unconfined".to_owned())];
        pod.metadata.as_mut().expect("metadata").annotations = annotations.into();
        violation_message("appArmorProfile", 33, &pod)
    };
    for value in ["", "runtime/default", "localhost/x"] {
        assert_eq!(annotated(value), None, "{value}");
    }

    let message = format!(
        r#"forbidden AppArmor profile (annotation must not set AppArmor profile type to "{}="unconfined"")"#,
        apparmor_annotation()
    );
    assert_eq!(annotated("unconfined"), Some(message));
}

fn apparmor_annotation() -> String {
    "container.apparmor.security.beta.kubernetes.io/a".to_owned()
}

#[test]
fn capabilities_in_baseline() {
    let add = |names: &[&str]| json!({"capabilities": {"add": names}});
    let defaults = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID SETPCAP \
                    SETUID SYS_CHROOT";
    let defaults: Vec<&str> = defaults.split(' ').collect();
    check(
        "capabilities_baseline",
        &[json!({}), contexts(&[json!({}), add(&[]), add(&defaults), json!({"capabilities": {"drop": ["NET_RAW"]}})])],
        &[
            (
                contexts(&[add(&["NET_RAW"])]),
                "non-default capabilities (container 'a' must not include 'NET_RAW' in \
                 securityContext.capabilities.add)",
            ),
            (
                contexts(&[add(&["SYS_ADMIN", "CHOWN"]), add(&["CHOWN"]), add(&["ALL", "chown"])]),
                "non-default capabilities (containers 'a', 'c' must not include 'ALL', 'SYS_ADMIN', 'chown' in \
                 securityContext.capabilities.add)",
            ),
        ],
    );
}

#[test]
fn host_namespaces() {
    check(
        "hostNamespaces",
        &[json!({}), json!({"hostNetwork": false, "hostPID": false, "hostIPC": false})],
        &[
            (json!({"hostNetwork": true}), "host namespaces (hostNetwork=true)"),
            (json!({"hostPID": true}), "host namespaces (hostPID=true)"),
            (json!({"hostIPC": true}), "host namespaces (hostIPC=true)"),
            (json!({"hostIPC": true, "hostNetwork": true}), "host namespaces (hostNetwork=true, hostIPC=true)"),
        ],
    );
}

#[test]
fn host_path_volumes() {
    let host_path = |name: &str| json!({"name": name, "hostPath": {"path": "/"}});
    check(
        "hostPathVolumes",
        &[json!({}), json!({"volumes": [{"name": "v", "emptyDir": {}}]})],
        &[
            (json!({"volumes": [host_path("v")]}), "hostPath volumes (volume 'v')"),
            (
                json!({"volumes": [host_path("v"), {"name": "u", "emptyDir": {}}, host_path("w")]}),
                "hostPath volumes (volumes 'v', 'w')",
            ),
        ],
    );
}

#[test]
fn host_ports() {
    let ports = |name: &str, ports: &[i32]| {
        let ports: Vec<Value> = ports.iter().map(|port| json!({"containerPort": 1, "hostPort": port})).collect();
        json!({"name": name, "ports": ports})
    };
    check(
        "hostPorts",
        &[json!({}), json!({"containers": [ports("a", &[]), ports("b", &[0])]})],
        &[
            (json!({"containers": [ports("a", &[0, 80])]}), "hostPort (container 'a' uses hostPort 80)"),
            (
                json!({"containers": [ports("a", &[80, 443]), ports("b", &[80, 1080])]}),
                "hostPort (containers 'a', 'b' use hostPorts 1080, 443, 80)",
            ),
        ],
    );
}

#[test]
fn hosts_in_probes_and_hooks() {
    let http = |host: &str| json!({"httpGet": {"host": host, "port": 80}});
    let tcp = |host: &str| json!({"tcpSocket": {"host": host, "port": 80}});
    let with = |field: &str, value: Value| json!({"containers": [{"name": "a", field: value}]});
    let one = "probe or lifecycle host (container 'a' uses probe or lifecycle host 'h')";
    check(
        "hostProbesAndHostLifecycle",
        &[with("livenessProbe", http("")), with("lifecycle", json!({"preStop": tcp("")}))],
        &[
            (with("livenessProbe", http("h")), one),
            (with("readinessProbe", tcp("h")), one),
            (with("startupProbe", http("h")), one),
            (with("lifecycle", json!({"postStart": http("h")})), one),
            (with("lifecycle", json!({"preStop": tcp("h")})), one),
            (
                json!({
                    "initContainers": [{"name": "b", "startupProbe": tcp("i")}],
                    "containers": [{"name": "a", "livenessProbe": http("h")}],
                }),
                "probe or lifecycle host (containers 'a', 'b' use probe or lifecycle hosts 'h', 'i')",
            ),
        ],
    );
}

#[test]
fn only_stored_calls_to_other_hosts_stay_allowed() {
    let calling = |host: &str, path: &str| {
        let probe = json!({"httpGet": {"host": host, "port": 80, "path": path}});
        pod(&json!({"containers": [{"name": "a", "livenessProbe": probe}]}))
    };
    let stored = host_calls(calling("h", "").spec());
    let cases = [
        ("enforce=baseline", calling("h", "/"), false),
        ("enforce=baseline", calling("h", "/other"), true),
        ("enforce=baseline", calling("other", "/"), true),
        ("enforce=baseline enforce-version=v1.34", calling("other", "/"), true),
        ("enforce=baseline enforce-version=v1.33", calling("other", "/"), false),
        ("warn=baseline", calling("other", "/"), false),
    ];

    for (text, pod, is_refused) in cases {
        let (policy, _) = Policy::of(&labels(text), Level::Privileged);
        let outcome = decide_with_stored(&policy, &pod, &stored);
        assert_eq!(outcome.refuse.is_some(), is_refused, "{text}: {outcome:?}");
        assert_eq!(refuse_host_calls(policy.enforce, pod.spec(), &stored), outcome.refuse, "{text}");
    }

    let (restricted, _) = Policy::of(&labels("enforce=restricted"), Level::Privileged);
    assert!(decide_with_stored(&restricted, &calling("h", ""), &stored).refuse.is_some(), "the other rules hold");
}

#[test]
fn privileged_containers() {
    let privileged = |value: bool| json!({"privileged": value});
    check(
        "privileged",
        &[json!({}), contexts(&[json!({}), privileged(false)])],
        &[
            (contexts(&[privileged(true)]), "privileged (container 'a' must not set securityContext.privileged=true)"),
            (
                contexts(&[privileged(true), privileged(false), privileged(true)]),
                "privileged (containers 'a', 'c' must not set securityContext.privileged=true)",
            ),
        ],
    );
}

#[test]
fn proc_mounts() {
    let mount = |kind: &str| json!({"procMount": kind});
    check(
        "procMount",
        &[json!({}), contexts(&[json!({}), mount("Default")])],
        &[(
            contexts(&[mount("Unmasked"), mount("Default"), mount("Other")]),
            "procMount (containers 'a', 'c' must not set securityContext.procMount to 'Other', 'Unmasked')",
        )],
    );
}

#[test]
fn se_linux_options() {
    let options = |field: &str, value: &str| json!({"seLinuxOptions": {field: value}});
    let types = ["container_t", "container_init_t", "container_kvm_t", "container_engine_t"];
    let some = contexts(&[options("type", "bar"), options("type", "container_t"), options("user", "u")]);
    check(
        "seLinuxOptions",
        &[
            json!({}),
            json!({"securityContext": options("level", "s0")}),
            contexts(&types.map(|name| options("type", name))),
        ],
        &[
            (
                json!({"securityContext": options("user", "u")}),
                "seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: user may not be set)",
            ),
            (
                json!({"securityContext": options("role", "r")}),
                "seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: role may not be set)",
            ),
            (
                json!({
                    "securityContext": {"seLinuxOptions": {"type": "foo", "user": "u", "role": "r"}},
                    "containers": some["containers"],
                }),
                "seLinuxOptions (pod and containers 'a', 'c' set forbidden securityContext.seLinuxOptions: types \
                 'bar', 'foo'; user may not be set; role may not be set)",
            ),
        ],
    );
}

#[test]
fn seccomp_profiles_in_baseline() {
    let profile = |kind: &str| json!({"seccompProfile": {"type": kind}});
    check(
        "seccompProfile_baseline",
        &[
            json!({}),
            json!({"securityContext": profile("Localhost")}),
            contexts(&[json!({}), profile("RuntimeDefault"), profile("Localhost")]),
        ],
        &[
            (
                json!({"securityContext": profile("Unconfined")}),
                "seccompProfile (pod must not set securityContext.seccompProfile.type to 'Unconfined')",
            ),
            (
                contexts(&[profile("Unconfined"), profile("Localhost")]),
                "seccompProfile (container 'a' must not set securityContext.seccompProfile.type to 'Unconfined')",
            ),
        ],
    );
}

#[test]
fn sysctls() {
    let set = |names: &[&str]| {
        let sysctls: Vec<Value> = names.iter().map(|name| json!({"name": name, "value": "1"})).collect();
        json!({"securityContext": {"sysctls": sysctls}})
    };

    let allowed = "kernel.shm_rmid_forced net.ipv4.ip_local_port_range net.ipv4.tcp_syncookies \
                   net.ipv4.ping_group_range net.ipv4.ip_unprivileged_port_start net.ipv4.ip_local_reserved_ports \
                   net.ipv4.tcp_keepalive_time net.ipv4.tcp_fin_timeout net.ipv4.tcp_keepalive_intvl \
                   net.ipv4.tcp_keepalive_probes net.ipv4.tcp_rmem net.ipv4.tcp_wmem";
    let allowed: Vec<&str> = allowed.split(' ').collect();
    check(
        "sysctls",
        &[json!({}), set(&[]), set(&allowed)],
        &[
            (set(&["net.core.somaxconn"]), "forbidden sysctls (net.core.somaxconn)"),
            (
                set(&["net.ipv4.tcp_syncookies", "kernel.msgmax", "kernel.sem"]),
                "forbidden sysctls (kernel.msgmax, kernel.sem)",
            ),
        ],
    );
}

#[test]
fn privilege_escalation() {
    let allow = |value: bool| json!({"allowPrivilegeEscalation": value});
    check(
        "allowPrivilegeEscalation",
        &[contexts(&[allow(false)])],
        &[
            (
                json!({"containers": [{"name": "a"}]}),
                "allowPrivilegeEscalation != false (container 'a' must set \
                 securityContext.allowPrivilegeEscalation=false)",
            ),
            (
                contexts(&[allow(true), allow(false), json!({})]),
                "allowPrivilegeEscalation != false (containers 'a', 'c' must set \
                 securityContext.allowPrivilegeEscalation=false)",
            ),
        ],
    );
}

#[test]
fn capabilities_in_restricted() {
    let capabilities = |drop: &[&str], add: &[&str]| json!({"capabilities": {"drop": drop, "add": add}});
    check(
        "capabilities_restricted",
        &[contexts(&[capabilities(&["ALL"], &[]), capabilities(&["CHOWN", "ALL"], &["NET_BIND_SERVICE"])])],
        &[
            (
                contexts(&[json!({}), capabilities(&["CHOWN"], &[])]),
                "unrestricted capabilities (containers 'a', 'b' must set securityContext.capabilities.drop=['ALL'])",
            ),
            (
                contexts(&[capabilities(&[], &[]), capabilities(&["ALL"], &["CHOWN", "NET_BIND_SERVICE"])]),
                "unrestricted capabilities (container 'a' must set securityContext.capabilities.drop=['ALL']; \
                 container 'b' must not include 'CHOWN' in securityContext.capabilities.add)",
            ),
        ],
    );
}

#[test]
fn volume_types() {
    let volumes = json!([
        {"name": "a", "configMap": {}}, {"name": "b", "downwardAPI": {}}, {"name": "c", "emptyDir": {}},
        {"name": "d", "image": {"reference": "x"}}, {"name": "e", "persistentVolumeClaim": {"claimName": "x"}},
        {"name": "f", "projected": {}}, {"name": "g", "secret": {"secretName": "x"}},
        {"name": "h", "csi": {}}, {"name": "i", "ephemeral": {}},
    ]);
    check(
        "restrictedVolumes",
        &[json!({}), json!({"volumes": volumes})],
        &[
            (
                json!({"volumes": [{"name": "a", "emptyDir": {}}, {"name": "b", "hostPath": {"path": "/"}}]}),
                "restricted volume types (volume 'b' uses restricted volume type 'hostPath')",
            ),
            (
                json!({"volumes": [{"name": "a", "nfs": {}}]}),
                "restricted volume types (volume 'a' uses restricted volume type 'nfs')",
            ),
            (
                json!({"volumes": [{"name": "a"}, {"name": "b", "hostPath": {"path": "/"}}]}),
                "restricted volume types (volumes 'a', 'b' use restricted volume types 'hostPath', 'unknown')",
            ),
        ],
    );
}

#[test]
fn run_as_non_root() {
    let non_root = |value: bool| json!({"runAsNonRoot": value});
    let both =
        |pod: bool, all: &[Value]| json!({"securityContext": non_root(pod), "containers": contexts(all)["containers"]});
    check(
        "runAsNonRoot",
        &[both(true, &[json!({}), non_root(true)]), contexts(&[non_root(true)])],
        &[
            (
                contexts(&[json!({}), non_root(true)]),
                "runAsNonRoot != true (pod or container 'a' must set securityContext.runAsNonRoot=true)",
            ),
            (
                both(false, &[non_root(true)]),
                "runAsNonRoot != true (pod must not set securityContext.runAsNonRoot=false)",
            ),
            (
                both(false, &[non_root(false), json!({}), non_root(false)]),
                "runAsNonRoot != true (pod and containers 'a', 'c' must not set securityContext.runAsNonRoot=false)",
            ),
            (
                both(true, &[non_root(false)]),
                "runAsNonRoot != true (container 'a' must not set securityContext.runAsNonRoot=false)",
            ),
        ],
    );
}

#[test]
fn run_as_user() {
    let user = |id: i64| json!({"runAsUser": id});
    check(
        "runAsUser",
        &[json!({}), json!({"securityContext": user(1000)}), contexts(&[json!({}), user(1)])],
        &[
            (json!({"securityContext": user(0)}), "runAsUser=0 (pod must not set runAsUser=0)"),
            (contexts(&[user(1), user(0)]), "runAsUser=0 (container 'b' must not set runAsUser=0)"),
        ],
    );
}

#[test]
fn seccomp_profiles_in_restricted() {
    let profile = |kind: &str| json!({"seccompProfile": {"type": kind}});
    let both =
        |pod: &str, all: &[Value]| json!({"securityContext": profile(pod), "containers": contexts(all)["containers"]});
    check(
        "seccompProfile_restricted",
        &[both("RuntimeDefault", &[json!({})]), contexts(&[profile("RuntimeDefault"), profile("Localhost")])],
        &[
            (
                contexts(&[json!({}), profile("Localhost"), json!({})]),
                "seccompProfile (pod or containers 'a', 'c' must set securityContext.seccompProfile.type to \
                 'RuntimeDefault' or 'Localhost')",
            ),
            (
                both("Unconfined", &[json!({}), profile("Unconfined")]),
                "seccompProfile (pod and container 'b' must not set securityContext.seccompProfile.type to \
                 'Unconfined')",
            ),
        ],
    );
}

#[test]
fn host_processes() {
    let options = |value: bool| json!({"windowsOptions": {"hostProcess": value}});
    let mut both = contexts(&[options(false), options(true)]);
    both["securityContext"] = options(true);
    check(
        "windowsHostProcess",
        &[json!({"securityContext": options(false)}), contexts(&[json!({"windowsOptions": {}}), options(false)])],
        &[(both, "hostProcess (pod and container 'b' must not set securityContext.windowsOptions.hostProcess=true)")],
    );
}

#[test]
fn a_user_namespace_relaxes_rules_since_version_35() {
    let of_root = "procMount, runAsNonRoot != true, runAsUser=0";
    for (standard, host_users, wanted) in [
        ("enforce=baseline", false, ""),
        ("enforce=baseline enforce-version=v1.35", false, ""),
        ("enforce=baseline enforce-version=v1.34", false, "procMount"),
        ("enforce=baseline", true, "procMount"),
        ("enforce=restricted", false, "procMount"),
        ("enforce=restricted enforce-version=v1.34", false, of_root),
        ("enforce=restricted", true, of_root),
    ] {
        let mut spec = contexts(&[json!({
            "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"}, "runAsUser": 0, "procMount": "Unmasked",
        })]);
        spec["hostUsers"] = host_users.into();
        let (policy, _) = Policy::of(&labels(standard), Level::Privileged);
        let found = evaluate(policy.enforce.level, policy.enforce.version, &ObjectMeta::default(), pod(&spec).spec());
        let found: Vec<&str> = found.iter().map(|violation| violation.reason).collect();
        assert_eq!(found.join(", "), wanted, "{standard}, hostUsers: {host_users}");

        // A stored call to another host changes no other rule.
        spec["containers"][0]["livenessProbe"] = json!({"tcpSocket": {"host": "h", "port": 1}});
        let calling = pod(&spec);
        let outcome = decide_with_stored(&policy, &calling, &host_calls(calling.spec()));
        assert_eq!(outcome.refuse.is_none(), wanted.is_empty(), "{standard}: {outcome:?}");
    }
}

#[test]
fn rules_see_containers_of_all_kinds() {
    let bad = json!({
        "privileged": true, "procMount": "Unmasked", "runAsUser": 0, "runAsNonRoot": false,
        "capabilities": {"add": ["X"]}, "allowPrivilegeEscalation": true, "seccompProfile": {"type": "X"},
        "appArmorProfile": {"type": "X"}, "seLinuxOptions": {"type": "X"}, "windowsOptions": {"hostProcess": true},
    });

    for list in ["initContainers", "containers", "ephemeralContainers"] {
        let mut container = json!({"name": "it", "securityContext": bad});
        container["ports"] = json!([{"containerPort": 1, "hostPort": 1}]);
        container["livenessProbe"] = json!({"tcpSocket": {"host": "h", "port": 1}});
        let pod = pod(&json!({list: [container]}));
        let rules = baseline::RULES.iter().chain(restricted::RULES).map(|rule| rule.id);
        let without: Vec<&str> = rules.filter(|rule| violation_message(rule, 33, &pod).is_none()).collect();
        assert_eq!(without, ["hostNamespaces", "hostPathVolumes", "sysctls", "restrictedVolumes"], "{list}");
    }
}

/// A pod that violates nothing, and one that violates `restricted` only.
fn good_and_plain() -> (Value, Value) {
    let context = json!({
        "allowPrivilegeEscalation": false, "runAsNonRoot": true, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    (contexts(&[context]), json!({"containers": [{"name": "a"}]}))
}

const PLAIN_IN_RESTRICTED: &str = "allowPrivilegeEscalation != false (container \"a\" must set \
    securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \"a\" must set \
    securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or container \"a\" must set \
    securityContext.runAsNonRoot=true), seccompProfile (pod or container \"a\" must set \
    securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")";

#[test]
fn a_standard_has_the_rules_of_its_level_and_version() {
    let reasons = |level: Level, version: Version, spec: &Value| {
        let pod = pod(spec);
        let violations = evaluate(level, version, &ObjectMeta::default(), pod.spec());
        violations.iter().map(|violation| violation.reason).collect::<Vec<_>>().join(", ")
    };

    let (good, plain) = good_and_plain();
    let bad = json!({
        "hostPID": true, "volumes": [{"name": "v", "hostPath": {"path": "/"}}],
        "securityContext": {"runAsUser": 0, "sysctls": [{"name": "net.ipv4.tcp_rmem", "value": "1"}]},
        "containers": [{"name": "a", "securityContext": {
            "capabilities": {"add": ["X"]}, "seccompProfile": {"type": "X"},
            "seLinuxOptions": {"type": "container_engine_t"},
        }}],
    });

    let unrestricted = "allowPrivilegeEscalation != false, unrestricted capabilities";
    let cases = [
        (Level::Privileged, Version::Latest, &bad, String::new()),
        (Level::Baseline, Version::Latest, &plain, String::new()),
        (Level::Restricted, Version::Latest, &good, String::new()),
        (
            Level::Baseline,
            Version::Latest,
            &bad,
            "non-default capabilities, host namespaces, hostPath volumes, seccompProfile".to_owned(),
        ),
        (
            Level::Baseline,
            Version::Minor(30),
            &bad,
            "non-default capabilities, host namespaces, hostPath volumes, seLinuxOptions, seccompProfile, forbidden \
             sysctls"
                .to_owned(),
        ),
        // Rules of `restricted` replace the similar ones of `baseline`.
        (
            Level::Restricted,
            Version::Minor(99),
            &bad,
            format!(
                "host namespaces, {unrestricted}, restricted volume types, runAsNonRoot != true, runAsUser=0, \
                 seccompProfile"
            ),
        ),
        (
            Level::Restricted,
            Version::Minor(18),
            &bad,
            "non-default capabilities, host namespaces, seLinuxOptions, seccompProfile, forbidden sysctls, \
             allowPrivilegeEscalation != false, restricted volume types, runAsNonRoot != true"
                .to_owned(),
        ),
    ];
    for (level, version, spec, wanted) in cases {
        assert_eq!(reasons(level, version, spec), wanted, "{level}:{version} {spec}");
    }
}

fn labels(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (format!("pod-security.kubernetes.io/{name}"), value.to_owned())).collect()
}

#[test]
fn labels_choose_the_policy() {
    // Columns: labels, default level, and the standards to enforce, to audit and to warn about.
    let table = "
                                                | privileged | privileged:latest | privileged:latest | privileged:latest
                                                | baseline   | baseline:latest   | privileged:latest | privileged:latest
        enforce=privileged                      | baseline   | privileged:latest | privileged:latest | privileged:latest
        enforce=restricted                      | baseline   | restricted:latest | privileged:latest | restricted:latest
        enforce=baseline enforce-version=v1.30  | privileged | baseline:v1.30    | privileged:latest | baseline:v1.30
        enforce=baseline warn-version=v1.9      | privileged | baseline:latest   | privileged:latest | baseline:v1.9
        enforce=baseline warn=privileged        | privileged | baseline:latest   | privileged:latest | privileged:latest
        audit=baseline audit-version=latest     | privileged | privileged:latest | baseline:latest   | privileged:latest
        warn=restricted warn-version=v1.0       | privileged | privileged:latest | privileged:latest | restricted:v1.0
        enforce-version=v1.25                   | baseline   | baseline:v1.25    | privileged:latest | privileged:latest
    ";

    for line in table.lines().filter(|line| !line.trim().is_empty()) {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        let [given, default, enforce, audit, warn] = columns[..] else { panic!("five columns: {line}") };
        let (policy, problems) = Policy::of(&labels(given), default.parse().expect("a level"));
        let found = [policy.enforce, policy.audit, policy.warn].map(|standard| standard.to_string());
        assert_eq!((found, problems), ([enforce, audit, warn].map(str::to_owned), Vec::new()), "{line}");
    }
}

#[test]
fn invalid_labels_are_reported_and_enforce_the_strictest_level() {
    let (policy, problems) = Policy::of(&labels("enforce=Baseline audit=all warn=x"), Level::Privileged);
    let found = [policy.enforce, policy.audit, policy.warn].map(|standard| standard.to_string());
    assert_eq!(found, ["restricted:latest", "privileged:latest", "privileged:latest"]);
    assert_eq!(problems.len(), 3);
    let text = problems[0].to_string();
    assert!(text.contains("metadata.labels[\"pod-security.kubernetes.io/enforce\"]"), "{text}");
    assert!(text.contains("Baseline") && text.contains("want privileged, baseline or restricted"), "{text}");
    // As in Kubernetes, an invalid level in `enforce` does not become the level for warnings.
    assert_eq!(Policy::of(&labels("enforce=x"), Level::Privileged).0.warn.level, Level::Privileged);

    for version in ["1.33", "v1", "v1.", "v1.01", "v1.+1", "v1.x", "v2.0", "v1.33.1", "Latest", "v1.99999999999", ""] {
        let labels = labels(&format!("enforce=baseline enforce-version={version}"));
        let (policy, problems) = Policy::of(&labels, Level::Privileged);
        assert_eq!((policy.enforce.to_string().as_str(), problems.len()), ("baseline:latest", 1), "{version}");
    }
}

#[test]
fn a_pod_is_refused_or_has_warnings() {
    let (good, plain) = good_and_plain();
    let outcome = |text: &str, spec: &Value| decide(&Policy::of(&labels(text), Level::Privileged).0, &pod(spec));
    assert_eq!(outcome("enforce=restricted audit=restricted", &good), PodSecurityDecision::default());
    assert_eq!(outcome("enforce=baseline", &plain), PodSecurityDecision::default());

    let would = vec![format!("would violate PodSecurity \"restricted:latest\": {PLAIN_IN_RESTRICTED}")];
    let refused = PodSecurityDecision {
        refuse: Some(format!("violates PodSecurity \"restricted:latest\": {PLAIN_IN_RESTRICTED}")),
        warnings: Vec::new(),
        audit: would.clone(),
    };
    assert_eq!(outcome("enforce=restricted audit=restricted warn=restricted", &plain), refused);
    let warned = PodSecurityDecision { refuse: None, warnings: would, audit: Vec::new() };
    assert_eq!(outcome("enforce=baseline warn=restricted", &plain), warned);
}

#[test]
fn a_new_standard_names_the_pods_that_violate_it() {
    let (good, plain) = good_and_plain();
    let warning = |level, plain_pods: usize| {
        let mut pods = vec![pod(&good)];
        pods.extend((0..plain_pods).map(|_| pod(&plain)));
        warn_of_existing(Standard { level, version: Version::Latest }, pods.iter())
    };
    assert_eq!(warning(Level::Restricted, 0), None);
    assert_eq!(warning(Level::Baseline, 1), None);

    let reasons = "allowPrivilegeEscalation != false, runAsNonRoot != true, seccompProfile, unrestricted capabilities";
    for (plain_pods, names) in [(1, "p"), (7, "p, p, p, p, p and 2 more")] {
        let wanted = format!("existing pods violate PodSecurity \"restricted:latest\": {names} ({reasons})");
        assert_eq!(warning(Level::Restricted, plain_pods), Some(wanted));
    }
}

#[test]
fn only_new_images_and_debug_containers_are_significant() {
    let spec = |value: Value| pod(&value).spec().clone();
    let old = spec(json!({"containers": [{"name": "a", "image": "x"}, {"name": "b", "image": "y"}]}));
    let mut labelled = old.clone();
    labelled.active_deadline_seconds = Some(1);
    assert!(!is_significant(&old, &labelled));

    let swapped = spec(json!({"containers": [{"name": "a", "image": "y"}, {"name": "b", "image": "y"}]}));
    assert!(is_significant(&old, &swapped));
    let mut debugged = old.clone();
    debugged.ephemeral_containers =
        spec(json!({"ephemeralContainers": [{"name": "d", "image": "x"}]})).ephemeral_containers;
    assert!(is_significant(&old, &debugged));
}
