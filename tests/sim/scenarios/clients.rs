//! The services as their clients see them.

mod executive;
mod pacemaker;
mod proxmox;
mod sessions;
