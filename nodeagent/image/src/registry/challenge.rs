//! Parses the `WWW-Authenticate` header, with which a registry requests credentials.

/// One `WWW-Authenticate` header (RFC 9110, section 11.6.1). Registries send a single challenge in each header.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Challenge<'a> {
    pub(super) scheme: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Challenge<'a> {
    pub(super) fn read(text: &'a str) -> Option<Self> {
        let (scheme, mut rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        let mut parameters = Vec::new();
        while let Some((name, value)) = rest.split_once('=') {
            let (value, after) = match value.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"')?,
                None => value.split_at(value.find(',').unwrap_or(value.len())),
            };
            parameters.push((name.trim_matches([' ', ',']), value));
            rest = after;
        }

        (!scheme.is_empty()).then_some(Self { scheme, parameters })
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_read() {
        let bearer =
            r#"Bearer realm="https://auth.example/token",service="registry.example",scope="repository:a/b:pull,push""#;
        let read = Challenge::read(bearer).expect("a challenge");
        assert_eq!((read.scheme, read.get("realm")), ("Bearer", Some("https://auth.example/token")));
        assert_eq!(read.get("Service"), Some("registry.example"));
        assert_eq!(read.get("scope"), Some("repository:a/b:pull,push"));

        for (text, parameters) in [
            ("Basic", vec![]),
            ("Basic realm=x", vec![("realm", "x")]),
            ("Basic realm=x, charset=\"UTF-8\"", vec![("realm", "x"), ("charset", "UTF-8")]),
            ("Basic realm=\"\"", vec![("realm", "")]),
        ] {
            assert_eq!(Challenge::read(text), Some(Challenge { scheme: "Basic", parameters }), "{text}");
        }

        for bad in ["", "Bearer realm=\"x"] {
            assert_eq!(Challenge::read(bad), None, "{bad}");
        }
    }
}
