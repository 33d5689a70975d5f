//! Tests manifest parsing and printing: error messages, limits, merge patches and round trips.

use std::time::{Duration, Instant};

use super::*;
use crate::v1::{ConfigMap, Pod, object};

const REFUSED: &str = include_str!("../../testdata/manifests-refused.txt");

fn refused(text: &str) -> String {
    match parse(text) {
        Ok(objects) => panic!("read as {objects:?}:\n{text}"),
        Err(problems) => problems.to_string(),
    }
}

#[test]
fn refused_manifests() {
    let blocks: Vec<&str> = REFUSED.split("\n=== ").skip(1).collect();
    assert!(blocks.len() > 10);
    for block in blocks {
        let (name, rest) = block.split_once('\n').unwrap();
        let (manifest, expected) = rest.split_once(">>>\n").unwrap();
        assert_eq!(refused(manifest), expected.trim_end(), "{name}");
    }
}

#[test]
fn syntax_errors_report_their_position() {
    for (text, line) in [
        ("a: [1, 2\n", 2),
        ("a: b\n c: d\n", 2),
        ("a:\n\tb: c", 2),
        ("a: *nowhere", 1),
        ("{\"a\" }}", 0),
        ("a: \"x", 1),
    ] {
        let said = refused(text);
        assert!(!said.contains('\n') && said.contains("not YAML"), "{text:?}: {said}");
        assert!(line == 0 || said.starts_with(&format!("line {line}: ")), "{text:?}: {said}");
    }

    let said = refused("{\"a\": 1}\n{\"a\" 1}\n");
    assert!(said.contains("line 2: not JSON"), "what follows an object of JSON is JSON: {said}");
}

#[test]
fn multiple_documents_lists_merge_keys_and_legacy_yaml_are_parsed() {
    let text = "
# comment
---
apiVersion: v1
kind: Pod
metadata: {name: a, labels: &labels {app: web}}
spec:
  hostNetwork: yes
  securityContext: {runAsUser: 0x10}
  containers:
    - &c {name: a, image: b, resources: {limits: {cpu: 0.5, memory: 1000}}}
    - {<<: *c, name: !!str 5, image: null}
---
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Secret, metadata: {name: s}, data: {a: aGk=, b: }}
- {apiVersion: v1, kind: Namespace, metadata: {name: n, labels: *labels}}
";

    // An anchor is valid only in its own document.
    assert!(refused(text).contains("line 19"), "{}", refused(text));
    let objects = parse(&text.replace(", labels: *labels", "")).unwrap();
    let keys: Vec<String> =
        objects.iter().map(|object| format!("{} {}", object.kind_of().unwrap(), object.key())).collect();
    assert_eq!(keys, ["Pod a", "Secret s", "Namespace n"]);

    let spec = objects[0].as_pod().unwrap().spec();
    assert!(spec.host_network);
    assert_eq!(spec.security_context.as_ref().unwrap().run_as_user, Some(16));

    let two = &spec.containers[1];
    assert_eq!((two.name.as_str(), two.image.as_str()), ("5", ""));
    assert_eq!(two.resources.as_ref().unwrap().limits["cpu"], "500m");
    assert_eq!(two.resources.as_ref().unwrap().limits["memory"], "1k");
    assert_eq!(parse("").unwrap(), []);
    assert_eq!(parse("# nothing\n---\n").unwrap(), []);
    assert_eq!(parse("\u{feff}{apiVersion: v1, kind: PodList, items: [{metadata: {name: a}}]}").unwrap()[0].key(), "a");

    let json = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"c"},"data":{"a":"\ud83d\ude00\/"}}"#;
    let Some(object::Kind::ConfigMap(map)) = &parse(json).unwrap()[0].kind else { panic!("a ConfigMap") };
    assert_eq!(map.data["a"], "\u{1f600}/");
    assert_eq!(parse(&format!("{json}\n{json}{json}\n")).unwrap().len(), 3, "as jq prints them");
}

#[test]
fn empty_values_are_treated_as_absent() {
    let plain = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: b}]}}";
    let plain = parse(plain).unwrap();
    let parsed = |metadata: &str, spec: &str, container: &str| {
        let [metadata, spec, container] =
            [metadata, spec, container].map(|more| if more.is_empty() { String::new() } else { format!(", {more}") });
        let spec = format!("{{containers: [{{name: a, image: b{container}}}]{spec}}}");
        parse(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p{metadata}}}, spec: {spec}}}"))
    };

    for (metadata, spec, container) in [
        ("creationTimestamp: null, labels: {}", "", ""),
        ("managedFields: [], selfLink: ''", "resourceClaims: null", ""),
        ("", "nodeSelector: null, runtimeClassName: ''", "resizePolicy: [], volumeDevices: []"),
    ] {
        assert_eq!(parsed(metadata, spec, container).unwrap(), plain, "{metadata} {spec} {container}");
    }

    for (spec, container) in [
        (
            "securityContext: {seLinuxOptions: {}, windowsOptions: {hostProcess: false}}",
            "securityContext: {seLinuxOptions: {level: null, role: ''}}",
        ),
        ("volumes: [{name: v, rbd: null, emptyDir: {}}]", "resources: {claims: [], limits: {cpu: null, memory: 1Gi}}"),
    ] {
        let objects = parsed("", spec, container).unwrap_or_else(|problems| panic!("{problems}"));
        assert_eq!(crate::unsupported::check(&objects[0]), [], "it is stored too");
    }

    for (spec, container, path) in [
        ("resourceClaims: [{name: x}]", "", "spec.resourceClaims"),
        ("volumes: [{name: v, rbd: {}}]", "", "spec.volumes[0].rbd"),
        ("", "imagePulPolicy: null", "spec.containers[0].imagePulPolicy"),
    ] {
        let problems = parsed("", spec, container).unwrap_err();
        assert!(problems.list.len() == 1 && problems.list[0].path == path, "{problems}");
    }
}

#[test]
fn a_pod_of_a_real_cluster_is_read() {
    let export = "
apiVersion: v1
items:
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: \"2026-01-31T12:00:00Z\"
    generateName: web-
    managedFields: [{manager: kubelet, operation: Update}]
    name: web-x
    namespace: default
    resourceVersion: \"7\"
    uid: 1c4b6f6e-0000-4000-8000-000000000000
  spec:
    automountServiceAccountToken: false
    containers:
    - image: nginx
      name: nginx
      volumeMounts:
      - {mountPath: /data, name: data}
      - {mountPath: /var/run/secrets/kubernetes.io/serviceaccount, name: kube-api-access-7xk2p, readOnly: true}
    serviceAccount: default
    serviceAccountName: default
    volumes:
    - {name: data, emptyDir: {}}
    - name: kube-api-access-7xk2p
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken: {expirationSeconds: 3607, path: token}
        - configMap: {items: [{key: ca.crt, path: ca.crt}], name: kube-root-ca.crt}
  status:
    phase: Running
    somethingNew: {a: b}
    containerStatuses:
    - {name: nginx, ready: true, restartCount: 0, image: nginx, imageID: x, allocatedResourcesStatus: []}
kind: List
metadata: {resourceVersion: \"\"}
";
    let objects = parse(export).unwrap_or_else(|problems| panic!("{problems}"));
    let spec = objects[0].as_pod().unwrap().spec();
    let names = |names: &mut dyn Iterator<Item = &String>| names.cloned().collect::<Vec<_>>();
    assert_eq!(names(&mut spec.volumes.iter().map(|volume| &volume.name)), ["data"]);
    assert_eq!(names(&mut spec.containers[0].volume_mounts.iter().map(|mount| &mount.name)), ["data"]);

    // Before Kubernetes 1.21 the token was in a Secret.
    let (before, _) = export.split_once("      projected:").unwrap();
    let old = format!(
        "{}      secret: {{secretName: default-token-7xk2p}}\nkind: List\n",
        before.replace("kube-api-access", "default-token")
    );
    assert_eq!(
        parse(&old).unwrap_or_else(|problems| panic!("{problems}"))[0].as_pod().unwrap().spec().volumes.len(),
        1
    );

    let own = parse(&export.replace("kube-api-access-7xk2p", "own")).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(own[0].as_pod().unwrap().spec().volumes.len(), 2, "a token of the author stays");

    // Without a uid, the manifest counts as hand-written, so the parser rejects server-set fields.
    let said = refused(&export.replace("    uid: 1c4b6f6e-0000-4000-8000-000000000000\n", ""));
    for field in ["managedFields", "status.somethingNew"] {
        assert!(said.contains(field), "{field}: {said}");
    }
}

#[test]
fn unicode_spaces_pasted_from_web_pages_are_reported() {
    for (text, says) in [
        ("apiVersion:\u{a0}v1\nkind: Pod\n", "line 1: found a no-break space (U+00A0) after \"apiVersion:\""),
        ("```yaml\na: b\n```\n", "line 1: found \"```yaml\", want the lines between the marks of Markdown alone"),
        ("// exported\n{\"a\": 1}\n", "line 1: found a line that begins with //, want # before a comment"),
        ("a: [\n  b: x\n", "not YAML"),
        ("a: b\u{a0}\n c: d\n", "not YAML"),
    ] {
        assert!(refused(text).contains(says), "{text:?}: {}", refused(text));
    }

    let said = refused("apiVersion: v1\nkind: ConfigMap\nmetadata:\n\u{a0}\u{a0}name: a\n");
    assert!(said.starts_with("line 4: [") && said.contains("its name has a no-break space"), "{said}");
    let joined = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    assert_eq!(parse(&format!("\u{feff}{joined}---\n\u{feff}{joined}")).unwrap().len(), 2);
}

#[test]
fn limits() {
    assert!(refused(&" ".repeat(MAX_FILE_BYTES + 1)).contains("larger than 64 MiB"));
    let largest = "---\n{apiVersion: v1, kind: Secret, metadata: {name: a}}\n".repeat(MAX_DOCUMENTS);
    assert_eq!(parse(&largest).map(|objects| objects.len()), Ok(100_000));

    for (open, inner) in [("[", ""), ("{a: ", ""), ("- ", "x"), ("? ", "x"), ("{\"a\":", ""), ("[", "]")] {
        for count in [MAX_DEPTH + 1, 200_000] {
            let said = refused(&(open.repeat(count) + inner));
            let expected = if open == "? " { "a key must be text" } else { "nested more than 100 deep" };
            assert!(said.contains(expected), "{open:?} {count}: {said}");
        }
    }

    let deep = format!("{{\"a\":{}1{}}}", "[".repeat(MAX_DEPTH), "]".repeat(MAX_DEPTH));
    assert!(refused(&deep).contains("nested more than 100 deep"), "{}", refused(&deep));
    for document in ["---\na\n", "{}\n"] {
        assert!(refused(&document.repeat(MAX_DOCUMENTS + 1)).contains("more than 100000 documents"), "{document}");
    }

    assert!(refused(&format!("[{}]", "a,".repeat(500_001))).contains("more than 500000 values"));
    // Nine levels with nine aliases each would expand to 387 million values.
    let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..9 {
        let alias = format!("*a{}", level - 1);
        bomb += &format!("a{level}: &a{level} [{}]\n", [alias.as_str(); 9].join(", "));
    }

    let began = Instant::now();
    assert!(refused(&bomb).contains("aliases counted"), "{}", refused(&bomb));
    let mut text_bomb = format!("a: &a {}\nb:\n", "x".repeat(100_000));
    text_bomb += &"- *a\n".repeat(1000);
    assert!(refused(&text_bomb).contains("aliases counted"));
    assert!(refused("a: &a text\nb: {<<: *a}").contains("<< wants a map"));

    // A chain of aliases cannot exceed the maximum depth either.
    let mut chain = "a0: &a0 [x]\n".to_owned();
    (1..100).for_each(|level| chain += &format!("a{level}: &a{level} [*a{}]\n", level - 1));
    assert!(refused(&chain).contains("nested more than 100 deep"));
    assert!(began.elapsed() < Duration::from_secs(20), "a bomb costs time: {:?}", began.elapsed());
}

#[test]
fn patches() {
    let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: p, labels: {a: b, c: d}}\nspec: {containers: [{name: a, image: b}]}\n";
    let pod = parse(text).unwrap().remove(0);
    let said = |patch: &str| match merge_patch(&pod, patch.as_bytes()) {
        Ok(object) => to_json(&object).split_whitespace().collect::<String>(),
        Err(problems) => format!("error: {problems}"),
    };

    let meta = |labels: &str, rest: &str| {
        format!(
            r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"p"{labels}}},"spec":{{{rest}"containers":[{{"name":"a","image":"b"}}]}}}}"#
        )
    };
    assert_eq!(said("{}"), meta(r#","labels":{"a":"b","c":"d"}"#, ""));
    assert_eq!(said(r#"{"metadata":{"labels":{"a":null,"e":"f"}}}"#), meta(r#","labels":{"c":"d","e":"f"}"#, ""));
    assert_eq!(said(r#"{"metadata":{"labels":null}}"#), meta("", ""));

    let two = merge_patch(&pod, br#"{"spec":{"containers":[{"name":"z"}],"nodeSelector":{"x":"y"}}}"#).unwrap();
    assert_eq!(two.as_pod().unwrap().spec().containers[0].name, "z");
    for (patch, expected) in [
        ("[]", "error: the patch is a list, want a JSON object"),
        ("{", "error: line 1: not JSON: found the end, want a key in double quotes"),
        (r#"{"a":1}"#, "error: line 1: a: unknown field of Pod"),
        (
            r#"{"spec":{"hostNetwork":"x"}}"#,
            "error: line 1: spec.hostNetwork: found the text \"x\", want true or false",
        ),
        (r#"{"spec":{"hostPID":true,"hostPID":false}}"#, "error: line 1: spec.hostPID: duplicate key, first on line 1"),
        (r#"{"kind":"Node"}"#, "error: kind: cannot be changed by a patch: want Pod"),
        (r#"{"apiVersion":null}"#, "error: apiVersion: cannot be changed by a patch: want v1"),
        (
            r#"{"spec":{"workloadRef":{"name":"w"}}}"#,
            "error: line 1: spec.workloadRef: known to Kubernetes, not supported by minipod: there are no workload objects",
        ),
    ] {
        assert_eq!(said(patch), expected, "{patch}");
    }

    assert!(merge_patch(&pod, b"\xff").unwrap_err().to_string().contains("not UTF-8 at byte 0"));
}

fn back(object: &Object) {
    let mut typed = object.clone();
    typed.set_type();
    let yaml = to_yaml(object);
    let again = parse(&yaml).unwrap_or_else(|problems| panic!("{problems}\n{yaml}"));
    assert_eq!(again, [typed.clone()], "{yaml}");
    assert_eq!(parse(&to_json(object)).unwrap(), [typed]);
}

#[test]
fn strings_of_every_kind_round_trip() {
    let texts = [
        "",
        " ",
        "a",
        "yes",
        "null",
        "~",
        "5",
        "0x1",
        "1e3",
        "12:30:45",
        "2026-01-01",
        "1_000",
        ".5",
        "-",
        "- a",
        "a: b",
        "a #b",
        "#a",
        "a:",
        "'",
        "\"",
        "\\",
        "a\nb",
        "a\nb\n",
        "a\n\nb\n\n",
        "\na",
        " a\nb",
        "a\n b\n",
        "a\n  \nb",
        "a\tb\n\tc\n",
        "a \nb \n",
        "\r\n",
        "a\rb\n",
        "\u{0}",
        "\u{7f}\u{85}\u{a0}",
        "\u{2028}x\ny",
        "\u{feff}a\nb",
        "ä\nö\n",
        "\u{1f600}",
        "%a",
        "@a",
        "`a",
        "!a",
        "&a",
        "*a",
        "|",
        ">",
        "[a",
        "{a",
        "---",
        "...",
        "--- a\nb",
        "a\n---\nb\n",
        "a\n...\nb",
        "<<",
        "=",
        "? a",
        "a, b",
        "0",
        "00",
        "0o7",
        "true",
        "On",
        "n",
        "1Gi",
        "100m",
        "1.5.2",
        "a\n#b\n",
        "#!/bin/sh\nexit 0\n",
    ];

    assert_eq!(value_to_yaml(Json::from("Zürich\u{a0}1")), "\"Zürich\\xa01\"\n", "people read it");
    let data = texts.iter().enumerate().map(|(index, text)| (format!("k{index}"), (*text).to_owned()));
    let map = ConfigMap { data: data.collect(), ..ConfigMap::default() };
    back(&map.into());
    let keys = texts.iter().map(|text| ((*text).to_owned(), "v".to_owned()));
    back(&ConfigMap { data: keys.collect(), ..ConfigMap::default() }.into());

    let mut pod = Pod::default();
    let container =
        crate::v1::Container { args: texts.iter().map(|text| (*text).to_owned()).collect(), ..Default::default() };
    pod.spec_mut().containers.push(container);
    back(&pod.into());
}

/// A deterministic random number generator (xorshift64*).
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % bound
    }
}

/// Text fragments that are tricky to parse.
const PIECES: [&str; 58] = [
    "apiVersion: v1\n",
    "kind: Pod\n",
    "kind: List\n",
    "metadata:\n",
    "  name: a\n",
    "spec:\n",
    "  containers:\n",
    "  - name: b\n",
    "items:\n",
    "- ",
    "? ",
    ": ",
    ":",
    "\n",
    " ",
    "\t",
    "  ",
    "#",
    "---\n",
    "...\n",
    "%YAML 1.2\n",
    "%TAG ! x\n",
    "&a ",
    "*a",
    "&a",
    "!",
    "!!str ",
    "!!int",
    "!<x>",
    "|\n",
    ">-\n",
    "|2\n",
    "'",
    "\"",
    "\\",
    "\\x4",
    "\\ud83d",
    "[",
    "]",
    "{",
    "}",
    ",",
    "<<: ",
    "null",
    "yes",
    "0x",
    "1e999",
    "\u{0}",
    "\u{feff}",
    "\u{a0}",
    ":\u{a0}",
    "\u{85}",
    "\u{2028}",
    "ä",
    "\u{1f600}",
    "\r",
    "\r\n",
    "-",
];

#[test]
fn no_input_makes_it_panic() {
    let mut random = Random(0x6d69_6e69_706f_6421);
    for _ in 0..60_000 {
        let length = 1 + random.below(24);
        let text: String = (0..length).map(|_| PIECES[random.below(PIECES.len())]).collect();
        let _ = parse(&text);
        let _ = merge_patch(&Object::empty(Kind::Pod), text.as_bytes());
    }

    // A valid manifest with some bytes removed, inserted or replaced.
    let good = include_str!("../../../deploy/examples/shared-data.yaml").as_bytes();
    for _ in 0..4_000 {
        let mut bytes = good.to_vec();
        for _ in 0..=random.below(6) {
            let index = random.below(bytes.len());
            match random.below(3) {
                0 => drop(bytes.remove(index)),
                1 => bytes.insert(index, bytes[random.below(bytes.len())]),
                _ => bytes[index] = random.below(128) as u8,
            }
        }
        let _ = parse(&String::from_utf8_lossy(&bytes));
    }
}

#[test]
fn random_strings_round_trip() {
    let mut random = Random(7);
    for _ in 0..20_000 {
        let length = random.below(10);
        let text: String = (0..length).map(|_| PIECES[random.below(PIECES.len())]).collect();
        let map = ConfigMap { data: [("k".to_owned(), text)].into(), ..ConfigMap::default() };
        back(&map.into());
    }
}
