//! A map of shared values by name. It holds weak references, so a value lives only while it is in use.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
};

use minipod_component_base::lock;

/// The values by their names.
#[derive(Default)]
pub struct WeakMap<T>(Mutex<HashMap<String, Weak<T>>>);

impl<T: Default> WeakMap<T> {
    /// Returns the value with this name, creating it if it is not in use.
    pub fn get(&self, name: &str) -> Arc<T> {
        let mut all = lock(&self.0);
        all.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            if all.len() == all.capacity() {
                all.retain(|_, value| value.strong_count() > 0);
                // With this spare capacity, the total cost of sweeping dead entries stays linear.
                let living = all.len();
                all.reserve(living);
            }
            let value = Arc::default();
            all.insert(name.to_owned(), Arc::downgrade(&value));
            value
        })
    }

    /// The value for the namespace of `source`, the key of an Ingress or Gateway API route.
    pub fn of_namespace(&self, source: &str) -> Arc<T> {
        self.get(source.split('/').next().unwrap_or_default())
    }
}
