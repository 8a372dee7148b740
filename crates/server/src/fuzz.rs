//! Random changes of valid input, for the tests of parsers. `cargo xtask fuzz` runs them for longer.

/// The seed of the first input, and the number of inputs.
const VARIABLES: [(&str, u64); 2] = [("TENURE_SEED", 0), ("TENURE_INPUTS", 2_000)];
/// Bytes with a meaning in one of the formats.
const TOKENS: [&[u8]; 24] = [
    b"\r\n",
    b"\n",
    b"\0",
    b"\xff",
    b"\x7f",
    b"\t",
    b" ",
    b":",
    b",",
    b"\"",
    b"\\",
    b"[",
    b"{",
    b"null",
    b"%",
    b"%00",
    b"%c3",
    b"+",
    b"&",
    b"=",
    b"-1",
    b"1e999",
    b"18446744073709551615",
    &[0xff; 8],
];

/// Random numbers from a seed (SplitMix64).
pub(crate) struct Fuzzer(u64);

impl Fuzzer {
    /// One for each input. A test that fails prints the seed of its input.
    pub(crate) fn all() -> impl Iterator<Item = (Fuzzer, SeedReport)> {
        let [first, inputs] = VARIABLES.map(|(name, default)| {
            std::env::var(name).map_or(default, |text| text.parse().expect("it is a number"))
        });
        (first..first + inputs).map(|seed| (Fuzzer(seed), SeedReport(seed)))
    }

    /// One of the items.
    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// The bytes with up to three changes.
    pub(crate) fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..self.below(4) {
            let start = self.below(bytes.len() + 1);
            let part = start..bytes.len().min(start + self.below(8));
            let replacement = match self.below(4) {
                0 => Vec::new(),
                1 => bytes[part.clone()].repeat(self.below(300)),
                2 => vec![self.below(256) as u8],
                _ => self.pick(&TOKENS).to_vec(),
            };
            bytes.splice(part, replacement);
        }
        bytes
    }

    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % end
    }
}

/// Prints a seed if it is dropped by a panic.
pub(crate) struct SeedReport(u64);

impl Drop for SeedReport {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("repeat it with TENURE_SEED={} TENURE_INPUTS=1", self.0);
        }
    }
}
