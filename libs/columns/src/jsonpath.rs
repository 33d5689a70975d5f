//! kubectl's JSONPath templates: text with `{…}` in it. Braces contain paths, quoted text, or `range PATH` … `end`.
//!
//! The syntax is at <https://kubernetes.io/docs/reference/kubectl/jsonpath/>. Paths have `.name`, `['name']`, `[0]`,
//! `[-1]`, `[1:3]`, `[*]`, `..name` and filters: `[?(@.type=="Ready")]`. A path to a missing value gives nothing. A
//! template without braces is a path if it begins with `.`, `$` or `[`.

use std::cmp::Ordering;

use serde_json::Value;

/// Maximum depth of nested ranges, and of nested filters. Without this limit a long template could overflow the stack.
const MAX_DEPTH: usize = 16;

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq)]
enum Part {
    Text(String),
    Value(Path),
    Range(Path, Vec<Part>),
}

/// A path to values in an object. The outer list has the segments of the path, and an inner list has the alternatives
/// of one segment: `.x['a', 'b']` is `[[x], [a, b]]`. All values that `a` finds come before the values that `b` finds.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Path(Vec<Vec<Step>>);

#[derive(Debug, Clone, PartialEq)]
enum Step {
    /// The member with this name.
    Member(String),
    /// The member with this name, which was in quotes. If there is no such member, the name is used as a path, as in
    /// kubectl: `['a.b']` then means `.a.b`.
    Quoted(String),
    /// The element with this index. A negative index counts from the end.
    Element(i64),
    /// `[start:end:step]`: the elements from `start` up to `end`, which is excluded.
    Slice(Option<i64>, Option<i64>, usize),
    /// All members or elements.
    All,
    /// The value itself and all values in it, at any depth.
    Descendants,
    /// The members or elements for which the condition is true. A condition without a relation is true if its operand
    /// finds a value.
    Filter(Operand, Option<(Relation, Operand)>),
}

#[derive(Debug, Clone, PartialEq)]
enum Operand {
    Path(Path),
    Value(Value),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relation {
    Equal,
    Unequal,
    Less,
    AtMost,
    More,
    AtLeast,
}

/// The comparison operators. Longer ones come first, such as `<=` before `<`, because the first match wins.
const RELATIONS: [(&str, Relation); 6] = [
    ("==", Relation::Equal),
    ("!=", Relation::Unequal),
    ("<=", Relation::AtMost),
    (">=", Relation::AtLeast),
    ("<", Relation::Less),
    (">", Relation::More),
];

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// When the text is not a template. The error says what is wrong, and where.
    pub fn parse(text: &str) -> Result<Self, String> {
        if !text.contains('{') && text.starts_with(['.', '$', '[']) {
            return Ok(Self(vec![Part::Value(Path::parse(text)?)]));
        }

        // Each open range has its path, and the parts that precede the range.
        let mut open: Vec<(Path, Vec<Part>)> = Vec::new();
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            if !before.is_empty() {
                parts.push(Part::Text(before.to_owned()));
            }

            let mut reader = Reader { text: after, depth: 0 };
            loop {
                reader.skip_spaces();
                if reader.take("}") {
                    break;
                } else if reader.text.is_empty() {
                    return Err(format!("{{{after}: the brace is not closed"));
                } else if reader.text.starts_with(['"', '\'']) {
                    parts.push(Part::Text(reader.quoted()?));
                } else if reader.word("range") {
                    reader.skip_spaces();
                    if open.len() >= MAX_DEPTH {
                        return Err(format!("more than {MAX_DEPTH} ranges in each other"));
                    }
                    open.push((reader.path()?, std::mem::take(&mut parts)));
                } else if reader.word("end") {
                    let (path, outer) = open.pop().ok_or("{end} without a {range}")?;
                    let inner = std::mem::replace(&mut parts, outer);
                    parts.push(Part::Range(path, inner));
                } else {
                    parts.push(Part::Value(reader.path()?));
                }
            }
            rest = reader.text;
        }

        if !rest.is_empty() {
            parts.push(Part::Text(rest.to_owned()));
        }
        if open.is_empty() { Ok(Self(parts)) } else { Err("a {range} has no {end}".to_owned()) }
    }

    /// Renders the template: replaces each path with the values that it finds in `object`.
    #[must_use]
    pub fn render(&self, object: &Value) -> String {
        let mut out = String::new();
        render(&self.0, object, &mut out);
        out
    }
}

fn render(parts: &[Part], object: &Value, out: &mut String) {
    for part in parts {
        match part {
            Part::Text(text) => out.push_str(text),
            Part::Value(path) => out.push_str(&join(&path.of(object), " ")),
            Part::Range(path, parts) => path.of(object).iter().for_each(|one| render(parts, one, out)),
        }
    }
}

/// Joins values as text: strings without quotes, everything else as JSON.
#[must_use]
pub fn join(values: &[&Value], between: &str) -> String {
    let texts = values.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    texts.collect::<Vec<_>>().join(between)
}

impl Path {
    /// Parses a path. The braces and the first dot are optional.
    ///
    /// # Errors
    /// When the text is not a path. The error says what is wrong, and where.
    pub fn parse(text: &str) -> Result<Self, String> {
        let inner = text.trim();
        let inner = inner.strip_prefix('{').and_then(|inner| inner.strip_suffix('}')).unwrap_or(inner).trim();
        if inner.is_empty() {
            return Err("the path is empty: want one such as .metadata.name".to_owned());
        }
        let mut reader = Reader { text: inner, depth: 0 };
        let path = reader.path()?;
        if reader.text.is_empty() { Ok(path) } else { Err(reader.syntax_error("the end")) }
    }

    /// The values that the path finds in an object.
    #[must_use]
    pub fn of<'a>(&self, object: &'a Value) -> Vec<&'a Value> {
        let mut found = vec![object];
        for steps in &self.0 {
            found = steps.iter().flat_map(|step| found.iter().flat_map(move |&value| step.of(value))).collect();
        }
        found
    }
}

impl Step {
    fn of<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        match self {
            Step::Member(name) => value.get(name).into_iter().collect(),
            Step::Quoted(name) => {
                let on_path = || name.split('.').try_fold(value, |value, name| value.get(name));
                value.get(name).or_else(on_path).into_iter().collect()
            }
            Step::Element(place) => {
                let all = value.as_array().map(Vec::as_slice).unwrap_or_default();
                from_end(*place, all.len()).and_then(|index| all.get(index)).into_iter().collect()
            }
            Step::Slice(from, to, step) => {
                let all = value.as_array().map(Vec::as_slice).unwrap_or_default();
                let from = from.and_then(|place| from_end(place, all.len())).unwrap_or(0);
                let to = to.map_or(all.len(), |place| from_end(place, all.len()).unwrap_or(0)).min(all.len());
                all.get(from..to).unwrap_or_default().iter().step_by(*step).collect()
            }
            Step::All => children(value),
            Step::Descendants => {
                let mut found = Vec::new();
                let mut next = vec![value];
                while let Some(value) = next.pop() {
                    found.push(value);
                    next.extend(children(value).into_iter().rev());
                }
                found
            }
            Step::Filter(left, relation) => {
                children(value).into_iter().filter(|one| is_true(one, left, relation.as_ref())).collect()
            }
        }
    }
}

fn children(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(all) => all.iter().collect(),
        Value::Object(all) => all.values().collect(),
        _ => Vec::new(),
    }
}

/// Converts a JSONPath index, which counts from the end if negative, to a list index. `None` if it is before the first
/// element.
fn from_end(index: i64, length: usize) -> Option<usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    usize::try_from(if index < 0 { index.saturating_add(length) } else { index }).ok()
}

fn is_true(one: &Value, left: &Operand, relation: Option<&(Relation, Operand)>) -> bool {
    let Some((relation, right)) = relation else { return !left.of(one).is_empty() };
    let left = left.of(one);
    let right = right.of(one);
    let (Some(left), Some(right)) = (left.first(), right.first()) else { return false };
    let order = match (left, right) {
        (Value::Number(left), Value::Number(right)) => left.as_f64().partial_cmp(&right.as_f64()),
        (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
        (left, right) => (left == right).then_some(Ordering::Equal),
    };

    match relation {
        Relation::Equal => order == Some(Ordering::Equal),
        Relation::Unequal => order != Some(Ordering::Equal),
        Relation::Less => order == Some(Ordering::Less),
        Relation::More => order == Some(Ordering::Greater),
        Relation::AtMost => matches!(order, Some(Ordering::Less | Ordering::Equal)),
        Relation::AtLeast => matches!(order, Some(Ordering::Greater | Ordering::Equal)),
    }
}

impl Operand {
    fn of<'a>(&'a self, one: &'a Value) -> Vec<&'a Value> {
        match self {
            Operand::Path(path) => path.of(one),
            Operand::Value(value) => vec![value],
        }
    }
}

/// The rest of a template that is not parsed yet.
struct Reader<'a> {
    text: &'a str,
    /// The filter nesting depth at the current position.
    depth: usize,
}

impl Reader<'_> {
    fn syntax_error(&self, wanted: &str) -> String {
        let rest: String = self.text.chars().take(30).collect();
        if rest.is_empty() { format!("it ends where {wanted} should be") } else { format!("{rest:?}: want {wanted}") }
    }

    fn skip_spaces(&mut self) {
        self.text = self.text.trim_start();
    }

    fn take(&mut self, what: &str) -> bool {
        let rest = self.text.strip_prefix(what);
        self.text = rest.unwrap_or(self.text);
        rest.is_some()
    }

    fn expect(&mut self, what: &str) -> Result<(), String> {
        self.skip_spaces();
        if self.take(what) { Ok(()) } else { Err(self.syntax_error(what)) }
    }

    /// Consumes `word` if it comes next. A longer name that begins with `word` does not match.
    fn word(&mut self, word: &str) -> bool {
        let rest = self.text.strip_prefix(word).filter(|rest| !rest.starts_with(is_name_char));
        self.text = rest.unwrap_or(self.text);
        rest.is_some()
    }

    fn path(&mut self) -> Result<Path, String> {
        if self.depth > MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} filters in each other"));
        }

        let before = self.text;
        let mut steps = Vec::new();

        // `$` and `@` both mean the value to which the path is applied.
        let _ = self.take("$") || self.take("@");
        loop {
            if self.take("..") {
                steps.push(vec![Step::Descendants]);
                self.member(&mut steps)?;
            } else if self.take(".") {
                self.member(&mut steps)?;
            } else if self.take("[") {
                steps.push(self.bracket()?);
            } else if steps.is_empty() && self.text.starts_with(|c| is_name_char(c) || c == '\\') && self.text == before
            {
                self.member(&mut steps)?;
            } else if self.text == before {
                return Err(self.syntax_error("a path such as .metadata.name"));
            } else {
                return Ok(Path(steps));
            }
        }
    }

    /// Parses the part after a dot. It may be empty: `{.}` is the object itself, and `.[0]` is the same as `[0]`.
    fn member(&mut self, steps: &mut Vec<Vec<Step>>) -> Result<(), String> {
        if self.take("*") {
            steps.push(vec![Step::All]);
            return Ok(());
        }

        let mut name = String::new();
        loop {
            let end = self.text.find(|c| !is_name_char(c)).unwrap_or(self.text.len());
            let (part, rest) = self.text.split_at(end);
            name.push_str(part);
            self.text = rest;

            // A backslash escapes the next character, as in .metadata.labels.app\.kubernetes\.io/name.
            if !self.take("\\") {
                break;
            }

            let mut rest = self.text.chars();
            name.push(rest.next().ok_or_else(|| self.syntax_error("a character"))?);
            self.text = rest.as_str();
        }

        if !name.is_empty() {
            steps.push(vec![Step::Member(name)]);
        } else if self.text.starts_with('.') {
            return Err(self.syntax_error("a name"));
        }
        Ok(())
    }

    /// Parses the part after `[`.
    fn bracket(&mut self) -> Result<Vec<Step>, String> {
        self.skip_spaces();
        let steps = if self.take("*") {
            vec![Step::All]
        } else if self.take("?") {
            vec![self.filter()?]
        } else if self.text.starts_with(['"', '\'']) {
            let mut names = vec![Step::Quoted(self.quoted()?)];
            while self.comma() {
                names.push(Step::Quoted(self.quoted()?));
            }
            names
        } else {
            self.indices()?
        };
        self.expect("]")?;
        Ok(steps)
    }

    fn comma(&mut self) -> bool {
        self.skip_spaces();
        let is_comma = self.take(",");
        self.skip_spaces();
        is_comma
    }

    fn indices(&mut self) -> Result<Vec<Step>, String> {
        let from = self.number()?;
        if self.take(":") {
            let to = self.number()?;
            let step = if self.take(":") { self.number()? } else { None };
            let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0);
            let step = step.ok_or_else(|| self.syntax_error("a step of 1 or more before it"))?;
            return Ok(vec![Step::Slice(from, to, step)]);
        }

        let wanted = "a number, a name in quotes, * or ?(…)";
        let mut indices = vec![Step::Element(from.ok_or_else(|| self.syntax_error(wanted))?)];
        while self.comma() {
            indices.push(Step::Element(self.number()?.ok_or_else(|| self.syntax_error(wanted))?));
        }
        Ok(indices)
    }

    fn number(&mut self) -> Result<Option<i64>, String> {
        let end = self.text.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(self.text.len());
        let (number, rest) = self.text.split_at(end);
        if number.is_empty() {
            return Ok(None);
        }
        let read = number.parse().map_err(|_| self.syntax_error("a number"))?;
        self.text = rest;
        Ok(Some(read))
    }

    /// Parses the part after `?`.
    fn filter(&mut self) -> Result<Step, String> {
        self.expect("(")?;
        let left = self.operand()?;
        self.skip_spaces();
        let relation = RELATIONS.into_iter().find(|(sign, _)| self.take(sign));
        let relation = relation.map(|(_, relation)| self.operand().map(|right| (relation, right))).transpose()?;
        self.expect(")")?;
        Ok(Step::Filter(left, relation))
    }

    fn operand(&mut self) -> Result<Operand, String> {
        self.skip_spaces();
        if self.text.starts_with(['"', '\'']) {
            return self.quoted().map(|text| Operand::Value(text.into()));
        }

        if self.text.starts_with(['@', '$', '.']) {
            self.depth += 1;
            let path = self.path()?;
            self.depth -= 1;
            return Ok(Operand::Path(path));
        }

        let end = self.text.find([')', ' ', '=', '!', '<', '>']).unwrap_or(self.text.len());
        let (word, rest) = self.text.split_at(end);
        let value = serde_json::from_str(word)
            .map_err(|_| self.syntax_error("@.NAME, a text in quotes, a number, true or false"))?;
        self.text = rest;
        Ok(Operand::Value(value))
    }

    /// Parses a string in single or double quotes, with escapes such as `\n` and `\t`.
    fn quoted(&mut self) -> Result<String, String> {
        let mut rest = self.text.chars();
        let quote =
            rest.next().filter(|c| matches!(c, '"' | '\'')).ok_or_else(|| self.syntax_error("a text in quotes"))?;
        let mut text = String::new();
        loop {
            match rest.next() {
                None => return Err(self.syntax_error("a text in quotes that ends")),
                Some(c) if c == quote => break,
                Some('\\') => match rest.next() {
                    Some('n') => text.push('\n'),
                    Some('t') => text.push('\t'),
                    Some('r') => text.push('\r'),
                    Some(c) => text.push(c),
                    None => {}
                },
                Some(c) => text.push(c),
            }
        }

        self.text = rest.as_str();
        Ok(text)
    }
}

/// Whether a character needs no backslash in a member's name.
fn is_name_char(c: char) -> bool {
    !c.is_whitespace()
        && !matches!(c, '.' | '[' | ']' | '{' | '}' | '(' | ')' | '=' | '!' | '<' | '>' | ',' | '"' | '\'' | '\\' | '*')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn list() -> Value {
        let pod = |name: &str, ip: &str, ready: &str, restarts: i64| {
            json!({
                "metadata": {"labels": {"app.kubernetes.io/name": "web"}, "name": name},
                "status": {"podIP": ip, "conditions": [{"type": "Initialized", "status": "True"}, {"type": "Ready", "status": ready}]},
                "restarts": restarts, "up": ready == "True",
            })
        };
        json!({"kind": "List", "items": [pod("a", "10.0.0.1", "True", 0), pod("b", "10.0.0.2", "False", 3), pod("c", "", "True", 12)]})
    }

    #[test]
    fn jsonpath_templates_are_evaluated() {
        for (template, shown) in [
            ("{.kind}", "List"),
            (".kind", "List"),
            ("{$.kind}: {.items[0].metadata.name}!", "List: a!"),
            ("{.items[*].metadata.name}", "a b c"),
            ("{.items[:-9].metadata.name}|{.items[-9:].metadata.name}", "|a b c"),
            ("{.items[-1].metadata.name}{'\\n'}", "c\n"),
            ("{.items[0:2].metadata.name}", "a b"),
            ("{.items[::2].metadata.name}", "a c"),
            ("{.items[0,2].metadata.name}", "a c"),
            ("{.items[1]['restarts', 'up']}", "3 false"),
            ("{.items[*]['metadata.name', 'status.podIP']}", "a b c 10.0.0.1 10.0.0.2 "),
            ("{.items[0]['metadata.none', 'none.name']}", ""),
            (
                "{range .items[*]}{.metadata.name}{\"\\t\"}{.status.podIP}{\"\\n\"}{end}",
                "a\t10.0.0.1\nb\t10.0.0.2\nc\t\n",
            ),
            (
                "{range .items[*]}[{range .status.conditions[*]}{.type} {end}]{end}",
                "[Initialized Ready ][Initialized Ready ][Initialized Ready ]",
            ),
            ("{.items[?(@.metadata.name==\"b\")].status.podIP}", "10.0.0.2"),
            ("{.items[?(@.metadata.name != 'b')].status.podIP}", "10.0.0.1 "),
            ("{.items[?(@.restarts>2)].metadata.name}", "b c"),
            ("{.items[?(@.restarts <= 3)].metadata.name}", "a b"),
            ("{.items[?(@.up==true)].metadata.name}", "a c"),
            ("{.items[?(@.status.conditions[?(@.type=='Ready')].status=='True')].metadata.name}", "a c"),
            ("{.items[?(@.missing)].metadata.name}", ""),
            ("{.items[0].metadata.labels.app\\.kubernetes\\.io/name}", "web"),
            ("{.items[0].metadata.labels['app.kubernetes.io/name']}", "web"),
            ("{..name}", "a b c"),
            ("{.items[0].metadata}", r#"{"labels":{"app.kubernetes.io/name":"web"},"name":"a"}"#),
            ("{.items[0].metadata.*}", r#"{"app.kubernetes.io/name":"web"} a"#),
            ("{.nothing[3].at.all}", ""),
            ("{.items[9].metadata.name}", ""),
            ("plain", "plain"),
            ("", ""),
        ] {
            let parsed = Template::parse(template).unwrap_or_else(|error| panic!("{template}: {error}"));
            assert_eq!(parsed.render(&list()), shown, "{template}");
        }
    }

    #[test]
    fn invalid_jsonpath_templates_are_reported() {
        for (template, part) in [
            ("{.kind", "not closed"),
            ("{range .items[*]}", "no {end}"),
            ("{end}", "without a {range}"),
            ("{.items[}", "want a number"),
            ("{.items[0}", "want ]"),
            ("{.items[?(@.a && @.b)]}", "want )"),
            ("{.items[?(@.a==b)]}", "text in quotes"),
            ("{.items[::0]}", "step"),
            ("{.a...b}", "want a name"),
            ("{'open}", "that ends"),
            ("{=}", "want a path"),
        ] {
            let error = Template::parse(template).expect_err(template);
            assert!(error.contains(part), "{template}: {error}");
        }

        let deep = "{.a[?(@".repeat(100);
        assert!(Template::parse(&deep).is_err());
        let deep = format!("{{{}", ".a[?(@".repeat(100_000));
        assert!(Template::parse(&deep).is_err_and(|error| error.contains("in each other")));
        assert!(Path::parse("{}").is_err() && Path::parse(" ").is_err());
        assert_eq!(Path::parse("metadata.name"), Path::parse("{.metadata.name}"));
    }
}
