//! Chooses the backups that a schedule deletes.

use std::collections::BTreeSet;

use minipod_backup::Manifest;

/// The backups of a plan beyond the newest `keep` whole ones. `all` has the oldest first. `plan` is its kind and name.
///
/// A backup of the cluster is partial if a namespace has failed. It does not count, and goes when a whole one follows.
pub fn expired<'a>(all: &'a [Manifest], plan: &str, keep: usize) -> Vec<&'a Manifest> {
    let mut whole = 0;
    let own = all.iter().rev().filter(|backup| plan_of(backup) == plan);
    let is_expired = |backup: &&Manifest| {
        let is_broken = backup.is_partial && backup.namespace.is_empty();
        let is_expired = whole >= if is_broken { 1 } else { keep };
        whole += usize::from(!is_broken);
        is_expired
    };
    own.filter(is_expired).collect()
}

/// The newest backup of each of these claims. It stays, however old it is: a lost claim is in no later backup.
pub fn last_of_claims<'a>(all: &'a [Manifest], claims: &[String]) -> BTreeSet<&'a str> {
    let newest = |name: &String| all.iter().rev().find(|backup| backup.claims.iter().any(|it| it.name == *name));
    claims.iter().filter_map(newest).map(|backup| backup.name.as_str()).collect()
}

/// The kind and name of a backup's plan. The manifest has the plan's uid after them.
pub fn plan_of(backup: &Manifest) -> &str {
    backup.plan.rsplit_once('/').map_or("", |(plan, _uid)| plan)
}
