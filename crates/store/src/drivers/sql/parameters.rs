//! Values for statements.

pub(crate) fn int(number: usize) -> i32 {
    i32::try_from(number).expect("partitions and limits are small")
}

/// Hexadecimal digits, which are safe in the text of a statement.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
