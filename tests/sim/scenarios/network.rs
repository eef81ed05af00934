//! Links that fail, lose packets, are slow or are attacked.

mod asymmetry;
mod flapping;
mod hostile;
mod links;
mod mtu;
mod slow_ports;
