//! Fuzzes the reader for HDFS's images, which must not panic, hang or exhaust memory. Seed the
//! corpus with a copy of `tests/hdfs-samples/b-images`.
#![no_main]

use libfuzzer_sys::fuzz_target;
use store_hdfs::image::Image;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(image) = Image::from_bytes(bytes.to_vec()) {
        let _ = image.check_encoding();
    }
});
