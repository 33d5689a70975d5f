//! The two tolerations that Kubernetes gives to every new pod, for nodes that are not ready or unreachable.
//!
//! Tools expect them in the spec. They would delay the replacement of a lost node's pods by five minutes, so minipod
//! ignores them. The API server records in `spec.additions` that it has added them, and every decision uses
//! [`PodSpec::effective_tolerations`].

use crate::{
    node_loss::UNREACHABLE,
    scheduling::NO_EXECUTE,
    v1::{PodSpec, Toleration},
};

const KEYS: [&str; 2] = ["node.kubernetes.io/not-ready", UNREACHABLE];
const EXISTS: &str = "Exists";
const SECONDS: i64 = 300;

fn default_for(key: &str) -> Toleration {
    Toleration {
        key: key.to_owned(),
        operator: EXISTS.to_owned(),
        value: String::new(),
        effect: NO_EXECUTE.to_owned(),
        toleration_seconds: Some(SECONDS),
    }
}

/// Whether a toleration is the default for this key, ignoring `tolerationSeconds`.
fn has_default_form(toleration: &Toleration, key: &str) -> bool {
    toleration.key == key && toleration.operator == EXISTS && toleration.effect == NO_EXECUTE
}

/// The position of each toleration that the API server has added and that nobody has changed since.
fn added_positions(spec: &PodSpec) -> [Option<usize>; 2] {
    KEYS.map(|key| {
        spec.additions.as_ref()?.toleration_keys.iter().find(|added| *added == key)?;
        spec.tolerations.iter().position(|one| has_default_form(one, key) && one.toleration_seconds == Some(SECONDS))
    })
}

impl PodSpec {
    /// The tolerations in effect: all but the defaults that the API server has added.
    pub fn effective_tolerations(&self) -> impl Iterator<Item = &Toleration> {
        let added = added_positions(self);
        let all = self.tolerations.iter().enumerate();
        all.filter(move |(position, _)| !added.contains(&Some(*position))).map(|(_, toleration)| toleration)
    }
}

/// Adds each default to a new pod, unless it has its own toleration for that taint.
pub fn add(spec: &mut PodSpec) {
    for key in KEYS {
        let applies = |one: &Toleration| {
            (one.key.is_empty() || one.key == key) && (one.effect.is_empty() || one.effect == NO_EXECUTE)
        };
        if !spec.tolerations.iter().any(applies) {
            spec.tolerations.push(default_for(key));
            let keys = &mut spec.additions.get_or_insert_default().toleration_keys;
            keys.retain(|added| added != key);
            keys.push(key.to_owned());
        }
    }
}

/// Removes the defaults that the API server has added, and its record of them.
pub fn remove(spec: &mut PodSpec) {
    if let Some(additions) = &spec.additions
        && !additions.toleration_keys.is_empty()
    {
        spec.tolerations = spec.effective_tolerations().cloned().collect();
        spec.additions.get_or_insert_default().toleration_keys.clear();
    }
}

/// Prepares an update: restores the defaults that `new` lacks. A default whose seconds were changed counts as
/// user-specified. `new` must have the same `additions` as `old`.
pub(crate) fn carry_over(old: &PodSpec, new: &mut PodSpec) {
    for (key, position) in KEYS.into_iter().zip(added_positions(old)) {
        let Some(position) = position else { continue };
        let default = default_for(key);
        if new.tolerations.contains(&default) {
            continue;
        }

        let is_changed = |one: &Toleration| has_default_form(one, key) && !old.tolerations.contains(one);
        if new.tolerations.iter().any(is_changed) {
            new.additions.get_or_insert_default().toleration_keys.retain(|added| added != key);
        } else {
            new.tolerations.insert(position.min(new.tolerations.len()), default);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a spec from `KEY` or `KEY=SECONDS` entries. The default keys are written without their prefix.
    fn spec(text: &str) -> PodSpec {
        let one = |word: &str| {
            let (key, seconds) = word.split_once('=').unwrap_or((word, ""));
            let key = KEYS.into_iter().find(|known| known.ends_with(&format!("/{key}"))).unwrap_or(key);
            Toleration { toleration_seconds: seconds.parse().ok(), ..default_for(key.trim_matches('*')) }
        };
        PodSpec { tolerations: text.split_whitespace().map(one).collect(), ..PodSpec::default() }
    }

    #[test]
    fn default_tolerations_are_in_the_spec_but_have_no_effect() {
        const BOTH: &str = "not-ready=300 unreachable=300";
        // Columns: tolerations at creation, in the update, stored afterwards, and in effect.
        for (created, sent, all, effective) in [
            ("", "", BOTH, ""),
            ("", BOTH, BOTH, ""),
            ("*", "*", "*", "*"),
            (BOTH, BOTH, BOTH, BOTH),
            ("unreachable=300", "unreachable=300", "unreachable=300 not-ready=300", "unreachable=300"),
            ("a", "a b", "a not-ready=300 unreachable=300 b", "a b"),
            ("", "not-ready=300 unreachable=60", "not-ready=300 unreachable=60", "unreachable=60"),
        ] {
            let mut old = spec(created);
            add(&mut old);
            let mut new = PodSpec { additions: old.additions.clone(), ..spec(sent) };
            carry_over(&old, &mut new);
            assert_eq!(new.tolerations, spec(all).tolerations, "{created} -> {sent}");
            let found: Vec<Toleration> = new.effective_tolerations().cloned().collect();
            assert_eq!(found, spec(effective).tolerations, "{created} -> {sent}");
            remove(&mut old);
            assert_eq!(old.tolerations, spec(created).tolerations);
        }
    }
}
