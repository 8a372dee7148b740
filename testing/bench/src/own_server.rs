//! Our own server, started for a measurement.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, Options};

use crate::cluster::members::until_serving;
use crate::peers::launch::{Launched, free_address, place};
use crate::peers::redis::Redis;

/// The server must allow ten thousand connections from one address.
const CONFIG: &str = "[limits]\nconnections = 19000\nconnections_per_address = 19000\n";
/// The API key of the server, which only lives for minutes on the loopback interface.
pub(crate) const KEY: &str = "bench-0123456789abcdef0123456789abcdef";

/// Starts the program, and returns how to reach it. `durability` is `disk` or `memory`, as in the configuration.
pub(crate) async fn start(
    program: &Path,
    disk: &Path,
    durability: &str,
) -> Result<(Launched, Options), BenchError> {
    let (address, data) = place(disk)?;
    let mut command = serve(program, address, data.path())?;
    command.args(["--durability", durability]);
    let launched = Launched::start(command, address, data).await?;
    let options = reached(address, &launched, disk);
    Ok((launched, options))
}

/// Starts the program with default settings, over the database at `url` if there is one, and waits until it grants locks.
pub(crate) async fn start_with_defaults(
    program: &Path,
    disk: &Path,
    url: Option<&str>,
) -> Result<(Launched, Tenure), BenchError> {
    let (address, data) = place(disk)?;
    let mut command = serve_with("", program, address, data.path())?;
    command.envs(url.map(|url| ("TENURE_STORE", url)));
    let launched = Launched::start(command, address, data).await?;
    let tenure = Tenure::find(&reached(address, &launched, disk))?;
    until_serving(std::slice::from_ref(&tenure)).await?;
    Ok((launched, tenure))
}

/// Starts the program with a disk and a Redis port, and waits until it grants locks.
pub(crate) async fn start_with_redis_port(
    program: &Path,
    disk: &Path,
) -> Result<(Launched, Options, Redis), BenchError> {
    let (address, data) = place(disk)?;
    let mut command = serve(program, address, data.path())?;
    let redis_address = add_redis_port(&mut command)?;
    let launched = Launched::start(command, address, data).await?;
    let (options, port) = (reached(address, &launched, disk), redis_port(redis_address, &launched));
    until_serving(std::slice::from_ref(&port)).await?;
    Ok((launched, options, port))
}

/// The command for a server at this address, with all its files in one directory.
pub(crate) fn serve(
    program: &Path,
    address: SocketAddr,
    folder: &Path,
) -> Result<Command, BenchError> {
    serve_with(CONFIG, program, address, folder)
}

/// The same with another text for the configuration file.
pub(crate) fn serve_with(
    settings: &str,
    program: &Path,
    address: SocketAddr,
    folder: &Path,
) -> Result<Command, BenchError> {
    raise_file_limit();
    let (config, key) = (folder.join("tenure.toml"), folder.join("key"));
    std::fs::write(&config, settings).map_err(BenchError::io("writing the configuration"))?;
    std::fs::write(&key, KEY).map_err(BenchError::io("writing the key"))?;
    let mut command = Command::new(program);
    command.arg("serve").arg("--listen").arg(address.to_string());
    // Unlike the flag, it does not exclude `--store`.
    command.env("TENURE_DATA", folder.join("data"));
    command.arg("--config").arg(config).arg("--api-key-file").arg(key);
    Ok(command)
}

/// How to reach a server that was started by [`serve`].
pub(crate) fn reached(address: SocketAddr, launched: &Launched, disk: &Path) -> Options {
    Options {
        api_key: Some(KEY.to_owned()),
        server_pid: Some(launched.process().0),
        disk: Some(disk.to_owned()),
        ..Options::new(format!("http://{address}"))
    }
}

/// Gives the command of a server a Redis port, and returns its address.
fn add_redis_port(command: &mut Command) -> Result<SocketAddr, BenchError> {
    let address = free_address()?;
    command.arg("--redis-listen").arg(address.to_string());
    Ok(address)
}

/// How to reach that port.
fn redis_port(address: SocketAddr, launched: &Launched) -> Redis {
    Redis { address, password: Some(KEY), process: launched.process() }
}

/// Ten thousand connections need as many files, both here and in the server, which inherits the limit.
fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, ..limit };
    // If the limit cannot be raised, a connection fails with an error that says so.
    let _ = setrlimit(Resource::Nofile, raised);
}
