//! The services as their clients see them.

mod evictions;
mod executive;
mod pacemaker;
mod proxmox;
mod sessions;
