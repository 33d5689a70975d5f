//! Finds the author of a backup plan or restore: the user with whose permissions it runs.

use minipod_api_types::ClusterView;
use minipod_identity::User;
use minipod_proto::{Kind, annotation_record::AnnotationRecord, data_kinds::Author, v1::ObjectMeta};

use crate::job_error::{JobError, JobResult};

/// Fails if the author is a deleted ServiceAccount, whose role bindings may still exist.
pub fn author_of(view: &dyn ClusterView, meta: &ObjectMeta) -> JobResult<User> {
    let Author { name, groups, uid } =
        Author::read(meta)?.ok_or_else(|| JobError::fail("the object has no author: create it again".to_owned()))?;
    if let Some(account) = name.strip_prefix("system:serviceaccount:") {
        let stored = view.get(Kind::ServiceAccount, &account.replacen(':', "/", 1));
        if stored.is_none_or(|stored| !uid.is_empty() && stored.meta().uid != uid) {
            return Err(JobError::fail(format!("the author {name} is deleted: change the spec to become its author")));
        }
    }

    Ok(User { name, groups, uid, ..User::default() })
}
