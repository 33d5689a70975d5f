//! Integration tests of the pod supervisor (shim). They are modules of one test binary, because linking is slow.

// The test harness.
mod support;

// Tests.
mod attach;
mod containers;
mod devices;
mod exec;
mod lifecycle;
mod spare;
mod users;
