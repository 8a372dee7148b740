//! ZooKeeper: one server or an ensemble.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::database::{Database, Running};
use crate::install::{missing, needed};
use crate::ports::free_port;
use crate::process::{Server, ServerError, wait_until};

/// Debian packages.
pub const PACKAGES: &[&str] = &["zookeeper"];
/// A single server, for the table of all databases.
pub(crate) const DATABASE: Database = Database {
    name: "zookeeper",
    packages: PACKAGES,
    is_installed: || !missing(PROGRAM),
    start: || {
        let zookeeper = ZooKeeper::start(1)?;
        Ok(Running::new(format!("zookeeper://{}", zookeeper.addresses()), zookeeper))
    },
};

/// A program of the package. The server itself has none.
pub(crate) const PROGRAM: &str = "zooinspector";
/// Debian's jar files of the server, of its logging, and of TLS.
const JARS: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-jdk14.jar:\
                    /usr/share/java/netty-codec.jar:/usr/share/java/netty-resolver.jar";
/// Time limit for the members to find each other.
const AGREE_MAX: Duration = Duration::from_secs(120);
/// Time limit of one answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// An ensemble.
pub struct ZooKeeper {
    /// Its members, each a process.
    pub members: Vec<ZooKeeperMember>,
}

/// A member.
pub struct ZooKeeperMember {
    /// Its process.
    pub server: Server,
    /// Its loopback port for clients.
    pub port: u16,
}

impl ZooKeeper {
    /// Starts an ensemble with this number of members, and waits until they accept clients.
    pub fn start(members: usize) -> Result<Self, ServerError> {
        Self::start_with(members, "")
    }

    /// Starts an ensemble with additional settings for each member, such as `maxClientCnxns=1`.
    pub fn start_with(members: usize, settings: &str) -> Result<Self, ServerError> {
        needed(PROGRAM, PACKAGES)?;
        let ports: Vec<[u16; 3]> =
            (0..members).map(|_| [free_port(), free_port(), free_port()]).collect();
        let mut ensemble = String::new();
        if members > 1 {
            for (index, [client, peer, election]) in ports.iter().enumerate() {
                ensemble +=
                    &format!("server.{index}=127.0.0.1:{peer}:{election};127.0.0.1:{client}\n");
            }
        } else {
            ensemble = format!("clientPort={}\nclientPortAddress=127.0.0.1\n", ports[0][0]);
        }
        ensemble += settings;
        let member = |(index, [client, ..]): (usize, &[u16; 3])| {
            let server = Server::new(|directory| command(directory, index, &ensemble))?;
            Ok(ZooKeeperMember { server, port: *client })
        };
        let members = ports.iter().enumerate().map(member).collect::<Result<Vec<_>, _>>()?;
        let zookeeper = ZooKeeper { members };
        zookeeper.start_again()?;
        Ok(zookeeper)
    }

    /// Starts all members after they were stopped or killed, and waits until they accept clients.
    pub fn start_again(&self) -> Result<(), ServerError> {
        // A single member of an ensemble does not serve clients, so all are started before waiting for one.
        for member in &self.members {
            member.server.start(|| true)?;
        }
        for member in &self.members {
            wait_until("waiting for the ensemble", AGREE_MAX, || member.mode().is_some()).map_err(
                |_| ServerError::new("it does not accept clients", member.server.log_tail()),
            )?;
        }
        Ok(())
    }

    /// Starts a server that also accepts TLS, with a certificate and its key in PEM; returns the TLS port, too. The
    /// certificate is stored as `cert.pem` in the server's directory.
    pub fn start_encrypted(certificate: &str, key: &str) -> Result<(Self, u16), ServerError> {
        needed(PROGRAM, PACKAGES)?;
        let (port, secure) = (free_port(), free_port());
        let server = Server::new(|directory| {
            let pem = directory.join("identity.pem");
            write(&directory.join("cert.pem"), certificate)?;
            write(&pem, &format!("{key}{certificate}"))?;
            let settings = format!(
                "clientPort={port}\nclientPortAddress=127.0.0.1\nsecureClientPort={secure}\n\
                 secureClientPortAddress=127.0.0.1\nssl.keyStore.type=PEM\nssl.clientAuth=none\n\
                 ssl.keyStore.location={}\n\
                 serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n",
                pem.display()
            );
            command(directory, 0, &settings)
        })?;
        let member = ZooKeeperMember { server, port };
        member.start_again()?;
        Ok((ZooKeeper { members: vec![member] }, secure))
    }

    /// The addresses for clients, as in a URL.
    pub fn addresses(&self) -> String {
        let addresses: Vec<String> =
            self.members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect();
        addresses.join(",")
    }

    /// The index of the leader.
    pub fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.mode().as_deref() == Some("leader"))
    }
}

impl ZooKeeperMember {
    /// Starts the member with its existing data after it was stopped or killed, and waits until it accepts clients.
    pub fn start_again(&self) -> Result<(), ServerError> {
        self.server.start(|| self.mode().is_some())
    }

    /// `standalone`, `leader` or `follower`; `None` if it does not answer.
    pub fn mode(&self) -> Option<String> {
        self.field("srvr", "Mode: ")
    }

    /// Its version, such as `3.8.0`.
    pub fn version(&self) -> Option<String> {
        self.field("srvr", "Zookeeper version: ")?.split('-').next().map(str::to_owned)
    }

    /// How many watches its clients have set.
    pub fn watches(&self) -> Option<usize> {
        self.field("wchs", "Total watches:")?.parse().ok()
    }

    /// The text after this label in the answer to a command.
    fn field(&self, command: &str, of: &str) -> Option<String> {
        let asked = || -> std::io::Result<String> {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
            stream.set_read_timeout(Some(ANSWER_MAX))?;
            stream.write_all(command.as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            Ok(answer)
        };
        let answer = asked().ok()?;
        answer.lines().find_map(|line| line.strip_prefix(of)).map(str::to_owned)
    }
}

fn command(directory: &Path, index: usize, ensemble: &str) -> Result<Command, ServerError> {
    let data = directory.join("data");
    let text = format!(
        "dataDir={}\ntickTime=1000\ninitLimit=30\nsyncLimit=10\nadmin.enableServer=false\n\
         4lw.commands.whitelist=srvr,wchs\nstandaloneEnabled=true\nreconfigEnabled=false\n{ensemble}",
        data.display()
    );
    let settings = directory.join("zoo.cfg");
    std::fs::create_dir(&data).map_err(|error| ServerError::new("its directory", error))?;
    write(&data.join("myid"), &index.to_string())?;
    write(&settings, &text)?;
    let mut command = Command::new("java");
    command.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", JARS]);
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(&settings);
    Ok(command)
}

fn write(file: &Path, text: &str) -> Result<(), ServerError> {
    std::fs::write(file, text).map_err(|error| ServerError::new("writing its settings", error))
}
