//! Tests guarded rollouts (Deployment updates that roll back automatically) from start to finish, in virtual time.

mod bad_rollouts;
mod interactions;
mod world;
