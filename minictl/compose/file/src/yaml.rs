//! Reads YAML into trees, with anchors, the merge key `<<`, and the tags `!reset` and `!override`.

use std::{collections::HashMap, rc::Rc};

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Tag};

use crate::{
    lenient_yaml,
    load_context::LoadContext,
    problem::quoted,
    syntax::{
        encoding,
        scalars::{self, PlainScalar},
    },
    tree::{FileOrigin, MAX_DEPTH, MergeTag, YamlMap, YamlNode, YamlValue},
};

/// YAML's own limit for a key without `?`.
const MAX_KEY_BYTES: usize = 1024;

/// Parses all non-empty documents. Returns `None` after a fatal error.
pub(crate) fn read_documents(loading: &LoadContext, origin: &Rc<FileOrigin>, text: &str) -> Option<Vec<YamlNode>> {
    if let Some((line, space)) = encoding::misplaced_space(text) {
        let message =
            format!("found the space U+{:04X}, which YAML takes for a letter, want a plain space", u32::from(space));
        loading.note_likely_cause(&origin.location.at_line(line), message);
    }

    let text = lenient_yaml::strict_yaml(loading, &origin.location, text);
    let mut reader = YamlReader { loading, origin, parser: Parser::new_from_str(&text), anchors: HashMap::new() };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Some(documents),
            (Event::Nothing | Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            (event, line) => documents.extend(Some(reader.node(event, line, 0)?).filter(|node| !node.is_null())),
        }
    }
}

struct YamlReader<'a> {
    loading: &'a LoadContext<'a>,
    origin: &'a Rc<FileOrigin>,
    parser: Parser<'a, saphyr_parser::StrInput<'a>>,
    anchors: HashMap<usize, YamlNode>,
}

impl<'a> YamlReader<'a> {
    fn fail<T>(&self, line: usize, message: impl Into<String>) -> Option<T> {
        self.loading.error(&self.origin.location.at_line(line), "", message);
        None
    }

    fn too_deep<T>(&self, line: usize) -> Option<T> {
        self.fail(line, format!("found more than {MAX_DEPTH} lists and maps inside each other"))
    }

    fn syntax_error<T>(&self, error: &ScanError) -> Option<T> {
        let marker = error.marker();
        // The scanner reads ahead, so it can reach its own limit first.
        if error.info().contains("recursion limit") {
            return self.too_deep(marker.line());
        }
        self.fail(marker.line(), format!("not YAML: {} (column {})", error.info(), marker.col() + 1))
    }

    fn next(&mut self) -> Option<(Event<'a>, usize)> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Some((event, span.start.line())),
            Some(Err(error)) => self.syntax_error(&error),
            None => Some((Event::StreamEnd, 0)),
        }
    }

    /// Reads the value that begins with an event.
    fn node(&mut self, event: Event, line: usize, depth: usize) -> Option<YamlNode> {
        if depth > MAX_DEPTH {
            return self.too_deep(line);
        }

        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => return self.alias(anchor, line, depth),
            Event::Scalar(text, style, anchor, tag) => {
                let is_text = tag.as_deref().is_some_and(|tag| tag.is_yaml_core_schema() && tag.suffix == "str");
                let is_plain = style == ScalarStyle::Plain && !is_text;
                (if is_plain { plain_value(&text) } else { YamlValue::Text(text.into_owned()) }, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (YamlValue::List(self.list(depth)?), anchor, tag),
            Event::MappingStart(anchor, tag) => (YamlValue::Map(self.map(depth)?), anchor, tag),
            _ => return self.fail(line, "not YAML: a value is missing"),
        };

        let mut node = YamlNode::new(self.origin, line, value);
        node.tag = tag.and_then(|tag| self.merge_tag(&tag, line));
        if node.tag == Some(MergeTag::Reset) {
            node.value = YamlValue::Null;
        }

        self.loading.charge(&node.location(), 1, 0)?;
        if anchor > 0 {
            self.anchors.insert(anchor, self.copy(&node, line)?);
        }
        Some(node)
    }

    fn merge_tag(&self, tag: &Tag, line: usize) -> Option<MergeTag> {
        match (tag.handle.as_str(), tag.suffix.as_str()) {
            ("!", "reset") => Some(MergeTag::Reset),
            ("!", "override") => Some(MergeTag::Override),
            (_, "str" | "int" | "float" | "bool" | "null" | "seq" | "map") if tag.is_yaml_core_schema() => None,
            // An unquoted password that begins with ! parses as a tag, so the message must not show it.
            _ => self
                .fail(line, "found an unknown tag, want !reset or !override; put a text that begins with ! in quotes"),
        }
    }

    fn copy(&self, node: &YamlNode, line: usize) -> Option<YamlNode> {
        let (values, bytes) = node.size();
        self.loading.charge(&self.origin.location.at_line(line), values, bytes)?;
        Some(YamlNode { line, ..node.clone() })
    }

    fn alias(&self, anchor: usize, line: usize, depth: usize) -> Option<YamlNode> {
        match self.anchors.get(&anchor) {
            None => self.fail(line, "found an alias inside its own anchor"),
            Some(node) if depth + node.height() > MAX_DEPTH => self.too_deep(line),
            Some(node) => self.copy(node, line),
        }
    }

    fn list(&mut self, depth: usize) -> Option<Vec<YamlNode>> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Some(items),
                (event, line) => items.push(self.node(event, line, depth + 1)?),
            }
        }
    }

    /// A map's own keys have priority over merged ones, and an earlier merged map has priority over a later one.
    fn map(&mut self, depth: usize) -> Option<YamlMap> {
        let mut map = YamlMap::new();
        let mut merged = Vec::new();
        loop {
            let (key, is_plain, line) = match self.next()? {
                (Event::MappingEnd, _) => break,
                (Event::Scalar(key, style, ..), line) if key.len() <= MAX_KEY_BYTES => {
                    (key.into_owned(), style == ScalarStyle::Plain, line)
                }
                (_, line) => {
                    return self.fail(line, format!("want a text of at most {MAX_KEY_BYTES} bytes as a key; put a value that begins with {{ in quotes"));
                }
            };

            let (event, value_line) = self.next()?;
            let node = YamlNode { line, ..self.node(event, value_line, depth + 1)? };
            if key == "<<" && is_plain {
                merged.extend(if let YamlValue::List(items) = node.value { items } else { vec![node] });
            } else if let Some(first) = map.get(&key) {
                self.fail::<()>(
                    line,
                    format!("found the key {} again, want it only in line {}", quoted(&key), first.line),
                );
            } else {
                map.insert(key, node);
            }
        }

        for source in merged {
            let YamlValue::Map(entries) = source.value else {
                return self.fail(source.line, "want a map or a list of maps after <<");
            };
            for (key, node) in entries {
                map.entry(key).or_insert(node);
            }
        }

        Some(map)
    }
}

fn plain_value(written: &str) -> YamlValue {
    match scalars::resolve(written) {
        PlainScalar::Null => YamlValue::Null,
        PlainScalar::Number(text) => YamlValue::Number { is_respelled: text != written, text },
        PlainScalar::Text(text) => YamlValue::Text(text),
    }
}
