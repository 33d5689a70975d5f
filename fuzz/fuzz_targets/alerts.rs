//! Fuzzes the text that alerting parses: silences, receiver URLs and container logs. Nothing may panic, planned work
//! must have an end, and a log must stay inside its code block.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_apiserver_alerts::{AlertMessage, Receiver};
use minipod_proto::alerts::{AlarmTarget, AlertFormat, URL_KEY};
use minipod_proto::silences::{ALL_KINDS, Silence};
use minipod_proto::v1::Time;

fuzz_target!(|text: &str| {
    if let Ok(silence) = Silence::parse(ALL_KINDS, text) {
        assert!(silence.until.is_some());
    }

    let _ = Receiver::read(|key| if key == URL_KEY { format!("smtp://{text}") } else { String::new() });

    let mut target = AlarmTarget::default();
    target.spec.format = AlertFormat::Discord;
    let mut message = AlertMessage::test(&target, Time::default());
    message.add_log("test", text.as_bytes());
    assert_eq!(message.request().body.expect("a body").matches("```").count(), 2);
});
