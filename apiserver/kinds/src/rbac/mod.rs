//! The strategy of roles and their bindings. The crate minipod-identity has their types and rules.

mod role;
mod role_binding;

use std::marker::PhantomData;

use minipod_proto::problem::Problem;
use serde::{Serialize, de::DeserializeOwned};

use crate::{KindFacts, ObjectDraft, WriteContext, strategy::Strategy};

pub struct RbacStrategy<T>(pub PhantomData<T>);

impl<T: RbacObject> Strategy for RbacStrategy<T> {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { is_created_by_update: true, ..KindFacts::DEFAULT };

    fn set_defaults(&self, document: &mut ObjectDraft, _: &WriteContext) {
        let Ok(mut typed) = document.read::<T>() else { return };
        typed.fill_defaults();
        document.set_unsorted_content(serde_json::to_value(typed).unwrap_or_default());
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        match new.read::<T>() {
            Ok(new) => new.problems(old.and_then(|old| old.read().ok()).as_ref()),
            Err(error) => vec![Problem::new("", error.to_string())],
        }
    }
}

/// A role or a binding.
pub trait RbacObject: Serialize + DeserializeOwned + Sync {
    fn fill_defaults(&mut self) {}
    fn problems(&self, old: Option<&Self>) -> Vec<Problem>;
}
