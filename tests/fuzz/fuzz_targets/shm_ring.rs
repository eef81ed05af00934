#![no_main]

libfuzzer_sys::fuzz_target!(|octets: &[u8]| fuzz::shm_ring::run(octets));
