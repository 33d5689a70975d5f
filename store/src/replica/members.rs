//! The membership of the datastore's Raft cluster as of the last applied change. No I/O, and the same result on every
//! member.
//!
//! A *learner* receives the log but has no vote. A member counts as *started* once it has published its name.

use crate::etcd_error::EtcdError;
use crate::machine::Member;
use crate::records::{ChangeKind, ChangeRecord, MemberRecord};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};
use std::collections::{BTreeMap, BTreeSet};

/// The members, and the ids of removed ones, which are never used again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
}

/// Maximum number of learners at a time (etcd's default).
const MAX_LEARNERS: usize = 1;

impl Membership {
    /// Restores the membership from a snapshot.
    #[must_use]
    pub fn new(members: impl IntoIterator<Item = Member>, removed: impl IntoIterator<Item = u64>) -> Self {
        let members = members.into_iter().map(|member| (member.id, member)).collect();
        Self { members, removed: removed.into_iter().collect() }
    }

    /// All members, sorted by id.
    #[must_use]
    pub fn list(&self) -> Vec<Member> {
        self.members.values().cloned().collect()
    }

    /// One member.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Whether the id belongs to a removed member.
    #[must_use]
    pub fn was_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// The members and the removed ids, for a snapshot.
    #[must_use]
    pub fn records(&self) -> (Vec<MemberRecord>, Vec<u64>) {
        (self.list().into_iter().map(MemberRecord::from).collect(), self.removed.iter().copied().collect())
    }

    /// Checks that the change is valid for the current membership.
    ///
    /// # Errors
    /// The reason for the rejection, from etcd's error table.
    pub fn check(&self, change: &ChangeRecord) -> Result<(), EtcdError> {
        let Some(requested) = &change.member else { return Err(EtcdError::MemberNotFound) };
        let existing = self.members.get(&requested.id);
        match ChangeKind::try_from(change.kind).unwrap_or(ChangeKind::Unset) {
            ChangeKind::Unset => Err(EtcdError::MemberNotFound),
            ChangeKind::Add => {
                if existing.is_some() || self.was_removed(requested.id) {
                    return Err(EtcdError::MemberExists);
                }
                self.check_urls(requested)?;
                if requested.is_learner {
                    let learners = self.members.values().filter(|member| member.is_learner).count();
                    return if learners < MAX_LEARNERS { Ok(()) } else { Err(EtcdError::TooManyLearners) };
                }
                self.check_quorum(1, None)
            }
            ChangeKind::Remove => {
                let existing = existing.ok_or(EtcdError::MemberNotFound)?;
                if existing.is_learner { Ok(()) } else { self.check_quorum(0, Some(requested.id)) }
            }
            ChangeKind::Update => {
                existing.ok_or(EtcdError::MemberNotFound)?;
                self.check_urls(requested)
            }
            ChangeKind::Promote => {
                if existing.ok_or(EtcdError::MemberNotFound)?.is_learner {
                    Ok(())
                } else {
                    Err(EtcdError::MemberNotLearner)
                }
            }
            ChangeKind::Publish => existing.map(|_| ()).ok_or(EtcdError::MemberNotFound),
        }
    }

    fn check_urls(&self, requested: &MemberRecord) -> Result<(), EtcdError> {
        let others = || self.members.values().filter(|member| member.id != requested.id);
        let is_in_use = requested.peer_urls.iter().any(|url| others().any(|member| member.peer_urls.contains(url)));
        if is_in_use { Err(EtcdError::PeerUrlExists) } else { Ok(()) }
    }

    /// Checks that the started voters are still a quorum after a change. `added` is the number of new voters, which
    /// have not started yet. `removed` is the id of the voter being removed.
    fn check_quorum(&self, added: usize, removed: Option<u64>) -> Result<(), EtcdError> {
        let voters = || self.members.values().filter(|member| !member.is_learner && Some(member.id) != removed);
        let started = voters().filter(|member| !member.name.is_empty()).count();
        let quorum = (voters().count() + added) / 2 + 1;
        // A cluster with one voter may add a second voter, as in etcd, although the cluster then has no quorum until
        // the new member has started. Adding the member as a learner first avoids this.
        let grows_from_one = added == 1 && started == 1 && voters().count() == 1;
        if grows_from_one || started >= quorum { Ok(()) } else { Err(EtcdError::MemberNotEnoughStarted) }
    }

    /// Applies a change that [`Self::check`] has allowed.
    pub fn apply(&mut self, change: &ChangeRecord) {
        let Some(requested) = change.member.clone() else { return };
        let id = requested.id;
        match ChangeKind::try_from(change.kind).unwrap_or(ChangeKind::Unset) {
            ChangeKind::Unset => {}
            ChangeKind::Add => drop(self.members.insert(id, requested.into())),
            ChangeKind::Remove => {
                self.members.remove(&id);
                self.removed.insert(id);
            }
            ChangeKind::Update => self.change(id, |member| member.peer_urls = requested.peer_urls),
            ChangeKind::Promote => self.change(id, |member| member.is_learner = false),
            ChangeKind::Publish => self.change(id, |member| {
                member.name = requested.name;
                member.client_urls = requested.client_urls;
            }),
        }
    }

    fn change(&mut self, id: u64, update: impl FnOnce(&mut Member)) {
        if let Some(member) = self.members.get_mut(&id) {
            update(member);
        }
    }
}

/// The configuration change for Raft; `None` if the change does not affect Raft's configuration.
#[must_use]
pub fn conf_change(change: &ChangeRecord) -> Option<ConfChangeV2> {
    let member = change.member.as_ref()?;
    let change_type = match ChangeKind::try_from(change.kind).ok()? {
        ChangeKind::Add if member.is_learner => ConfChangeType::AddLearnerNode,
        ChangeKind::Add | ChangeKind::Promote => ConfChangeType::AddNode,
        ChangeKind::Remove => ConfChangeType::RemoveNode,
        ChangeKind::Unset | ChangeKind::Update | ChangeKind::Publish => return None,
    };

    let mut single = ConfChangeSingle { node_id: member.id, ..ConfChangeSingle::default() };
    single.set_change_type(change_type);
    Some(ConfChangeV2 { changes: vec![single], context: change.to_bytes(), ..ConfChangeV2::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, is_learner: bool) -> Member {
        Member { id, name: name.to_owned(), peer_urls: vec![format!("http://{id}")], is_learner, ..Member::default() }
    }

    fn change(kind: ChangeKind, member: Member) -> ChangeRecord {
        ChangeRecord { kind: kind.into(), member: Some(member.into()) }
    }

    #[test]
    fn invalid_changes_get_etcd_errors() {
        use ChangeKind::{Add, Promote, Remove, Update};
        let three = Membership::new([member(1, "a", false), member(2, "b", false), member(3, "", false)], [9]);
        let one = Membership::new([member(1, "a", false)], []);
        let with_learner = Membership::new([member(1, "a", false), member(2, "b", true)], []);
        let mut same_url = member(5, "", false);
        same_url.peer_urls = vec!["http://2".to_owned()];

        let table = [
            (&three, change(Add, member(4, "", true)), Ok(())),
            (&three, change(Add, member(4, "", false)), Err(EtcdError::MemberNotEnoughStarted)),
            (&three, change(Add, member(2, "", true)), Err(EtcdError::MemberExists)),
            (&three, change(Add, member(9, "", true)), Err(EtcdError::MemberExists)),
            (&three, change(Add, same_url.clone()), Err(EtcdError::PeerUrlExists)),
            (&three, change(Update, same_url), Err(EtcdError::MemberNotFound)),
            (&three, change(Update, member(2, "", false)), Ok(())),
            (&three, change(Remove, member(3, "", false)), Ok(())),
            (&three, change(Remove, member(1, "", false)), Err(EtcdError::MemberNotEnoughStarted)),
            (&three, change(Remove, member(8, "", false)), Err(EtcdError::MemberNotFound)),
            (&three, change(Promote, member(1, "", false)), Err(EtcdError::MemberNotLearner)),
            (&one, change(Add, member(2, "", false)), Ok(())),
            (&with_learner, change(Add, member(3, "", true)), Err(EtcdError::TooManyLearners)),
            (&with_learner, change(Promote, member(2, "", false)), Ok(())),
            (&with_learner, change(Remove, member(2, "", false)), Ok(())),
            (&with_learner, ChangeRecord::default(), Err(EtcdError::MemberNotFound)),
        ];
        for (membership, change, expected) in table {
            assert_eq!(membership.check(&change), expected, "{change:?}");
        }
    }

    #[test]
    fn membership_changes_apply_and_notify_raft() {
        let mut members = Membership::new([member(1, "a", false)], []);
        let add = change(ChangeKind::Add, member(2, "", true));
        assert_eq!(
            conf_change(&add).map(|change| change.changes[0].change_type),
            Some(ConfChangeType::AddLearnerNode as i32)
        );

        members.apply(&add);
        members.apply(&change(ChangeKind::Publish, member(2, "b", false)));
        members.apply(&change(ChangeKind::Promote, member(2, "", false)));
        assert_eq!(members.get(2), Some(&member(2, "b", false)));

        let remove = change(ChangeKind::Remove, member(1, "", false));
        assert_eq!(conf_change(&remove).map(|change| change.changes[0].node_id), Some(1));
        members.apply(&remove);
        assert!(members.was_removed(1) && members.get(1).is_none());
        assert_eq!(conf_change(&change(ChangeKind::Publish, member(2, "b", false))), None);
    }
}
