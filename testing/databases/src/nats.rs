//! NATS with JetStream: one server or a cluster.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::database::{Database, Running};
use crate::install::{missing, needed};
use crate::ports::free_port;
use crate::process::{Server, ServerError};

/// Debian packages.
pub const PACKAGES: &[&str] = &["nats-server"];
/// A single server, for the table of all databases.
pub(crate) const DATABASE: Database = Database {
    name: "nats",
    packages: PACKAGES,
    is_installed: || !missing("nats-server"),
    start: || {
        let nats = Nats::start()?;
        Ok(Running::new(format!("nats://127.0.0.1:{}?lost_writes=accept", nats.port), nats))
    },
};

/// An environment variable that names another nats-server program. Debian's version is too old for replicated
/// streams.
const PROGRAM: &str = "TENURE_NATS_SERVER";
/// Time limit of one answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A user and the password that clients must send.
pub struct User<'a> {
    /// The name.
    pub name: &'a str,
    /// The password.
    pub password: &'a str,
}

/// A server.
pub struct Nats {
    /// Its process.
    pub server: Server,
    /// Its loopback port for clients.
    pub port: u16,
}

impl Nats {
    /// Starts a server with JetStream and without login.
    pub fn start() -> Result<Self, ServerError> {
        Self::start_with(None, "jetstream { store_dir: \"$DATA\" }\n")
    }

    /// Starts a server that accepts only this user.
    pub fn start_for(user: &User<'_>) -> Result<Self, ServerError> {
        Self::start_with(Some(user), "jetstream { store_dir: \"$DATA\" }\n")
    }

    /// Starts a server that accepts only this user, who may publish and subscribe only to these subjects.
    pub fn start_limited(
        user: &User<'_>,
        publish: &[&str],
        subscribe: &[&str],
    ) -> Result<Self, ServerError> {
        let User { name, password } = user;
        let settings = format!(
            "jetstream {{ store_dir: \"$DATA\" }}\n\
             authorization {{ users: [ {{ user: \"{name}\", password: \"{password}\", \
             permissions: {{ publish: {publish:?}, subscribe: {subscribe:?} }} }} ] }}\n"
        );
        Self::start_with(None, &settings)
    }

    /// Starts a server that requires TLS, with a certificate and its key in PEM. The certificate is stored as
    /// `cert.pem` in the server's directory.
    pub fn start_encrypted(certificate: &str, key: &str) -> Result<Self, ServerError> {
        let settings = "jetstream { store_dir: \"$DATA\" }\n\
                        tls { cert_file: \"$DIRECTORY/cert.pem\", key_file: \"$DIRECTORY/key.pem\" }\n";
        Self::start_with_files(None, settings, &[("cert.pem", certificate), ("key.pem", key)])
    }

    /// Starts a server without JetStream.
    pub fn start_without_streams() -> Result<Self, ServerError> {
        Self::start_with(None, "")
    }

    /// Starts a cluster with this number of servers.
    pub fn start_cluster(servers: usize) -> Result<Vec<Self>, ServerError> {
        let ports: Vec<u16> = (0..servers).map(|_| free_port()).collect();
        let routes: Vec<String> =
            ports.iter().map(|port| format!("\"nats://127.0.0.1:{port}\"")).collect();
        let one = |(index, port): (usize, &u16)| {
            let settings = format!(
                "server_name: n{index}\njetstream {{ store_dir: \"$DATA\" }}\n\
                 cluster {{ name: tenure, listen: \"127.0.0.1:{port}\", routes: [{}] }}\n",
                routes.join(", ")
            );
            Self::start_with(None, &settings)
        };
        ports.iter().enumerate().map(one).collect()
    }

    fn start_with(user: Option<&User<'_>>, settings: &str) -> Result<Self, ServerError> {
        Self::start_with_files(user, settings, &[])
    }

    fn start_with_files(
        user: Option<&User<'_>>,
        settings: &str,
        files: &[(&str, &str)],
    ) -> Result<Self, ServerError> {
        if std::env::var_os(PROGRAM).is_none() {
            needed("nats-server", PACKAGES)?;
        }
        let port = free_port();
        let server = Server::new(|directory| {
            for (name, text) in files {
                write(&directory.join(name), text)?;
            }
            command(directory, port, user, settings)
        })?;
        let nats = Nats { server, port };
        nats.start_again()?;
        Ok(nats)
    }

    /// Starts the server with its existing data after it was stopped or killed, and waits until it accepts clients.
    pub fn start_again(&self) -> Result<(), ServerError> {
        self.server.start(|| self.accepts_clients())
    }

    /// Whether it sends the greeting with which every connection begins.
    fn accepts_clients(&self) -> bool {
        let greeted = || -> std::io::Result<String> {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
            stream.set_read_timeout(Some(ANSWER_MAX))?;
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line)?;
            Ok(line)
        };
        greeted().is_ok_and(|line| line.starts_with("INFO "))
    }
}

fn command(
    directory: &Path,
    port: u16,
    user: Option<&User<'_>>,
    settings: &str,
) -> Result<Command, ServerError> {
    // Settings are in a file, because every user can read the arguments of a process, and they may contain a
    // password.
    let file = directory.join("nats.conf");
    let data = directory.join("data").display().to_string();
    let settings = settings.replace("$DATA", &data);
    let settings = settings.replace("$DIRECTORY", &directory.display().to_string());
    let mut text = format!("listen: \"127.0.0.1:{port}\"\n{settings}");
    if let Some(User { name, password }) = user {
        text += &format!("authorization {{ user: \"{name}\", password: \"{password}\" }}\n");
    }
    write(&file, &text)?;
    let program = std::env::var_os(PROGRAM).unwrap_or_else(|| "nats-server".into());
    let mut command = Command::new(program);
    command.arg("--config").arg(&file);
    Ok(command)
}

fn write(file: &Path, text: &str) -> Result<(), ServerError> {
    fs::write(file, text).map_err(|error| ServerError::new("writing its settings", error))
}
