//! The segments of large QUIC packets, which are reassembled before they can be authenticated.
#![no_main]

#[path = "../../../wire/quic/src/endpoint/large_packets/segments.rs"]
mod segments;

use libfuzzer_sys::fuzz_target;
use segments::{HEADER_BYTES, MAX_PACKET, Reassembler, Splitter};

fuzz_target!(|data: &[u8]| {
    let mut reassembler = Reassembler::default();
    reassembler.admit(0);
    for input in data.chunks_exact(HEADER_BYTES + 1) {
        let mut datagram = input[1..].to_vec();
        datagram.resize(usize::from(input[0]).pow(2), 0);
        if let Some(segment) = reassembler.recognize(&datagram)
            && let Some((packet, _)) = reassembler.add(segment, false)
        {
            assert!(packet.len() <= usize::from(MAX_PACKET));
        }
    }

    // Another connection must be unaffected.
    reassembler.admit(1);
    let (packet, mut wire, mut last) = ([7; 5000], Vec::new(), None);
    let size = Splitter::new(1).split(&packet, packet.len(), 1200, &mut wire);
    for datagram in wire.chunks(size) {
        let segment = reassembler.recognize(datagram).unwrap();
        last = reassembler.add(segment, false);
    }
    assert_eq!(last.unwrap().0[..], packet);
    reassembler.forget(0);
});
