//! Values for statements.

pub(crate) fn int(number: usize) -> i32 {
    i32::try_from(number).expect("partitions and limits are small")
}
