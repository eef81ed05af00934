#![no_main]

libfuzzer_sys::fuzz_target!(|octets: &[u8]| fuzz::conf_text::run(octets));
