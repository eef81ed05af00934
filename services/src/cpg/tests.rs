//! Several nodes' cpg services on the [`Bus`]. Its clients check each event against all earlier
//! ones.

mod configuration;
mod membership;
mod multicast;
mod randomised;
mod replies;
mod unprivileged;

use super::*;
use crate::bus::{Bus, group};

const NONE: [&str; 0] = [];

fn fragment(kind: Fragment, message_bytes: u32, text: &'static str) -> Request {
    let fragment = Bytes::from_static(text.as_bytes());
    Request::PartialMulticast {
        guarantee: 2,
        message_bytes,
        kind: Some(kind),
        fragment,
    }
}
