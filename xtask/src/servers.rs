//! Runs one server of each database for manual tests.

use tenure_test_databases::{DATABASES, Database, install_missing};

use crate::Outcome;

/// Starts these databases, or all, and prints their URLs. They end with this process.
pub(crate) fn run(names: &[&str]) -> Outcome {
    install_named(names)?;
    let mut running = Vec::new();
    for database in find_databases(names)? {
        let server = database.start().map_err(|error| format!("{}: {error}", database.name))?;
        println!("{}", server.url);
        running.push(server);
    }
    eprintln!("Ctrl-C stops the servers and deletes their data.");
    loop {
        std::thread::park();
    }
}

/// Installs what these databases need, or what all need if none is named.
///
/// # Errors
/// If that fails, with the packages to install.
pub(crate) fn install_named(names: &[&str]) -> Outcome {
    install_missing(&find_databases(names)?).map_err(|error| error.to_string())
}

fn find_databases(names: &[&str]) -> Result<Vec<&'static Database>, String> {
    let all = DATABASES.map(|database| database.name);
    let unknown = |name| format!("unknown database `{name}`, available are {}", all.join(", "));
    let names = if names.is_empty() { &all } else { names };
    names.iter().map(|name| Database::named(name).ok_or_else(|| unknown(name))).collect()
}
