//! Finds in the history until when the node has had all changes of the cluster.

use api::{Event, NodeEvent};

/// Whether a stored row may begin or end a time in which the node was up to date. No text in a row can
/// match, because JSON escapes its quotes.
pub(super) fn is_turning_point(row: &[u8]) -> bool {
    let kinds = [r#""kind":"caught_up""#, r#""kind":"fell_behind""#];
    str::from_utf8(row).is_ok_and(|row| kinds.iter().any(|kind| row.contains(kind)))
}

/// That Unix time. `events`: those from the last turning point on.
pub(super) fn until_ms(mut events: impl Iterator<Item = Event>) -> Option<u64> {
    let first = events.next()?;
    if let NodeEvent::FellBehind { since_ms } = first.what {
        return Some(since_ms);
    }
    // The node was up to date until its run ended. Only the next start tells when a crash was.
    let mut until_ms = first.time_ms;
    for event in events {
        match event.what {
            NodeEvent::Started { last_seen_ms, .. } => return last_seen_ms.max(Some(until_ms)),
            _ if event.run == first.run => until_ms = event.time_ms,
            _ => break,
        }
    }
    Some(until_ms)
}

#[cfg(test)]
mod tests {
    use api::PreviousRun;

    use super::*;

    fn until(rows: &[(u64, u64, NodeEvent)]) -> Option<u64> {
        let event = |(run, time_ms, what): (u64, u64, NodeEvent)| Event {
            time_ms,
            run,
            what,
            ..Event::default()
        };
        let line = |row| serde_json::to_vec(&event(row)).expect("JSON");
        let mut lines = rows.iter().cloned().map(line);
        let last = lines.rposition(|row| is_turning_point(&row))?;
        until_ms(rows[last..].iter().cloned().map(event))
    }

    fn started(last_seen_ms: Option<u64>) -> NodeEvent {
        NodeEvent::Started {
            version: String::new(),
            previous: PreviousRun::MachineRestarted,
            last_seen_ms,
        }
    }

    #[test]
    fn a_node_is_up_to_date_until_it_falls_behind_or_its_run_ends() {
        use NodeEvent::{CaughtUp, DeviceVotes, FellBehind, QuorumGained};
        let mut rows = vec![(1, 5, started(None))];
        assert_eq!(until(&rows), None);
        rows.extend([(1, 10, CaughtUp), (1, 20, DeviceVotes)]);
        assert_eq!(until(&rows), Some(20));
        rows.push((2, 900, started(Some(500))));
        assert_eq!(until(&rows), Some(500));
        // Quorum alone does not bring the changes.
        rows.push((2, 910, QuorumGained(api::QuorumReason::default())));
        rows.push((3, 1_000, started(Some(950))));
        assert_eq!(until(&rows), Some(500));
        rows.push((3, 1_010, CaughtUp));
        rows.push((3, 1_200, FellBehind { since_ms: 1_100 }));
        rows.push((4, 2_000, started(Some(1_900))));
        assert_eq!(until(&rows), Some(1_100));
    }
}
