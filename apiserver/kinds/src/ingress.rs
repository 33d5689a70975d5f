//! The write rules (strategy) for Ingresses. The rules that depend on IngressClasses and other Ingresses are admission
//! steps in minipod-apiserver-write.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties = KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT };
