//! Opens the data that is recorded in `tests/testdata`. These tests need no binaries but the current ones.

mod backup;
mod datastore;
