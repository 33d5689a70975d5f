//! `minipod-scheduler sim`: compares scheduling strategies in virtual time.
//!
//! A simulated cluster runs a *workload*: jobs that arrive over time. A *job* consists of identical *units* (pods), and
//! a unit has
//! *parts* (containers), which must be on one node. A *strategy* decides which node each unit gets, and when. The same
//! workload, strategy and seed give the same result. The daemon does not use this module.
//!
//! | module | what it holds |
//! |---|---|
//! | `job` | amounts of resources, jobs, and workloads |
//! | `rng` | random numbers, and the distributions that the workloads need |
//! | `world` | the simulated nodes, the resources that jobs have allocated, and a record of how the capacity was used |
//! | `engine` | the trait that all strategies implement, and the event loop |
//! | `strategy` | Mesos-style hoarding, Omega-style optimistic, atomic gang placement, and minipod's own |
//! | `workload` | generated workloads: parallel jobs, a mix of services and batch jobs, a two-node deadlock case |
//! | `read` | jobs and nodes from files: the Standard Workload Format (SWF), and the CSV traces of GPU clusters |
//! | `outcome` | the statistics of a run |
//! | `packing` | measures how full nodes get |
//! | `chart`, `figures` | charts as SVG |
//! | `study` | experiments: each is a set of runs that answers one question |
//! | `cli`, `table` | the command line, the printed tables, and the files |

mod chart;
pub mod cli;
pub mod engine;
mod figures;
pub mod job;
pub mod outcome;
pub mod packing;
pub mod read;
pub mod rng;
pub mod strategy;
pub mod study;
mod table;
pub mod workload;
pub mod world;
