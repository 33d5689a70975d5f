//! Parses and evaluates label selectors (`app=web`) and field selectors (`spec.nodeName=node-a`). A label selector
//! comes from text or from a protobuf message, a field selector only from text.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use crate::{
    Kind, names,
    v1::{self, Object, object},
};

/// An invalid selector.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    /// The text does not follow the grammar.
    #[error("selector {text:?}: found {found} at byte {at}, want {wanted}")]
    Syntax {
        /// The whole selector.
        text: String,
        /// Byte offset.
        at: usize,
        /// The text at this offset.
        found: String,
        /// The text that would be valid there.
        wanted: &'static str,
    },
    /// A string in the selector is not a valid label key or value.
    #[error("selector: {what} {value:?}: {wanted}")]
    Label {
        /// `key` or `value`.
        what: &'static str,
        /// The invalid text.
        value: String,
        /// Description of what is valid.
        wanted: &'static str,
    },
    /// An operator that does not exist.
    #[error("selector: operator {operator:?} of key {key:?}: want In, NotIn, Exists or DoesNotExist")]
    Operator {
        /// The key of the label.
        key: String,
        /// The operator.
        operator: String,
    },
    /// An operator with invalid values.
    #[error("selector: key {key:?}: {operator} {wanted}, found {count} values")]
    Values {
        /// The key of the label.
        key: String,
        /// The operator.
        operator: String,
        /// The number of values.
        count: usize,
        /// Description of what is valid.
        wanted: &'static str,
    },
    /// A field that this kind of object cannot be selected by.
    #[error("field selector: {kind} has no selectable field {field:?}; it has {known}")]
    UnknownField {
        /// The kind of the objects.
        kind: Kind,
        /// The unknown field.
        field: String,
        /// All selectable fields.
        known: String,
    },
}

/// How a requirement tests a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operator {
    /// The label exists and has one of the values.
    In,
    /// The label is absent or has none of the values.
    NotIn,
    /// The label exists.
    Exists,
    /// The label is absent.
    DoesNotExist,
    /// The label exists, and its value is an integer greater than the requirement's value.
    Gt,
    /// The label exists, and its value is an integer less than the requirement's value.
    Lt,
}

impl Operator {
    /// The operator of that name.
    pub fn parse(name: &str) -> Option<Operator> {
        Some(match name {
            "In" => Operator::In,
            "NotIn" => Operator::NotIn,
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::DoesNotExist,
            "Gt" => Operator::Gt,
            "Lt" => Operator::Lt,
            _ => return None,
        })
    }

    /// The name in a manifest.
    pub fn as_str(self) -> &'static str {
        match self {
            Operator::In => "In",
            Operator::NotIn => "NotIn",
            Operator::Exists => "Exists",
            Operator::DoesNotExist => "DoesNotExist",
            Operator::Gt => "Gt",
            Operator::Lt => "Lt",
        }
    }

    /// Checks that the values suit the operator. For example, `In` needs at least one value, and `Exists` takes none.
    pub fn check_values(self, values: &[String]) -> names::Check {
        match self {
            Operator::In | Operator::NotIn if values.is_empty() => Err("needs at least one value"),
            Operator::Exists | Operator::DoesNotExist if !values.is_empty() => Err("takes no values"),
            Operator::Gt | Operator::Lt => match values {
                [value] if value.parse::<i64>().is_ok() => Ok(()),
                _ => Err("needs exactly one value, an integer"),
            },
            _ => Ok(()),
        }
    }

    /// Whether a label satisfies the operator with these `values`. `actual` is the label's value, or `None` if the
    /// label is absent. If `values` are invalid for the operator, the result is always `false`.
    pub fn met(self, actual: Option<&str>, values: &[String]) -> bool {
        let listed = |actual: &str| values.iter().any(|value| value == actual);
        let compare = |larger: bool| match (actual.map(str::parse::<i64>), values) {
            (Some(Ok(actual)), [value]) => {
                value.parse::<i64>().is_ok_and(|value| if larger { actual > value } else { actual < value })
            }
            _ => false,
        };

        match self {
            Operator::In => actual.is_some_and(listed),
            Operator::NotIn => !values.is_empty() && !actual.is_some_and(listed),
            Operator::Exists => actual.is_some() && values.is_empty(),
            Operator::DoesNotExist => actual.is_none() && values.is_empty(),
            Operator::Gt => compare(true),
            Operator::Lt => compare(false),
        }
    }
}

fn not_a_label(what: &'static str, value: &str, wanted: &'static str) -> SelectorError {
    SelectorError::Label { what, value: value.to_owned(), wanted }
}

/// One condition of a [`LabelSelector`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Requirement {
    /// The key of the label.
    pub key: String,
    /// How the label is tested.
    pub operator: Operator,
    /// The values to compare the label with, sorted and without duplicates.
    pub values: Vec<String>,
}

impl Requirement {
    fn new(key: &str, operator: Operator, mut values: Vec<String>) -> Result<Requirement, SelectorError> {
        names::qualified_name(key).map_err(|wanted| not_a_label("key", key, wanted))?;
        operator.check_values(&values).map_err(|wanted| SelectorError::Values {
            key: key.to_owned(),
            operator: operator.as_str().to_owned(),
            count: values.len(),
            wanted,
        })?;
        for value in &values {
            names::label_value(value).map_err(|wanted| not_a_label("value", value, wanted))?;
        }

        values.sort_unstable();
        values.dedup();
        Ok(Requirement { key: key.to_owned(), operator, values })
    }

    /// Whether these labels meet the requirement.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.operator.met(labels.get(&self.key).map(String::as_str), &self.values)
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let values = self.values.join(",");
        match (self.operator, self.values.len()) {
            (Operator::In, 1) => write!(f, "{key}={values}"),
            (Operator::NotIn, 1) => write!(f, "{key}!={values}"),
            (Operator::In, _) => write!(f, "{key} in ({values})"),
            (Operator::NotIn, _) => write!(f, "{key} notin ({values})"),
            (Operator::Exists, _) => f.write_str(key),
            (Operator::DoesNotExist, _) => write!(f, "!{key}"),
            (Operator::Gt, _) => write!(f, "{key}>{values}"),
            (Operator::Lt, _) => write!(f, "{key}<{values}"),
        }
    }
}

/// A label selector. It selects the objects that meet all its requirements, and without requirements all objects.
/// `Display` prints its text form.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash, PartialOrd, Ord)]
pub struct LabelSelector {
    /// Sorted, so that equal selectors are equal values.
    requirements: Vec<Requirement>,
}

impl LabelSelector {
    /// Parses text such as `a=b,c!=d,e in (x,y),f notin (z),g,!h,i>1,j<2`. An empty string selects everything.
    ///
    /// # Errors
    /// A syntax error, or an invalid label key or value.
    pub fn parse(text: &str) -> Result<LabelSelector, SelectorError> {
        let mut parser = Parser { text, offset: 0 };
        let mut requirements = Vec::new();
        if parser.peek() != Token::End {
            loop {
                requirements.push(parser.requirement()?);
                match parser.next() {
                    (_, Token::End) => break,
                    (_, Token::Symbol(",")) => {}
                    found => return Err(parser.error(found, "',' or the end")),
                }
            }
        }

        Ok(LabelSelector::sorted(requirements))
    }

    /// Converts the message that manifests contain. An empty message selects everything. An absent message selects
    /// nothing, and the caller has to handle that case.
    ///
    /// # Errors
    /// An unknown operator, the wrong number of values, or an invalid label key or value.
    pub fn from_message(message: &v1::LabelSelector) -> Result<LabelSelector, SelectorError> {
        let mut requirements = Vec::with_capacity(message.match_labels.len() + message.match_expressions.len());
        for (key, value) in &message.match_labels {
            requirements.push(Requirement::new(key, Operator::In, vec![value.clone()])?);
        }

        for expression in &message.match_expressions {
            let key = &expression.key;
            let name = &expression.operator;
            let operator = Operator::parse(name).filter(|operator| !matches!(operator, Operator::Gt | Operator::Lt));
            let operator =
                operator.ok_or_else(|| SelectorError::Operator { key: key.clone(), operator: name.clone() })?;
            requirements.push(Requirement::new(key, operator, expression.values.clone())?);
        }

        Ok(LabelSelector::sorted(requirements))
    }

    fn sorted(mut requirements: Vec<Requirement>) -> LabelSelector {
        requirements.sort_unstable();
        requirements.dedup();
        LabelSelector { requirements }
    }

    /// Adds `key in (value)` or, with `negate`, `key notin (value)`, for matchLabelKeys and mismatchLabelKeys.
    ///
    /// # Errors
    /// An invalid label key or value.
    pub fn and(mut self, key: &str, value: &str, negate: bool) -> Result<LabelSelector, SelectorError> {
        let operator = if negate { Operator::NotIn } else { Operator::In };
        self.requirements.push(Requirement::new(key, operator, vec![value.to_owned()])?);
        Ok(LabelSelector::sorted(self.requirements))
    }

    /// The requirements, sorted by key.
    pub fn requirements(&self) -> &[Requirement] {
        &self.requirements
    }

    /// Whether the selector has no requirements, and so selects every object.
    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Whether the selector selects an object with these labels.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.requirements.iter().all(|requirement| requirement.matches(labels))
    }
}

impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, requirement) in self.requirements.iter().enumerate() {
            write!(f, "{}{requirement}", if index > 0 { "," } else { "" })?;
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    Symbol(&'static str),
    End,
}

struct Parser<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Parser<'a> {
    /// Reads the next token. Returns it with its byte offset.
    fn next(&mut self) -> (usize, Token<'a>) {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        let start = self.offset + (rest.len() - rest.trim_start().len());
        let rest = rest.trim_start();
        const SYMBOLS: [&str; 9] = ["==", "!=", "=", "!", ">", "<", "(", ")", ","];
        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| rest.starts_with(symbol)) {
            self.offset = start + symbol.len();
            return (start, Token::Symbol(symbol));
        }

        let end = rest.find(|c: char| c.is_whitespace() || "=!<>(),".contains(c)).unwrap_or(rest.len());
        self.offset = start + end;
        (start, rest.get(..end).filter(|word| !word.is_empty()).map_or(Token::End, Token::Word))
    }

    fn peek(&mut self) -> Token<'a> {
        let at = self.offset;
        let (_, token) = self.next();
        self.offset = at;
        token
    }

    fn error(&self, found: (usize, Token), wanted: &'static str) -> SelectorError {
        let (at, token) = found;
        let found = match token {
            Token::Word(word) => format!("{word:?}"),
            Token::Symbol(symbol) => format!("'{symbol}'"),
            Token::End => "the end".to_owned(),
        };
        SelectorError::Syntax { text: self.text.to_owned(), at, found, wanted }
    }

    fn requirement(&mut self) -> Result<Requirement, SelectorError> {
        let absent = self.peek() == Token::Symbol("!");
        if absent {
            self.next();
        }

        let key = match self.next() {
            (_, Token::Word(word)) => word,
            found => return Err(self.error(found, "a label's key")),
        };
        if absent {
            return Requirement::new(key, Operator::DoesNotExist, Vec::new());
        }
        if matches!(self.peek(), Token::End | Token::Symbol(",")) {
            return Requirement::new(key, Operator::Exists, Vec::new());
        }

        let (operator, values) = match self.next() {
            (_, Token::Symbol("=" | "==")) => (Operator::In, vec![self.value()?]),
            (_, Token::Symbol("!=")) => (Operator::NotIn, vec![self.value()?]),
            (_, Token::Symbol(">")) => (Operator::Gt, vec![self.value()?]),
            (_, Token::Symbol("<")) => (Operator::Lt, vec![self.value()?]),
            (_, Token::Word("in")) => (Operator::In, self.values()?),
            (_, Token::Word("notin")) => (Operator::NotIn, self.values()?),
            found => return Err(self.error(found, "=, ==, !=, in, notin, > or <")),
        };
        Requirement::new(key, operator, values)
    }

    /// Reads one value. If a comma or the end comes first, the value is empty.
    fn value(&mut self) -> Result<String, SelectorError> {
        if matches!(self.peek(), Token::End | Token::Symbol(",")) {
            return Ok(String::new());
        }
        match self.next() {
            (_, Token::Word(word)) => Ok(word.to_owned()),
            found => Err(self.error(found, "a label's value")),
        }
    }

    /// Reads a list of values such as `(a, b)`. A missing value is an empty one, so `()` has one value.
    fn values(&mut self) -> Result<Vec<String>, SelectorError> {
        match self.next() {
            (_, Token::Symbol("(")) => {}
            found => return Err(self.error(found, "'('")),
        }

        let mut values = vec![String::new()];
        loop {
            match self.next() {
                (_, Token::Symbol(")")) => return Ok(values),
                (_, Token::Symbol(",")) => values.push(String::new()),
                (at, Token::Word(word)) => match values.last_mut() {
                    Some(last) if last.is_empty() => word.clone_into(last),
                    _ => return Err(self.error((at, Token::Word(word)), "',' or ')'")),
                },
                found => return Err(self.error(found, "',' or ')'")),
            }
        }
    }
}

/// A field selector for one kind of object. It selects the objects for which all comparisons hold. `Display` prints its
/// text form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldSelector {
    kind: Kind,
    /// The comparisons, each as `(field, value, equal)`. `equal` is true for `=` and `==`, and false for `!=`.
    terms: Vec<(String, String, bool)>,
}

/// Reads a field of an object as text.
type FieldReader = fn(&Object) -> Cow<'_, str>;

/// The selectable fields of a kind.
fn fields(kind: Kind) -> Vec<(&'static str, FieldReader)> {
    let mut fields: Vec<(&'static str, FieldReader)> =
        vec![("metadata.name", |object| object.meta().name.as_str().into())];

    // As in Kubernetes, most cluster-scoped kinds have this field too, with an empty value.
    if !matches!(kind, Kind::Node | Kind::Namespace) {
        fields.push(("metadata.namespace", |object| object.meta().namespace.as_str().into()));
    }

    macro_rules! read {
        ($variant:ident, $name:ident => $value:expr) => {
            |object| match &object.kind {
                Some(object::Kind::$variant($name)) => Cow::from($value),
                _ => Cow::from(""),
            }
        };
    }
    macro_rules! involved {
        ($field:ident) => {
            read!(Event, event => event.involved_object.as_ref().map_or("", |object| object.$field.as_str()))
        };
    }

    let more: &[(&'static str, FieldReader)] = match kind {
        Kind::Pod => &[
            ("spec.nodeName", read!(Pod, pod => pod.spec().node_name.as_str())),
            ("spec.restartPolicy", read!(Pod, pod => pod.spec().restart_policy.as_str())),
            ("spec.schedulerName", read!(Pod, pod => pod.spec().scheduler_name.as_str())),
            ("spec.serviceAccountName", read!(Pod, pod => pod.spec().service_account_name.as_str())),
            ("spec.hostNetwork", read!(Pod, pod => bool_text(pod.spec().host_network))),
            ("status.phase", read!(Pod, pod => pod.phase().as_str())),
            ("status.podIP", read!(Pod, pod => pod.status().pod_ip.as_str())),
            ("status.nominatedNodeName", read!(Pod, pod => pod.status().nominated_node_name.as_str())),
        ],
        Kind::Node => &[("spec.unschedulable", read!(Node, node => bool_text(node.spec().unschedulable)))],
        Kind::Namespace => &[(
            "status.phase",
            read!(Namespace, namespace => namespace.status.as_ref().map_or("", |status| status.phase.as_str())),
        )],
        Kind::Event => &[
            ("involvedObject.kind", involved!(kind)),
            ("involvedObject.namespace", involved!(namespace)),
            ("involvedObject.name", involved!(name)),
            ("involvedObject.uid", involved!(uid)),
            ("involvedObject.apiVersion", involved!(api_version)),
            ("involvedObject.resourceVersion", involved!(resource_version)),
            ("involvedObject.fieldPath", involved!(field_path)),
            ("reason", read!(Event, event => event.reason.as_str())),
            ("reportingComponent", read!(Event, event => event.reporting_component.as_str())),
            ("source", read!(Event, event => event_source(event))),
            ("type", read!(Event, event => event.r#type.as_str())),
        ],
        Kind::Secret => &[("type", read!(Secret, secret => secret.r#type.as_str()))],
        Kind::Job => &[("status.successful", |job| count_field(job, "status.succeeded"))],
        Kind::ReplicaSet | Kind::ReplicationController => {
            &[("status.replicas", |set| count_field(set, "status.replicas"))]
        }
        Kind::ResourceSlice => &[
            ("spec.nodeName", |slice| content_field(slice, "spec.nodeName").into()),
            ("spec.driver", |slice| content_field(slice, "spec.driver").into()),
        ],
        _ => &[],
    };
    fields.extend_from_slice(more);
    fields
}

/// Reads the field at `path` (such as `spec.type`) from a document, which is an object that is stored as JSON. Returns
/// the value as text; empty if the field is absent.
fn content_field(object: &Object, path: &str) -> String {
    let content = object.as_document().and_then(|document| document.fields().ok()).unwrap_or_default().into();
    match path.split('.').fold(&content, |value: &serde_json::Value, name| &value[name]) {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Like [`content_field`], for a number that is absent if it is 0.
fn count_field(object: &Object, path: &str) -> Cow<'static, str> {
    let text = content_field(object, path);
    if text.is_empty() { "0".into() } else { text.into() }
}

fn bool_text(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// The component of the event's source. If there is none, the reporting component, as in Kubernetes.
fn event_source(event: &v1::Event) -> &str {
    let component = event.source.as_ref().map_or("", |source| source.component.as_str());
    if component.is_empty() { &event.reporting_component } else { component }
}

impl FieldSelector {
    /// Parses text such as `spec.nodeName=node-a,status.phase!=Running`. In a value, a backslash must escape each ',',
    /// '=' and '\'. An empty string selects everything.
    ///
    /// # Errors
    /// A syntax error, or a field that this kind cannot be selected by.
    pub fn parse(kind: Kind, text: &str) -> Result<FieldSelector, SelectorError> {
        let paths: &[&str] = match kind {
            Kind::Service => &["spec.clusterIP", "spec.type"],
            Kind::CertificateSigningRequest => &["spec.signerName"],
            _ => &[],
        };
        FieldSelector::parse_for_documents(kind, text, paths)
    }

    /// Like [`FieldSelector::parse`], for objects that are stored as JSON. `paths` lists additional selectable fields
    /// in that JSON, such as `spec.color`.
    ///
    /// # Errors
    /// As [`FieldSelector::parse`].
    pub fn parse_for_documents(kind: Kind, text: &str, paths: &[&str]) -> Result<FieldSelector, SelectorError> {
        let known: Vec<&str> = fields(kind).into_iter().map(|(name, _)| name).chain(paths.iter().copied()).collect();
        let mut terms = Vec::new();
        let mut at = 0;
        for term in split_terms(text) {
            let start = at;
            at += term.len() + 1;
            if term.trim().is_empty() {
                continue;
            }

            let Some((position, symbol)) = operator(term) else {
                return Err(syntax(text, start, &format!("{term:?}"), "field=value, field==value or field!=value"));
            };
            let field = term.get(..position).unwrap_or_default().trim();
            let value = term.get(position + symbol.len()..).unwrap_or_default().trim();
            let value = unescape(value).ok_or_else(|| {
                syntax(text, start, &format!("{value:?}"), "a value with '\\', ',' and '=' escaped by '\\'")
            })?;

            if !known.contains(&field) {
                return Err(SelectorError::UnknownField { kind, field: field.to_owned(), known: known.join(", ") });
            }
            terms.push((field.to_owned(), value, symbol != "!="));
        }

        Ok(FieldSelector { kind, terms })
    }

    /// Whether the selector has no comparisons, and so selects every object of its kind.
    pub fn is_everything(&self) -> bool {
        self.terms.is_empty()
    }

    /// The number of comparisons.
    pub fn comparisons(&self) -> usize {
        self.terms.len()
    }

    /// The value that the selector requires of this field; `None` if it requires none. A caller can look up this value
    /// in an index, instead of testing every object.
    pub fn exact(&self, field: &str) -> Option<&str> {
        self.terms.iter().find(|(name, _, equal)| *name == field && *equal).map(|(_, value, _)| value.as_str())
    }

    /// Whether the selector selects this object. It never selects an object of another kind.
    pub fn matches(&self, object: &Object) -> bool {
        if object.kind_of() != Some(self.kind) {
            return false;
        }
        if self.terms.is_empty() {
            return true;
        }

        let known = fields(self.kind);
        self.terms.iter().all(|(field, value, equal)| {
            let read = known.iter().find(|(name, _)| name == field).map(|(_, read)| read);
            let found = read.map_or_else(|| content_field(object, field).into(), |read| read(object));
            (found == value.as_str()) == *equal
        })
    }
}

impl fmt::Display for FieldSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (field, value, equal)) in self.terms.iter().enumerate() {
            let value = value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
            write!(f, "{}{field}{}{value}", if index > 0 { "," } else { "" }, if *equal { "=" } else { "!=" })?;
        }
        Ok(())
    }
}

fn syntax(text: &str, at: usize, found: &str, wanted: &'static str) -> SelectorError {
    SelectorError::Syntax { text: text.to_owned(), at, found: found.to_owned(), wanted }
}

/// Splits at the commas that are not escaped with a backslash.
fn split_terms(text: &str) -> Vec<&str> {
    let mut escaped = false;
    text.split(|c| {
        let splits = c == ',' && !escaped;
        escaped = c == '\\' && !escaped;
        splits
    })
    .collect()
}

/// Finds the first operator that is not escaped. Returns its byte offset and its text.
fn operator(term: &str) -> Option<(usize, &'static str)> {
    let mut escaped = false;
    for (position, c) in term.char_indices() {
        let rest = term.get(position..).unwrap_or_default();
        if !escaped && let Some(symbol) = ["!=", "==", "="].into_iter().find(|symbol| rest.starts_with(symbol)) {
            return Some((position, symbol));
        }
        escaped = c == '\\' && !escaped;
    }
    None
}

fn unescape(value: &str) -> Option<String> {
    let mut out = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => out.push(chars.next().filter(|next| matches!(next, '\\' | ',' | '='))?),
            ',' | '=' => return None,
            c => out.push(c),
        }
    }

    Some(out)
}

#[cfg(test)]
#[path = "selector_tests.rs"]
mod tests;
