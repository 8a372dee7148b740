/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The URL cannot be measured by this tool.
    #[error("{url} cannot be measured: {why}")]
    Url {
        /// The URL.
        url: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The server could not be reached, or closed the connection.
    #[error("{doing} failed: {source}")]
    Io {
        /// What was tried.
        doing: String,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The server sent an unexpected response, for example an error.
    #[error("{doing}: the server answered {answer}")]
    Answer {
        /// What was requested.
        doing: String,
        /// The status and the beginning of the body.
        answer: String,
    },
}

impl BenchError {
    /// For `map_err`: adds what was tried.
    pub fn io(doing: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let doing = doing.into();
        |source| Self::Io { doing, source }
    }

    /// The error for an unexpected response.
    pub fn answer(doing: impl Into<String>, answer: impl Into<String>) -> Self {
        Self::Answer { doing: doing.into(), answer: answer.into() }
    }
}
