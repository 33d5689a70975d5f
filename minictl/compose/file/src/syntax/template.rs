//! Expands `$NAME`, `${NAME}`, `${NAME:-default}` and the related forms in a string.

/// The maximum nesting of variables within defaults.
const MAX_NESTING: usize = 32;

/// A string after interpolation.
#[derive(Debug, Default)]
pub(crate) struct Expansion {
    pub text: String,
    /// The first variable that was substituted into the text.
    pub variable: Option<String>,
    /// The variables that have neither a value nor a default.
    pub unset: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum TemplateError {
    Malformed,
    /// `${NAME:?reason}`. The reason is not interpolated.
    Required {
        name: String,
        reason: String,
    },
    TooDeep,
}

impl TemplateError {
    pub fn message(&self) -> String {
        match self {
            Self::Malformed => {
                "found a ${ that begins no variable, want ${NAME} or ${NAME:-default}; write $$ for a plain $".into()
            }
            Self::Required { name, reason } => {
                let colon = if reason.is_empty() { "" } else { ": " };
                format!("the variable {name} needs a value, in the environment or in .env{colon}{reason}")
            }
            Self::TooDeep => format!("found more than {MAX_NESTING} variables inside each other"),
        }
    }
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn expand(template: &str, lookup: Lookup) -> Result<Expansion, TemplateError> {
    let mut expansion = Expansion::default();
    expansion.append(template, lookup, 0)?;
    Ok(expansion)
}

impl Expansion {
    fn append(&mut self, mut rest: &str, lookup: Lookup, depth: usize) -> Result<(), TemplateError> {
        if depth > MAX_NESTING {
            return Err(TemplateError::TooDeep);
        }

        while let Some((before, after)) = rest.split_once('$') {
            self.text.push_str(before);
            rest = if let Some(braced) = after.strip_prefix('{') {
                let end = closing_brace(braced).ok_or(TemplateError::Malformed)?;
                self.append_braced(&braced[..end], lookup, depth)?;
                &braced[end + 1..]
            } else if let Some((name, after)) = leading_name(after) {
                self.append_value(name, lookup(name));
                after
            } else {
                self.text.push('$');
                after.strip_prefix('$').unwrap_or(after)
            };
        }

        self.text.push_str(rest);
        Ok(())
    }

    fn append_braced(&mut self, inside: &str, lookup: Lookup, depth: usize) -> Result<(), TemplateError> {
        let (name, rest) = leading_name(inside).ok_or(TemplateError::Malformed)?;
        if rest.is_empty() {
            self.append_value(name, lookup(name));
            return Ok(());
        }

        // With a colon, an empty value counts as unset.
        let value = lookup(name).filter(|value| !(rest.starts_with(':') && value.is_empty()));
        match (rest.strip_prefix(':').unwrap_or(rest).split_at_checked(1), value) {
            (Some(("-" | "?", _)), value @ Some(_)) => self.append_value(name, value),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => self.append(other, lookup, depth + 1)?,
            (Some(("+", _)), None) => {}
            (Some(("?", reason)), None) => {
                return Err(TemplateError::Required { name: name.into(), reason: reason.into() });
            }
            _ => return Err(TemplateError::Malformed),
        }

        Ok(())
    }

    fn append_value(&mut self, name: &str, value: Option<String>) {
        match value {
            None => self.unset.push(name.to_owned()),
            Some(value) if value.is_empty() => {}
            Some(value) => {
                self.text.push_str(&value);
                self.variable.get_or_insert_with(|| name.to_owned());
            }
        }
    }
}

fn leading_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_').unwrap_or(text.len());
    (end > 0 && !text.starts_with(|first: char| first.is_ascii_digit())).then(|| text.split_at(end))
}

/// The position of the matching closing brace on the same line. If the line has more opening than closing braces, its
/// last closing brace is used.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    let mut last = None;
    for (position, byte) in text.bytes().enumerate() {
        match byte {
            b'{' => open += 1,
            b'}' if open == 1 => return Some(position),
            b'}' => (open, last) = (open - 1, Some(position)),
            b'\n' => break,
            _ => {}
        }
    }

    last
}
