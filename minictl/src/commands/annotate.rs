//! `annotate`: sets or removes annotations of objects. It works as `label` does.

use super::label::{self, Field, LabelArgs};
use crate::connection::Connection;
use crate::error::CliError;

/// Changes or prints the annotations of the chosen objects.
pub async fn run(connection: &Connection, options: &LabelArgs) -> Result<(), CliError> {
    label::change(connection, options, Field::Annotations).await
}
