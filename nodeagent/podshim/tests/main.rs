//! The integration tests of the supervisor of a pod. They are modules of one program, because each program takes long to link.

// Helpers.
mod support;

// Tests.
mod attach;
mod containers;
mod devices;
mod exec;
mod life;
mod spare;
mod users;
