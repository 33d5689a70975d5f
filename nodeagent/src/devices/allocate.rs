//! Allocates devices from device plugins before a container starts.

use std::sync::Arc;

use minipod_proto::resources::container_limits;
use minipod_proto::v1::{Container, PodSpec};
use tokio::task::spawn_blocking;

use super::api::Choice;
use super::choice::{Allocation, Candidates, DeviceOwner};
use super::plugin::Plugin;
use super::saved::{Grant, Grants};
use super::{DeviceEdits, DeviceError, DeviceManager, Resource, State, cdi, nvidia};
use crate::manifest::Uid;

impl DeviceManager {
    /// Whether the container needs [`Self::prepare_start`].
    #[must_use]
    pub fn concerns(&self, spec: &PodSpec, container: &Container) -> bool {
        !self.wanted_by(container).is_empty() || nvidia::gets_driver_without_allocation(spec, container)
    }

    /// The container's limits for device plugin resources. Other extended resources need no allocation.
    fn wanted_by(&self, container: &Container) -> Vec<(String, usize)> {
        let limits = container_limits(container).unwrap_or_default();
        let wanted = |name: &String| Some((name.clone(), usize::try_from(limits.get(name)).ok().filter(|it| *it > 0)?));
        self.state().resources.keys().filter_map(wanted).collect()
    }

    /// Allocates the container's devices unless it has them from an earlier run, and lets the plugins prepare them.
    ///
    /// # Errors
    /// See [`DeviceError`]. Devices that were chosen stay reserved for the next attempt.
    pub async fn prepare_start(
        self: &Arc<Self>,
        uid: &Uid,
        spec: &PodSpec,
        container: &Container,
    ) -> Result<DeviceEdits, DeviceError> {
        let file = self.paths.pod(uid).device_grants().join(&container.name);
        let mut grants = Grants::load(&file).unwrap_or_default();
        for (resource, count) in self.wanted_by(container) {
            if grants.all.iter().all(|grant| grant.resource != resource) {
                let holder = DeviceOwner { pod: uid.0.clone(), container: container.name.clone(), resource };
                grants.all.push(self.allocate(&holder, spec, count).await.map_err(with_resource(&holder.resource))?);
                let file = file.clone();
                grants = spawn_blocking(move || grants.save(&file).map(|()| grants)).await??;
            }
        }

        let mut edits = DeviceEdits::default();
        let mut cdi_names = Vec::new();
        for grant in grants.all {
            if grant.needs_pre_start {
                self.pre_start(&grant).await.map_err(with_resource(&grant.resource))?;
            }
            let named = cdi::names_in(&grant.response);
            cdi_names.extend(if named.is_empty() { nvidia::names_in(&grant.response) } else { named });
            edits.add_response(grant.response);
        }

        if cdi_names.is_empty() && nvidia::gets_driver_without_allocation(spec, container) {
            cdi_names.push(nvidia::cdi_name("all"));
        }

        let dirs = self.settings.cdi_dirs.clone();
        let resolved = spawn_blocking(move || cdi::resolve(&dirs, &cdi_names, &mut edits).map(|()| edits));
        resolved.await?.map_err(DeviceError::Cdi)
    }

    async fn allocate(
        self: &Arc<Self>,
        holder: &DeviceOwner,
        spec: &PodSpec,
        count: usize,
    ) -> Result<Grant, DeviceError> {
        let plugin = self.plugin(&holder.resource)?;
        let _guard = plugin.lock_allocations().await?;
        let Candidates { reused, free } = self.state().candidates(holder, spec, count)?;
        let mut preferred = Vec::new();
        if plugin.options.get_preferred_allocation_available && reused.len() < count {
            let size = i32::try_from(count).unwrap_or(i32::MAX);
            let available = [reused.clone(), free].concat();
            preferred = plugin.preferred(Choice { available, must_include: reused, size }).await?;
        }

        let ids = {
            // The devices may have changed during the call.
            let mut state = self.state();
            let ids = state.candidates(holder, spec, count)?.choose(count, &preferred);
            state.allocations.retain(|allocation| allocation.holder != *holder);
            state.allocations.push(Allocation { holder: holder.clone(), ids: ids.clone() });
            ids
        };

        self.save_in_background().await?;
        let response = plugin.allocate(ids.clone()).await?;
        Ok(Grant {
            resource: holder.resource.clone(),
            ids,
            response,
            needs_pre_start: plugin.options.pre_start_required,
        })
    }

    async fn pre_start(&self, grant: &Grant) -> Result<(), DeviceError> {
        let plugin = self.plugin(&grant.resource)?;
        if plugin.options.pre_start_required {
            plugin.pre_start(grant.ids.clone()).await?;
        }
        Ok(())
    }

    fn plugin(&self, resource: &str) -> Result<Arc<Plugin>, DeviceError> {
        let state = self.state();
        let online = state.resources.get(resource).filter(|resource| resource.is_online);
        online.and_then(|resource| resource.plugin.clone()).ok_or(DeviceError::NoPlugin)
    }
}

impl State {
    fn candidates(&self, holder: &DeviceOwner, spec: &PodSpec, wanted: usize) -> Result<Candidates, DeviceError> {
        let healthy = self.resources.get(&holder.resource).into_iter().flat_map(Resource::healthy);
        let found = Candidates::find(holder, spec, healthy, &self.allocations);
        let usable = found.reused.len() + found.free.len();
        if usable < wanted { Err(DeviceError::TooFew { wanted, usable }) } else { Ok(found) }
    }
}

fn with_resource(resource: &str) -> impl FnOnce(DeviceError) -> DeviceError {
    move |error| DeviceError::Resource(resource.to_owned(), Box::new(error))
}
