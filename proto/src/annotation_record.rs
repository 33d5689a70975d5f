//! Records that minipod stores as JSON in an object's annotation.
//!
//! An absent record and an unreadable one mean different things. Code that took a damaged record for an absent one
//! would forget what the record protects, such as the directory that has a volume's data. So an unreadable record stops
//! the operation that depends on it, stays as it is, and raises the problem `RecordUnreadable`.

use serde::{Serialize, de::DeserializeOwned};

use crate::{Kind, v1::ObjectMeta};

/// A value that is stored as JSON in the annotation [`AnnotationRecord::KEY`].
pub trait AnnotationRecord: Serialize + DeserializeOwned {
    /// The annotation's key.
    const KEY: &'static str;
    /// A longer value is unreadable. Set it for a record that tenants can write, and that many readers hold in memory.
    const MAX_BYTES: usize = usize::MAX;

    /// Describes a value that has the record's form, but is out of range.
    fn defect(&self) -> Option<String> {
        None
    }

    /// Reads the record; `None` if the object has none.
    ///
    /// # Errors
    /// When the annotation exists, but is not such a record.
    fn read(meta: &ObjectMeta) -> Result<Option<Self>, RecordError> {
        let Some(json) = meta.annotations.get(Self::KEY) else { return Ok(None) };
        if json.len() > Self::MAX_BYTES {
            let cause = format!("it has {} bytes: want at most {}", json.len(), Self::MAX_BYTES);
            return Err(RecordError::new(meta, Self::KEY, &cause));
        }

        let record: Self = serde_json::from_str(json).map_err(|error| RecordError::new(meta, Self::KEY, &error))?;
        match record.defect() {
            Some(defect) => Err(RecordError::new(meta, Self::KEY, &defect)),
            None => Ok(Some(record)),
        }
    }

    /// Replaces the object's record.
    fn write(&self, meta: &mut ObjectMeta) {
        meta.annotations.insert(Self::KEY.to_owned(), self.to_annotation());
    }

    /// The annotation's value, as for a patch.
    fn to_annotation(&self) -> String {
        serde_json::to_string(self).expect("the maps of a record have string keys")
    }
}

/// An annotation does not hold the record that its key stands for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the annotation {key} of {object:?} is unreadable: {cause}")]
pub struct RecordError {
    /// The object's name, after its namespace and a slash if it has one.
    pub object: String,
    /// The annotation's key.
    pub key: &'static str,
    /// What is wrong with its value.
    pub cause: String,
}

impl RecordError {
    /// The error for the annotation `key` of this object.
    #[must_use]
    pub fn new(meta: &ObjectMeta, key: &'static str, cause: &dyn std::fmt::Display) -> RecordError {
        let object = match meta.namespace.as_str() {
            "" => meta.name.clone(),
            namespace => format!("{namespace}/{}", meta.name),
        };
        RecordError { object, key, cause: cause.to_string() }
    }
}

/// A type of record, and a kind whose objects carry it. A crate lists its records in a constant `RECORDS`, and the
/// problem scanner checks all of them.
#[derive(Debug, Clone, Copy)]
pub struct RecordType {
    /// The kind of the objects.
    pub kind: Kind,
    /// The annotation's key.
    pub key: &'static str,
    /// Fails if an object has this record, and it is unreadable.
    pub check: fn(&ObjectMeta) -> Result<(), RecordError>,
}

impl RecordType {
    /// The record `R` on objects of this kind.
    #[must_use]
    pub const fn on<R: AnnotationRecord>(kind: Kind) -> RecordType {
        RecordType { kind, key: R::KEY, check: |meta| R::read(meta).map(drop) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Epoch {
        number: u64,
    }

    impl AnnotationRecord for Epoch {
        const KEY: &'static str = "example.com/epoch";
        const MAX_BYTES: usize = 16;

        fn defect(&self) -> Option<String> {
            (self.number == 0).then(|| "want a number from 1".to_owned())
        }
    }

    #[test]
    fn an_absent_record_differs_from_an_unreadable_one() {
        let mut meta = ObjectMeta { namespace: "shop".into(), name: "db".into(), ..ObjectMeta::default() };
        assert_eq!(Epoch::read(&meta), Ok(None));

        Epoch { number: 7 }.write(&mut meta);
        assert_eq!(Epoch::read(&meta), Ok(Some(Epoch { number: 7 })));

        for damaged in
            ["", "null", "{}", r#"{"number":7"#, r#"{"number":"7"}"#, r#"{"number":0}"#, r#"{"number":1234567}"#]
        {
            meta.annotations.insert(Epoch::KEY.to_owned(), damaged.to_owned());

            let error = Epoch::read(&meta).expect_err(damaged);
            assert_eq!((error.object.as_str(), error.key), ("shop/db", Epoch::KEY));
            assert_eq!((RecordType::on::<Epoch>(Kind::Pod).check)(&meta), Err(error));
        }
    }
}
