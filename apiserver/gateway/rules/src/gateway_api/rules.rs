//! Translates the rules of a Gateway API route into routing table entries for the gateway (minipod's built-in proxy).
//!
//! A rule with a filter or a backend that the gateway cannot use keeps its requests, and answers them with an error.
//! Otherwise they would fall through to another rule, which may lack access restrictions.

use minipod_routing::{
    gateway_api::{ApiKind, Source},
    matching,
    route::{Action, Forward, Protocol, Route, WeightedAction},
};

use super::{
    context::GatewayApiContext,
    filters::{FilterError, Filters},
    matches::{self, Match, Rank},
    objects::{MatchSpec, RouteSpec, RuleSpec},
    status::ConditionFailure,
};
use crate::{endpoints::BackendRef, sites::ReachedLimit, text::quoted};

/// The size allowed for the key and names of a site (the table row of one hostname).
const SITE_NAME_BYTES: usize = 300;

/// The routes for one object, before they are assigned to sites.
#[derive(Default)]
pub(super) struct Rules {
    routes: Vec<Ranked>,
    pub backends: Vec<BackendRef>,
    /// The references that cannot be resolved.
    pub unresolved: Vec<ConditionFailure>,
    /// The positions in `unresolved` of the backends with the weight 0, which fail no request.
    pub unweighted: Vec<usize>,
    /// The features that the gateway does not support.
    pub unsupported: Vec<String>,
}

struct Ranked {
    rank: Rank,
    route: Route,
    /// The position of its rule.
    rule: usize,
    is_valid: bool,
}

/// The response for a rule or a backend that does not work.
fn failure(source: &Source, cause: &str) -> Action {
    // gRPC clients map 503 to UNAVAILABLE, which the Gateway API requires.
    Action::Fail { status: if source.kind == ApiKind::GrpcRoute { 503 } else { 500 }, cause: cause.to_owned() }
}

impl Rules {
    /// Translates the rules of a route that appears in this many sites.
    pub fn read(
        context: &mut GatewayApiContext<'_>,
        source: &Source,
        spec: &RouteSpec,
        sites: usize,
    ) -> Result<Rules, ReachedLimit> {
        context.budget.take_of_namespace(&source.namespace, sites.saturating_mul(SITE_NAME_BYTES + spec.bytes), 0)?;
        let mut rules = Rules::default();
        for (index, rule) in spec.rules.iter().enumerate() {
            rules.add(context, source, rule, index);
        }
        let patterns = rules.routes.iter().flat_map(|it| matches::patterns(&it.route)).count();
        context.budget.take_of_namespace(&source.namespace, 0, patterns * sites)?;
        rules.drop_invalid_patterns(spec);
        Ok(rules)
    }

    /// Only resolves the references, for a route that receives no requests.
    pub fn unused(context: &mut GatewayApiContext<'_>, source: &Source, spec: &RouteSpec) -> Rules {
        let backends = spec.rules.iter().flat_map(|rule| &rule.backend_refs);
        Rules { unresolved: backends.filter_map(|it| context.backend(source, it).err()).collect(), ..Rules::default() }
    }

    /// The size of the routes in one site, in bytes.
    pub fn bytes(&self) -> usize {
        self.routes.iter().map(|it| serde_json::to_vec(&it.route).map_or(0, |json| json.len() + 1)).sum()
    }

    pub fn routes(&self) -> impl Iterator<Item = (Rank, Route)> {
        self.routes.iter().map(|it| (it.rank, it.route.clone()))
    }

    pub fn has_valid_rule(&self) -> bool {
        self.routes.iter().any(|it| it.is_valid)
    }

    fn drop_invalid_patterns(&mut self, spec: &RouteSpec) {
        let all = || self.routes.iter().map(|it| &it.route);
        let is_invalid = |text: &&str| !matches::is_whole(text) || matching::pattern(text).is_err();
        let find_invalid = || all().flat_map(matches::patterns).filter(is_invalid).map(str::to_owned).collect();
        let invalid = spec.invalid_patterns.get_or_init(find_invalid);
        self.routes.retain(|Ranked { route, rule, .. }| {
            let Some(text) = matches::patterns(route).find(|text| invalid.contains(*text)) else { return true };
            self.unsupported.push(format!(
                "spec.rules[{rule}].matches: found {}: write a short regular expression without look-around and \
                 back-references",
                quoted(matches::as_written(text))
            ));
            false
        });
    }

    fn add(&mut self, context: &mut GatewayApiContext<'_>, source: &Source, rule: &RuleSpec, index: usize) {
        let everything = [MatchSpec::default()];
        let mut matches = Vec::new();
        for spec in if rule.matches.is_empty() { &everything[..] } else { &rule.matches } {
            match Match::read(source.kind, spec) {
                Ok(found) => matches.push(found),
                Err(why) => self.unsupported.push(format!("spec.rules[{index}].matches: {why}")),
            }
        }

        let prefix = if let [only] = &matches[..] { only.prefix_segments() } else { None };
        let filters = Filters::of_rule(rule, prefix);
        let cors = filters.as_ref().ok().and_then(|filters| filters.cors.clone());
        let (action, is_valid) = match filters.and_then(|filters| self.action(context, source, rule, &filters)) {
            Ok(action) => (action, true),
            Err(FilterError::Value(why)) => {
                self.unsupported.push(format!("spec.rules[{index}]: {why}"));
                (failure(source, &why), false)
            }
            Err(FilterError::Extension) => {
                let why = "the gateway has no filters of the type ExtensionRef";
                self.unresolved.push(ConditionFailure::new("InvalidKind", format!("spec.rules[{index}]: {why}")));
                (failure(source, why), true)
            }
        };
        for Match { rank, path, conditions } in matches {
            let route = Route { source: source.to_string(), path, conditions, cors: cors.clone(), ..Route::default() };
            self.routes.push(Ranked { rank, route: Route { action: action.clone(), ..route }, rule: index, is_valid });
        }
    }

    fn action(
        &mut self,
        context: &mut GatewayApiContext<'_>,
        source: &Source,
        rule: &RuleSpec,
        filters: &Filters,
    ) -> Result<Action, FilterError> {
        let mut shares = Vec::new();
        for spec in &rule.backend_refs {
            let own = filters.with_backend_filters(&spec.filters)?;
            let action = match context.backend(source, spec) {
                Ok((backend, stated)) => {
                    let protocol = match stated {
                        Protocol::Https if source.kind == ApiKind::GrpcRoute => Protocol::H2,
                        _ if source.kind == ApiKind::GrpcRoute => Protocol::H2c,
                        stated => stated,
                    };
                    let forward = Forward { backend: backend.name.clone(), protocol, ..own.forward.clone() };
                    self.backends.extend((spec.weight != Some(0)).then_some(backend));
                    Action::Forward(Box::new(forward))
                }
                Err(problem) => {
                    let action = failure(source, &problem.message);
                    self.unweighted.extend((spec.weight == Some(0)).then_some(self.unresolved.len()));
                    self.unresolved.push(problem);
                    action
                }
            };
            shares.push(WeightedAction { weight: spec.weight.unwrap_or(1), action: own.around(action) });
        }

        shares.retain(|share| share.weight > 0);
        Ok(match shares.len() {
            0 => filters.around(failure(source, "the rule has no backend with a weight above 0")),
            1 => shares.remove(0).action,
            _ => Action::Split(shares),
        })
    }
}
