//! The cluster levels at which this release works. `cargo xtask dist` reads this file too, and writes the numbers into
//! the release's signed checksums.

/// The highest level of the previous release, or the first level.
pub const LOWEST: i32 = 1;
/// The level that has all stored formats of this release.
pub const HIGHEST: i32 = 2;
