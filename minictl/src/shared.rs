//! The items of private modules that the crate `minictl-machine` uses, under the names of their modules. All other
//! items stay private, so that the compiler reports those that are unused.
#![allow(missing_docs, reason = "the original modules have the documentation")]

pub mod acceptance {
    pub use crate::acceptance::{is_waiting, waiting_nodes};
}

pub mod connection {
    pub use crate::connection::{Connection, ConnectionArgs, open};
}

pub mod container_states {
    pub use crate::container_states::{status_of, terminated_state};
}

pub mod files {
    pub use crate::files::{write, write_private};
}

pub mod manifests {
    pub use crate::manifests::read_in_namespace;
}

pub mod members {
    pub use crate::members::{
        MemberDeparture, SECURE_PORT, check_quorum_without, is_responsive, name_of, other_voters, remove,
        server_address, staying_servers, warn_if_two_voters,
    };
}

pub mod objects {
    pub use crate::objects::{json, unreadable};
}

pub mod operations {
    pub use crate::operations::{delete, failure, named, progress};
}

pub mod resources {
    pub use crate::resources::ResourceCatalog;
}

pub mod sites {
    pub use crate::sites::url;
}

pub mod waiting {
    pub use crate::waiting::{deadline, retry_on_conflict, until, within};
}

pub mod view {
    pub use crate::view::{age, pod_status, text};

    pub mod columns {
        pub use crate::view::columns::{Columns, row, table};
    }

    pub mod gateway {
        pub use crate::view::gateway::{access, steps};
    }

    pub mod network {
        pub mod ports {
            pub use crate::view::network::ports::preview_table;
        }
    }

    pub mod progress {
        pub use crate::view::progress::{UpdateProgress, of};
    }

    pub mod why {
        pub use crate::view::why::why;
    }
}

pub mod commands {
    pub mod alerts {
        pub use crate::commands::alerts::warn_of_recovered_targets;
    }

    pub mod upgrade {
        pub use crate::commands::upgrade::keys::set_first_keys;
    }

    pub mod backup {
        pub use crate::commands::backup::destination::define as define_destination;
        pub use crate::commands::backup::fetch::BackupSelector;
        pub use crate::commands::backup::location::read_password;
        pub use crate::commands::backup::repository::LATEST;
        pub use crate::commands::backup::restore::RestoreRun;
        pub use crate::commands::backup::restore::objects::FailureCounter;

        pub mod objects {
            pub use crate::commands::backup::restore::objects::{create, parse};
        }

        pub mod workloads {
            pub use crate::commands::backup::restore::workloads::{list, owner_key, warn_of_absent_images};
        }
    }

    pub mod expose {
        pub use crate::commands::expose::ingress::Routes;
    }

    pub mod image {
        pub use crate::commands::image::load;
    }

    pub mod network {
        pub use crate::commands::network::{EncryptOutcome, record_choice, report_paths, turn_on, warn_if_unencrypted};
    }

    pub mod store {
        pub use crate::commands::store::keys::{
            has_keys, is_of_other_cluster, restore as restore_keys, verify as verify_keys,
        };
        pub use crate::commands::store::print_how_to_reopen;
    }
}
