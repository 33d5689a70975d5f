//! The user whose rights a plan or a restore has.

use minipod_identity::User;
use minipod_proto::{
    Kind,
    data_kinds::{AUTHOR, Author},
    v1::ObjectMeta,
};

use crate::{
    Cluster,
    setback::{Attempt, Setback},
};

/// Fails if the author is a service account that no longer exists: its bindings may have stayed.
pub fn user_of(cluster: &Cluster, meta: &ObjectMeta) -> Attempt<User> {
    let author = meta.annotations.get(AUTHOR).and_then(|json| serde_json::from_str(json).ok());
    let Author { name, groups, uid } =
        author.ok_or_else(|| Setback::Fail("the object has no author: create it again".to_owned()))?;
    if let Some(account) = name.strip_prefix("system:serviceaccount:") {
        let stored = cluster.cache().get(Kind::ServiceAccount, &account.replacen(':', "/", 1));
        if stored.is_none_or(|entry| !uid.is_empty() && *entry.outline.uid != *uid) {
            return Err(Setback::Fail(format!("the author {name} is deleted: change the spec to become its author")));
        }
    }
    // A server that has just started may not have read the roles yet.
    cluster.chain.access.roles.refresh();
    Ok(User { name, groups, uid, ..User::default() })
}
