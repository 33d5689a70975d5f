//! Builds trees from the YAML parser's events, with a stack for the collections that are still open. Aliases are
//! replaced by copies, whose total size is limited.

use std::{borrow::Cow, collections::HashMap};

use saphyr_parser::{Event, Parser, ScalarStyle, Tag};

use super::{
    plain::resolve,
    spaces,
    tree::{Key, MAX_DEPTH, MAX_DOCUMENTS, Map, Node, Tree, at, max_copied_bytes, max_nodes, too_deep, too_many},
};
use crate::problem::Problem;

/// Reads all documents; empty documents are left out.
///
/// # Errors
/// The first syntax error, or a limit that the text exceeds.
pub(super) fn read(text: &str) -> Result<Vec<Node>, Problem> {
    read_with(Reader::default(), text)
}

/// Like [`read`], with the rules for request bodies, see [`Reader::is_request`].
pub(super) fn read_request(text: &str) -> Result<Vec<Node>, Problem> {
    read_with(Reader { is_request: true, ..Reader::default() }, text)
}

fn read_with(reader: Reader, text: &str) -> Result<Vec<Node>, Problem> {
    let mut reader = Reader { max_nodes: max_nodes(text), max_copied_bytes: max_copied_bytes(text), ..reader };
    let mut parser = Parser::new_from_str(text);
    while let Some(event) = parser.next_event() {
        let (event, span) = event.map_err(|error| {
            let marker = error.marker();
            // The parser's scanner reads ahead, so its own limit (255 flow collections) can be reached before MAX_DEPTH
            // is checked.
            if error.info().contains("recursion limit") {
                return too_deep(marker.line());
            }

            let because = non_yaml_line(text, marker.line()).or_else(|| odd_space(text, marker.line(), error.info()));
            because.unwrap_or_else(|| {
                at(marker.line(), format!("not YAML: {} (column {})", error.info(), marker.col() + 1))
            })
        })?;
        reader.event(event, span.start.line())?;
    }

    Ok(reader.documents)
}

/// Looks for two common mistakes near a syntax error: a comment that begins with `//`, and a code block that was copied
/// from Markdown together with its backtick fences.
fn non_yaml_line(text: &str, line: usize) -> Option<Problem> {
    // YAML can fold such a line and the following ones into one scalar, so the parser reports the error at a later
    // line.
    if let Some((index, _)) = text.lines().take(line).enumerate().find(|(_, line)| line.starts_with("//")) {
        return Some(at(index + 1, "found a line that begins with //, want # before a comment, and none in JSON"));
    }
    let found = text.lines().nth(line.checked_sub(1)?)?.trim();
    found
        .starts_with("```")
        .then(|| at(line, format!("found {found:?}, want the lines between the marks of Markdown alone")))
}

/// The unusual space that causes a syntax error, if there is one. The space is the cause if the error vanishes or moves
/// when a plain space replaces it.
fn odd_space(text: &str, line: usize, info: &str) -> Option<Problem> {
    let found = spaces::find(text, line)?;
    let mended = spaces::with_ascii_spaces(text, found.line);
    let mut parser = Parser::new_from_str(&mended);
    let error = std::iter::from_fn(|| parser.next_event()).find_map(Result::err);
    let is_same = error.is_some_and(|error| error.marker().line() == line && error.info() == info);
    (!is_same).then(|| at(found.line, found.message))
}

#[derive(Default)]
struct Reader {
    /// As in Kubernetes' API server: numbers and booleans may be keys, the values y and n are booleans, and the tag
    /// `!!binary` is supported.
    is_request: bool,
    documents: Vec<Node>,
    count: usize,
    stack: Vec<OpenCollection>,
    anchors: HashMap<usize, Anchored>,
    nodes: usize,
    max_nodes: usize,
    copied_bytes: usize,
    max_copied_bytes: usize,
}

/// A collection that is not complete yet.
struct OpenCollection {
    line: usize,
    anchor: usize,
    content: Content,
}

enum Content {
    List(Vec<Node>),
    Map {
        pairs: Map,
        /// The key whose value is read next.
        key: Option<MapKey>,
        /// Maps that the key `<<` merges into this one.
        merges: Vec<Map>,
    },
}

enum MapKey {
    Name(Key),
    Merge,
}

struct Anchored {
    node: Node,
    nodes: usize,
    bytes: usize,
    height: usize,
}

impl Reader {
    fn event(&mut self, event: Event, line: usize) -> Result<(), Problem> {
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => Ok(()),
            Event::DocumentStart(_) => {
                self.count += 1;
                self.anchors.clear();
                if self.count > MAX_DOCUMENTS {
                    return Err(at(line, format!("more than {MAX_DOCUMENTS} documents")));
                }
                Ok(())
            }
            Event::SequenceStart(anchor, tag) => {
                known_tag(tag.as_deref(), &["seq"], line)?;
                self.open(line, anchor, Content::List(Vec::new()))
            }
            Event::MappingStart(anchor, tag) => {
                known_tag(tag.as_deref(), &["map"], line)?;
                self.open(line, anchor, Content::Map { pairs: Vec::new(), key: None, merges: Vec::new() })
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(),
            Event::Alias(id) => self.alias(id, line),
            Event::Scalar(text, style, anchor, tag) => self.scalar(text, style, anchor, tag.as_deref(), line),
        }
    }

    fn open(&mut self, line: usize, anchor: usize, content: Content) -> Result<(), Problem> {
        if self.stack.len() >= MAX_DEPTH {
            return Err(too_deep(line));
        }
        if self.key_is_next() {
            return Err(at(line, "a key must be text, found a collection"));
        }
        self.stack.push(OpenCollection { line, anchor, content });
        Ok(())
    }

    fn key_is_next(&self) -> bool {
        matches!(self.stack.last(), Some(OpenCollection { content: Content::Map { key: None, .. }, .. }))
    }

    fn close(&mut self) -> Result<(), Problem> {
        let Some(open) = self.stack.pop() else { return Err(at(0, "not YAML: an end without a beginning")) };
        let tree = match open.content {
            Content::List(items) => Tree::List(items),
            Content::Map { mut pairs, merges, .. } => {
                merge(&mut pairs, merges);
                Tree::Map(pairs)
            }
        };
        self.add(Node { line: u32::try_from(open.line).unwrap_or(u32::MAX), tree }, open.anchor)
    }

    fn alias(&mut self, id: usize, line: usize) -> Result<(), Problem> {
        if self.key_is_next() {
            return Err(at(line, "a key must be text, found an alias"));
        }

        let Some(anchored) = self.anchors.get(&id) else {
            return Err(at(line, "an alias of something that contains it"));
        };
        let nodes = anchored.nodes;
        let bytes = anchored.bytes;
        if self.stack.len() + anchored.height > MAX_DEPTH {
            return Err(too_deep(line));
        }

        self.charge(nodes, bytes, line)?;
        let Some(node) = self.anchors.get(&id).map(|anchored| anchored.node.clone()) else { return Ok(()) };
        self.place(node, line)
    }

    /// Counts values and copied bytes against the limits, before the copy is made.
    fn charge(&mut self, nodes: usize, bytes: usize, line: usize) -> Result<(), Problem> {
        self.nodes = self.nodes.saturating_add(nodes);
        self.copied_bytes = self.copied_bytes.saturating_add(bytes);
        if self.nodes > self.max_nodes || self.copied_bytes > self.max_copied_bytes {
            return Err(too_many(line, self.max_nodes));
        }
        Ok(())
    }

    fn scalar(
        &mut self,
        text: Cow<str>,
        style: ScalarStyle,
        anchor: usize,
        tag: Option<&Tag>,
        line: usize,
    ) -> Result<(), Problem> {
        let tags = ["binary", "str", "int", "float", "bool", "null"];
        let tag = known_tag(tag, &tags[usize::from(!self.is_request)..], line)?;
        let plain = style == ScalarStyle::Plain;
        let tree = match tag {
            Some("str" | "!") => Tree::Text(text.clone().into_owned()),
            None if !plain => Tree::Text(text.clone().into_owned()),
            Some("binary") => {
                let bytes = crate::base64::decode(&text).ok_or_else(|| at(line, "!!binary wants base64"))?;
                Tree::Text(String::from_utf8_lossy(&bytes).into_owned())
            }
            None if self.is_request && !self.key_is_next() && matches!(&*text, "y" | "Y" | "n" | "N") => {
                Tree::Bool(text.eq_ignore_ascii_case("y"))
            }
            _ => resolve(&text).ok_or_else(|| at(line, format!("found {text}: JSON has no such number")))?,
        };
        let agrees = match tag {
            Some("int" | "float") => matches!(tree, Tree::Number(_)),
            Some("bool") => matches!(tree, Tree::Bool(_)),
            Some("null") => tree == Tree::Null,
            _ => true,
        };
        if !agrees {
            return Err(at(line, "found a value that is not what its tag says".to_owned()));
        }

        let number = u32::try_from(line).unwrap_or(u32::MAX);
        if let Some(OpenCollection { content: Content::Map { key: key @ None, .. }, .. }) = self.stack.last_mut() {
            *key = Some(match tree {
                Tree::Text(name) if name == "<<" && plain => MapKey::Merge,
                Tree::Text(name) => MapKey::Name(Key { line: number, name }),
                Tree::Number(name) if name == text || self.is_request => MapKey::Name(Key { line: number, name }),
                Tree::Bool(value) if self.is_request => MapKey::Name(Key { line: number, name: value.to_string() }),
                _ => {
                    return Err(at(
                        line,
                        format!("found the key {text}, which YAML reads as no text: put it in quotes"),
                    ));
                }
            });
            return Ok(());
        }

        self.add(Node { line: number, tree }, anchor)
    }

    /// Adds a complete value to its collection. If the value has an anchor (`anchor` is not 0), keeps a copy for its
    /// aliases.
    fn add(&mut self, node: Node, anchor: usize) -> Result<(), Problem> {
        let line = node.line as usize;
        self.charge(1, 0, line)?;
        if anchor > 0 {
            let (nodes, bytes) = node.size();
            // The copy that is kept for the aliases counts too.
            self.charge(nodes, bytes, line)?;
            let height = node.height();
            self.anchors.insert(anchor, Anchored { node: node.clone(), nodes, bytes, height });
        }

        self.place(node, line)
    }

    fn place(&mut self, node: Node, line: usize) -> Result<(), Problem> {
        match self.stack.last_mut().map(|open| &mut open.content) {
            None if node.tree == Tree::Null => {}
            None => self.documents.push(node),
            Some(Content::List(items)) => items.push(node),
            Some(Content::Map { pairs, key, merges }) => match key.take() {
                Some(MapKey::Name(key)) => pairs.push((key, node)),
                Some(MapKey::Merge) if is_mergeable(&node) => merges.extend(maps(node)),
                Some(MapKey::Merge) => return Err(at(line, "<< wants a map or a list of maps")),
                // This cannot happen: scalar() handles the keys.
                None => {}
            },
        }

        Ok(())
    }
}

fn is_mergeable(node: &Node) -> bool {
    match &node.tree {
        Tree::Map(_) => true,
        Tree::List(items) => items.iter().all(|item| matches!(item.tree, Tree::Map(_))),
        _ => false,
    }
}

fn maps(node: Node) -> Vec<Map> {
    match node.tree {
        Tree::Map(map) => vec![map],
        Tree::List(items) => items.into_iter().flat_map(maps).collect(),
        _ => Vec::new(),
    }
}

/// Adds merged pairs to a map. The map's own keys have priority, then those of earlier merged maps.
fn merge(pairs: &mut Map, merges: Vec<Map>) {
    if merges.is_empty() {
        return;
    }
    let mut known: std::collections::HashSet<String> = pairs.iter().map(|(key, _)| key.name.clone()).collect();
    for (key, node) in merges.into_iter().flatten() {
        if known.insert(key.name.clone()) {
            pairs.push((key, node));
        }
    }
}

/// The short name of a tag, such as `str` for `!!str`. Accepts the tags of YAML's core schema that are in `allowed`,
/// and the tag `!`. Any other tag is an error.
fn known_tag<'a>(tag: Option<&'a Tag>, allowed: &[&str], line: usize) -> Result<Option<&'a str>, Problem> {
    let Some(tag) = tag else { return Ok(None) };
    if tag.handle.is_empty() && tag.suffix == "!" || tag.handle == "!" && tag.suffix.is_empty() {
        return Ok(Some("!"));
    }
    if tag.is_yaml_core_schema() && allowed.contains(&tag.suffix.as_str()) {
        return Ok(Some(tag.suffix.as_str()));
    }
    // YAML reads an unquoted password that begins with "!" as a tag. So the message must not quote the tag.
    Err(at(line, "found a tag that means nothing in a manifest: put a text that begins with ! in quotes".to_owned()))
}
