//! Assembles the settings of the node's state machine.

use config::{Config, ExecutiveConfig};
use services::executive::{Accounts, ExecutiveSettings};

/// The configuration, with the limit of the services and the user of this process.
pub(crate) fn of(config: &Config) -> ExecutiveSettings {
    let ExecutiveConfig {
        mut ring,
        links,
        quorum,
        arbiters,
        detection: _,
    } = config.executive.clone();
    ring.message_bytes_max = services::MESSAGE_BYTES_MAX;
    ExecutiveSettings {
        ring,
        links,
        quorum,
        arbiters,
        config_version: config.version(),
        common_values: config::common_values(&config.executive),
        addresses: config.cluster.local.addresses.clone(),
        bound: config.cluster.local.bound.clone(),
        accounts: Accounts {
            own_uid: rustix::process::geteuid().as_raw(),
            pacemaker_gid: config.pacemaker_gid,
        },
    }
}
