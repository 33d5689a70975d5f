//! Pins tie image references to exact content. They are defined in `minipod_proto`, because nodes read them too.

pub use minipod_proto::image_pins::{ImagePin, ImagePins, POD_ANNOTATION, is_pinnable, without_digest};

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ObjectMeta;

    use super::*;

    #[test]
    fn pins_survive_their_annotation_and_truncated_ones_are_unreadable() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let reference: String = (0..random.usize(..12)).map(|_| random.char('\0'..='\u{ff}')).collect();
            let key = format!("sha256:{:064x}", random.u128(..));
            let pin = if random.bool() { ImagePin::of_digest(&key) } else { ImagePin::of_id("arm64", &key) };
            let pins = ImagePins([(reference, pin)].into());

            let mut pod = ObjectMeta::default();
            assert!(pins.annotate(&mut pod));
            assert_eq!(ImagePins::of_pod(&pod), Ok(pins));

            let annotation = pod.annotations.get_mut(POD_ANNOTATION).expect("an annotation");
            *annotation = annotation.chars().take(random.usize(..annotation.chars().count())).collect();
            assert!(ImagePins::of_pod(&pod).is_err());
        }
    }
}
