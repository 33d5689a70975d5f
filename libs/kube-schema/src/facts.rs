//! Reads the lines of `facts.txt`. The build script of minipod-api-types has this module too.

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

/// The names of the message and of the field, and the facts.
pub(crate) fn read_facts(line: &'static str) -> ((&'static str, &'static str), FieldFacts) {
    let (mut words, mut facts) = (line.split(' '), FieldFacts::default());
    let names = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    for word in words {
        match word.split_once('=').unwrap_or((word, "")) {
            ("required", _) => facts.is_required = true,
            ("zero", _) => facts.keeps_zero = true,
            ("default", value) => facts.default = value,
            (_, values) => facts.allowed = values,
        }
    }
    (names, facts)
}

/// `facts.txt` names a message by the last three parts of its name, such as `core.v1.Pod`.
pub(crate) fn name_in_facts(message: &str) -> &str {
    message.rmatch_indices('.').nth(2).map_or(message, |(dot, _)| &message[dot + 1..])
}
