//! Blocks the paths of *orphans*: Ingresses whose IngressClass does not exist. That class may have been limited to
//! internal addresses, or the Ingress may have access restrictions, so its requests must not fall through to a shorter
//! path of another Ingress.

use std::collections::{HashMap, HashSet};

use super::{
    budget,
    context::{Candidate, SiteContext, SiteDrafts},
};
use crate::{
    ingress::Rule,
    note::{Note, Stage},
    text::quoted,
};

fn path_of(rule: &Rule) -> (&str, bool) {
    (&rule.text, rule.is_exact)
}

/// Adds the orphans to the virtual hosts under construction (`drafts`), but only to served hosts in their own
/// namespace. Paths that a served Ingress also has, such as the orphan's copy for another class, are left alone.
pub(super) fn add<'a>(context: &mut SiteContext<'a>, drafts: &mut SiteDrafts<'a>) {
    let mut paths: HashMap<&str, HashSet<(&str, bool)>> = HashMap::new();
    for &ingress in context.inputs.orphans.iter().filter(|orphan| orphan.options.canary.is_none()) {
        for (host, rules) in &ingress.hosts {
            let Some(draft) = drafts.get_mut(host.as_str()) else { continue };
            let Some(&(owner, _)) = draft.members.first().filter(|it| it.0.namespace == ingress.namespace) else {
                continue;
            };

            let taken =
                paths.entry(host).or_insert_with(|| draft.candidates.iter().map(|it| path_of(it.rule)).collect());
            for rule in rules.rules.iter().filter(|it| it.text.len() > 1 && taken.insert(path_of(it))) {
                let path = quoted(&rule.text);
                let class = quoted(ingress.internal_class.as_deref().unwrap_or_default());
                let message = format!(
                    "the path {path} is closed, because Ingress {} has it, and its class {class} does not exist: \
                     create the class, or delete that Ingress",
                    ingress.key
                );
                context.note(owner, Note::warning(Stage::Route, "ClassMissing", message).at_host(host));

                let size = (host.as_str(), budget::route_bytes(ingress, rule));
                if context.budget.take(&ingress.namespace, &[size], rule.path.is_pattern().into()).is_err() {
                    draft.closed_by = Some(ingress);
                    break;
                }

                let rule = rule.invalid_pattern().map_or(rule, |invalid| &invalid.refusal);
                draft.candidates.push(Candidate { ingress, rule });
            }
        }
    }
}
