//! Tests that need no server: the shared vectors, seeded round trips, malformed input, and a scripted node.

mod scripted;
mod values;
mod wire;

use crate::net::codec::{Wire, decode_body};

pub(crate) fn transcode<T: Wire>(body: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    decode_body::<T>(body)?.encode(&mut out);
    Some(out)
}

fn testdata(name: &str) -> String {
    std::fs::read_to_string(format!("../../testdata/{name}")).unwrap()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|i| u8::from_str_radix(&text[i..i + 2], 16).unwrap()).collect()
}

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 += 1;
        xxhash_rust::xxh64::xxh64(&self.0.to_le_bytes(), 0)
    }

    fn below(&mut self, limit: usize) -> usize {
        self.next() as usize % limit
    }

    /// Changes a byte, and sometimes cuts the input short.
    fn damage(&mut self, input: &[u8]) -> Vec<u8> {
        let mut bytes = input.to_vec();
        bytes[self.below(input.len())] = self.next() as u8;
        bytes.truncate(self.below(4 * input.len()));
        bytes
    }
}
