//! The version of the program that the server runs in.

use std::sync::OnceLock;

use tenure_log::Program;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Names the commit that the program was built from. The program passes it in, so that a new commit compiles no library
/// again. Only the first call counts.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

pub(crate) fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// The program as other nodes and operators see it, with a version such as `0.1.0+72b4a299`.
pub(crate) fn program() -> Program {
    let version = format!("{}+{}", env!("CARGO_PKG_VERSION"), commit());
    Program { version: Some(version), ..Program::default() }
}
