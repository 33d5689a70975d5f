//! Orders the rules of a host, so that every request that ingress-nginx would protect with an access rule (a `guard`)
//! meets that rule or is rejected.
//!
//! The gateway (minipod's built-in ingress proxy) follows Kubernetes' path semantics. ingress-nginx differs in two
//! ways:
//!
//! - It treats `ImplementationSpecific` as `Prefix`, so `/a` does not match `/ab`.
//! - After one rewrite or `use-regex`, every path of the host is a case-insensitive regex (a *pattern*) for the start
//!   of the request path. The longest one comes first, even before `Exact` paths.
//!
//! A host whose rules have different access rules gets extra routes for these requests.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{HashMap, HashSet},
};

use minipod_api_types::PathType;
use minipod_routing::route::PathMatch;

use super::{
    access_rules,
    budget::{self, ReachedLimit},
    context::{Candidate, PlannedRoute, SiteContext, SiteDraft},
};
use crate::{
    ingress::{Ingress, Rule, Target},
    note::{Note, Stage},
    paths::{Path, REGEX_METACHARACTERS, Rank},
    text::{describe_host, quoted},
};

/// A rule's position in ingress-nginx's regex order. The number is a tie-breaker for rules with the same path.
type Position<'a> = (Reverse<(usize, &'a str)>, u8);
/// The tie-breaker for a rule that ingress-nginx drops, because an older one has the same path and type.
const REPEATED: u8 = 2;

#[derive(Clone, Copy)]
struct Location<'a> {
    candidate: Candidate<'a>,
    position: Position<'a>,
    /// The Ingress with an `Exact` rule of the same text. ingress-nginx then adds a slash to this one.
    exact_duplicate: Option<&'a Ingress>,
}

impl<'a> Location<'a> {
    /// The rule as ingress-nginx interprets it on a host with patterns. `None` if it never gets a request there.
    fn pattern(&self) -> Option<&'a Rule> {
        let rule = self.candidate.rule;
        match rule.text.as_str() {
            _ if self.position.1 == REPEATED => None,
            "" | "/" => (rule.path.rank > Rank::Exact).then_some(rule),
            _ => Some(rule.as_pattern(self.exact_duplicate.is_some())),
        }
    }

    /// Whether the path contains regex metacharacters that the gateway takes literally.
    fn is_literal(&self) -> bool {
        let rule = self.candidate.rule;
        rule.text.contains(REGEX_METACHARACTERS) && (!rule.path.is_pattern() || is_text_prefix(&rule.path))
    }
}

/// Whether a path such as `/a` also matches `/ab`, though its owner has written no pattern.
fn is_text_prefix(path: &Path) -> bool {
    matches!(&path.test, PathMatch::Pattern(text) if text.starts_with("(?-i)"))
}

/// Fills `draft.placed`, the ordered routes of the site (virtual host) under construction.
pub(super) fn order_routes<'a>(
    context: &mut SiteContext<'a>,
    host: &str,
    draft: &mut SiteDraft<'a>,
) -> Result<(), ReachedLimit> {
    let Some(&(oldest, _)) = draft.members.first() else { return Ok(()) };
    let mut all = locations(&draft.candidates);
    let differs =
        |it: &Ingress| it.options.is_stricter_than(&oldest.options) || oldest.options.is_stricter_than(&it.options);
    let is_mixed = all.iter().any(|it| differs(it.candidate.ingress));
    let has_patterns = has_patterns(draft, oldest);
    if has_patterns {
        let is_new = |it: &&Location| (is_mixed || it.is_literal()) && !it.candidate.rule.path.is_pattern();
        context.budget.take(&oldest.namespace, &[], all.iter().filter(is_new).count())?;
    }

    let mut own = all.clone();
    for location in own.iter_mut().filter(|it| it.is_literal()) {
        read_literal(context, host, location, has_patterns);
    }

    // The sort is stable, and the older Ingress came first.
    own.sort_by_key(|Location { candidate, position, .. }| {
        let is_public = candidate.ingress.internal_class.is_none();
        match candidate.rule.path.rank {
            Rank::Length(_) if has_patterns => (Rank::Length(Reverse(0)), Some(*position), is_public),
            rank => (rank, None, is_public),
        }
    });
    drop_repeated(context, host, &mut own, is_mixed);
    note_hidden(context, host, &own);
    all.sort_by_key(|it| (it.position, it.candidate.ingress.internal_class.is_none()));
    draft.placed = match (is_mixed, has_patterns) {
        (false, _) => own.iter().map(|it| PlannedRoute::of(it.candidate)).collect(),
        (true, false) => with_guards_of_prefixes(&own),
        (true, true) => with_guards_of_patterns(&own, &all),
    };

    let mut bytes = 0;
    for placed in draft.placed.iter().filter(|it| it.is_added) {
        let Candidate { ingress, rule } = placed.candidate;
        let guard = placed.guarded_by.unwrap_or(ingress);
        bytes += budget::route_bytes(ingress, rule) + guard.route_bytes + access_rules::object_bytes(context, guard);
        if placed.guarded_by.is_none() {
            let message = format!(
                "the gateway answers 503 for some paths like {} of {}, because ingress-nginx would give them the guard \
                 of another rule than Kubernetes: write paths that do not overlap",
                quoted(&rule.text),
                describe_host(host),
            );
            context.note(ingress, Note::warning(Stage::Guard, "GuardsOverlap", message).at_host(host));
        }
    }

    context.budget.take(&oldest.namespace, &[(host, bytes)], 0)
}

fn has_patterns(draft: &SiteDraft<'_>, oldest: &Ingress) -> bool {
    let mut seen = HashSet::new();
    let mut rules = draft.members.iter().flat_map(|(ingress, rules)| rules.rules.iter().map(move |it| (ingress, it)));
    let has_rule = rules.any(|(ingress, rule)| {
        !rule.text.is_empty()
            && seen.insert((&*rule.text, rule.is_exact))
            && ingress.options.treats_path_as_regex(&rule.text)
    });
    // A host without the path `/` gets one with the annotations of its oldest Ingress.
    has_rule || (!seen.contains(&("/", false)) && oldest.options.treats_path_as_regex("/"))
}

fn locations<'a>(candidates: &[Candidate<'a>]) -> Vec<Location<'a>> {
    let key = |it: Candidate<'a>, is_exact: bool| (&it.rule.text, is_exact, &it.ingress.internal_class);
    let mut firsts = HashMap::new();
    for (index, &it) in candidates.iter().enumerate() {
        firsts.entry(key(it, it.rule.is_exact)).or_insert(index);
    }

    let location = |(index, &candidate): (usize, &Candidate<'a>)| {
        let Rule { text, is_exact, .. } = candidate.rule;
        let competitor = firsts.get(&key(candidate, !is_exact)).copied();
        let is_repeated = !text.is_empty() && firsts.get(&key(candidate, *is_exact)) != Some(&index);
        let number =
            if is_repeated { REPEATED } else { competitor.is_some_and(|competitor| competitor < index).into() };
        let gets_slash = !is_exact && !text.ends_with('/') && !candidate.ingress.options.treats_path_as_regex(text);
        let exact_duplicate = competitor.filter(|_| gets_slash).map(|competitor| candidates[competitor].ingress);
        Location { candidate, position: (Reverse((text.len(), text.as_str())), number), exact_duplicate }
    };
    candidates.iter().enumerate().map(location).collect()
}

/// Treats a path that looks like a regex as one, if ingress-nginx does.
fn read_literal(context: &mut SiteContext<'_>, host: &str, location: &mut Location<'_>, has_patterns: bool) {
    let Candidate { ingress, rule } = location.candidate;
    let path = quoted(&rule.text);
    let note = if has_patterns {
        let Some(pattern) = location.pattern() else { return };
        if !matches!(pattern.target, Target::Nothing) {
            location.candidate.rule = pattern;
            return;
        }
        let message = format!("the gateway does not serve the path {path}: write a valid pattern without look-around");
        Note::fatal(Stage::Route, "InvalidRule", message)
    } else {
        let message = format!("the path {path} is plain text: for a pattern, add the annotation use-regex");
        Note::warning(Stage::Route, "PlainPath", message)
    };
    context.note(ingress, note.at_host(host));
}

/// If two rules in one IngressClass have the same path, only the first is kept.
fn drop_repeated(context: &mut SiteContext<'_>, host: &str, own: &mut Vec<Location<'_>>, is_mixed: bool) {
    let mut seen = HashSet::new();
    own.retain(|&Location { candidate: Candidate { ingress, rule }, position, .. }| {
        let could_pass_guard = is_mixed && position.1 == REPEATED;
        let stays = !could_pass_guard && seen.insert((rule.path.identity(), &ingress.internal_class));
        if !stays && rule.path.rank != Rank::DefaultBackend && matches!(rule.target, Target::Service(_)) {
            let message = format!(
                "an earlier rule of this namespace has the path {} of {} too, and gets its requests",
                quoted(&rule.text),
                describe_host(host)
            );
            context.note(ingress, Note::warning(Stage::Route, "PathTaken", message).at_host(host));
        }
        stays
    });
}

/// On a public address, the gateway skips an internal route only in favour of one with the same matcher.
fn note_hidden(context: &mut SiteContext<'_>, host: &str, own: &[Location<'_>]) {
    let mut internal = HashMap::new();
    for Candidate { ingress, rule } in own.iter().map(|it| it.candidate).filter(|it| !it.rule.text.is_empty()) {
        let key = (rule.text.trim_end_matches('/'), rule.is_exact);
        if ingress.internal_class.is_some() {
            internal.insert(key, &rule.path.test);
        } else if !rule.is_exact && internal.get(&key).is_some_and(|test| **test != rule.path.test) {
            let message =
                format!("an internal rule hides the path {}: give both the same pathType", quoted(&rule.text));
            context.note(ingress, Note::fatal(Stage::Route, "PathTaken", message).at_host(host));
        }
    }
}

/// A request for `/ab` still goes to the backend of `/a`, but gets the access rules of the parent path's rule.
fn with_guards_of_prefixes<'a>(own: &[Location<'a>]) -> Vec<PlannedRoute<'a>> {
    let mut prefixes = HashMap::new();
    for it in own.iter().filter(|it| it.candidate.rule.path.rank > Rank::Exact && it.position.1 != REPEATED) {
        prefixes.entry(it.candidate.rule.text.trim_end_matches('/')).or_insert(it.candidate.ingress);
    }

    let mut placed = Vec::new();
    for &Location { candidate, position, .. } in own {
        let Rule { path, text, .. } = candidate.rule;
        let is_stricter = |it: &&Ingress| it.options.is_stricter_than(&candidate.ingress.options);
        let stricter = if is_text_prefix(path) {
            text.rmatch_indices('/').find_map(|(end, _)| prefixes.get(&text[..end]).copied()).filter(is_stricter)
        } else if path.is_pattern() && !text.is_empty() {
            // The pattern of an orphan or of an invalid path may cover the path of any other rule.
            own.iter().map(|it| it.candidate.ingress).find(is_stricter)
        } else {
            None
        };
        if stricter.is_some() && position.1 != REPEATED {
            placed.push(narrowed(candidate, &PathType::Prefix));
        }
        placed.push(
            stricter.map_or_else(|| PlannedRoute::of(candidate), |other| behind(other, PlannedRoute::of(candidate))),
        );
    }

    placed
}

/// Puts the pattern of each protected rule before the first route that ingress-nginx tries later.
fn with_guards_of_patterns<'a>(own: &[Location<'a>], all: &[Location<'a>]) -> Vec<PlannedRoute<'a>> {
    let mut guarded = all.iter().filter(|it| it.candidate.ingress.options.is_guarded()).peekable();
    let mut placed = Vec::new();
    for next in own.iter().map(Some).chain([None]) {
        let is_due = |it: &&Location| {
            next.is_none_or(|next| next.candidate.rule.path.rank > Rank::Exact && it.position < next.position)
        };
        while let Some(location) = guarded.next_if(is_due) {
            let (Some(rule), ingress) = (location.pattern(), location.candidate.ingress) else { continue };
            placed.push(PlannedRoute { is_added: true, ..PlannedRoute::of(Candidate { ingress, rule }) });
        }
        placed.extend(next.into_iter().flat_map(|next| routes_of(next, all)));
    }

    let mut seen = HashSet::new();
    placed.retain(|it| {
        let (kind, text) = it.path.identity();
        seen.insert((kind, text.to_owned(), &it.candidate.ingress.internal_class))
    });
    placed
}

/// A rule's route, preceded if necessary by one for the paths that it matches but its regex does not, such as `/a` for
/// the rule `/a/`.
fn routes_of<'a>(location: &Location<'a>, all: &[Location<'a>]) -> Vec<PlannedRoute<'a>> {
    let candidate @ Candidate { ingress, rule } = location.candidate;
    let is_stricter = |other: &Ingress| other.options.is_stricter_than(&ingress.options);
    let yields = !rule.text.contains(REGEX_METACHARACTERS) && location.exact_duplicate.is_some_and(is_stricter);
    let own = if yields { narrowed(candidate, &PathType::Prefix) } else { PlannedRoute::of(candidate) };
    if rule.text.is_empty() || (rule.path.is_pattern() && !is_text_prefix(&rule.path)) {
        return vec![own];
    }
    if !rule.is_exact && (rule.text == "/" || !rule.text.ends_with('/')) && !location.is_literal() {
        return vec![own];
    }

    let first = all.iter().find(|it| it.pattern().is_some_and(|it| it.path.fits(&rule.path.start)));
    match first.filter(|it| it.position != location.position && is_stricter(it.candidate.ingress)) {
        Some(first) if location.is_literal() => vec![behind(first.candidate.ingress, own)],
        Some(first) => vec![behind(first.candidate.ingress, narrowed(candidate, &PathType::Exact)), own],
        None => vec![own],
    }
}

/// The route of a rule with another `pathType`, and without a trailing slash.
fn narrowed<'a>(candidate: Candidate<'a>, path_type: &PathType) -> PlannedRoute<'a> {
    let Rule { text, is_exact, .. } = candidate.rule;
    match Path::read(if *is_exact { text } else { text.trim_end_matches('/') }, path_type, false) {
        Ok(path) => PlannedRoute { path: Cow::Owned(path), ..PlannedRoute::of(candidate) },
        Err(_) => PlannedRoute { guarded_by: None, ..PlannedRoute::of(candidate) },
    }
}

/// Gives a route the access rules of another Ingress. A route with its own access rules cannot have both, and rejects
/// all requests.
fn behind<'a>(other: &'a Ingress, placed: PlannedRoute<'a>) -> PlannedRoute<'a> {
    PlannedRoute {
        guarded_by: (!placed.candidate.ingress.options.is_guarded()).then_some(other),
        is_added: true,
        ..placed
    }
}
