//! Schedules made for one rule each, so that a breach of the rule is detected. Each of them is a
//! normal test: it fails if it detects a violation.

#[path = "../scenarios/operations/administration/plans.rs"]
#[expect(dead_code, reason = "some plans detect no mutation")]
mod administration;
#[path = "../scenarios/views/admission/plans.rs"]
mod admission;
#[path = "../scenarios/voting/leases/plans.rs"]
mod leases;
mod links;
mod membership;
mod ordering;
#[path = "../scenarios/views/overload/plans.rs"]
mod overload;
#[path = "../scenarios/clients/pacemaker/plans.rs"]
mod pacemaker;
#[path = "../scenarios/clients/proxmox/plans.rs"]
mod proxmox;
mod reach;
#[path = "../scenarios/delivery/rings/receipts/plans.rs"]
mod receipts;
#[path = "../scenarios/voting/record/plans.rs"]
#[expect(dead_code, reason = "some plans detect no mutation")]
mod record;
mod recovery;
mod services;

use std::time::Duration;

pub(crate) use self::{
    administration::*, admission::*, leases::*, links::*, membership::*, ordering::*, overload::*,
    pacemaker::*, proxmox::*, reach::*, receipts::*, record::*, recovery::*, services::*,
};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}
