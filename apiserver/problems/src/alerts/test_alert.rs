//! Sends a test alert from this API server, for `Problems.TestAlertTarget`.

use minipod_apiserver_alerts::{AlertMessage, Delivery, Receiver};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    Kind,
    alerts::AlarmTarget,
    v1::{AlertTestRequest, AlertTestResult},
};
use tonic::Status;

use super::read_receiver;

/// A receiver that fails is a result, and not an error.
pub(crate) async fn send_test_alert(registry: &Registry, request: AlertTestRequest) -> Result<AlertTestResult, Status> {
    let AlertTestRequest { name, target, secret } = request;
    let key = keys::object_key(Kind::AlarmTarget, "", &name)?;
    let is_stored = target.is_none();
    let object = match target {
        Some(object) => object,
        None => {
            registry.catch_up().await?;
            registry.get_by_key(Kind::AlarmTarget, &key).await?
        }
    };
    let target = AlarmTarget::read(&object).filter(|_| object.kind_of() == Some(Kind::AlarmTarget));
    let target = target.ok_or_else(|| ApiError::invalid_field("target", "want a valid AlarmTarget"))?;
    let receiver = match is_stored {
        true => read_receiver(&registry.cache, &target.spec.secret_name).map(|(receiver, _)| receiver),
        false => Receiver::read(|key| secret.get(key).cloned().unwrap_or_default()),
    };
    let receiver = match receiver {
        Ok(receiver) => receiver,
        Err(failure) => {
            let advice = "give the right URL, token and CA to minictl alerts add".to_owned();
            return Ok(AlertTestResult { failure, advice, ..AlertTestResult::default() });
        }
    };

    let message = AlertMessage::test(&target, registry.now());
    let mut delivery = receiver.send(message.request()).await;
    if delivery.failure.is_none()
        && let Some(resolution) = message.test_resolution(registry.now())
    {
        delivery = receiver.send(resolution.request()).await;
    }

    let Delivery { status, answer, failure } = delivery;
    let failure = failure.unwrap_or_default();
    Ok(AlertTestResult { failure: failure.reason, advice: failure.advice.to_owned(), status: status.into(), answer })
}
