//! Parsers for the string syntaxes inside Compose files, such as ports, durations and `${NAME}`.

pub(crate) mod amounts;
pub(crate) mod encoding;
pub(crate) mod paths;
pub(crate) mod ports;
pub(crate) mod scalars;
pub(crate) mod template;
pub(crate) mod words;
