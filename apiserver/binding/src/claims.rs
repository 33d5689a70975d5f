//! Checks the PVCs of a *batch*: the pods that one transaction binds. minipod's built-in
//! volumes are node-local directories. The first pod bound with such a PVC determines its node, in the same
//! transaction.
//!
//! Only one pod may use a ReadWriteOncePod PVC. Each binding with such a PVC also writes it, so an unchanged revision
//! proves that no other pod has been bound with it in the meantime.

use std::{collections::BTreeMap, sync::Arc};

use minipod_apiserver_cache::{Filter, entry::CachedObject};
use minipod_apiserver_storage::{Guard, StoreError, error::ApiError, keys};
use minipod_decisions::volumes;
use minipod_proto::{Kind, Resource, claims, v1::PersistentVolumeClaim};

use super::{
    Binder,
    execute::Candidate,
    volumes::{NodeSelection, Volumes},
};

/// A PVC in the datastore.
#[derive(Debug, Clone)]
pub struct ClaimState {
    /// The revision of the PVC's last write.
    pub revision: i64,
    /// The PVC itself.
    pub claim: PersistentVolumeClaim,
    /// For a ReadWriteOncePod PVC: the pod that uses it, if any.
    pub user: Option<ClaimUser>,
}

/// A pod that uses or requests a PVC.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClaimUser {
    /// The pod's `metadata.uid`.
    pub uid: String,
    /// The pod's `metadata.name`.
    pub name: String,
}

/// The PVCs of a batch, and the nodes that they allow.
#[derive(Debug, Default)]
pub struct Claims {
    /// The PVCs by `namespace/name`. A PVC that does not exist has no entry.
    known: BTreeMap<String, ClaimState>,
    /// Each pod with its PVC keys, in batch order.
    pod_claims: Vec<(ClaimUser, Vec<String>)>,
    /// The node of each PVC that the transaction writes, by PVC key. These are the PVCs that are assigned their first
    /// node, and ReadWriteOncePod PVCs.
    nodes_to_write: BTreeMap<String, String>,
    /// `None` if the batch uses only node-local directories.
    volumes: Option<Volumes>,
}

impl Claims {
    /// `pod_claims` lists the batch's pods, each with its PVC keys. `known` contains the PVCs that exist.
    pub fn new(pod_claims: Vec<(ClaimUser, Vec<String>)>, known: BTreeMap<String, ClaimState>) -> Claims {
        Claims { known, pod_claims, nodes_to_write: BTreeMap::new(), volumes: None }
    }

    /// Checks whether the PVCs of the pod at `position` in the batch allow this node.
    ///
    /// # Errors
    /// The reason, if they do not.
    pub fn admits(&self, position: usize, node: &str) -> Result<(), String> {
        let Some((pod, keys)) = self.pod_claims.get(position) else { return Ok(()) };
        for key in keys {
            let name = key.split_once('/').map_or(key.as_str(), |(_, name)| name);
            let Some(ClaimState { claim, user, .. }) = self.known.get(key) else {
                return Err(format!("persistentvolumeclaim {name:?} not found"));
            };

            if claim.meta().deletion_timestamp.is_some() {
                return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
            }
            if let Some(data_node) = claim.node().filter(|_| claim.is_lost()) {
                return Err(claims::lost(name, data_node));
            }
            if let Some(why) = claim.data().map_err(|error| error.to_string())?.why_held(name) {
                return Err(why);
            }

            // The user may be this very pod, if an earlier transaction of unknown outcome has bound it.
            if let Some(user) = user.as_ref().filter(|user| user.uid != pod.uid) {
                return Err(claims::taken(name, &user.name));
            }

            match self.nodes_to_write.get(key).map(String::as_str).or_else(|| claim.node()) {
                Some(data_node) if data_node != node => {
                    return Err(format!("the data of persistentvolumeclaim {name:?} is on node {data_node}"));
                }
                _ => {}
            }
        }

        self.volumes.as_ref().map_or(Ok(()), |volumes| volumes.admits(position, node))
    }

    /// Whether the pod at `position` has PVCs, all of which can be used from several nodes.
    pub(super) fn are_shared(&self, position: usize) -> bool {
        let is_shared = |key: &String| self.known.get(key).is_some_and(|known| known.claim.is_for_many_nodes());
        self.pod_claims.get(position).is_some_and(|(_, keys)| !keys.is_empty() && keys.iter().all(is_shared))
    }

    /// Whether the pod at `position` has a PVC that fails over to a standby copy (a volume replica on another node),
    /// and none that would pin it to a lost node.
    pub(super) fn fail_over(&self, position: usize) -> bool {
        let keys = self.pod_claims.get(position).map_or(&[][..], |(_, keys)| keys);
        let claims = keys.iter().filter_map(|key| self.known.get(key)).map(|known| &known.claim);
        let mut own = claims.filter(|claim| !claim.is_for_many_nodes()).peekable();
        own.peek().is_some() && own.all(|claim| claim.data().is_ok_and(|data| data.fails_over()))
    }

    /// The placed pods whose `WaitForFirstConsumer` PVCs need volumes before the pod can be bound.
    pub(super) fn take_selections(&mut self) -> Vec<NodeSelection> {
        self.volumes.as_mut().map(|volumes| std::mem::take(&mut volumes.selections)).unwrap_or_default()
    }

    /// Records that the pod at `position` is placed on `node`. PVCs of the pod that have no node yet get this node.
    pub fn place(&mut self, position: usize, node: &str) {
        let Some((pod, keys)) = self.pod_claims.get(position) else { return };
        if let Some(volumes) = &mut self.volumes {
            volumes.place(position, node);
        }

        for key in keys {
            let Some(known) = self.known.get_mut(key) else { continue };
            let is_for_one = known.claim.is_for_one_pod();
            if is_for_one {
                known.user = Some(pod.clone());
            }
            if is_for_one || (known.claim.is_directory() && known.claim.node().is_none()) {
                self.nodes_to_write.insert(key.clone(), node.to_owned());
            }
        }
    }

    /// The guards (etcd compares) that fail the transaction if a PVC has changed since it was read, for example because
    /// it was deleted, assigned to a node, or acquired by another pod.
    pub(super) fn guards(&self) -> impl Iterator<Item = Guard> {
        self.known.iter().map(|(key, known)| Guard::new(keys::object(Kind::PersistentVolumeClaim, key), known.revision))
    }

    /// The PVCs that the transaction writes, by key, in their new state.
    pub(super) fn placed(&self) -> impl Iterator<Item = (&str, PersistentVolumeClaim)> {
        self.nodes_to_write.iter().filter_map(|(key, node)| {
            let mut claim = self.known.get(key)?.claim.clone();
            if claim.is_directory() {
                claim.bind(node);
            }
            claim.meta_mut().resource_version.clear();
            Some((key.as_str(), claim))
        })
    }
}

impl Binder {
    /// Reads the PVCs of a batch from the datastore. Most batches have no PVCs and need no read.
    pub(super) async fn claims(&self, batch: &[Candidate]) -> Result<Claims, StoreError> {
        let mut all: Vec<&String> = batch.iter().flat_map(|candidate| &candidate.requirements.claims).collect();
        let has_own_storage = batch.iter().any(|candidate| candidate.requirements.has_own_storage);
        if all.is_empty() && !has_own_storage {
            return Ok(Claims::default());
        }

        all.sort();
        all.dedup();
        let store_keys = all.iter().map(|key| keys::object(Kind::PersistentVolumeClaim, key)).collect();
        let items = self.registry.storage.get_many(store_keys).await?;
        let known = all.into_iter().zip(items).filter_map(|(key, item)| {
            let item = item?;
            // A PVC that cannot be decoded counts as missing.
            let mut claim = <PersistentVolumeClaim as prost::Message>::decode(item.value.as_ref()).ok()?;
            claim.meta_mut().resource_version = item.revision.to_string();
            if claim.is_directory()
                && claim.node().is_none()
                && let Some(volume) =
                    volumes::reserved_for(&claim, &self.registry.storage_index(), &*self.registry.cache)
            {
                // The PVC is about to be bound to this PersistentVolume, so it must not get a node-local directory.
                claim.spec.get_or_insert_default().volume_name = volume;
            }
            Some((key.clone(), ClaimState { revision: item.revision, claim, user: None }))
        });
        let mut known: BTreeMap<String, ClaimState> = known.collect();
        let has_volumes = has_own_storage || known.values().any(|known| !known.claim.is_directory());

        if has_volumes || known.values().any(|known| known.claim.is_for_one_pod()) {
            // The checks search the watch cache, which may lag, so wait until it reaches the datastore's current
            // revision. It then reflects every pod that was bound or had terminated when the PVCs were read.
            self.wait_for_revision(self.registry.storage.revision().await?).await?;
            for (key, known) in known.iter_mut().filter(|(_, known)| known.claim.is_for_one_pod()) {
                known.user = self.user_of(key)?;
            }
        }

        let pod = |candidate: &Candidate| {
            let meta = candidate.pod.object.meta();
            (ClaimUser { uid: meta.uid.clone(), name: meta.name.clone() }, candidate.requirements.claims.clone())
        };

        let own = known.values().map(|known| &known.claim);
        let volumes = has_volumes.then(|| Volumes::read(&self.registry, batch, own));
        Ok(Claims { volumes, ..Claims::new(batch.iter().map(pod).collect(), known) })
    }

    /// The pod that uses a PVC: a bound pod that has not terminated.
    fn user_of(&self, key: &str) -> Result<Option<ClaimUser>, StoreError> {
        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
        let filter = Filter::parse(Kind::Pod, namespace, "", "");
        let filter = filter.map_err(|error: ApiError| StoreError::Unavailable {
            operation: "look for the pod of a PVC",
            detail: error.to_string(),
        })?;
        let (pods, _) = self.registry.cache.list(Kind::Pod, &filter);
        let as_user = |entry: &Arc<CachedObject>| {
            let pod = entry.object.as_pod().filter(|pod| pod.node_name().is_some() && !pod.is_terminal())?;
            let user = || ClaimUser { uid: pod.uid().to_owned(), name: pod.name().to_owned() };
            claims::all_of_pod(pod).contains(name).then(user)
        };
        Ok(pods.iter().find_map(as_user))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use minipod_proto::{annotation_record::AnnotationRecord, v1::Time, volume_data::DataRecord};

    fn known(node: Option<&str>, ending: bool) -> ClaimState {
        let mut claim = PersistentVolumeClaim::default();
        claim.place(node);
        claim.meta_mut().deletion_timestamp = ending.then(|| Time::from_unix(1, 0));
        ClaimState { revision: 7, claim, user: None }
    }

    fn user(name: &str) -> ClaimUser {
        ClaimUser { uid: format!("uid-{name}"), name: name.to_owned() }
    }

    #[test]
    fn the_first_pod_of_a_claim_determines_the_node_for_all_others() {
        let there =
            [("n/free", known(None, false)), ("n/on-a", known(Some("a"), false)), ("n/ends", known(None, true))];
        let there = there.map(|(key, known)| (key.to_owned(), known)).into();
        let pods: [&[&str]; 6] = [&[], &["n/free"], &["n/free", "n/on-a"], &["n/on-a"], &["n/ends"], &["n/none"]];
        let pod_claims =
            pods.map(|keys| (ClaimUser::default(), keys.iter().map(|key| (*key).to_owned()).collect())).into();
        let mut claims = Claims::new(pod_claims, there);
        let refusals = |claims: &Claims, node: &str| -> Vec<String> {
            (0..6).map(|position| claims.admits(position, node).err().unwrap_or_default()).collect()
        };

        let on_a = "the data of persistentvolumeclaim \"on-a\" is on node a";
        let ends = "persistentvolumeclaim \"ends\" is being deleted";
        let none = "persistentvolumeclaim \"none\" not found";
        assert_eq!(refusals(&claims, "a"), ["", "", "", "", ends, none]);
        assert_eq!(refusals(&claims, "b"), ["", "", on_a, on_a, ends, none]);

        claims.place(0, "a");
        assert_eq!(claims.placed().count(), 0);
        claims.place(1, "b");
        let on_b = "the data of persistentvolumeclaim \"free\" is on node b";
        assert_eq!(refusals(&claims, "a"), ["", on_b, on_b, "", ends, none]);
        assert_eq!(refusals(&claims, "b"), ["", "", on_a, on_a, ends, none]);

        let placed: Vec<_> =
            claims.placed().map(|(key, claim)| (key.to_owned(), claim.node().map(str::to_owned))).collect();
        assert_eq!(placed, [("n/free".to_owned(), Some("b".to_owned()))]);
    }
    #[test]
    fn a_claim_for_one_pod_is_written_with_each_pod_that_gets_it() {
        let mut one = known(Some("a"), false);
        one.claim.spec.get_or_insert_default().access_modes = vec![claims::ONE_POD.to_owned()];
        let pod_claims: Vec<_> = ["x", "y"].map(|name| (user(name), vec!["n/one".to_owned()])).into();
        let mut claims = Claims::new(pod_claims.clone(), [("n/one".to_owned(), one.clone())].into());
        assert_eq!(claims.admits(1, "a"), Ok(()));

        claims.place(0, "a");
        assert_eq!(claims.placed().count(), 1, "its node is known, and still it is written");
        assert_eq!(claims.admits(0, "a"), Ok(()), "it is this pod that has it");

        let why = claims.admits(1, "a").expect_err("another one has it");
        assert!(why.contains("is used by pod \"x\"") && why.contains("ReadWriteOncePod"), "{why}");
        one.user = Some(user("z"));
        let claims = Claims::new(pod_claims, [("n/one".to_owned(), one)].into());
        assert!(claims.admits(0, "a").is_err_and(|why| why.contains("\"z\"")));
    }

    #[test]
    fn an_unreadable_data_record_keeps_only_its_own_pods_unbound() {
        let mut damaged = known(Some("a"), false);
        damaged.claim.meta_mut().annotations.insert(DataRecord::KEY.to_owned(), "{".to_owned());
        let known = [("n/damaged".to_owned(), damaged), ("n/good".to_owned(), known(Some("a"), false))];
        let pod_claims = known.iter().map(|(key, _)| (user(key), vec![key.clone()])).collect();
        let claims = Claims::new(pod_claims, known.into());

        assert!(claims.admits(0, "a").is_err_and(|why| why.contains("is unreadable")));
        assert_eq!(claims.admits(1, "a"), Ok(()));
    }
}
