//! Tests of copies on real file systems. They need root, `mount` and `python3`.

mod building;
mod copying;
mod failures;
mod random_tree;
mod repeating;
mod support;
