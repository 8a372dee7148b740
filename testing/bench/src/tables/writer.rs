//! A client of our server that writes a row repeatedly.

use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderName, HeaderValue, Method};
use tenure_bench::BenchError;
use tenure_bench::http::{Connection, Request, Server};

/// Above the rows.
const ROWS: &str = "/v1/tables/bench/rows";
/// As long as a typical row: a port of a network with its addresses.
pub(super) const VALUE_BYTES: usize = 200;

/// A client that writes its own row.
pub(super) struct Writer {
    connection: Connection,
    write: Request,
}

impl Writer {
    /// Connects, and creates the row if it does not exist.
    pub(super) async fn connect(server: &Server, number: usize) -> Result<Self, BenchError> {
        let row = format!("{ROWS}/port-{number}");
        let value = format!("\"{}\"", "x".repeat(VALUE_BYTES));
        let put_if = |condition: HeaderName| {
            let mut request = server.post(&row, value.clone());
            *request.method_mut() = Method::PUT;
            request.headers_mut().insert(condition, HeaderValue::from_static("*"));
            request
        };
        // The row may exist from an earlier run.
        server.connect().await?.ask(put_if(IF_NONE_MATCH)).await?;
        Ok(Writer { connection: server.connect().await?, write: put_if(IF_MATCH) })
    }

    pub(super) async fn write(&mut self) -> Result<(), BenchError> {
        self.connection.expect(self.write.clone(), 200).await.map(drop)
    }
}
