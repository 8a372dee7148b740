//! `tenure doubledutch`: a server with DoubleDutch's options.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use tokio::runtime::{Builder, Runtime};

use super::command_line::{CommandLine, THREADS_MAX, USAGE};
use crate::config::{ApiKey, Config, ConfigError, Overrides};
use crate::files::is_absent;
use crate::serve::{Exit, serve};

/// The file whose first line is the API key.
const API_KEY_FILE: &str = "/config.txt";
/// The directory of Docker secrets whose target has no slash.
const SECRETS: &str = "/run/secrets";
/// Maximum number of connections. Each waiting client has one, and in a container network all of them come from
/// one address.
const CONNECTIONS_MAX: usize = 20_000;

/// The environment variables of this command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgramEnvironment {
    /// `TENURE_DATA`: where the log is.
    pub data: Option<PathBuf>,
    /// `TENURE_CONFIG`: a file for other settings (log, limits, more keys).
    pub file: Option<PathBuf>,
}

impl ProgramEnvironment {
    /// The environment of this process. An empty variable counts as none.
    pub fn of_process() -> Self {
        let path =
            |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        ProgramEnvironment { data: path("TENURE_DATA"), file: path("TENURE_CONFIG") }
    }
}

/// The configuration for a command line.
pub fn config(line: &CommandLine, environment: &ProgramEnvironment) -> Result<Config, ConfigError> {
    let mut config = Config::load(&overrides(line, environment))?;
    if environment.file.is_none() {
        config.connections.total_max = CONNECTIONS_MAX;
        config.connections.per_address_max = CONNECTIONS_MAX;
    }
    Ok(config)
}

/// A file at the root, or the Docker secret of the same name if only that exists.
fn at_root_or_secret(path: &Path, secrets: &Path) -> PathBuf {
    let secret = path.file_name().map(|name| secrets.join(name));
    let is_at_root = path.parent() == Some(Path::new("/"));
    let secret = secret.filter(|secret| is_at_root && is_absent(path) && !is_absent(secret));
    secret.unwrap_or_else(|| path.to_owned())
}

fn overrides(line: &CommandLine, environment: &ProgramEnvironment) -> Overrides {
    let found = |path: &Path| at_root_or_secret(path, Path::new(SECRETS));
    let file = || ApiKey::File(found(Path::new(API_KEY_FILE)));
    // Blanks around the key are ignored, as in the key file and in requests.
    let given = line.api_key.as_ref().map(|key| ApiKey::Given(key.trim().to_owned()));
    Overrides {
        // An empty path: this server does not read the file that `tenure serve` on the same machine has.
        config: Some(environment.file.clone().unwrap_or_default()),
        listen: Some(vec![format!("0.0.0.0:{}", line.port)]),
        data: environment.data.clone(),
        api_key: Some(given.unwrap_or_else(file)),
        tls_cert: (!line.plain).then(|| found(&line.certificate)),
        tls_key: (!line.plain).then(|| found(&line.private_key)),
        insecure: Some(line.plain),
        name: Some(line.name.clone()),
        doubledutch: Some(true),
        status_tokens: Some(line.status_tokens),
        weak_keys: true,
        ..Overrides::default()
    }
}

/// Runs the server with the arguments after `doubledutch` (or after the program name, if that is `server`) until it is
/// told to stop. The exit status is 64 for an invalid command line, else that of `tenure serve`.
///
/// It creates its own runtime, because the command line sets the number of threads.
pub fn run(arguments: Vec<String>) -> ExitCode {
    if arguments.first().is_some_and(|first| first == "--help") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let line = match CommandLine::parse(&arguments) {
        Ok(line) => line,
        Err(bad) => return refused(&format!("{bad}\n{USAGE}")),
    };
    let config = match config(&line, &ProgramEnvironment::of_process()) {
        Ok(config) => config,
        Err(error) => return refused(&error.to_string()),
    };
    if line.api_key.is_some() {
        eprintln!(
            "tenure doubledutch: a key on the command line is visible in `ps`; {API_KEY_FILE} is not"
        );
    }
    if line.threads == Some(THREADS_MAX) {
        eprintln!(
            "tenure doubledutch: the maximum is {THREADS_MAX} threads; waiting clients need none, so leave out `t`"
        );
    }
    match runtime(line.threads) {
        Ok(runtime) => ExitCode::from(runtime.block_on(serve(config)).code()),
        Err(error) => {
            eprintln!("tenure doubledutch: cannot start threads: {error}");
            ExitCode::from(Exit::Unreachable.code())
        }
    }
}

fn refused(why: &str) -> ExitCode {
    eprintln!("tenure doubledutch: {why}");
    ExitCode::from(Exit::Usage.code())
}

fn runtime(threads: Option<usize>) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    if let Some(threads) = threads {
        builder.worker_threads(threads);
    }
    builder.enable_all().build()
}

#[cfg(test)]
mod tests {
    use tenure_log::Durability;

    use super::*;
    use crate::config::Listen;

    #[test]
    fn a_port_alone_serves_https_to_all_addresses_with_the_key_of_the_file() {
        let config = config(&CommandLine::on_port(8000), &ProgramEnvironment::default()).unwrap();
        assert_eq!(config.listen, [Listen::Tcp("0.0.0.0:8000".parse().unwrap())]);
        assert_eq!(config.api_key, Some(ApiKey::File(API_KEY_FILE.into())));
        let tls = config.tls.unwrap();
        assert_eq!(tls.cert, PathBuf::from("/certificate.crt"));
        assert_eq!(tls.key, PathBuf::from("/privateKey.key"));
        assert!(!config.insecure && config.weak_keys);
        assert_eq!(config.data, tenure_store::state_directory().unwrap().join("tenure"));
        assert_eq!(config.settings.durability, Durability::Disk);
        assert!(config.settings.doubledutch.enabled && config.settings.doubledutch.status_tokens);
        assert!(config.settings.name.starts_with("DoubleDutch/v"));
        assert!(config.connections.per_address_max >= 10_000, "many waiters can share one address");
    }

    #[test]
    fn a_file_missing_at_the_root_is_read_from_the_docker_secrets() {
        let secrets = tempfile::tempdir().unwrap();
        let secret = secrets.path().join("config-of-a-test.txt");
        std::fs::write(&secret, "key").unwrap();
        let found = |path: &str| at_root_or_secret(Path::new(path), secrets.path());
        assert_eq!(found("/config-of-a-test.txt"), secret);
        assert_eq!(found("/another-of-a-test.txt"), PathBuf::from("/another-of-a-test.txt"));
        let elsewhere = "/nowhere/config-of-a-test.txt";
        assert_eq!(found(elsewhere), PathBuf::from(elsewhere), "other paths are used as they are");
    }

    #[test]
    fn h_0_enables_plain_http() {
        let line = CommandLine {
            plain: true,
            api_key: Some("test".into()),
            status_tokens: false,
            name: "n".into(),
            ..CommandLine::on_port(1)
        };
        let environment = ProgramEnvironment { data: Some("/data".into()), file: None };
        let config = config(&line, &environment).unwrap();
        assert!(config.insecure && config.tls.is_none());
        assert_eq!(config.api_key, Some(ApiKey::Given("test".into())));
        assert_eq!(config.data, PathBuf::from("/data"));
        assert!(!config.settings.doubledutch.status_tokens);
        assert_eq!(config.settings.name, "n");
    }
}
