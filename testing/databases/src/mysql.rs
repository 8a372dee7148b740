//! MySQL itself, for which Debian has no package: one server from the search path.

use std::process::Command;

use crate::install::is_root;
use crate::owner::{password, run};
use crate::{Running, Server, ServerError, free_port, listens};

/// Starts a server with default settings, and waits until it accepts clients.
pub fn start() -> Result<Running, ServerError> {
    let (port, password) = (free_port(), password()?);
    let server = Server::new(|directory| {
        let mysqld = || {
            let mut command = Command::new("mysqld");
            command.arg("--no-defaults").args(is_root().then_some("--user=root"));
            command.arg(format!("--datadir={}", directory.join("data").display()));
            command
        };
        let setup = directory.join("setup.sql");
        let statements = format!(
            "CREATE DATABASE tenure;\nCREATE USER tenure IDENTIFIED BY '{password}';\n\
             GRANT ALL ON tenure.* TO tenure;\n"
        );
        std::fs::write(&setup, statements).map_err(|error| ServerError::new("a file", error))?;
        run(mysqld().arg("--initialize").arg(format!("--init-file={}", setup.display())))?;
        let mut command = mysqld();
        command.args(["--bind-address=127.0.0.1", "--mysqlx=OFF", &format!("--port={port}")]);
        command.arg(format!("--socket={}", directory.join("socket").display()));
        Ok(command)
    })?;
    server.start(|| listens(port))?;
    Ok(Running::new(format!("mysql://tenure:{password}@127.0.0.1:{port}/tenure"), server))
}
