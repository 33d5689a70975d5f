//! The output of `minictl why` and of the dashboard as strings, so that tests can compare them in process.

use futures_util::future::{FutureExt, LocalBoxFuture};
use minictl_core::connection::{self, Connection, ConnectionArgs};
use minictl_core::why;

/// Reads reports from one API server. Each error is the message that minictl would print.
#[derive(Debug)]
pub struct Reports(Connection);

impl Reports {
    /// Prepares the connection, like `--server`.
    ///
    /// # Errors
    /// If the URL or minictl's configuration file is invalid.
    pub fn connect(server: &str) -> Result<Reports, String> {
        let args = ConnectionArgs { server: Some(server.to_owned()), ..ConnectionArgs::default() };
        connection::open(&args).map(Reports).map_err(|error| error.message_with_causes())
    }

    /// The problems and the state that `minictl why` prints for a pod name, `KIND/NAME` or a URL.
    pub fn why<'a>(&self, namespace: &str, object: &'a str) -> LocalBoxFuture<'a, Result<String, String>> {
        let connection = self.0.in_namespace(namespace);
        Box::pin(async move {
            let found = why::report(&connection, object, None).await;
            found.map(|(report, _)| report.text()).map_err(|error| error.message_with_causes())
        })
    }

    /// The HTML of the dashboard's cluster view.
    pub fn dashboard(&self) -> LocalBoxFuture<'_, Result<String, String>> {
        Box::pin(
            minictl_dashboard::render_overview(&self.0).map(|html| html.map_err(|error| error.message_with_causes())),
        )
    }
}
