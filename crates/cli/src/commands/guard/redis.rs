//! `tenure guard redis`: a script that compares the token and writes in one step.

use clap::Args;
use serde_json::json;
use tenure_guard::redis;

use super::database::with_timeout;
use crate::arguments::Global;
use crate::connection::print_notices;
use crate::failure::Failure;
use crate::output::Output;

/// Protect keys in Redis: one script compares the token and writes
///
/// Loads the script into the server and prints how to call it. A server forgets scripts when it restarts; then send the
/// script with EVAL, as most client libraries do by themselves. See docs/learn/fencing.md.
///
/// Exit status: 0 done; 64 wrong URL; 69 server unreachable; 77 user or script rejected.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  tenure guard redis --url redis://cache
  tenure guard redis --show > guard.lua")]
pub(crate) struct RedisGuardArgs {
    /// The server that you write to, such as redis://:PASSWORD@HOST/0 (a password is visible in `ps`: use
    /// TENURE_GUARD_URL)
    #[arg(
        long,
        value_name = "URL",
        env = "TENURE_GUARD_URL",
        hide_env_values = true,
        required_unless_present = "show"
    )]
    url: Option<String>,
    /// Print the script without connecting to a server
    #[arg(long)]
    show: bool,
}

/// Loads or shows it.
pub(super) fn run(arguments: &RedisGuardArgs, global: &Global) -> Result<(), Failure> {
    let out = Output::new(global.json, global.quiet, global.verbose);
    let url = arguments.url.as_ref().filter(|_| !arguments.show);
    let Some(url) = url else {
        let script = redis::SCRIPT;
        return if out.json {
            out.json(&json!({ "script": script }))
        } else {
            out.line(script.trim_end())
        };
    };
    print_notices();
    let hash = with_timeout(global, async { Ok(redis::load(url).await?) })?;
    if out.json {
        return out.json(&json!({ "hash": hash }));
    }
    let mark = "'tenure:mark:{billing/42}'";
    out.line(&format!("EVALSHA {hash} 1 {mark} 17"))?;
    out.line(&format!("EVALSHA {hash} 2 {mark} '{{billing/42}}:total' 17 SET 995"))
}
