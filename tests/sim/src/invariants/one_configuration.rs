//! One configuration: a message is delivered in the ring in which it was ordered. So all processes
//! that deliver it do so in the same ring, or in the transitional configuration that follows it
//! (Moser et al. 1994, section 3, delivery of configuration changes; "same view delivery" of
//! Chockler, Keidar and Vitenberg 2001).
//!
//! Virtual synchrony compares only clients that stay together. This property also compares clients
//! that were separated.

use std::collections::BTreeMap;

use ipc::message::ClientId;

use super::{excerpt, segments::segments};
use crate::history::{Content, History, MessageId, RingName, What};

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let mut first: BTreeMap<MessageId, (RingName, ClientId, usize)> = BTreeMap::new();
    for client in history.clients.values() {
        for segment in segments(client) {
            for index in segment.events {
                let What::Delivered {
                    content: Content::Sent(message),
                    ..
                } = client.seen[index].what
                else {
                    continue;
                };
                let (ring, other, there) =
                    *first
                        .entry(message)
                        .or_insert((segment.ring, client.id, index));
                if ring != segment.ring {
                    let story = format!(
                        "{message} is delivered in ring {ring} and in ring {}",
                        segment.ring
                    );
                    let other = &history.clients[&other];
                    return Err(story + &excerpt(other, there) + &excerpt(client, index));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::fixtures::Story;

    #[test]
    fn a_message_that_comes_in_the_next_ring_at_one_node_is_noticed() {
        let mut story = Story::new(2);
        story.submits(0, 100);
        story.ring(0, 4, &[0, 1]);
        story.ring(1, 4, &[0, 1]);
        story.delivers(0, 0, 0);
        story.ring(0, 8, &[0, 1]);
        story.ring(1, 8, &[0, 1]);
        assert_eq!(check(&story.history), Ok(()));
        story.delivers(1, 0, 0);
        assert!(
            check(&story.history)
                .unwrap_err()
                .contains("in ring 1.4 and in ring 1.8")
        );
    }
}
