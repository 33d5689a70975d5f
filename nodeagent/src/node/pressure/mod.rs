//! Measures the disk use of pods, and decides what the agent does when memory, disk or process ids run short, and when
//! a pod uses too much disk.

pub mod disk_limits;
pub mod disk_usage;
pub mod eviction;
pub mod thresholds;
