//! The small languages inside the files. Each parser is a function from a text to a value.

pub(crate) mod amounts;
pub(crate) mod encoding;
pub(crate) mod paths;
pub(crate) mod ports;
pub(crate) mod scalars;
pub(crate) mod template;
pub(crate) mod words;
