//! The write rules (strategy) for EndpointSlices.

use minipod_api_types::service_traffic::{HEADLESS, TRAFFIC_MARKER, has_traffic_marker};
use minipod_proto::{sleep::WAKE_TIMEOUT, sleep_ignore::OF_SLICE};

use crate::{Generation, KindProperties, ObjectDraft, WriteContext, shared::server_metadata, strategy::Strategy};

pub struct EndpointSliceStrategy;

impl Strategy for EndpointSliceStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        immutable: &["addressType"],
        server_annotations: &[
            WAKE_TIMEOUT,
            OF_SLICE,
            server_metadata::COPIED_LABELS,
            server_metadata::COPIED_ANNOTATIONS,
        ],
        ..KindProperties::DEFAULT
    };

    /// Sets the marker without which the label [`HEADLESS`] has no effect. Only a client's write does so, because the
    /// controller also copies the label from a Service on which it has no effect yet.
    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        let counts = context.client.is_some() || old.is_some_and(|old| has_traffic_marker(old.meta()));
        let meta = new.meta_mut();
        if counts && meta.labels.contains_key(HEADLESS) {
            meta.annotations.insert(TRAFFIC_MARKER.to_owned(), "true".to_owned());
        } else {
            meta.annotations.remove(TRAFFIC_MARKER);
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_identity::User;
    use minipod_proto::{Kind, v1::Object};

    use super::*;
    use crate::{Subresource, test_support};

    fn slice(has_label: bool, has_mark: bool) -> Object {
        let mut slice = Object::empty(Kind::EndpointSlice);
        let meta = slice.meta_mut().expect("metadata");
        meta.labels.extend(has_label.then(|| (HEADLESS.to_owned(), String::new())));
        meta.annotations.extend(has_mark.then(|| (TRAFFIC_MARKER.to_owned(), "true".to_owned())));
        slice
    }

    #[test]
    fn only_a_client_write_activates_the_headless_label() {
        let user = User::default();
        for (client, was_marked, has_label, want) in [
            (Some(&user), false, true, true),
            (Some(&user), true, false, false),
            (None, false, true, false),
            (None, true, true, true),
        ] {
            let context = WriteContext { client, ..WriteContext::default() };
            let mut new = slice(has_label, !want);
            test_support::prepare_update(&slice(true, was_marked), &mut new, Subresource::None, &context)
                .expect("prepared");
            assert_eq!(has_traffic_marker(new.meta()), want, "{} {was_marked} {has_label}", client.is_some());
        }
    }
}
