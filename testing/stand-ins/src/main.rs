//! Compares a stand-in with the real server at a URL.

use std::process::ExitCode;

use tenure_stand_ins::{Comparison, ramcloud, rethinkdb};
use tenure_store::StoreUrl;

const USAGE: &str = "usage: cargo run -p tenure-stand-ins -- rethinkdb://HOST | ramcloud://HOST";

#[tokio::main]
async fn main() -> ExitCode {
    match compare().await {
        Ok(Comparison { responses, differences }) => {
            differences.iter().for_each(|difference| println!("{difference}\n"));
            println!("{responses} responses compared, {} differ", differences.len());
            ExitCode::from(u8::from(!differences.is_empty()))
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

async fn compare() -> Result<Comparison, String> {
    let url = std::env::args().nth(1).filter(|url| !url.starts_with('-')).ok_or(USAGE)?;
    let url = url.parse::<StoreUrl>().map_err(|error| error.to_string())?;
    match url.driver.as_str() {
        "ramcloud" => ramcloud::compare(&url).await,
        "rethinkdb" => rethinkdb::compare(&url).await,
        _ => Err(USAGE.to_owned()),
    }
}
