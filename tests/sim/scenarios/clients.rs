//! The services as their clients see them.

mod executive;
mod proxmox;
mod sessions;
