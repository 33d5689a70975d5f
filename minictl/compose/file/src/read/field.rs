//! Typed readers for the YAML values and maps of a Compose file. There is no separate schema: a key is known if the
//! code looks it up.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use crate::{
    load_context::LoadContext,
    model::{Located, UntypedKey, UntypedValue},
    problem::{quoted, suggestion},
    syntax::{amounts, paths},
    tree::{YamlNode, YamlValue},
};

/// A service or other top-level entry. It collects the keys below it that the model has no field for (untyped keys).
pub(crate) struct KeyOwner<'a> {
    pub loading: &'a LoadContext<'a>,
    allowed: &'static [&'static str],
    untyped: RefCell<Vec<UntypedKey>>,
}

impl<'a> KeyOwner<'a> {
    pub fn new(loading: &'a LoadContext<'a>, allowed: &'static [&'static str]) -> Self {
        Self { loading, allowed, untyped: RefCell::default() }
    }

    pub fn reader(&'a self, node: &'a YamlNode, key: &str) -> FieldReader<'a> {
        FieldReader { owner: self, node, key: key.to_owned(), prefix: String::new() }
    }

    pub fn keep(&self, key: &str, value: Located<UntypedValue>) {
        self.untyped.borrow_mut().push(UntypedKey { key: key.to_owned(), value });
    }
}

/// One value. A method that returns `None` has reported an error, unless its comment says otherwise.
#[derive(Clone)]
pub(crate) struct FieldReader<'a> {
    pub owner: &'a KeyOwner<'a>,
    pub node: &'a YamlNode,
    /// The whole path, for messages.
    pub key: String,
    /// The path in the format of [`UntypedKey::key`], with a trailing dot.
    prefix: String,
}

impl<'a> FieldReader<'a> {
    pub fn report(&self, message: impl Into<String>) {
        self.owner.loading.error(&self.node.location(), &self.key, message);
    }

    pub fn fail<T>(&self, message: impl Into<String>) -> Option<T> {
        self.report(message);
        None
    }

    pub fn fail_expecting<T>(&self, want: &str) -> Option<T> {
        self.fail(format!("found {}, want {want}", self.node.shown()))
    }

    pub fn warn(&self, message: String) {
        self.owner.loading.warn(&self.node.location(), &self.key, message);
    }

    /// Looks up a variable in the scope of the file that this value comes from.
    pub fn variable(&self, name: &str) -> Option<Located<String>> {
        let loading = self.owner.loading;
        let location = self.node.location();
        loading.charge(&location, 0, 0)?;
        let value = loading.variable(&self.node.origin.variables, name)?;
        loading.charge(&location, 0, value.len())?;
        Some(Located { value, location, from_variable: true })
    }

    pub fn parsed<T>(&self, want: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.node.text().and_then(parse).or_else(|| self.fail_expecting(want))
    }

    /// Like `parsed`, for a parser whose error says what is expected.
    pub fn checked<T>(&self, parse: impl FnOnce(&str) -> Result<T, &'static str>) -> Option<T> {
        parse(&self.text()?).map_or_else(|want| self.fail_expecting(want), Some)
    }

    pub fn text(&self) -> Option<String> {
        self.parsed("a text", |text| Some(text.to_owned()))
    }

    /// An empty string yields `None` without an error, because `user: ${UNSET}` means no user.
    pub fn non_empty_text(&self) -> Option<String> {
        self.text().filter(|text| !text.is_empty())
    }

    pub fn one_of(&self, choices: &[&str]) -> Option<String> {
        self.parsed(&format!("one of {}", choices.join(", ")), |text| choices.contains(&text).then(|| text.to_owned()))
    }

    pub fn flag(&self) -> Option<bool> {
        self.parsed("true or false", flag_of)
    }

    pub fn count(&self) -> Option<u32> {
        self.number("a whole number from 0")
    }

    pub fn number<T: FromStr>(&self, want: &str) -> Option<T> {
        self.parsed(want, |text| text.parse().ok())
    }

    pub fn duration(&self) -> Option<Duration> {
        self.parsed("a duration with a unit, such as 30s or 1m30s", amounts::duration)
    }

    pub fn bytes(&self) -> Option<u64> {
        self.parsed("a size such as 512m or 2g", amounts::bytes)
    }

    /// Reads a file mode. YAML has already read an unquoted 0440 as octal.
    pub fn mode(&self) -> Option<u32> {
        let radix = if matches!(self.node.value, YamlValue::Number { .. }) { 10 } else { 8 };
        self.parsed("permissions such as 0440", |text| {
            u32::from_str_radix(text.trim_start_matches("0o"), radix).ok().filter(|mode| *mode <= 0o7777)
        })
    }

    pub fn path(&self) -> Option<PathBuf> {
        self.path_of(&self.parsed("a path", |text| (!text.is_empty()).then(|| text.to_owned()))?)
    }

    /// Makes a path on the user's machine absolute.
    pub fn path_of(&self, text: &str) -> Option<PathBuf> {
        let directory = &self.node.origin.directory;
        let Some(rest) = text.strip_prefix('~') else { return Some(paths::absolute(directory, text)) };
        match self.owner.loading.inputs.variable("HOME") {
            Some(home) => Some(paths::absolute(directory, format!("{home}/{rest}"))),
            None => self.fail("found a path that begins with ~, but the variable HOME is not set"),
        }
    }

    /// The items of a list, except empty ones.
    pub fn items(&self) -> Vec<Self> {
        match &self.node.value {
            YamlValue::Null => Vec::new(),
            YamlValue::List(items) => {
                items.iter().filter(|item| !item.is_null()).map(|node| Self { node, ..self.clone() }).collect()
            }
            // A string here could be a password, so the message does not show it.
            _ => self.fail("want a list, with a dash before each item").unwrap_or_default(),
        }
    }

    pub fn one_or_more(&self) -> Vec<Self> {
        if self.node.text().is_some() { vec![self.clone()] } else { self.items() }
    }

    /// The entries of a map with user-defined keys.
    pub fn entries(&self) -> Vec<(&'a str, Self)> {
        match &self.node.value {
            YamlValue::Null => Vec::new(),
            YamlValue::Map(map) => {
                // A name in a list of names or of `NAME=value` can come from a variable, so the path omits it.
                let shown = map.iter().map(|(name, node)| (name.as_str(), node, node.variable.is_none()));
                shown.map(|(name, node, is_shown)| (name, self.entry(if is_shown { name } else { "" }, node))).collect()
            }
            _ => self.fail("want a map, with lines such as NAME: value").unwrap_or_default(),
        }
    }

    fn entry(&self, name: &str, node: &'a YamlNode) -> Self {
        let point = if self.key.is_empty() || name.is_empty() { "" } else { "." };
        let key = format!("{}{point}{name}", self.key);
        Self { owner: self.owner, node, key, prefix: self.prefix.clone() }
    }

    /// Reads a map with fixed keys. `read` must look up all keys before it returns, or they count as unknown.
    pub fn fields<T>(&self, read: impl FnOnce(&MapReader<'a>) -> Option<T>) -> Option<T> {
        if self.node.map().is_none() && !self.node.is_null() {
            return self.fail_expecting("a map of keys");
        }
        let fields = MapReader { field: self.clone(), known_keys: RefCell::default(), is_checked: Cell::new(false) };
        let result = read(&fields);
        fields.check_other_keys();
        result
    }
}

fn flag_of(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// A map with fixed keys. A key without a value counts as missing.
pub(crate) struct MapReader<'a> {
    pub field: FieldReader<'a>,
    known_keys: RefCell<Vec<&'static str>>,
    is_checked: Cell<bool>,
}

/// A function that reads one value.
type ReadValue<'r, 'a, T> = &'r dyn Fn(&FieldReader<'a>) -> Option<T>;

impl<'a> MapReader<'a> {
    pub fn get(&self, key: &'static str) -> Option<FieldReader<'a>> {
        self.known_keys.borrow_mut().push(key);
        let node = self.field.node.get(key).filter(|node| !node.is_null())?;
        Some(FieldReader { prefix: format!("{}{key}.", self.field.prefix), ..self.field.entry(key, node) })
    }

    pub fn required(&self, key: &'static str) -> Option<FieldReader<'a>> {
        self.get(key).or_else(|| self.field.fail(format!("want the key {key}")))
    }

    pub fn value<T>(&self, key: &'static str, read: ReadValue<'_, 'a, T>) -> Option<T> {
        read(&self.get(key)?)
    }

    pub fn located<T>(&self, key: &'static str, read: ReadValue<'_, 'a, T>) -> Option<Located<T>> {
        let field = self.get(key)?;
        Some(field.node.located(read(&field)?))
    }

    pub fn text(&self, key: &'static str) -> Option<Located<String>> {
        self.located(key, &FieldReader::non_empty_text)
    }

    pub fn is_set(&self, key: &'static str) -> bool {
        self.value(key, &FieldReader::flag).unwrap_or(false)
    }

    pub fn items(&self, key: &'static str) -> Vec<FieldReader<'a>> {
        self.get(key).map(|field| field.items()).unwrap_or_default()
    }

    pub fn entries(&self, key: &'static str) -> Vec<(&'a str, FieldReader<'a>)> {
        self.get(key).map(|field| field.entries()).unwrap_or_default()
    }

    pub fn list<T>(&self, key: &'static str, read: ReadValue<'_, 'a, T>) -> Vec<Located<T>> {
        self.items(key).iter().filter_map(|item| Some(item.node.located(read(item)?))).collect()
    }

    /// A list of strings, without duplicates.
    pub fn texts(&self, key: &'static str) -> Vec<Located<String>> {
        last_of_each(self.list(key, &FieldReader::non_empty_text), Clone::clone)
    }

    pub fn plain_texts(&self, key: &'static str) -> Vec<String> {
        self.texts(key).into_iter().map(|text| text.value).collect()
    }

    /// A map of strings. A missing value becomes the empty string.
    pub fn pairs(&self, key: &'static str) -> BTreeMap<String, Located<String>> {
        let pairs = self.entries(key).into_iter().filter_map(|(name, field)| {
            let text = if field.node.is_null() { String::new() } else { field.text()? };
            Some((name.to_owned(), field.node.located(text)))
        });
        pairs.collect()
    }

    /// Reads the map of a key, if there is one.
    pub fn nested<T>(&self, key: &'static str, read: impl FnOnce(&Self) -> T) -> Option<T> {
        self.get(key)?.fields(|fields| Some(read(fields)))
    }

    /// The value of `x-minipod`.
    pub fn minipod(&self) -> Option<Located<UntypedValue>> {
        Some(self.get("x-minipod")?.node.to_untyped())
    }

    /// Finishes reading the owner's map, and returns the untyped keys found at any depth.
    pub fn untyped(&self) -> Vec<UntypedKey> {
        self.check_other_keys();
        let mut untyped = self.field.owner.untyped.take();
        untyped.sort_by_key(|untyped| untyped.value.location.clone());
        untyped
    }

    fn check_other_keys(&self) {
        if self.is_checked.replace(true) {
            return;
        }

        let known_keys = self.known_keys.borrow();
        let field = &self.field;
        let allowed = field.owner.allowed.iter().filter_map(|key| key.strip_prefix(&field.prefix));
        let untyped = allowed.filter(|key| !key.contains('.'));
        for (key, node) in field.node.map().into_iter().flatten().filter(|(key, _)| !known_keys.contains(&key.as_str()))
        {
            if untyped.clone().any(|untyped| untyped == key) {
                if has_meaningful_value(node) {
                    field.owner.keep(&format!("{}{key}", field.prefix), node.to_untyped());
                }
            } else if key == "x-minipod" {
                field.entry(key, node).report("want this key only in the project, a service or a volume");
            } else if key.starts_with("x-") {
                if key.len() <= 10 && strsim::osa_distance(&key.to_ascii_lowercase(), "x-minipod") <= 1 {
                    field.entry(key, node).warn("this key has no effect; did you mean x-minipod?".to_owned());
                }
            } else {
                let known: BTreeSet<&str> = known_keys.iter().copied().chain(untyped.clone()).collect();
                let hint = suggestion(key, known.iter().copied()).unwrap_or_else(|| match known.len() {
                    ..=12 => format!(", want one of {}", Vec::from_iter(known).join(", ")),
                    _ => "; check its indentation, or begin a key of your own with x-".to_owned(),
                });
                field.owner.loading.error(
                    &node.location(),
                    &field.key,
                    format!("found the unknown key {}{hint}", quoted(key)),
                );
            }
        }
    }
}

fn has_meaningful_value(node: &YamlNode) -> bool {
    match &node.value {
        YamlValue::Null => false,
        YamlValue::Text(text) => !matches!(text.as_str(), "" | "false"),
        YamlValue::Number { .. } => true,
        YamlValue::List(items) => !items.is_empty(),
        YamlValue::Map(map) => !map.is_empty(),
    }
}

/// Deduplicates items by identity. The last one wins, at the position of the first.
pub(crate) fn last_of_each<T, K: Ord>(items: Vec<Located<T>>, identity: fn(&T) -> K) -> Vec<Located<T>> {
    let mut kept = Vec::new();
    let mut positions = BTreeMap::new();
    for item in items {
        match positions.entry(identity(&item.value)) {
            Entry::Occupied(position) => kept[*position.get()] = item,
            Entry::Vacant(position) => {
                position.insert(kept.len());
                kept.push(item);
            }
        }
    }

    kept
}
