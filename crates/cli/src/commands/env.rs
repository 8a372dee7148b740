//! `tenure env`: the settings of the connection as variables, for client libraries that do not read `client.toml`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Args;
use tenure::config::{ApiKey, Settings};

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::shell_word;

/// Print the variables with which a program finds the server
///
/// They have the URL, the API key and the certificates that this command uses, for example after tenure login. A key in
/// a file is printed as the path of that file.
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  set +x    # keeps a key out of a build's log\n  eval \"$(tenure env)\""
)]
pub(crate) struct EnvArgs {}

/// Sends no request.
pub(crate) fn run(global: &Global) -> Result<(), Failure> {
    let connection = Connection::new(global)?;
    let (out, variables) = (connection.out(), variables(connection.settings()));
    if out.json {
        return out.json(&variables);
    }
    let mut lines = variables.iter().map(|(name, it)| format!("export {name}={}", shell_word(it)));
    lines.try_for_each(|line| out.line(&line))
}

fn variables(settings: &Settings) -> BTreeMap<&'static str, String> {
    let key = settings.api_key.as_ref();
    let secret = key.filter(|key| key.file().is_none()).map(|key| key.secret().to_owned());
    let all = [
        ("TENURE_URL", settings.url.clone()),
        ("TENURE_API_KEY", secret),
        ("TENURE_API_KEY_FILE", key.and_then(ApiKey::file).map(absolute)),
        ("TENURE_CA", settings.ca.as_deref().map(absolute)),
        ("TENURE_CERT", settings.cert.as_deref().map(absolute)),
        ("TENURE_KEY", settings.key.as_deref().map(absolute)),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The program can run in another directory.
fn absolute(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}
