//! `tenure login`: stores the settings of a connection for later commands.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use tenure::config::{self, ApiKey, Surroundings};
use tenure::{ConnectError, Error};
use tenure_api::Code;
use tenure_core::KeyName;

use crate::arguments::Global;
use crate::connect_errors;
use crate::connection::Connection;
use crate::failure::{Exit, Failure, LOGIN_KEY_FILE, with_login_advice};
use crate::invitation::{DAMAGED, Invitation};
use crate::output::{self, clean};
use crate::pending_file::{PendingFile, cannot_write};

const OVERRIDING_VARIABLES: [&str; 4] =
    ["TENURE_URL", "TENURE_API_KEY", "TENURE_API_KEY_FILE", "TENURE_CA"];

/// Store a URL, an API key and a certificate for later commands
///
/// The URL, the key and the certificate come from an invitation, or from the connection flags or their variables. This
/// command checks them with a request, and copies them to ~/.config/tenure.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure login --url https://locks.example.org:7420 --ca server.crt --api-key-file key\n  tenure keys add web-2 --role lock --invite | ssh web-2 tenure login -"
)]
pub(crate) struct LoginArgs {
    /// Read an invitation from standard input; --url replaces its URL
    #[arg(value_name = "-")]
    invitation: Option<String>,
    /// Change a client.toml that is not a login to this URL; its other settings stay, but not its comments, or headers for other servers
    #[arg(long)]
    overwrite: bool,
}

/// Changes no file unless the server accepts the key.
pub(crate) fn run(arguments: &LoginArgs, global: &Global) -> Result<(), Failure> {
    let invitation = arguments.invitation(global)?;
    let path = Surroundings::of_process().files.remove(0);
    let directory = path.parent().expect("it is in a directory");
    fs::create_dir_all(directory).map_err(|error| cannot_write(directory, &error))?;
    // The connection reports an unreadable or invalid file, before it is replaced.
    let old = fs::File::open(&path).and_then(crate::text_input::read).unwrap_or_default();
    let (new, key_file) = settings(&old, &invitation);
    let settings =
        PendingFile::create(&path, arguments.overwrite || new == old)?.with_text(&new)?;
    let beside =
        |name: &str, text: &str| PendingFile::create(&directory.join(name), true)?.with_text(text);
    let key = beside(&key_file, &invitation.api_key)?;
    let ca =
        invitation.ca.as_deref().map(|ca| beside(&ca_file_beside(&key_file), ca)).transpose()?;
    let ca_file = ca.as_ref().map(|ca| ca.temporary.path().to_owned());
    let is_invited = arguments.invitation.is_some();
    let connection = match is_invited {
        true => invited_connection(invitation, ca_file.clone(), global)?,
        false => Connection::new(global)?,
    };
    connection.run(async |connection| {
        let name = key_name(connection).await.map_err(|error| match is_invited {
            true => invitation_failure(error, ca_file.as_deref()),
            false => Failure::from(error),
        })?;
        ca.into_iter().chain([key, settings]).try_for_each(PendingFile::persist)?;
        report(connection, name.as_str(), &path)
    })
}

impl LoginArgs {
    fn invitation(&self, global: &Global) -> Result<Invitation, Failure> {
        match self.invitation.as_deref() {
            Some("-") => {
                if io::stdin().is_terminal() {
                    output::print_message("paste the invitation:");
                }
                let invitation = Invitation::read(io::stdin().lock())?;
                Ok(Invitation { url: global.url.clone().unwrap_or(invitation.url), ..invitation })
            }
            Some(_) => Err(Failure::usage(
                "give the server with --url, or an invitation on standard input: tenure login - < FILE",
            )),
            None => {
                let connection = Connection::new(global)?;
                let invitation = Invitation::to(&connection)?;
                let key = connection.settings().api_key.as_ref().ok_or_else(|| {
                    Failure::usage(
                        "no API key: give --api-key-file, or an invitation (tenure login -)",
                    )
                })?;
                Ok(Invitation { api_key: key.secret().to_owned(), ..invitation })
            }
        }
    }
}

fn invited_connection(
    invitation: Invitation,
    ca: Option<PathBuf>,
    global: &Global,
) -> Result<Connection, Failure> {
    let key = ApiKey::new(&invitation.api_key).ok_or_else(|| Failure::usage(DAMAGED))?;
    let flags = Global { url: Some(invitation.url), ca, ..global.clone() };
    let connection = Connection::with_key(&flags, Some(key))?;
    connection.require_server().map(|()| connection)
}

async fn key_name(connection: &Connection) -> Result<KeyName, ConnectError> {
    let tenure = connection.client(connection.url()).connect().await?;
    Ok(tenure.admin().info().await?.key.name)
}

/// The usual advice is about flags and variables, which the user of an invitation has not set.
fn invitation_failure(error: ConnectError, ca_file: Option<&Path>) -> Failure {
    let is_about_ca =
        |why: &str| ca_file.is_some_and(|file| why.contains(&*file.to_string_lossy()));
    match error {
        ConnectError::Tls(why) if is_about_ca(&why) => Failure::usage(DAMAGED),
        ConnectError::Refused(Error::Refused(refusal)) if refusal.code == Code::Unauthenticated => {
            Failure::new(Exit::Refused, with_login_advice(&refusal.sentence()))
        }
        ConnectError::Refused(Error::Unavailable { why, .. }) => {
            let advice =
                "for another address of the server: tenure login - --url https://HOST:PORT";
            Failure::new(Exit::Unavailable, connect_errors::with_advice(&why, advice))
        }
        other => Failure::from(other),
    }
}

/// The new text of `client.toml`, and the name of the key's file.
fn settings(text: &str, invitation: &Invitation) -> (String, String) {
    let mut table: toml::Table = text.parse().unwrap_or_default();
    let old = |name| table.get(name).and_then(toml::Value::as_str);
    let key_file = if old("url").is_some_and(|url| !config::are_servers_among(&invitation.url, url))
    {
        table.remove("headers");
        // After `tenure env`, programs use the old files for the old servers.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&invitation.url);
        format!("{hash:x}-{LOGIN_KEY_FILE}")
    } else {
        let is_of_login = |name: &&str| name.ends_with(LOGIN_KEY_FILE) && !name.contains('/');
        old("api_key_file").filter(is_of_login).unwrap_or(LOGIN_KEY_FILE).to_owned()
    };
    table.retain(|name, _| !matches!(name, "api_key" | "ca"));
    table.insert("url".into(), invitation.url.as_str().into());
    table.insert("api_key_file".into(), key_file.as_str().into());
    table.extend(
        invitation.ca.as_ref().map(|_| ("ca".to_owned(), ca_file_beside(&key_file).into())),
    );
    (table.to_string(), key_file)
}

fn ca_file_beside(key_file: &str) -> String {
    key_file.replace(LOGIN_KEY_FILE, "login.crt")
}

fn report(connection: &Connection, key: &str, file: &Path) -> Result<(), Failure> {
    let (out, url) = (connection.out(), config::shown(connection.url()));
    if out.json {
        return out.json(&serde_json::json!({ "url": url, "key": key, "file": file }));
    }
    if out.quiet {
        return Ok(());
    }
    out.line(&clean(&format!("{url} accepts the key {key}; stored in {}", file.display())))?;
    let mut set = Vec::from(OVERRIDING_VARIABLES);
    set.retain(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    if !set.is_empty() {
        output::print_message(&format!(
            "environment variables override this login: unset {}",
            set.join(" ")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_to_other_servers_keeps_the_old_certificate() {
        let invitation =
            |url: &str| Invitation { url: url.into(), api_key: "k".into(), ca: Some("c".into()) };
        let (first, _) = settings("", &invitation("https://a"));
        let (second, _) = settings(&first, &invitation("https://b"));
        assert!(first.contains("\"login.crt") && second.contains("-login.crt"), "{first}{second}");
    }
}
