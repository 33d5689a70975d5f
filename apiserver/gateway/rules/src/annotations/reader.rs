//! Hands each annotation of an Ingress to a parser once, and collects notes (diagnostics) about those that are invalid
//! or that no parser consumed.

use std::collections::BTreeMap;

use super::{
    RESPONSE_HEADERS,
    unknown::{self, Effect, PREFIX},
};
use crate::{
    note::{NEEDLESS, Note, Stage},
    text::quoted,
};

/// The last sentence of a note about an annotation that disables the Ingress.
pub(crate) const REFUSED: &str = "Until then the gateway answers 503 for this Ingress";

/// The parsed value, or a description of what was expected.
pub(super) type Parsed<T> = Result<T, String>;

pub(super) struct Reader<'a> {
    all: &'a BTreeMap<String, String>,
    /// The annotations that are not consumed yet. The ingress-nginx prefix is stripped.
    rest: BTreeMap<&'a str, &'a str>,
    found: AnnotationFindings,
}

#[derive(Default)]
pub(super) struct AnnotationFindings {
    /// The Ingress is not safe to serve if one of them is fatal.
    pub notes: Vec<Note>,
    pub closes_hosts: bool,
    pub is_https_only: bool,
}

/// Whether an annotation is meant for the gateway (minipod's built-in ingress proxy) or for another ingress controller.
pub(crate) fn is_for_routes(annotation: &str) -> bool {
    unknown::is_of_controller(annotation) || annotation == RESPONSE_HEADERS
}

impl<'a> Reader<'a> {
    pub fn new(all: &'a BTreeMap<String, String>) -> Reader<'a> {
        let rest = all
            .iter()
            .filter(|(name, _)| is_for_routes(name))
            .map(|(name, value)| (name.strip_prefix(PREFIX).unwrap_or(name), value.trim()))
            .collect();
        Reader { all, rest, found: AnnotationFindings::default() }
    }

    pub fn peek(&self, name: &str) -> Option<&'a str> {
        self.rest.get(name).copied()
    }

    pub fn has(&self, name: &str) -> bool {
        self.rest.contains_key(name)
    }

    /// Consumes an annotation without which the routes are still safe. An empty value counts as absent.
    pub fn option<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> Option<T> {
        let value = self.rest.remove(name).filter(|value| !value.is_empty())?;
        let note = |wanted| {
            let message = format!("{}. The gateway ignores this value", problem(name, value, wanted));
            self.found.notes.push(Note::warning(Stage::Route, "InvalidAnnotation", message));
        };
        parse(value).map_err(note).ok()
    }

    /// Consumes an annotation without which the backend would receive different requests than its owner intends.
    pub fn essential<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> Option<T> {
        let value = self.rest.remove(name).filter(|value| !value.is_empty())?;
        parse(value).map_err(|wanted| self.refuse(Stage::Route, &problem(name, value, wanted))).ok()
    }

    /// Consumes an *access rule*: an annotation that restricts clients. An empty value may be a mistake in a template,
    /// so `parse` gets it too.
    pub fn guard<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> Option<T> {
        let value = self.rest.remove(name)?;
        parse(value).map_err(|wanted| self.refuse(Stage::Guard, &problem(name, value, wanted))).ok()
    }

    /// Disables the Ingress, because the access rule `name` does not work without the annotation `missing`.
    pub fn refuse_incomplete(&mut self, name: &str, missing: &str) {
        self.refuse(Stage::Guard, &format!("the annotation {PREFIX}{name} needs {PREFIX}{missing}: add it"));
    }

    fn refuse(&mut self, stage: Stage, problem: &str) {
        let reason = if stage == Stage::Guard { "InvalidGuard" } else { "InvalidAnnotation" };
        self.found.notes.push(Note::fatal(stage, reason, format!("{problem}. {REFUSED}")));
    }

    /// Consumes a snippet. The error of `parse` names a directive that the gateway does not support.
    pub fn snippet<T: Default>(&mut self, name: &str, parse: impl FnOnce(&str) -> Parsed<T>) -> T {
        self.rest.remove(name).map_or_else(|| Ok(T::default()), parse).unwrap_or_else(|cause| {
            let problem = format!("the gateway cannot follow the annotation {PREFIX}{name} at {cause}");
            self.refuse_unknown(&problem, name == "server-snippet");
            T::default()
        })
    }

    fn refuse_unknown(&mut self, problem: &str, closes_hosts: bool) {
        let others = if closes_hosts { ", and for all others of its hosts" } else { "" };
        self.found.notes.push(Note::fatal(Stage::Guard, "UnknownGuard", format!("{problem}. {REFUSED}{others}")));
        self.found.closes_hosts |= closes_hosts;
    }

    /// Classifies the annotations that no parser consumed.
    pub fn finish(mut self) -> AnnotationFindings {
        let rest = std::mem::take(&mut self.rest);
        let asks_no_certificate = rest.get("auth-tls-verify-client") == Some(&"off");
        for (&short, &value) in &rest {
            let name = full_name(short);
            // Many charts repeat an annotation for several controllers.
            let own = short.split_once('/').map(|(_, own)| own).filter(|own| !rest.contains_key(own));
            let own_value = own.and_then(|own| self.all.get(&full_name(own)));
            let is_repeated = own_value.is_some_and(|own| own.trim() == value);
            let shown = quoted(&name);
            let advice = unknown::advice(&name);

            match if is_repeated { Effect::Needless } else { unknown::effect(&name, value) } {
                Effect::Usual => {}
                Effect::HttpsOnly => self.found.is_https_only = true,
                Effect::Needless => {
                    let message = format!("the gateway does not need the annotation {shown}, and ignores it");
                    self.found.notes.push(Note::warning(Stage::Route, NEEDLESS, message));
                }
                Effect::Other => {
                    let advice = advice.map(|advice| format!(": {advice}")).unwrap_or_default();
                    let message = format!("the gateway does not know the annotation {shown}, and ignores it{advice}");
                    self.found.notes.push(Note::warning(Stage::Route, "UnknownAnnotation", message));
                }
                effect @ (Effect::AccessRule | Effect::HostAccessRule) => {
                    let problem = format!(
                        "the gateway does not know the annotation {shown}, which may keep clients out: {}",
                        advice.unwrap_or("replace or remove it")
                    );
                    let is_off = asks_no_certificate && short.starts_with("auth-tls-") && short != "auth-tls-match-cn";
                    self.refuse_unknown(&problem, effect == Effect::HostAccessRule && !is_off);
                }
            }
        }

        self.found
    }
}

fn full_name(name: &str) -> String {
    if name.contains('/') { name.to_owned() } else { format!("{PREFIX}{name}") }
}

fn problem(name: &str, value: &str, wanted: String) -> String {
    format!("the annotation {} has the value {}: write ", full_name(name), quoted(value)) + &wanted
}

/// Parses a boolean in any spelling that ingress-nginx accepts.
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
