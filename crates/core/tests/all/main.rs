//! Tests of the rules: scripts, random commands compared with a naive model, and an exhaustive search of small
//! systems.

mod amend;
mod attributes;
mod bounds;
mod commands;
mod naive;
mod properties;
mod records;
mod resources;
mod scripts;
mod small_world;
mod stored_formats;
mod version;
