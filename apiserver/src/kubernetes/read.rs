//! Gets and lists objects.

use bytes::Bytes;
use minipod_proto::{
    Kind,
    v1::{GetRequest, ListRequest, Time},
};
use serde_json::json;

use super::{
    KubernetesApi, Request,
    form::{END_OF_LIST, Form, object_of},
};
use crate::{
    error::ApiError,
    rest::{Answer, Call, Failure, answer},
    wire::EncodedList,
};

/// A list leaves in pieces of about this size. So its JSON is never in memory as a whole.
pub const PIECE_BYTES: usize = 64 << 10;

impl KubernetesApi {
    pub(super) async fn get(&self, kind: Kind, call: Call, request: Request) -> Result<Answer, Failure> {
        let form = Form::wanted(request.headers(), &call.query);
        let get = GetRequest { kind: kind.name().into(), namespace: call.namespace, name: call.name };
        Ok(form.answer(200, kind, self.registry.get(get).await?, self.registry.now()))
    }

    pub(super) async fn list(&self, kind: Kind, call: Call, request: Request) -> Result<Answer, Failure> {
        let form = Form::wanted(request.headers(), &call.query);
        Ok(list_answer(self.select(kind, &call).await?, form, self.registry.now()))
    }

    /// The objects that the selectors and the limit of a call choose.
    pub(super) async fn select(&self, kind: Kind, call: &Call) -> Result<EncodedList, Failure> {
        let query = &call.query;
        let revision = query.number("resourceVersion")?;
        let is_exact = match query.text("resourceVersionMatch") {
            "" | "NotOlderThan" => false,
            "Exact" => true,
            other => return Err(Failure::found("resourceVersionMatch", other, "NotOlderThan or Exact")),
        };
        let request = ListRequest {
            kind: kind.name().into(),
            namespace: call.namespace.clone(),
            label_selector: query.text("labelSelector").into(),
            field_selector: call.field_selector(),
            limit: query.number("limit")?.unwrap_or(0),
            r#continue: query.text("continue").into(),
            // The revision 0 means that any state will do.
            allow_stale: revision == Some(0),
        };
        let list = self.objects.page_within(request, usize::MAX).await?;
        match revision {
            Some(wanted) if wanted > list.revision || (is_exact && wanted != list.revision) => {
                let message = format!("the list is at revision {}, not at {wanted}; list again", list.revision);
                Err(ApiError::Expired(message).into())
            }
            _ => Ok(list),
        }
    }
}

/// The answer with a page of a list.
pub fn list_answer(list: EncodedList, form: Form, now: Time) -> Answer {
    let EncodedList { kind, items, revision, next } = list;
    let mut metadata = json!({"resourceVersion": revision.to_string()});
    if !next.is_empty() {
        metadata["continue"] = next.into();
    }
    let mut beginning = Vec::new();
    form.begin_list(&mut beginning, kind, &metadata);
    let mut items = items.into_iter().enumerate();
    let middle = std::iter::from_fn(move || {
        let mut out = Vec::new();
        while out.len() < PIECE_BYTES
            && let Some((position, entry)) = items.next()
        {
            out.extend((position > 0).then_some(b','));
            form.write_item(&mut out, object_of(kind, &entry), now);
        }
        (!out.is_empty()).then_some(out)
    });
    let pieces = std::iter::once(beginning).chain(middle).chain([END_OF_LIST.to_vec()]);
    answer::streamed(answer::JSON, tokio_stream::iter(pieces.map(|piece| Ok(Bytes::from(piece)))))
}
