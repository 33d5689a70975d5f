//! An object that many readers share. Its content is parsed once for all of them.

use std::{
    any::Any,
    marker::PhantomData,
    ops::Deref,
    sync::{Arc, OnceLock},
};

use minipod_proto::v1::{Object, ObjectMeta};

use crate::content::{KindContent, ParsedContent, UnreadableObjectError};

/// An object that caches its parsed content on first use.
#[derive(Debug)]
pub struct DecodedObject {
    object: Object,
    content: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl DecodedObject {
    /// An object whose content is parsed already.
    #[must_use]
    pub fn with_content<T: KindContent>(object: Object, content: ParsedContent<T>) -> DecodedObject {
        let content: Box<dyn Any + Send + Sync> = Box::new(content);
        DecodedObject { object, content: OnceLock::from(content) }
    }

    /// The object.
    #[must_use]
    pub fn object(&self) -> &Object {
        &self.object
    }

    /// Unwraps the object.
    #[must_use]
    pub fn into_object(self) -> Object {
        self.object
    }

    /// The content; `None` if the object is of another kind.
    #[must_use]
    pub fn parsed<T: KindContent>(&self) -> Option<&ParsedContent<T>> {
        if self.content.get().is_none() && self.object.kind_of() != Some(T::KIND) {
            return None;
        }
        self.content.get_or_init(|| Box::new(ParsedContent::<T>::of(&self.object))).downcast_ref()
    }

    /// Like [`DecodedObject::parsed`], for callers that accept 0, false or empty in place of a mistyped value.
    #[must_use]
    pub fn content<T: KindContent>(&self) -> Option<&T> {
        self.parsed().map(|parsed| &parsed.value)
    }

    /// The content of a custom resource, which has no generated type. `read` parses it on the first call. `None` if it
    /// was already parsed as another type.
    pub fn custom_content<T: Any + Send + Sync>(&self, read: impl FnOnce(&Object) -> T) -> Option<&T> {
        self.content.get_or_init(|| Box::new(read(&self.object))).downcast_ref()
    }
}

impl From<Object> for DecodedObject {
    fn from(object: Object) -> DecodedObject {
        DecodedObject { object, content: OnceLock::new() }
    }
}

impl AsRef<DecodedObject> for DecodedObject {
    fn as_ref(&self) -> &DecodedObject {
        self
    }
}

/// An object that is shared with the API server's cache (`ClusterView`), so that reading copies nothing.
#[derive(Clone)]
pub struct SharedObject(pub Arc<dyn AsRef<DecodedObject> + Send + Sync>);

impl SharedObject {
    /// The object with its parsed content.
    #[must_use]
    pub fn decoded(&self) -> &DecodedObject {
        (*self.0).as_ref()
    }

    /// See [`DecodedObject::content`].
    #[must_use]
    pub fn content<T: KindContent>(&self) -> Option<&T> {
        self.decoded().content()
    }
}

impl Deref for SharedObject {
    type Target = Object;

    fn deref(&self) -> &Object {
        self.decoded().object()
    }
}

impl From<Object> for SharedObject {
    fn from(object: Object) -> SharedObject {
        SharedObject(Arc::new(DecodedObject::from(object)))
    }
}

/// A shared object whose kind is known. It dereferences to the content, in which a mistyped value is 0, false or empty.
pub struct TypedObject<T> {
    object: SharedObject,
    kind: PhantomData<T>,
}

impl<T: KindContent> TypedObject<T> {
    /// `None` if the object is of another kind.
    #[must_use]
    pub fn of(object: SharedObject) -> Option<TypedObject<T>> {
        object.content::<T>().is_some().then_some(TypedObject { object, kind: PhantomData })
    }

    /// The whole object.
    #[must_use]
    pub fn object(&self) -> &SharedObject {
        &self.object
    }

    /// The metadata.
    #[must_use]
    pub fn meta(&self) -> &ObjectMeta {
        self.object.meta()
    }

    /// The name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.meta().name
    }

    /// The content with its type errors.
    #[must_use]
    pub fn parsed(&self) -> &ParsedContent<T> {
        self.object.decoded().parsed().expect("`TypedObject::of` has checked the kind")
    }

    /// The content, if it has no mistyped value.
    ///
    /// # Errors
    /// The first type error.
    pub fn checked(&self) -> Result<&T, UnreadableObjectError> {
        self.parsed().checked(self.meta())
    }
}

impl<T> Clone for TypedObject<T> {
    fn clone(&self) -> Self {
        TypedObject { object: self.object.clone(), kind: PhantomData }
    }
}

impl<T: KindContent> Deref for TypedObject<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.parsed().value
    }
}
