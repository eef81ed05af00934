//! What an administrator does and sees.

mod administration;
mod diagnosis;
mod disk;
mod keys;
mod power_loss;
mod upgrade;
