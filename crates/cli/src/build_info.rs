//! Build information. A build that lacks databases says so in its version.

/// Whether all databases are built in.
pub(crate) const HAS_ALL_DATABASES: bool = cfg!(feature = "databases");

/// What `--version` prints after the name.
pub(crate) const VERSION: &str = if HAS_ALL_DATABASES {
    env!("CARGO_PKG_VERSION")
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (built without some databases)")
};

/// The commit that the program was built from, or `unknown`.
pub(crate) const COMMIT: &str = env!("TENURE_BUILT_COMMIT");

/// Hint for an unknown command, which a build without some databases may lack.
pub(crate) const MISSING_COMMANDS_HINT: &str = "this program was built without some databases and their commands \
                                                (to get them all: cargo install --locked --path crates/cli)";
