#![no_main]

libfuzzer_sys::fuzz_target!(|octets: &[u8]| fuzz::state_record::run(octets));
