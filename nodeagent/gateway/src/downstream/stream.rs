//! Serves one stream of a client's HTTP/2 connection.

use std::{
    cell::RefCell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use http::{HeaderValue, Request, Response, header};
use http_body::Body;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    client::OpenRequest,
    interim::InterimResponses,
    message::hops,
    request,
    response::ResponseBody,
    upstream::{
        BodyError,
        request_body::{RequestBody, poll_stream},
    },
    worker::Worker,
};

/// Responds to a request, and then briefly drains the rest of its body.
pub async fn serve(
    worker: Rc<Worker>,
    open: OpenRequest,
    request: Request<Rc<RefCell<RecvStream>>>,
    mut reply: SendResponse<Bytes>,
    connection_task: Waker,
) {
    let client = Rc::clone(&open.client);
    let limits = &worker.shared.limits;
    let (head, body) = request.into_parts();
    let (in_use, unused) = oneshot::channel();
    let length = head.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let source = RequestBody::Http2 { stream: Rc::clone(&body), length, _in_use: in_use };
    let interim = InterimResponses::default();
    let mut handling = Box::pin(request::handle(Rc::clone(&worker), open, head, source, interim.clone()));
    let response = poll_fn(|cx| {
        if let Poll::Ready(Ok(response)) = handling.as_mut().poll(cx) {
            return Poll::Ready(Some(response));
        }
        for outgoing in interim.take() {
            let _ = reply.send_informational(outgoing);
        }
        reply.poll_reset(cx).map(|_| None)
    })
    .await;

    drop(handling);
    if let Some(response) = response
        && let Err(error) = send(response, &mut reply, limits.stall).await
    {
        reply.send_reset(reason_of(&*error));
    }

    // The connection has a deadline again, or has had one reset too many.
    if !client.is_busy() || client.resets() > 0 {
        connection_task.wake();
    }

    let _ = unused.await;
    if !body.borrow().is_end_stream() {
        let discard = async { while let Some(Ok(_)) = poll_fn(|cx| poll_stream(&mut body.borrow_mut(), cx)).await {} };
        let _ = timeout(limits.linger, discard).await;
    }
}

/// The error code with which the endpoint reset its stream, if it did. gRPC maps it to a status.
fn reason_of(error: &(dyn std::error::Error + 'static)) -> Reason {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason()).unwrap_or(Reason::INTERNAL_ERROR)
}

async fn send(
    response: Response<ResponseBody>,
    reply: &mut SendResponse<Bytes>,
    stall: Duration,
) -> Result<(), BodyError> {
    let (mut head, mut outgoing) = response.into_parts();
    // A route's filter may have added such a header.
    hops::remove_where(&mut head.headers, hops::is_hop_by_hop);
    if let header::Entry::Vacant(date) = head.headers.entry(header::DATE) {
        date.insert(HeaderValue::try_from(httpdate::fmt_http_date(minipod_clock::now()))?);
    }

    let mut has_ended = outgoing.is_end_stream();
    if let Some(length) = outgoing.size_hint().exact().filter(|_| !has_ended) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }

    let mut stream = reply.send_response(Response::from_parts(head, ()), has_ended)?;
    while !has_ended {
        let frame = poll_fn(|cx| match stream.poll_reset(cx) {
            Poll::Ready(_) => Poll::Ready(Some(Err("the client has left".into()))),
            Poll::Pending => Pin::new(&mut outgoing).poll_frame(cx),
        });
        let Some(frame) = frame.await else { return Ok(stream.send_data(Bytes::new(), true)?) };
        let data = match frame?.into_data() {
            Ok(data) => data,
            Err(other) => return Ok(stream.send_trailers(other.into_trailers().unwrap_or_default())?),
        };
        if !data.is_empty() {
            wait_for_capacity(&mut stream, stall).await.ok_or_else(|| h2::Error::from(Reason::CANCEL))?;
        }

        has_ended = outgoing.is_end_stream();
        stream.send_data(data, has_ended)?;
    }

    Ok(())
}

/// Waits until the client's flow-control window has capacity beyond what h2 has buffered. `None` if the client has
/// stopped reading.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>, stall: Duration) -> Option<()> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        timeout(stall, poll_fn(|cx| stream.poll_capacity(cx))).await.ok()??.ok()?;
    }
    Some(())
}
