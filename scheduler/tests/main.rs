//! The integration tests of the scheduler. They are modules of one program, because each program takes long to link.

// Helpers.
mod reference;

// Tests.
mod cases;
mod fuzz;
mod nominations;
mod planner;
mod queries;
mod run;
mod sim;
mod sim_cli;
mod starvation;
