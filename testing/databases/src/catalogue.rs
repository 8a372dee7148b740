//! The list of all databases, and their installation.

use crate::database::Database;
use crate::install::install;
use crate::process::ServerError;
use crate::{cassandra, etcd, mariadb, nats, postgres, redis, zookeeper};

/// All databases. A new one needs its module and a line here.
pub const DATABASES: [Database; 7] = [
    etcd::DATABASE,
    redis::DATABASE,
    postgres::DATABASE,
    mariadb::DATABASE,
    zookeeper::DATABASE,
    nats::DATABASE,
    cassandra::DATABASE,
];

impl Database {
    /// The database with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        const ALL: &[Database] = &DATABASES;
        ALL.iter().find(|database| database.name == name)
    }
}

/// Installs what these databases need and what is missing: system packages, as root or with `sudo`, and Cassandra
/// itself.
pub fn install_missing(databases: &[&Database]) -> Result<(), ServerError> {
    let packages = databases.iter().flat_map(|database| database.missing_packages());
    let packages: Vec<&str> = packages.copied().collect();
    if !packages.is_empty() {
        install(&packages)?;
    }
    if databases.iter().any(|database| database.name == "cassandra") {
        cassandra::fetch()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_names_are_unique() {
        let mut names: Vec<&str> = DATABASES.iter().map(|database| database.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), DATABASES.len());
    }
}
