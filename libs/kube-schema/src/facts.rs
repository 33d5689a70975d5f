//! Parses `facts.txt`, which holds the field properties (*facts*) that the Kubernetes .proto files lack: required
//! fields, defaults, allowed values and whether zero is a value. The build scripts of this crate and of
//! minipod-api-types also include this module.

/// `facts.py` can only inspect stored objects, so `request-facts.txt` lists the Go pointer fields of request bodies
/// that are never stored.
pub(crate) static FACTS: &str =
    concat!(include_str!("../facts.txt"), include_str!("../request-facts.txt"), include_str!("../own/facts.txt"));

/// A field's line in `facts.txt`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FieldFacts {
    pub is_required: bool,
    /// Whether 0, false or the empty string is a real value. Otherwise such a value means that the field is not set.
    pub keeps_zero: bool,
    /// The default value as JSON text; empty if the field has no default.
    pub default: &'static str,
    /// The allowed values, separated by commas; empty if all are allowed.
    pub allowed: &'static str,
}

/// Parses a line into the message name, the field name and the field's properties.
///
/// # Panics
/// When the line has an unknown keyword. The build script reads all lines, so such a keyword fails the build.
pub(crate) fn read_facts(line: &'static str) -> ((&'static str, &'static str), FieldFacts) {
    let mut words = line.split(' ');
    let mut facts = FieldFacts::default();
    let names = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    for word in words {
        match word.split_once('=') {
            None if word == "required" => facts.is_required = true,
            None if word == "zero" => facts.keeps_zero = true,
            Some(("default", value)) => facts.default = value,
            Some(("enum", values)) => facts.allowed = values,
            _ => {
                panic!("facts.txt: found {word:?} in the line {line:?}: want required, zero, default=JSON or enum=A,B")
            }
        }
    }

    (names, facts)
}

/// `facts.txt` identifies a message by the last three parts of its name, such as `core.v1.Pod`.
pub(crate) fn name_in_facts(message: &str) -> &str {
    message.rmatch_indices('.').nth(2).map_or(message, |(dot, _)| &message[dot + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_is_refused_with_its_line_and_the_right_words() {
        let (names, facts) = read_facts("minipod.v1.Plan phase required zero default=1 enum=A,B");
        assert_eq!(names, ("minipod.v1.Plan", "phase"));
        assert_eq!((facts.is_required, facts.keeps_zero, facts.default, facts.allowed), (true, true, "1", "A,B"));

        for word in ["requried", "defualt=1", "default", "enum", "zero=true", ""] {
            let line: &'static str = format!("minipod.v1.Plan phase zero {word}").leak();
            let refusal = std::panic::catch_unwind(|| read_facts(line)).expect_err(line);
            let wanted = "want required, zero, default=JSON or enum=A,B";
            let message = format!("facts.txt: found {word:?} in the line {line:?}: {wanted}");
            assert_eq!(refusal.downcast_ref::<String>(), Some(&message));
        }
    }
}
