//! Fuzzes the annotations of rollouts that any client can write: revision requests, image pins and the settings of
//! automatic updates. Nothing may panic, and what is accepted must read the same after it is written again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_api_types::{
    image_pins::{ImagePins, POD_ANNOTATION},
    image_updates::{BACKUP_TO, MIN_AGE, SCHEDULE, UpdateSettings},
    revision_record::{REQUEST, RevisionRequest},
};
use minipod_proto::{annotation_record::AnnotationRecord, v1::ObjectMeta};

fn annotated(names: &[&str], text: &str) -> ObjectMeta {
    let annotations = names.iter().map(|name| ((*name).to_owned(), text.to_owned())).collect();
    ObjectMeta { annotations, ..ObjectMeta::default() }
}

fuzz_target!(|text: &str| {
    if let Ok(Some(request)) = RevisionRequest::read(&annotated(&[REQUEST], text)) {
        let mut written = ObjectMeta::default();
        request.write(&mut written);
        assert_eq!(RevisionRequest::read(&written), Ok(Some(request)));
    }

    let mut written = ObjectMeta::default();
    if let Ok(pins) = ImagePins::of_pod(&annotated(&[POD_ANNOTATION], text))
        && pins.annotate(&mut written)
    {
        assert_eq!(ImagePins::of_pod(&written), Ok(pins));
    }

    for setting in [MIN_AGE, BACKUP_TO] {
        if let Ok(settings) = UpdateSettings::parse(&annotated(&[SCHEDULE, setting], text).annotations) {
            assert!(settings.is_some_and(|settings| settings.min_age_s >= 0 && !settings.destination.is_empty()));
        }
    }
});
