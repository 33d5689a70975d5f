//! The scheduler's integration tests. They share one test binary, because linking is slow.

// Support code.
mod reference;

// Tests.
mod cases;
mod check;
mod fuzz;
mod nominations;
mod planner;
mod queries;
mod run;
mod sim;
mod sim_cli;
mod starvation;
