//! Splits a command into words. Quotes and backslashes work nearly as in a shell, but no shell runs the command.

/// The words of a command.
pub(crate) struct SplitCommand {
    pub words: Vec<String>,
    /// The shell operator, such as `&`, at which the command was cut off, as in Docker Compose.
    pub ended_at: Option<char>,
}

/// Splits a command. The error describes the expected syntax.
pub(crate) fn split(text: &str) -> Result<SplitCommand, &'static str> {
    let mut command = SplitCommand { words: Vec::new(), ended_at: None };
    let (mut word, mut quote): (Option<String>, Option<char>) = (None, None);

    // The character that closes an open `...` or $(...). A substitution stays in one word, with its delimiters.
    let mut closer = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None | Some('"'), '\\') => {
                word.get_or_insert_default().push(characters.next().ok_or("a letter after the last backslash")?);
            }
            (Some(_), _) => word.get_or_insert_default().push(character),
            (None, '"' | '\'') if closer != Some(')') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, _) if closer.is_some() => {
                closer = closer.filter(|closer| *closer != character);
                word.get_or_insert_default().push(character);
            }
            (None, ' ' | '\t' | '\r' | '\n') => command.words.extend(word.take()),
            (None, ';' | '&' | '|' | '<' | '>') => {
                // The number in 2>file belongs to the operator.
                word.take_if(|word| character == '>' && word.starts_with(|first: char| first.is_ascii_digit()));
                command.ended_at = Some(character);
                break;
            }
            (None, _) => {
                let word = word.get_or_insert_default();
                closer = match character {
                    '`' => Some('`'),
                    '(' if word.ends_with('$') => Some(')'),
                    '(' | ')' => return Err("quotes around a word with parentheses"),
                    _ => None,
                };
                word.push(character);
            }
        }
    }

    if quote.or(closer).is_some() {
        return Err("an end for each quote");
    }

    command.words.extend(word);
    Ok(command)
}
