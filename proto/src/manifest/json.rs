//! Reads JSON into a tree that keeps line numbers and duplicate keys, so that the module `check` can report them.
//! serde_json keeps neither, so this module uses it only to read single strings and numbers.

use super::tree::{Key, MAX_DEPTH, MAX_DOCUMENTS, Node, Tree, at, max_nodes, too_deep, too_many};
use crate::problem::Problem;

/// Reads a string that consists of one JSON value.
///
/// # Errors
/// The first syntax error, or a limit that the text exceeds.
pub(super) fn read(text: &str) -> Result<Node, Problem> {
    let mut reader = Reader { text, offset: 0, line: 1, nodes: 0 };
    let node = reader.value(0)?;
    match reader.peek() {
        None => Ok(node),
        Some(_) => Err(reader.error("the end")),
    }
}

/// Reads one or more concatenated JSON objects, as `jq` prints them. `None` if the text is not such a sequence, but may
/// be YAML.
pub(super) fn read_sequence(text: &str) -> Option<Result<Vec<Node>, Problem>> {
    let mut reader = Reader { text, offset: 0, line: 1, nodes: 0 };
    let mut all = vec![reader.value(0).ok()?];
    while reader.peek() == Some(b'{') {
        if all.len() == MAX_DOCUMENTS {
            return Some(Err(at(reader.line, format!("more than {MAX_DOCUMENTS} documents"))));
        }
        match reader.value(0) {
            Ok(next) => all.push(next),
            // A second `{` after a complete value is not valid YAML, so the text must be JSON with an error.
            Err(problem) => return Some(Err(problem)),
        }
    }

    reader.peek().is_none().then_some(Ok(all))
}

struct Reader<'a> {
    text: &'a str,
    offset: usize,
    line: usize,
    /// The number of values read so far.
    nodes: usize,
}

impl<'a> Reader<'a> {
    /// Skips white space. Returns the next byte and does not consume it.
    fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while let Some(byte @ (b' ' | b'\t' | b'\r' | b'\n')) = bytes.get(self.offset) {
            self.line += usize::from(*byte == b'\n');
            self.offset += 1;
        }
        bytes.get(self.offset).copied()
    }

    fn consume_if(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.offset += usize::from(is_next);
        is_next
    }

    fn error(&self, wanted: &str) -> Problem {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        let found = rest.chars().next().map_or_else(|| "the end".to_owned(), |c| format!("{c:?}"));
        at(self.line, format!("not JSON: found {found}, want {wanted}"))
    }

    fn value(&mut self, depth: usize) -> Result<Node, Problem> {
        self.nodes += 1;
        if self.nodes > max_nodes(self.text) {
            return Err(too_many(self.line, max_nodes(self.text)));
        }

        let next = self.peek();
        let line = u32::try_from(self.line).unwrap_or(u32::MAX);
        let tree = match next {
            Some(b'{' | b'[') if depth >= MAX_DEPTH => return Err(too_deep(self.line)),
            Some(b'{') => self.map(depth)?,
            Some(b'[') => self.list(depth)?,
            Some(b'"') => Tree::Text(self.string()?),
            Some(b'-' | b'0'..=b'9') => self.number()?,
            Some(b't') => self.word("true", Tree::Bool(true))?,
            Some(b'f') => self.word("false", Tree::Bool(false))?,
            Some(b'n') => self.word("null", Tree::Null)?,
            _ => return Err(self.error("a value")),
        };
        Ok(Node { line, tree })
    }

    fn map(&mut self, depth: usize) -> Result<Tree, Problem> {
        self.offset += 1;
        let mut map = Vec::new();
        if self.consume_if(b'}') {
            return Ok(Tree::Map(map));
        }

        loop {
            if self.peek() != Some(b'"') {
                return Err(self.error("a key in double quotes"));
            }

            let line = u32::try_from(self.line).unwrap_or(u32::MAX);
            let name = self.string()?;
            if !self.consume_if(b':') {
                return Err(self.error("':'"));
            }

            map.push((Key { line, name }, self.value(depth + 1)?));
            if self.consume_if(b'}') {
                return Ok(Tree::Map(map));
            }
            if !self.consume_if(b',') {
                return Err(self.error("',' or '}'"));
            }
        }
    }

    fn list(&mut self, depth: usize) -> Result<Tree, Problem> {
        self.offset += 1;
        let mut items = Vec::new();
        if self.consume_if(b']') {
            return Ok(Tree::List(items));
        }

        loop {
            items.push(self.value(depth + 1)?);
            if self.consume_if(b']') {
                return Ok(Tree::List(items));
            }
            if !self.consume_if(b',') {
                return Err(self.error("',' or ']'"));
            }
        }
    }

    fn string(&mut self) -> Result<String, Problem> {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        let mut escaped = false;
        let end = rest.bytes().skip(1).position(|byte| {
            let ends = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            ends
        });
        let Some(literal) = end.and_then(|end| rest.get(..end + 2)) else {
            return Err(at(self.line, "not JSON: a text without its closing quote"));
        };
        self.offset += literal.len();
        serde_json::from_str(literal).map_err(|error| at(self.line, format!("not JSON: a text with {error}")))
    }

    fn number(&mut self) -> Result<Tree, Problem> {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        let end = rest.find(|c: char| !matches!(c, '0'..='9' | '+' | '-' | '.' | 'e' | 'E')).unwrap_or(rest.len());
        let literal = rest.get(..end).unwrap_or_default();
        let number: serde_json::Number = serde_json::from_str(literal)
            .map_err(|_| at(self.line, format!("not JSON: found {literal}, which is no number")))?;
        self.offset += end;
        Ok(Tree::Number(number.to_string()))
    }

    fn word(&mut self, word: &str, tree: Tree) -> Result<Tree, Problem> {
        if !self.text.get(self.offset..).is_some_and(|rest: &'a str| rest.starts_with(word)) {
            return Err(self.error("true, false or null"));
        }
        self.offset += word.len();
        Ok(tree)
    }
}
