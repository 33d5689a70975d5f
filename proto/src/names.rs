//! Validates name formats (RFC 1123, Kubernetes' label syntax).

/// Result of a check. `Err` describes the valid form.
pub type Check = Result<(), &'static str>;

const DNS_LABEL: &str =
    "want at most 63 lower case letters, digits and '-', beginning and ending with a letter or digit";
const DNS_SUBDOMAIN: &str = "want at most 253 lower case letters, digits, '-' and '.', each part between dots beginning and ending with a letter or digit";
const LABEL_VALUE: &str =
    "want nothing or at most 63 of A-Z, a-z, 0-9, '-', '_' and '.', beginning and ending with a letter or digit";
const QUALIFIED: &str = "want an optional DNS prefix and '/', then 1 to 63 of A-Z, a-z, 0-9, '-', '_' and '.', beginning and ending with a \
     letter or digit, as in example.com/name";
const PORT_NAME: &str =
    "want 1 to 15 lower case letters, digits and '-', at least one letter, no '-' at an end and no two in a row";
const ENV_NAME: &str = "want printable ASCII without '='";
const CONFIG_KEY: &str = "want 1 to 253 of A-Z, a-z, 0-9, '-', '_' and '.', not \".\" and not beginning with \"..\"";

const PATH_SEGMENT: &str = "want 1 to 253 characters without '/' and '%', not \".\" or \"..\"";

fn require(ok: bool, description: &'static str) -> Check {
    if ok { Ok(()) } else { Err(description) }
}

/// Whether a string has only letters, digits and this `punctuation`, and begins and ends with a letter or digit.
fn is_word(text: &str, punctuation: &[u8]) -> bool {
    let bytes = text.as_bytes();
    bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(byte))
}

fn is_dns_part(text: &str) -> bool {
    is_word(text, b"-") && !text.bytes().any(|byte| byte.is_ascii_uppercase())
}

fn is_label_part(text: &str) -> bool {
    text.len() <= 63 && is_word(text, b"-_.")
}

/// Checks a DNS label (RFC 1123). The names of containers, volumes and namespaces have this form.
pub fn dns_label(text: &str) -> Check {
    require(text.len() <= 63 && is_dns_part(text), DNS_LABEL)
}

/// Checks a DNS subdomain (RFC 1123). The names of pods and nodes have this form. A valid name is safe as a file name,
/// because it has no '/' and is never `..`.
pub fn dns_subdomain(text: &str) -> Check {
    // Kubernetes limits the whole name to 253 bytes, but not each part to 63.
    require(text.len() <= 253 && text.split('.').all(is_dns_part), DNS_SUBDOMAIN)
}

/// Checks a segment of a URL path. Names of roles and of their bindings have this form.
pub fn path_segment(text: &str) -> Check {
    let ok = (1..=253).contains(&text.len()) && !matches!(text, "." | "..") && !text.contains(['/', '%']);
    require(ok && !text.contains(char::is_control), PATH_SEGMENT)
}

/// Checks a label value.
pub fn label_value(text: &str) -> Check {
    require(text.is_empty() || is_label_part(text), LABEL_VALUE)
}

/// Checks the key of a label, an annotation, a taint or a condition: `name` or `prefix/name`.
pub fn qualified_name(text: &str) -> Check {
    let ok = match text.split_once('/') {
        Some((prefix, name)) => dns_subdomain(prefix).is_ok() && is_label_part(name),
        None => is_label_part(text),
    };
    require(ok, QUALIFIED)
}

/// Checks a port name (RFC 6335).
pub fn port_name(text: &str) -> Check {
    let has_letter = text.bytes().any(|byte| byte.is_ascii_lowercase());
    require(text.len() <= 15 && is_dns_part(text) && has_letter && !text.contains("--"), PORT_NAME)
}

/// Checks the name of an environment variable.
pub fn env_name(text: &str) -> Check {
    require(!text.is_empty() && text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'='), ENV_NAME)
}

/// Checks a key in a ConfigMap or Secret. The key becomes a file name in volumes.
pub fn config_key(text: &str) -> Check {
    let ok = (1..=253).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
        && text != "."
        && !text.starts_with("..");
    require(ok, CONFIG_KEY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let long = "a".repeat(64);
        type Case<'a> = (fn(&str) -> Check, &'a [&'a str], &'a [&'a str]);
        let table: &[Case] = &[
            (dns_label, &["a", "a-b", "0", "0a9"], &["", "-a", "a-", "A", "a.b", "a_b", "a/b", "..", "ä", &long]),
            (
                dns_subdomain,
                &["a", "a.b", "a-b.0", &long],
                &["", ".", "..", "a..b", "a.", ".a", "../a", "a/b", "A", "-a", "a.-b", "a\n"],
            ),
            (path_segment, &["a", "system:node", "A b", "..."], &["", ".", "..", "a/b", "a%", "a\n"]),
            (label_value, &["", "A", "a_b.c-d", "1"], &["-", "a-", ".a", "a b", "a/b", &long]),
            (qualified_name, &["a", "A.b_c", "example.com/a"], &["", "/", "a/", "/a", "a/b/c", "Ex.com/a", "a b"]),
            (port_name, &["http", "a1", "1a-b"], &["", "1", "-a", "a-", "a--b", "A", "aaaaaaaaaaaaaaaa"]),
            (env_name, &["A", "a.b", "1", "a b"], &["", "A=B", "ä", "a\0", "a\n"]),
            (config_key, &["a", "A_b.c", "...a".get(2..).unwrap()], &["", ".", "..", "..a", "a/b", "a b"]),
        ];
        for (check, good, bad) in table {
            good.iter().for_each(|text| assert!(check(text).is_ok(), "{text}"));
            bad.iter().for_each(|text| assert!(check(text).is_err(), "{text}"));
        }
    }
}
