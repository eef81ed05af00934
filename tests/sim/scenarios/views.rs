//! Who is a member: nodes start, crash, pause and leave, and partitions merge.

mod admission;
mod crash;
mod large;
mod leave;
mod membership;
mod merge;
mod overlap;
mod overload;
mod partition;
mod patience;
mod pause;
mod restart;
mod scale;
mod start;
