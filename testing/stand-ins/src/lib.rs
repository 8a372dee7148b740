//! Stand-ins for databases that no package registry has. Each answers only the requests that its driver sends, and
//! keeps its data in memory.

pub mod ramcloud;
pub mod rethinkdb;

/// The result of sending the requests of a driver to both a real server and a stand-in.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The number of responses that were compared.
    pub responses: usize,
    /// A description of each response that differs.
    pub differences: Vec<String>,
}
