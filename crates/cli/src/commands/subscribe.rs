//! `tenure subscribe`: prints messages as they arrive.

use clap::Args;
use tenure::{Message, TopicEvent};
use tenure_api::MessageEvent;
use tenure_core::Topic;

use super::table;
use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{self, Cell, Output, Style, json_line, reader};

/// Print the messages of topics, one line each (see: tenure publish)
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure --json subscribe deploys | ./on-deploy")]
pub(crate) struct SubscribeArgs {
    /// Topics of the messages
    #[arg(value_name = "TOPIC", required = true, value_parser = table::topic)]
    topics: Vec<Topic>,
}

/// Prints messages until it is interrupted.
pub(crate) fn run(arguments: SubscribeArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let mut messages = tenure.topics().subscribe(arguments.topics).await?;
        if connection.out().verbose {
            output::print_message("subscribed");
        }
        let showing = async {
            while let Some(event) = messages.next().await {
                match event? {
                    TopicEvent::Message(message) => show(&message, connection.out())?,
                    _ => output::print_message(
                        "messages may be missing here: the connection was lost",
                    ),
                }
            }
            Ok(())
        };
        reader::run_until_closed(showing).await
    })
}

fn show(message: &Message, out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(&MessageEvent::from(message.clone()));
    }
    let value = Cell::from(json_line(message.json()));
    out.cells(&[Cell::new(message.topic().as_str(), Style::Strong), value])
}
