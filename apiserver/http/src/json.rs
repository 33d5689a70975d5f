//! Parses JSON request bodies as leniently as Go does, and detects duplicate keys.

use std::fmt;

use minipod_proto::{
    manifest::{Body, DuplicateKey},
    problem::MAX_PROBLEMS,
};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value as Json};

/// Parses JSON. Invalid UTF-8 and lone surrogates become the replacement character.
pub fn parse(bytes: &[u8]) -> Result<Body, serde_json::Error> {
    parse_exactly(bytes).or_else(|_| parse_exactly(without_lone_surrogates(&String::from_utf8_lossy(bytes)).as_bytes()))
}

fn parse_exactly(bytes: &[u8]) -> Result<Body, serde_json::Error> {
    let mut duplicates = Vec::new();
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let json = Reader(&mut duplicates).deserialize(&mut deserializer)?;
    deserializer.end()?;
    for duplicate in &mut duplicates {
        duplicate.path = duplicate.path.strip_prefix('.').unwrap_or(&duplicate.path).to_owned();
    }
    Ok(Body { json, duplicates })
}

fn without_lone_surrogates(mut rest: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut mended = String::with_capacity(rest.len());
    while let Some(start) = rest.find('\\') {
        let escape = &rest[start..];
        let (length, is_lone) = match (unit(escape), escape.get(6..).and_then(unit)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => (12, false),
            (Some(0xD800..=0xDFFF), _) => (6, true),
            _ => (1 + usize::from(escape.starts_with("\\\\")), false),
        };
        mended.extend([&rest[..start], if is_lone { "\\ufffd" } else { &escape[..length] }]);
        rest = &escape[length..];
    }

    mended + rest
}

/// Builds a value. The path of a duplicate key is prepended to as the recursion unwinds.
struct Reader<'a>(&'a mut Vec<DuplicateKey>);

impl Reader<'_> {
    fn prefix_paths(&mut self, from: usize, step: fmt::Arguments) {
        for duplicate in &mut self.0[from..] {
            duplicate.path = format!("{step}{}", duplicate.path);
        }
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json, D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! visit_scalars {
    ($($name:ident: $type:ty),*) => {$(
        fn $name<E>(self, value: $type) -> Result<Json, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("JSON")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<Json, A::Error> {
        let mut list = Vec::new();
        loop {
            let known = self.0.len();
            let Some(element) = elements.next_element_seed(Reader(self.0))? else { return Ok(list.into()) };
            self.prefix_paths(known, format_args!("[{}]", list.len()));
            list.push(element);
        }
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Json, A::Error> {
        let mut map = Map::new();
        while let Some(name) = members.next_key::<String>()? {
            let known = self.0.len();
            if known < MAX_PROBLEMS && map.contains_key(&name) {
                self.0.push(DuplicateKey { path: String::new(), name: format!("{name:.100}"), line: 0 });
            }
            let value = members.next_value_seed(Reader(self.0))?;
            self.prefix_paths(known, format_args!(".{name:.100}"));
            map.insert(name, value);
        }

        Ok(map.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn duplicates_have_their_paths_and_lone_surrogates_are_replaced() {
        let body = parse(br#"{"a": [0, {"b": 1, "b": 2}], "c": 1, "c": "\ud83d\\ud83d\ud83d\ude00"}"#).expect("JSON");
        assert_eq!(body.json, json!({"a": [0, {"b": 2}], "c": "\u{fffd}\\ud83d\u{1f600}"}));
        assert_eq!(body.duplicates.iter().map(|one| &*one.path).collect::<Vec<_>>(), ["a[1].b", "c"]);
    }

    #[test]
    fn any_text_that_serde_json_reads_gives_the_same_value() {
        let chunks = ["{", "}", "[", "]", ",", "\"a\":", "\"", "\\", "\\ud83d", "\\ude00", "é", "-1", "0.5", "null"];
        let mut random = fastrand::Rng::with_seed(35);
        let mut valid = 0;
        for _ in 0..50_000 {
            let text: String = (0..random.usize(1..8)).map(|_| chunks[random.usize(..chunks.len())]).collect();
            let ours = parse(text.as_bytes()).ok().map(|body| body.json);
            if let Ok(theirs) = serde_json::from_str::<Json>(&text) {
                assert_eq!(ours, Some(theirs), "{text}");
                valid += 1;
            }
        }

        assert!(valid > 1_000, "{valid}");
    }
}
