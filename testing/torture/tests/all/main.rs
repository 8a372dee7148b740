//! Runs the checker on constructed histories, correct and incorrect ones.

mod databases;
mod feed;
mod locks;
mod rows;
mod session_wait;
mod void;
mod written;
