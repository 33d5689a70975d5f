//! The integration tests of the scheduler. They are modules of one program, because each program takes long to link.

// Helpers.
mod reference;

// Tests.
mod answers;
mod cases;
mod fuzz;
mod planner;
mod promises;
mod run;
mod sim;
mod sim_cli;
mod turns;
