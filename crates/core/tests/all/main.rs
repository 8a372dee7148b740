//! Tests of the rules: scripts, random commands compared with a naive model, and an exhaustive search of small
//! systems.

mod amend;
mod attributes;
mod backend;
mod both_backends;
mod bounds;
mod commands;
mod dated_delay;
mod hostile;
mod lists;
mod marks;
mod naive;
mod pins;
mod properties;
mod records;
mod resources;
mod scripts;
mod search;
mod small_world;
mod stored_formats;
