//! The `Alarms` gRPC service, which sends a test alert from this API server.

use std::sync::Arc;

use minipod_apiserver_alerts::{AlertMessage, Delivery, Receiver};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    alerts::AlarmTarget,
    v1::{AlertTestRequest, AlertTestResult, alarms_server::Alarms},
};
use tonic::{Request, Response, Status};

use super::read_receiver;

/// The `Alarms` gRPC service.
pub(crate) struct AlertsApi(pub Arc<Registry>);

grpc_service! {
    impl Alarms for AlertsApi {
        fn test(AlertTestRequest) -> AlertTestResult;
    }
}

impl AlertsApi {
    async fn test(&self, request: Request<AlertTestRequest>) -> Result<Response<AlertTestResult>, Status> {
        let AlertTestRequest { name, target, secret } = request.into_inner();
        let key = keys::object_key(Kind::AlarmTarget, "", &name)?;
        let is_stored = target.is_none();
        let object = match target {
            Some(object) => object,
            None => {
                self.0.catch_up().await?;
                self.0.get_by_key(Kind::AlarmTarget, &key).await?
            }
        };
        let target = AlarmTarget::read(&object).filter(|_| object.kind_of() == Some(Kind::AlarmTarget));
        let target = target.ok_or_else(|| ApiError::invalid_field("target", "want a valid AlarmTarget"))?;
        let receiver = match is_stored {
            true => read_receiver(&self.0.cache, &target.spec.secret_name).map(|(receiver, _)| receiver),
            false => Receiver::read(|key| secret.get(key).cloned().unwrap_or_default()),
        };
        let receiver = match receiver {
            Ok(receiver) => receiver,
            Err(failure) => {
                let advice = "give the right URL, token and CA to minictl alerts add".to_owned();
                return Ok(Response::new(AlertTestResult { failure, advice, ..AlertTestResult::default() }));
            }
        };

        let message = AlertMessage::test(&target, self.0.now());
        let mut delivery = receiver.send(message.request()).await;
        if delivery.failure.is_none()
            && let Some(resolution) = message.test_resolution(self.0.now())
        {
            delivery = receiver.send(resolution.request()).await;
        }

        let Delivery { status, answer, failure } = delivery;
        let failure = failure.unwrap_or_default();
        let (failure, advice, status) = (failure.reason, failure.advice.to_owned(), status.into());
        Ok(Response::new(AlertTestResult { failure, advice, status, answer }))
    }
}
