//! The default provider of cryptography in rustls, for client libraries that accept no other.

/// Makes AWS-LC the default of this process, unless it has one. Rustls would do the same, but it panics instead if another
/// crate of the program enables its feature `ring`.
///
/// Call it only if the client library is about to ask for the default, because the program cannot set its own afterwards.
pub(super) fn install_default() {
    #[cfg(feature = "aws-lc")]
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}
