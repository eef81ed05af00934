//! What the tools know about Proxmox VE.

mod ha_manager;

pub(crate) use self::ha_manager::HaManager;
