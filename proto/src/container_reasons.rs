//! The reasons why a container waits or has terminated. The API has them as strings, as in Kubernetes. The node agent
//! writes them from these enums, and everything else matches the enums.

use std::fmt;

use serde::{Serialize, Serializer};

use crate::v1::{ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, PodStatus};

macro_rules! reasons {
    ($(#[$enum_doc:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$enum_doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$doc])* $variant,)*
            /// An empty reason, or one that this release does not know.
            Unknown,
        }

        impl $name {
            /// The variant for a string of the API.
            #[must_use]
            pub fn of(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)*
                    _ => Self::Unknown,
                }
            }

            /// The string in the API.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Unknown => "Unknown",
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(self.as_str())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }
    };
}

reasons! {
    /// Why a container is not running yet.
    WaitingReason {
        /// The node prepares the sandbox, the volumes or the image.
        ContainerCreating = "ContainerCreating",
        /// Like `ContainerCreating` in a pod with init containers, which may have to finish first.
        PodInitializing = "PodInitializing",
        /// A volume waits for its initial content.
        AwaitingUpload = "AwaitingUpload",
        /// A version of an injected sidecar waits until the old one has terminated.
        HandingOver = "HandingOver",
        /// The machine is shutting down.
        NodeShutdown = "NodeShutdown",
        /// The first pull has failed.
        ErrImagePull = "ErrImagePull",
        /// Several pulls have failed.
        ImagePullBackOff = "ImagePullBackOff",
        /// The image is absent, and the pull policy is `Never`.
        ErrImageNeverPull = "ErrImageNeverPull",
        /// The image reference is malformed.
        InvalidImageName = "InvalidImageName",
        /// The spec cannot be applied, for example because a Secret is missing.
        CreateContainerConfigError = "CreateContainerConfigError",
        /// The runtime cannot create the container.
        CreateContainerError = "CreateContainerError",
        /// The restart back-off after a process could not start.
        RunContainerError = "RunContainerError",
        /// The restart back-off after any exit, even a successful one.
        CrashLoopBackOff = "CrashLoopBackOff",
    }
}

reasons! {
    /// Why a container has terminated.
    TerminationReason {
        /// Exit code 0.
        Completed = "Completed",
        /// Any other exit code, or a signal.
        Error = "Error",
        /// The kernel has killed it for lack of memory.
        OomKilled = "OOMKilled",
        /// The process could not start.
        StartError = "StartError",
        /// The node was restarted, and has not seen the exit.
        ContainerStatusUnknown = "ContainerStatusUnknown",
        /// The machine was shut down.
        NodeShutdown = "NodeShutdown",
        /// The pod's permitted run time without API server contact has expired.
        LeaseExpired = "LeaseExpired",
        /// Another version of the container has taken over, in a rollout of its Sidecar or an in-place update.
        Replaced = "Replaced",
        /// A user has restarted the container.
        Restarted = "Restarted",
    }
}

impl WaitingReason {
    /// Whether a pull has failed, once or more.
    #[must_use]
    pub fn is_failed_pull(self) -> bool {
        matches!(self, Self::ErrImagePull | Self::ImagePullBackOff)
    }

    /// Whether the image is unavailable. A single failed pull does not count, because registries have brief outages.
    #[must_use]
    pub fn lacks_image(self) -> bool {
        matches!(self, Self::ImagePullBackOff | Self::ErrImageNeverPull | Self::InvalidImageName)
    }

    /// Whether the container starts once the node has its image.
    #[must_use]
    pub fn awaits_image(self) -> bool {
        self.is_failed_pull() || self == Self::ErrImageNeverPull
    }

    /// Whether the node delays a restart.
    #[must_use]
    pub fn is_restart_back_off(self) -> bool {
        matches!(self, Self::CrashLoopBackOff | Self::RunContainerError)
    }
}

impl TerminationReason {
    /// Whether the reason says no more than the exit code.
    #[must_use]
    pub fn is_plain_exit(self) -> bool {
        matches!(self, Self::Completed | Self::Error)
    }
}

impl ContainerStateWaiting {
    /// The field `reason` as an enum.
    #[must_use]
    pub fn typed_reason(&self) -> WaitingReason {
        WaitingReason::of(&self.reason)
    }
}

impl ContainerStateTerminated {
    /// The field `reason` as an enum.
    #[must_use]
    pub fn typed_reason(&self) -> TerminationReason {
        TerminationReason::of(&self.reason)
    }
}

impl ContainerStatus {
    /// `None` unless the container is waiting.
    #[must_use]
    pub fn waiting_reason(&self) -> Option<WaitingReason> {
        Some(self.state.as_ref()?.waiting.as_ref()?.typed_reason())
    }

    fn copy_diagnostics(&mut self, source: &ContainerStatus) {
        self.probe_failure = source.probe_failure;
        self.back_off_seconds = source.back_off_seconds;
        self.restarting = source.restarting;

        for (state, source) in [(&mut self.state, &source.state), (&mut self.last_state, &source.last_state)] {
            if let Some(end) = state.as_mut().and_then(|state| state.terminated.as_mut()) {
                end.details = source.as_ref().and_then(|source| source.terminated.as_ref()?.details);
            }
        }
    }
}

impl PodStatus {
    /// Takes the container fields that JSON omits from `source`, for the containers that are in the same run there.
    pub fn copy_diagnostics(&mut self, source: &PodStatus) {
        for (statuses, sources) in [
            (&mut self.init_container_statuses, &source.init_container_statuses),
            (&mut self.container_statuses, &source.container_statuses),
            (&mut self.ephemeral_container_statuses, &source.ephemeral_container_statuses),
        ] {
            for (status, source) in statuses.iter_mut().zip(sources) {
                if status.name == source.name && status.restart_count == source.restart_count {
                    status.copy_diagnostics(source);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{ContainerState, ProbeFailure, TerminationDetails};

    #[test]
    fn a_reason_of_a_later_release_is_unknown() {
        assert_eq!(TerminationReason::of("OOMKilled"), TerminationReason::OomKilled);
        assert_eq!(TerminationReason::of("oomkilled"), TerminationReason::Unknown);
        assert_eq!(WaitingReason::of("Hibernating"), WaitingReason::Unknown);
    }

    #[test]
    fn json_omits_the_diagnostics_and_they_can_be_restored() {
        let end = ContainerStateTerminated { details: Some(TerminationDetails::default()), ..Default::default() };
        let container = ContainerStatus {
            probe_failure: Some(ProbeFailure { code: 503, ..Default::default() }),
            back_off_seconds: 10,
            restarting: true,
            last_state: Some(ContainerState { terminated: Some(end), ..Default::default() }),
            ..Default::default()
        };
        let stored = PodStatus { container_statuses: vec![container], ..Default::default() };

        let json = serde_json::to_string(&stored).unwrap();
        for field in ["probeFailure", "backOffSeconds", "restarting", "details"] {
            assert!(!json.contains(field), "{json}");
        }

        let mut sent: PodStatus = serde_json::from_str(&json).unwrap();
        sent.copy_diagnostics(&stored);
        assert_eq!(sent, stored);
    }
}
