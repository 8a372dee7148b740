//! Cassandra: one node, or a cluster on several loopback addresses.
//!
//! Debian has no package of it. Maven downloads it once from the repositories in its settings (`~/.m2/settings.xml`),
//! with enforced checksums, into `$XDG_CACHE_HOME/tenure` (`~/.cache/tenure`).

mod jars;

pub(crate) use jars::{fetch, is_installed};

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::database::{Database, Running};
use crate::install::{missing, needed};
use crate::ports::free_port;
use crate::process::{Server, ServerError};

/// Debian packages: Java and Maven.
pub const PACKAGES: &[&str] = &["openjdk-17-jdk-headless", "maven"];
/// A single server, for the table of all databases.
pub(crate) const DATABASE: Database = Database {
    name: "cassandra",
    packages: PACKAGES,
    is_installed: || !missing("java") && (is_installed() || !missing("mvn")),
    start: || {
        let cassandra = Cassandra::start(1)?;
        Ok(Running::new(format!("cassandra://{}", cassandra.addresses()), cassandra))
    },
};

/// Memory of each node.
const HEAP: &str = "-Xmx512m";
/// The administrator of a new server with passwords. The password is the same as the name.
pub const FIRST_USER: &str = "cassandra";
/// Java packages that Cassandra accesses by reflection, according to its own start scripts for Java 17.
const OPENED: [&str; 18] = [
    "java.io",
    "java.lang",
    "java.lang.module",
    "java.lang.reflect",
    "java.math",
    "java.net",
    "java.nio",
    "java.util",
    "java.util.concurrent",
    "java.util.concurrent.atomic",
    "jdk.internal.loader",
    "jdk.internal.math",
    "jdk.internal.misc",
    "jdk.internal.module",
    "jdk.internal.ref",
    "jdk.internal.reflect",
    "jdk.internal.util.jar",
    "sun.nio.ch",
];
/// Packages of other Java modules that Cassandra must be allowed to use.
const EXPORTED: [&str; 5] = [
    "java.management.rmi/com.sun.jmx.remote.internal.rmi",
    "java.rmi/sun.rmi.registry",
    "java.rmi/sun.rmi.server",
    "java.sql/java.sql",
    "jdk.unsupported/sun.misc",
];

/// A cluster.
pub struct Cassandra {
    /// Its nodes, each a process.
    pub nodes: Vec<Node>,
    /// The port for clients, the same on the address of each node.
    pub port: u16,
}

/// A node.
pub struct Node {
    /// Its process.
    pub server: Server,
    /// Its address.
    pub host: Ipv4Addr,
    port: u16,
}

/// How clients log in and connect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Public,
    /// With a password, over TLS.
    Secured,
}

impl Cassandra {
    /// Starts a cluster with this number of nodes, and waits until they accept clients. The nodes may need another
    /// moment to know all others; only a client can see that.
    pub fn start(nodes: usize) -> Result<Self, ServerError> {
        Self::start_nodes(Access::Public, nodes)
    }

    /// Starts a node that requires a password and TLS. Its certificate, [`Cassandra::certificate`], is valid for its
    /// address.
    pub fn start_secured() -> Result<Self, ServerError> {
        Self::start_nodes(Access::Secured, 1)
    }

    fn start_nodes(access: Access, nodes: usize) -> Result<Self, ServerError> {
        needed("java", PACKAGES)?;
        let jars = jars::installed()?;
        let (port, storage) = (free_port(), free_port());
        let node = |index: usize| {
            let host = Ipv4Addr::new(
                127,
                0,
                0,
                u8::try_from(index + 1).expect("the number of nodes fits"),
            );
            let server = Server::new(|directory| {
                prepare(directory, access, host, port, storage)?;
                Ok(command(directory, &jars))
            })?;
            Ok(Node { server, host, port })
        };
        let nodes = (0..nodes).map(node).collect::<Result<Vec<_>, ServerError>>()?;
        // The first node is the seed of the others, so it starts first. Two nodes cannot join at the same time.
        for node in &nodes {
            node.start()?;
        }
        Ok(Cassandra { nodes, port })
    }

    /// The addresses for clients, as in a URL.
    pub fn addresses(&self) -> String {
        let addresses: Vec<String> =
            self.nodes.iter().map(|node| format!("{}:{}", node.host, node.port)).collect();
        addresses.join(",")
    }

    /// The certificate of a node with TLS.
    pub fn certificate(&self) -> PathBuf {
        self.nodes[0].server.directory().join("node.pem")
    }
}

impl Node {
    /// Starts the node with its existing data, and waits until it accepts clients.
    pub fn start(&self) -> Result<(), ServerError> {
        self.server.start(|| TcpStream::connect((self.host, self.port)).is_ok())
    }
}

fn command(directory: &Path, jars: &Path) -> Command {
    let mut command = Command::new("java");
    command.args([HEAP, "-Xms256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
    command.args(["-XX:+ExitOnOutOfMemoryError", "-Djdk.attach.allowAttachSelf=true"]);
    command.args(OPENED.map(|opened| format!("--add-opens=java.base/{opened}=ALL-UNNAMED")));
    command.arg("--add-opens=jdk.management/com.sun.management.internal=ALL-UNNAMED");
    command.args(EXPORTED.map(|exported| format!("--add-exports={exported}=ALL-UNNAMED")));
    command.arg(format!("-javaagent:{}", jars::agent(jars).display()));
    let at = |name: &str| directory.join(name).display().to_string();
    command.args([
        format!("-Dcassandra.config=file://{}", at("cassandra.yaml")),
        format!("-Dcassandra.storagedir={}", at("data")),
        format!("-Dlogback.configurationFile={}", at("logback.xml")),
    ]);
    // A new cluster has no other nodes to wait for, but the first contact with the seed can take long on a busy
    // machine.
    command
        .args(["-Dcassandra.skip_wait_for_gossip_to_settle=0", "-Dcassandra.ring_delay_ms=15000"]);
    command.arg("-Dcassandra.superuser_setup_delay_ms=0");
    command.arg("-cp").arg(jars.join("*"));
    command.arg("org.apache.cassandra.service.CassandraDaemon");
    command
}

fn prepare(
    directory: &Path,
    access: Access,
    host: Ipv4Addr,
    port: u16,
    storage: u16,
) -> Result<(), ServerError> {
    let mut settings = settings(&directory.join("data"), host, port, storage);
    if access == Access::Secured {
        settings += &tls_settings(directory, host)?;
    }
    let write = || -> std::io::Result<()> {
        fs::write(directory.join("cassandra.yaml"), settings)?;
        fs::write(directory.join("logback.xml"), LOGS)
    };
    write().map_err(|error| ServerError::new("writing its settings", error))
}

/// Syncs before it acknowledges, and uses Paxos v2, as recommended.
fn settings(data: &Path, host: Ipv4Addr, port: u16, storage: u16) -> String {
    let data = data.display();
    format!(
        "cluster_name: tenure
num_tokens: 4
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: SimpleSnitch
auto_bootstrap: false
commitlog_sync: batch
paxos_variant: v2
commitlog_directory: {data}/commitlog
data_file_directories: [{data}/rows]
saved_caches_directory: {data}/caches
hints_directory: {data}/hints
cdc_raw_directory: {data}/cdc
commitlog_segment_size: 8MiB
commitlog_total_space: 128MiB
memtable_heap_space: 64MiB
memtable_offheap_space: 64MiB
listen_address: {host}
rpc_address: {host}
native_transport_port: {port}
storage_port: {storage}
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters: [{{seeds: \"127.0.0.1:{storage}\"}}]
"
    )
}

/// Creates a key and a certificate, and returns the settings for them.
fn tls_settings(directory: &Path, host: Ipv4Addr) -> Result<String, ServerError> {
    let store = directory.join("node.p12").display().to_string();
    let password = format!("{:x}{:x}", std::process::id(), free_port());
    let keytool = |arguments: &[&str]| {
        let mut keytool = Command::new("keytool");
        keytool.args(arguments).args(["-alias", "node", "-keystore", &store]);
        keytool.args(["-storepass", &password, "-storetype", "PKCS12"]);
        let made = keytool.output().map_err(|error| ServerError::new("keytool", error))?;
        let said = String::from_utf8_lossy(&made.stdout).into_owned();
        if made.status.success() { Ok(()) } else { Err(ServerError::new("keytool", said)) }
    };
    let name = format!("SAN=IP:{host}");
    keytool(&[
        "-genkeypair",
        "-keyalg",
        "EC",
        "-groupname",
        "secp256r1",
        "-dname",
        "CN=node",
        "-ext",
        &name,
        "-validity",
        "2",
    ])?;
    let certificate = directory.join("node.pem").display().to_string();
    keytool(&["-exportcert", "-rfc", "-file", &certificate])?;
    Ok(format!(
        "authenticator: PasswordAuthenticator
authorizer: CassandraAuthorizer
client_encryption_options:
  enabled: true
  optional: false
  keystore: {store}
  keystore_password: {password}
  store_type: PKCS12
"
    ))
}

const LOGS: &str = r#"<configuration>
  <appender name="log" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d{HH:mm:ss.SSS} %-5level %logger{0} %msg%n%ex{3}</pattern></encoder>
  </appender>
  <logger name="org.apache.cassandra.config.Config" level="WARN"/>
  <root level="INFO"><appender-ref ref="log"/></root>
</configuration>
"#;
