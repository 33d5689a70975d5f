//! Pins tie image references to exact content. They are defined in `minipod_proto`, because nodes read them too.

pub use minipod_proto::image_pins::{ImagePin, ImagePins, POD_ANNOTATION, is_pinnable, without_digest};
