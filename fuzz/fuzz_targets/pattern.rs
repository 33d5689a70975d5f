//! Fuzzes Go-syntax regular expressions. No pattern may cause a panic, and quoted text must match itself.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_apiserver_cel::pattern;

fuzz_target!(|input: (&str, &str)| {
    let (source, text) = input;
    if let Ok(compiled) = pattern::compile(source) {
        let _ = compiled.is_match(text);
    }
    if !text.contains(r"\E") {
        assert!(pattern::compile(&format!(r"^\Q{text}\E$")).expect("a valid pattern").is_match(text));
    }
});
