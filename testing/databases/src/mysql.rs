//! MySQL itself, for which Debian has no package: one server from the search path.

use std::process::Command;

use crate::install::is_root;
use crate::owner::{password, run};
use crate::{Running, Server, ServerError, free_port, listens};

/// The name of the only database, and of its user.
pub const DATABASE: &str = "tenure";

/// A server.
pub struct MySql {
    /// Its process.
    pub server: Server,
    /// Its loopback port for clients.
    pub port: u16,
    password: String,
}

/// Starts a server with default settings, and waits until it accepts clients.
pub fn start() -> Result<Running, ServerError> {
    let mysql = MySql::start(&[])?;
    let url = format!("mysql://{}@127.0.0.1:{}/{DATABASE}", mysql.login(), mysql.port);
    Ok(Running::new(url, mysql))
}

impl MySql {
    /// Creates and starts a server with additional settings (`--name=value`).
    pub fn start(settings: &[&str]) -> Result<Self, ServerError> {
        let port = free_port();
        let password = password()?;
        let server = Server::new(|directory| {
            let mysqld = || {
                let mut command = Command::new("mysqld");
                command.arg("--no-defaults").args(is_root().then_some("--user=root"));
                command.arg(format!("--datadir={}", directory.join("data").display()));
                command
            };
            let setup = directory.join("setup.sql");
            let statements = format!(
                "CREATE DATABASE {DATABASE};\nCREATE USER {DATABASE} IDENTIFIED BY '{password}';\n\
                 GRANT ALL ON {DATABASE}.* TO {DATABASE};\n"
            );
            std::fs::write(&setup, statements)
                .map_err(|error| ServerError::new("a file", error))?;
            run(mysqld().arg("--initialize").arg(format!("--init-file={}", setup.display())))?;
            let mut command = mysqld();
            command.args(["--bind-address=127.0.0.1", "--mysqlx=OFF", &format!("--port={port}")]);
            command.arg(format!("--socket={}", directory.join("socket").display())).args(settings);
            Ok(command)
        })?;
        let mysql = MySql { server, port, password };
        mysql.start_again()?;
        Ok(mysql)
    }

    /// Starts the server with its existing data after it was stopped or killed, and waits until it accepts clients.
    pub fn start_again(&self) -> Result<(), ServerError> {
        self.server.start(|| listens(self.port))
    }

    /// The user's name and password, as in a URL.
    pub fn login(&self) -> String {
        format!("{DATABASE}:{}", self.password)
    }
}
