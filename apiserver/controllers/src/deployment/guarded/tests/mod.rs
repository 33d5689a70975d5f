//! Tests guarded rollouts (Deployment updates that roll back automatically) from start to finish, in virtual time.

mod acknowledgements;
mod bad_rollouts;
mod container_restarts;
mod exits;
mod image_updates;
mod in_place;
mod interactions;
mod pulls;
mod request_rule;
mod requests;
mod retries;
mod target_ports;
mod undo;
mod update_trials;
mod way_back;
mod world;
