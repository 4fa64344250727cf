//! Any stream: a message that was found stays the same when more bytes arrive.
#![no_main]

use ferrolb_protocols::memberlist::{Key, Message, decode_stream};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    for mut key in [None, Key::from_secret(b"secret")] {
        let half = decode_stream(&bytes[..bytes.len() / 2], key.as_mut());
        // The speaker ignores a user message on a stream, so the decoder does not look for its end.
        if matches!(&half, Ok(Some(message)) if !matches!(message, Message::User(_))) {
            assert_eq!(decode_stream(bytes, key.as_mut()), half);
        }
    }
});
