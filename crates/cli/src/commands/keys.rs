//! `tenure keys`: API keys created at run time.

use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use sha2::{Digest, Sha256};
use tenure::{Error, Tenure};
use tenure_api::{
    Code, InfoKey, KeyRequest, KeySecret, KeyView, RoleName, RotateRequest, Seconds, brief,
};
use tenure_core::{KeyName, Prefix};
use tenure_server::{Config, Overrides};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::invitation::Invitation;
use crate::output::{self, Cell, Columns, Output, Row, Style, clean, shell_word};
use crate::{server_health, text_input};

/// Longest key read for `hash`.
const KEY_BYTES_MAX: u64 = 4096;

const COLUMNS: Columns<'_> = Columns {
    piped: &["KEY", "ROLES", "PREFIXES", "EXPIRES", "MADE BY"],
    shown: &["KEY", "ROLES", "EXPIRES", "SOURCE", "PREFIXES"],
    flexible: 1,
};

/// Create, list, rotate or remove API keys
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Examples:\n  tenure keys add ci --role lock --prefix ci/\n  tenure keys add web-2 --role lock --invite | ssh web-2 tenure login -\n  tenure keys rotate ci --overlap 1d"
)]
pub(crate) enum KeysCommand {
    /// Create a key and print it; it cannot be shown again
    #[command(
        after_help = "Example:\n  tenure keys add web-2 --role lock --invite | ssh web-2 tenure login -"
    )]
    Add(Box<AddKey>),
    /// List keys, without their secrets
    #[command(after_help = "Example:\n  tenure keys ls")]
    Ls,
    /// Print a new secret for a key; the old one stays valid for --overlap
    #[command(
        after_help = "Examples:\n  tenure keys rotate ci --overlap 1d\n  tenure keys rotate ci --expires 90d"
    )]
    Rotate(RotateKey),
    /// Remove a key
    #[command(after_help = "Example:\n  tenure keys rm ci")]
    Rm(RemoveKey),
    /// Read a key from standard input and print its SHA-256 for the configuration file
    #[command(after_help = "Example:\n  tenure keys hash < key")]
    Hash,
}

/// The rights of a new key.
#[derive(Args, Debug)]
pub(crate) struct AddKey {
    /// Its name, as shown in history and logs
    #[arg(value_name = "NAME", value_parser = key_name)]
    name: KeyName,
    /// What it may do
    #[arg(long = "role", value_name = "ROLE", required = true, value_enum)]
    roles: Vec<Role>,
    /// Only names with this prefix; end it with / [default: all names]
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = arguments::prefix)]
    prefixes: Vec<Prefix>,
    /// Longest TTL that it may use
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, help_heading = "Limits")]
    max_ttl: Option<Duration>,
    /// Most locks held at the same time
    #[arg(long, value_name = "N", help_heading = "Limits")]
    max_held: Option<u32>,
    /// Most requests that wait at the same time
    #[arg(long, value_name = "N", help_heading = "Limits")]
    max_waiting: Option<u32>,
    /// Most open sessions
    #[arg(long, value_name = "N", help_heading = "Limits")]
    max_sessions: Option<u32>,
    /// Most requests per second
    #[arg(long, value_name = "N", help_heading = "Limits")]
    requests_per_second: Option<u32>,
    /// Valid for this long [default: forever]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    expires: Option<Duration>,
    /// Print an invitation for `tenure login -`: the key, with this command's URL and --ca
    #[arg(long)]
    invite: bool,
}

/// Which key gets another secret.
#[derive(Args, Debug)]
pub(crate) struct RotateKey {
    /// Its name
    #[arg(value_name = "NAME", value_parser = key_name)]
    name: KeyName,
    /// How long the old secret stays valid
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, default_value = "1h")]
    overlap: Duration,
    /// The key is valid for this long from now [default: its expiry stays]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    expires: Option<Duration>,
    /// Print an invitation for `tenure login -`: the key, with this command's URL and --ca
    #[arg(long)]
    invite: bool,
}

/// Which key to remove.
#[derive(Args, Debug)]
pub(crate) struct RemoveKey {
    /// Its name
    #[arg(value_name = "NAME", value_parser = key_name)]
    name: KeyName,
}

/// What a key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Role {
    /// See locks, sessions and changes
    Read,
    /// Also take locks
    Lock,
    /// Write tables and resources
    Write,
    /// Break, recall and resize locks, end sessions, manage keys
    Operator,
}

fn key_name(text: &str) -> Result<KeyName, String> {
    KeyName::new(text).map_err(|why| format!("the key's name {why}"))
}

/// Runs the subcommand.
pub(crate) fn run(arguments: KeysCommand, global: &Global) -> Result<(), Failure> {
    if matches!(arguments, KeysCommand::Hash) {
        return hash(&Output::new(global.json, global.quiet, global.verbose));
    }
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let keys = tenure.admin();
        let out = connection.out();
        match arguments {
            KeysCommand::Hash => Ok(()),
            KeysCommand::Add(key) => add(*key, &tenure, connection).await,
            KeysCommand::Rotate(key) => rotate(key, &tenure, connection).await,
            KeysCommand::Rm(remove) => {
                keys.remove_key(remove.name.clone()).await?;
                if out.quiet || out.json {
                    Ok(())
                } else {
                    out.line(&format!("{} removed", clean(remove.name.as_str())))
                }
            }
            KeysCommand::Ls => {
                let list = keys.keys().await?;
                if out.json {
                    return out.json(&list.keys);
                }
                let mut rows: Vec<_> = list.keys.iter().map(row).collect();
                if out.is_interactive() {
                    let own = tenure.admin().info().await?.key;
                    let is_created = list.keys.iter().any(|key| key.name == own.name);
                    rows.splice(..0, configured(connection, Some(own).filter(|_| !is_created)));
                }
                out.list(COLUMNS, &rows)?;
                if server_health::is_on_this_machine(connection) {
                    return Ok(());
                }
                out.print_hint(
                    "keys in the server's configuration file are listed on its machine only",
                )
            }
        }
    })
}

async fn add(key: AddKey, tenure: &Tenure, connection: &Connection) -> Result<(), Failure> {
    let name = shell_word(key.name.as_str());
    let invites = key.invite;
    let has_empty_prefix = key.prefixes.iter().any(|prefix| prefix.as_str().is_empty());
    let explain = |error| match error {
        Error::Refused(refusal) if refusal.code == Code::Exists => Failure::usage(format!(
            "the key {name} exists (for a new secret: tenure keys rotate {name}; for a later expiry, add --expires DUR)"
        )),
        other => Failure::from(other),
    };
    let create = async { tenure.admin().add_key(request(key)).await.map_err(explain) };
    issue(invites, connection, create).await?;
    if has_empty_prefix {
        output::print_message(&format!(
            "warning: --prefix is empty, so the key covers all names (to remove it: tenure keys rm {name})"
        ));
    }
    Ok(())
}

async fn rotate(key: RotateKey, tenure: &Tenure, connection: &Connection) -> Result<(), Failure> {
    let out = connection.out();
    if out.quiet || out.json {
        return issue(key.invite, connection, replace_secret(&key, tenure)).await;
    }
    // Read first, because a key that rotates itself may be invalid afterwards.
    let known = tenure.admin().keys().await?.keys.into_iter().find(|known| known.name == key.name);
    let expires_in = key.expires.or(known.and_then(|known| known.expires_in).map(Seconds::get));
    issue(key.invite, connection, replace_secret(&key, tenure)).await?;
    if !key.overlap.is_zero() {
        output::print_message(&format!(
            "the old secret stays valid for {} (to end it at once, rotate with --overlap 0)",
            brief(key.overlap.min(expires_in.unwrap_or(Duration::MAX)))
        ));
    }
    if let Some(left) = expires_in.map(brief) {
        output::print_message(&match key.expires {
            Some(_) => format!("the key expires in {left}"),
            None => format!(
                "the key still expires in {left} (to postpone that, rotate with --expires DUR)"
            ),
        });
    }
    Ok(())
}

async fn replace_secret(key: &RotateKey, tenure: &Tenure) -> Result<KeySecret, Failure> {
    let mut rotation = RotateRequest::default();
    rotation.overlap = Some(Seconds(key.overlap));
    rotation.expires = key.expires.map(Seconds);
    Ok(tenure.admin().rotate_key(key.name.clone(), rotation).await?)
}

fn request(add: AddKey) -> KeyRequest {
    let role = |role: &Role| match role {
        Role::Read => RoleName::Read,
        Role::Lock => RoleName::Lock,
        Role::Write => RoleName::Write,
        Role::Operator => RoleName::Operator,
    };
    let mut request = KeyRequest::new(add.name, add.roles.iter().map(role).collect());
    (request.prefixes, request.max_ttl) = (add.prefixes, add.max_ttl.map(Seconds));
    (request.held, request.waiting) = (add.max_held, add.max_waiting);
    request.sessions = add.max_sessions;
    request.requests_per_second = add.requests_per_second;
    request.expires = add.expires.map(Seconds);
    request
}

/// Creates a secret, and prints it or an invitation.
async fn issue(
    invites: bool,
    connection: &Connection,
    create: impl Future<Output = Result<KeySecret, Failure>>,
) -> Result<(), Failure> {
    let out = connection.out();
    if !invites {
        return show_secret(&create.await?, out);
    }
    // If this fails, no key is created.
    let invitation = Invitation::to(connection)?;
    let invitation = Invitation { api_key: create.await?.key, ..invitation };
    let lines = if out.json { vec![invitation.json()] } else { invitation.lines() };
    lines.iter().try_for_each(|line| out.line(line))?;
    if server_health::is_on_this_machine(connection) && !out.quiet {
        output::print_message(
            "the URL of this invitation works on this machine only; on another one: tenure login - --url https://HOST:PORT",
        );
    }
    out.print_hint("this text is a secret; to use it: tenure login -")
}

/// Prints the secret. It cannot be read again.
fn show_secret(secret: &KeySecret, out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(secret);
    }
    if !out.quiet {
        output::print_message(&format!(
            "API key {}, which cannot be shown again:",
            clean(secret.name.as_str())
        ));
    }
    out.line(&clean(&secret.key))?;
    out.print_hint(&format!("to use it: export TENURE_API_KEY={}", shell_word(&secret.key)))
}

fn row(key: &KeyView) -> Row {
    let expires = key.expires_in.map(|left| format!("in {}", brief(left.get())));
    let source = format!("created by {}", key.by);
    let mut row = cells(&key.name, &key.roles, &key.prefixes, expires, &source);
    row.push(("MADE BY", key.by.as_str().into()));
    row
}

/// Keys of the server's configuration, which the server does not list: the one in use, and those in the configuration
/// file of a server on this machine.
fn configured(connection: &Connection, own: Option<InfoKey>) -> Vec<Row> {
    let mut rows = Vec::new();
    let config = server_health::is_on_this_machine(connection).then(|| {
        let config = std::env::var_os("TENURE_CONFIG").filter(|path| !path.is_empty());
        Config::load(&Overrides { config: config.map(PathBuf::from), ..Overrides::default() })
    });
    // Without a readable file there is still the key in use.
    let (keys, file) = match config {
        Some(Ok(Config { keys, file: Some(file), .. })) => (keys, file.display().to_string()),
        _ => (Vec::new(), String::new()),
    };
    if let Some(own) = own.filter(|own| keys.iter().all(|key| key.name != own.name)) {
        rows.push(cells(&own.name, &own.roles, &own.prefixes, None, "configuration"));
    }
    for key in keys {
        let roles: Vec<_> = key.roles.into_iter().map(RoleName::from).collect();
        rows.push(cells(&key.name, &roles, &key.prefixes, None, &file));
    }
    rows
}

fn cells(
    name: &KeyName,
    roles: &[RoleName],
    prefixes: &[Prefix],
    expires: Option<String>,
    source: &str,
) -> Row {
    let roles: Vec<_> = roles.iter().map(|role| role_word(*role)).collect();
    let prefixes = output::join_prefixes(prefixes, " ").unwrap_or_else(|| "all".to_owned());
    vec![
        ("KEY", Cell::new(name.as_str(), Style::Strong)),
        ("ROLES", roles.join(" ").into()),
        ("PREFIXES", prefixes.into()),
        ("EXPIRES", expires.unwrap_or_else(|| "never".to_owned()).into()),
        ("SOURCE", source.into()),
    ]
}

fn role_word(role: RoleName) -> &'static str {
    match role {
        RoleName::Read => "read",
        RoleName::Lock => "lock",
        RoleName::Write => "write",
        RoleName::Operator => "operator",
    }
}

fn hash(out: &Output) -> Result<(), Failure> {
    let text = text_input::read(std::io::stdin().lock().take(KEY_BYTES_MAX)).map_err(|error| {
        Failure::usage(format!("cannot read the key from standard input: {error}"))
    })?;
    let key = text.lines().next().unwrap_or_default().trim();
    if key.is_empty() {
        return Err(Failure::usage("no key on standard input (tenure keys hash < FILE)"));
    }
    if let Some(why) = tenure_server::weakness(key) {
        return Err(Failure::usage(format!("the key {why} (to create one: openssl rand -hex 24)")));
    }
    let digits = hex::encode(Sha256::digest(key.as_bytes()));
    if out.json { out.json(&serde_json::json!({ "sha256": digits })) } else { out.line(&digits) }
}
