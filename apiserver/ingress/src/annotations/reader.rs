//! Hands out each annotation once, and collects the notes on those that are invalid or that nobody has asked for.

use std::collections::BTreeMap;

use crate::{
    note::{Note, Stage},
    text::quoted,
};

/// The start of the annotations of ingress-nginx.
const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// The domains of the annotations of ingress controllers. Each stands also for the domains below it.
const CONTROLLER_DOMAINS: [&str; 12] = [
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
    "haproxy.router.openshift.io",
    "konghq.com",
    "apisix.apache.org",
    "projectcontour.io",
    "ingress.pomerium.io",
    "higress.io",
];
/// A controller's annotation with one of these words in its name may keep clients out. The names are compared without
/// their separators, so that a misspelled guard counts too.
const GUARD_WORDS: [&str; 22] = [
    "auth",
    "snippet",
    "satisfy",
    "sourcerange",
    "whitelist",
    "blacklist",
    "blocklist",
    "allowlist",
    "denylist",
    "allowed",
    "cidrs",
    "securitygroups",
    "middlewares",
    "plugin",
    "polic",
    "jwt",
    "waf",
    "modsecurity",
    "owasp",
    "passthrough",
    "tlsoptions",
    "verify",
];
/// These values turn a guard off.
const OFF: [&str; 3] = ["", "false", "off"];
/// The end of a note on an annotation that stops the Ingress.
pub(crate) const REFUSED: &str = "Until then the gateway answers 503 for this Ingress";

/// A value, or the words for a value that would be right.
pub(super) type Parsed<T> = Result<T, String>;

pub(super) struct Reader<'a> {
    all: &'a BTreeMap<String, String>,
    /// The annotations of ingress-nginx that nobody has taken yet, without their prefix.
    rest: BTreeMap<&'a str, &'a str>,
    notes: Vec<Note>,
}

impl<'a> Reader<'a> {
    pub fn new(all: &'a BTreeMap<String, String>) -> Reader<'a> {
        let rest = all.iter().filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value.trim()))).collect();
        Reader { all, rest, notes: Vec::new() }
    }

    pub fn has(&self, name: &str) -> bool {
        self.rest.contains_key(name)
    }

    /// Takes an annotation without which the routes are still safe. An empty value counts as absent.
    pub fn option<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> Option<T> {
        let value = self.rest.remove(name).filter(|value| !value.is_empty())?;
        let note = |wanted| {
            let message = format!("{}. The gateway ignores this value", problem(name, value, wanted));
            self.notes.push(Note::warning(Stage::Route, "InvalidAnnotation", message));
        };
        parse(value).map_err(note).ok()
    }

    /// Takes an annotation without which a backend would get other requests than its owner wants.
    pub fn essential<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> Option<T> {
        let value = self.rest.remove(name).filter(|value| !value.is_empty())?;
        parse(value).map_err(|wanted| self.refuse(Stage::Route, &problem(name, value, wanted))).ok()
    }

    /// Takes an annotation that keeps clients out. An empty value may be a slip in a template, so `parse` gets it too.
    pub fn guard<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> Option<T> {
        let value = self.rest.remove(name)?;
        parse(value).map_err(|wanted| self.refuse(Stage::Guard, &problem(name, value, wanted))).ok()
    }

    /// Stops the Ingress, because the guard `name` does not work without the annotation `missing`.
    pub fn refuse_incomplete(&mut self, name: &str, missing: &str) {
        self.refuse(Stage::Guard, &format!("the annotation {PREFIX}{name} needs {PREFIX}{missing}: add it"));
    }

    fn refuse(&mut self, stage: Stage, problem: &str) {
        let reason = if stage == Stage::Guard { "InvalidGuard" } else { "InvalidAnnotation" };
        self.notes.push(Note::fatal(stage, reason, format!("{problem}. {REFUSED}")));
    }

    /// All notes. The Ingress is not safe to serve if one of them is fatal.
    pub fn finish(mut self) -> Vec<Note> {
        for (name, value) in self.all {
            let own = name.strip_prefix(PREFIX);
            if own.is_some_and(|name| !self.rest.contains_key(name)) {
                continue;
            }
            let name_shown = quoted(name);
            if is_guard(name) && !OFF.contains(&value.trim()) {
                let message = format!(
                    "the gateway does not know the annotation {name_shown}, which may keep clients out: replace or \
                     remove it. {REFUSED}"
                );
                self.notes.push(Note::fatal(Stage::Guard, "UnknownGuard", message));
            } else if own.is_some() {
                let message = format!("the gateway does not know the annotation {name_shown}, and ignores it");
                self.notes.push(Note::warning(Stage::Route, "UnknownAnnotation", message));
            }
        }
        self.notes
    }
}

fn problem(name: &str, value: &str, wanted: String) -> String {
    format!("the annotation {PREFIX}{name} has the value {}: write ", quoted(value)) + &wanted
}

fn is_guard(annotation: &str) -> bool {
    let Some((domain, name)) = annotation.split_once('/') else { return false };
    let is_below = |parent: &&str| domain.strip_suffix(parent).is_some_and(|it| it.is_empty() || it.ends_with('.'));
    let letters: String = name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect();
    CONTROLLER_DOMAINS.iter().any(is_below) && GUARD_WORDS.iter().any(|word| letters.contains(word))
}

/// Reads the spellings that ingress-nginx accepts.
pub(super) fn boolean(text: &str) -> Parsed<bool> {
    match text {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Ok(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Ok(false),
        _ => Err("true or false".to_owned()),
    }
}

pub(super) fn number(text: &str) -> Parsed<u32> {
    text.parse().map_err(|_| format!("a whole number from 0 to {}", u32::MAX))
}

/// The text itself, if `is_valid`.
pub(super) fn checked(text: &str, is_valid: bool, wanted: &str) -> Parsed<String> {
    if is_valid { Ok(text.to_owned()) } else { Err(wanted.to_owned()) }
}
