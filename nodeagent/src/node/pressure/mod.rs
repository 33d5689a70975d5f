//! Node-pressure eviction: measures pod disk usage, and decides what the agent does when memory, disk or process ids
//! run short, or a pod exceeds its disk limits.

pub mod consumers;
pub mod disk_limits;
pub mod disk_usage;
pub mod eviction;
pub mod reports;
pub mod thresholds;
