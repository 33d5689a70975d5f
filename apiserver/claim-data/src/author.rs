//! The user whose rights a plan or a restore has.

use minipod_identity::User;
use minipod_proto::v1::ObjectMeta;

use crate::{Cluster, decide::author::author_of, setback::Attempt};

pub fn user_of(cluster: &Cluster, meta: &ObjectMeta) -> Attempt<User> {
    // A server that has just started may not have read the roles yet.
    cluster.chain.access.roles.refresh();
    author_of(cluster.cache(), meta)
}
