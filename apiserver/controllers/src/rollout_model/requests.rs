//! Works out which content a user's edits ask for, by the rules of `docs/guides/rollouts.md`. Where the outcome depends
//! on timing, such as for a load right after a template change, there are several alternatives.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    content::{Content, Sources, Template, Value},
    scenario::Origin,
};

/// The builds that were published under each tag, the newest last.
pub type Published = BTreeMap<&'static str, Vec<Value>>;

/// What the user's objects say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Manifests {
    pub template: Template,
    pub sources: Sources,
}

/// One reading of what the user has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub manifests: Manifests,
    /// They differ from those of the manifests after an undo or a restore.
    pub sources: Sources,
    /// Any one of these is right. There is none if the tag does not exist.
    pub builds: BTreeSet<Value>,
    /// Whether the tag may not be resolved yet, so that a build that is published now is right too.
    pub is_unresolved: bool,
}

impl Request {
    /// The request of a new template.
    pub fn new(manifests: Manifests, origin: Origin, published: &Published) -> Request {
        let newest_first = published.get(manifests.template.tag).into_iter().flatten().rev();
        // With this policy, a node may use what it has pulled before.
        let candidates = if origin == Origin::PulledIfNotPresent { usize::MAX } else { 1 };
        let builds = newest_first.take(candidates).copied().collect();
        Request { manifests, sources: manifests.sources, builds, is_unresolved: true }
    }

    /// A request for content that has run before. `present` has the contents of the user's ConfigMap and Secret.
    pub fn exactly(content: Content, present: Sources) -> Request {
        Request {
            manifests: Manifests { template: content.template, sources: present },
            sources: content.sources.surviving(present),
            builds: [content.build].into(),
            is_unresolved: false,
        }
    }

    /// The request after the user has changed the manifests.
    pub fn edited(
        &self,
        manifests: Manifests,
        last_good: Option<Content>,
        origin: Origin,
        published: &Published,
    ) -> Request {
        if manifests == self.manifests {
            return self.clone();
        }

        let template = manifests.template;
        let mut request = if keeps_image(self.manifests.template, template, origin) {
            Request { manifests, sources: manifests.sources, ..self.clone() }
        } else {
            Request::new(manifests, origin, published)
        };

        // Taking back a change that has not succeeded, as `helm --atomic` does, need not replace the good image.
        if let Some(good) = last_good.filter(|good| keeps_image(good.template, template, origin)) {
            request.builds.insert(good.build);
        }
        request
    }

    pub fn contents(&self) -> impl Iterator<Item = Content> {
        self.builds.iter().map(|&build| Content { template: self.manifests.template, build, sources: self.sources })
    }

    pub fn admits(&self, content: Content) -> bool {
        self.contents().any(|wanted| wanted == content)
    }
}

fn keeps_image(before: Template, after: Template, origin: Origin) -> bool {
    before == after || (origin == Origin::PulledIfNotPresent && before.tag == after.tag)
}
