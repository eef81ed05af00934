use super::*;
use crate::crypto::{Class, SealBuffer};

/// A header with flags and header MAC of zero. `name` tells it from others.
fn head(name: u8) -> Vec<u8> {
    let mut head = vec![name; Header::BYTES];
    head[0] = Header::VERSION << 4;
    head[FLAGS..=COUNT].fill(0);
    head
}

/// A sealed datagram with this many bytes behind its header, and its segments with pieces of this size.
fn segmented(name: u8, bytes: usize, piece_bytes: usize) -> (Vec<u8>, Vec<Vec<u8>>) {
    let whole = [head(name), (0..bytes).map(|at| (at % 251) as u8).collect()].concat();
    let mut data = whole.clone();
    data.resize(bytes + bytes.div_ceil(piece_bytes) * Header::BYTES, 0xee);
    cut(&mut data, Header::BYTES + piece_bytes);
    (whole, data.chunks(Header::BYTES + piece_bytes).map(<[u8]>::to_vec).collect())
}

/// The datagrams that result if these segments arrive.
fn reassembled<'a>(segments: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<Vec<u8>> {
    let (mut reassembly, mut whole) = (SegmentBuffer::default(), Vec::new());
    let take = |datagram: &Vec<u8>| {
        let segment = Segment::parse(datagram).unwrap().expect("a segment");
        let arrival = reassembly.take(&segment, &mut whole);
        assert!(reassembly.bytes.len() <= FRAME_BYTES_MAX + OVERHEAD_BYTES);
        matches!(arrival, Arrival::Complete { .. }).then(|| whole.clone())
    };
    segments.into_iter().filter_map(take).collect()
}

#[test]
fn segments_are_these_bytes() {
    let segment =
        |index: u8, piece: &[u8]| [&[0x20, 9, 9, 9, 9, 0x04, index, 3][..], &[9; 28], piece].concat();
    assert_eq!(segmented(9, 7, 3).1, [segment(0, &[0, 1, 2]), segment(1, &[3, 4, 5]), segment(2, &[6])]);
}

#[test]
fn a_segmented_frame_of_any_length_is_put_together_as_it_was_sealed() {
    for bytes in 21..=20 * SEGMENTS_MAX {
        let (whole, segments) = segmented(1, bytes, 20);
        assert_eq!(reassembled(&segments), [whole], "{bytes} bytes");
    }
}

#[test]
fn a_frame_needs_as_many_datagrams_as_the_ring_expects() {
    for (frame, count) in [(1, 1), (1_420, 1), (1_421, 2), (2_856, 2), (2_857, 3), (22_960, 16)] {
        let mut buffer = SealBuffer::default();
        let range = buffer.lay_out(Class::Frame, None, &vec![0; frame]);
        assert_eq!((buffer.cut(&range, 1_472).count(), segments(frame, 1_420)), (count, count), "{frame}");
        assert!(frame <= frame_bytes(count, 1_420));
    }
    assert_eq!([496, 1_420, 8_920, 20_000, 65_000].map(segments_max), [16, 16, 3, 1, 1]);
}

#[test]
fn a_lost_or_overtaken_segment_costs_its_own_segmented_frame_and_no_other() {
    let ((_, first), (whole, second)) = (segmented(1, 70, 20), segmented(2, 70, 20));
    for order in [&[1, 2, 3][..], &[0, 2, 3], &[0, 1, 2], &[0, 2, 1, 3], &[3, 2, 1, 0]] {
        let arriving = order.iter().map(|&index| &first[index]).chain(&second);
        assert_eq!(reassembled(arriving), std::slice::from_ref(&whole), "{order:?}");
    }
}

#[test]
fn duplicates_and_late_segments_of_another_segmented_frame_do_no_harm() {
    let ((_, old), (whole, new)) = (segmented(1, 50, 20), segmented(2, 50, 20));
    let arriving = [&new[0], &old[1], &new[1], &new[0], &new[1], &old[2], &new[2], &new[2]];
    assert_eq!(reassembled(arriving), [whole]);
}

#[test]
fn segments_of_another_shape_or_beyond_the_limit_are_not_taken() {
    let (whole, right) = segmented(1, 60, 20);
    let ((_, wider), (_, narrower), (_, longer)) =
        (segmented(1, 63, 21), segmented(1, 57, 19), segmented(1, 80, 20));
    let arriving =
        [&right[0], &wider[1], &narrower[1], &longer[1], &right[1], &wider[2], &longer[2], &right[2]];
    assert_eq!(reassembled(arriving), [whole]);

    let largest = FRAME_BYTES_MAX + TAG_BYTES;
    assert_eq!(reassembled(&segmented(1, largest, 9_000).1).len(), 1);
    assert_eq!(reassembled(&segmented(1, largest + 1, 9_000).1).len(), 0);
    assert_eq!(reassembled(&segmented(1, 120_000, 60_000).1).len(), 0);
}

#[test]
fn impossible_segments_are_refused() {
    let parsed = |index, count, bytes: usize| {
        let mut datagram = [head(1), vec![0; bytes]].concat();
        datagram[FLAGS..=COUNT].copy_from_slice(&[FLAG_SEGMENT, index, count]);
        Segment::parse(&datagram).map(|segment| segment.is_some())
    };
    assert_eq!(parsed(15, 16, 1), Ok(true));
    for (index, count, bytes) in [(0, 0, 9), (0, 1, 9), (2, 2, 9), (0, 17, 9), (1, 2, 0)] {
        assert_eq!(parsed(index, count, bytes), Err(HeaderError::Segment { index, count, bytes }));
    }
    assert!(Segment::parse(&head(1)).unwrap().is_none() && Segment::parse(&[0xff; 99]).unwrap().is_none());
}
