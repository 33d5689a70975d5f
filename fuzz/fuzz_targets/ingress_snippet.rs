//! Fuzzes the parser for Ingress snippet annotations. No input may make it panic or inject a control character into a
//! diagnostic message.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_apiserver_gateway_rules::ingress::Ingress;
use minipod_proto::v1::ObjectMeta;

fuzz_target!(|text: &str| {
    let snippet = |place| (format!("nginx.ingress.kubernetes.io/{place}-snippet"), text.to_owned());
    let annotations = ["server", "configuration", "auth"].map(snippet).into();
    let meta = ObjectMeta { namespace: "a".into(), name: "b".into(), annotations, ..ObjectMeta::default() };
    let ingress = Ingress::read(&meta, &Default::default());
    assert!(ingress.notes.iter().all(|note| !note.message.contains(char::is_control)));
});
