//! Maps errors of the database and of the client library to store errors.

use std::fmt;

use scylla::errors::{
    BadQuery, ConnectionError, ConnectionPoolError, ConnectionSetupRequestErrorKind, DbError,
    ExecutionError, MetadataError, NewSessionError, PagerExecutionError, PrepareError,
    RequestAttemptError,
};

use crate::{OpenError, StoreError, StoreUrl};

/// An answer without the expected columns.
pub(super) fn unreadable(why: impl fmt::Display) -> StoreError {
    StoreError::Unavailable(format!("unexpected answer from Cassandra: {why}"))
}

/// A failed read has no effect, whatever the error.
pub(super) fn of_read(error: &ExecutionError) -> StoreError {
    match outcome(error) {
        CassandraOutcome::Refused => StoreError::Refused(error.to_string()),
        CassandraOutcome::NotExecuted | CassandraOutcome::OutcomeUnknown => {
            StoreError::Unavailable(error.to_string())
        }
    }
}

/// Like `of_read`, for reads in pages.
pub(super) fn of_pages(error: &PagerExecutionError) -> StoreError {
    StoreError::Unavailable(error.to_string())
}

pub(super) fn of_write(error: &ExecutionError) -> StoreError {
    match outcome(error) {
        CassandraOutcome::Refused => StoreError::Refused(error.to_string()),
        CassandraOutcome::NotExecuted => StoreError::Unavailable(error.to_string()),
        CassandraOutcome::OutcomeUnknown => StoreError::Unknown(error.to_string()),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum CassandraOutcome {
    NotExecuted,
    OutcomeUnknown,
    Refused,
}

/// Returns "not executed" only where that is certain. Every error that is not listed may belong to a write that
/// happened.
fn outcome(error: &ExecutionError) -> CassandraOutcome {
    match error {
        ExecutionError::BadQuery(BadQuery::ValuesTooLongForKey(..)) => CassandraOutcome::Refused,
        ExecutionError::BadQuery(_)
        | ExecutionError::EmptyPlan
        | ExecutionError::PrepareError(_)
        | ExecutionError::ConnectionPoolError(_) => CassandraOutcome::NotExecuted,
        ExecutionError::LastAttemptError(attempt) => of_attempt(attempt),
        _ => CassandraOutcome::OutcomeUnknown,
    }
}

fn of_attempt(error: &RequestAttemptError) -> CassandraOutcome {
    match error {
        RequestAttemptError::SerializationError(_)
        | RequestAttemptError::CqlRequestSerialization(_)
        | RequestAttemptError::UnableToAllocStreamId
        | RequestAttemptError::RepreparedIdMissingInBatch => CassandraOutcome::NotExecuted,
        RequestAttemptError::DbError(error, _) => of_database(error),
        _ => CassandraOutcome::OutcomeUnknown,
    }
}

/// `Unavailable` and `Overloaded` can also come from the commit phase of a write that is already decided, so they
/// prove nothing.
fn of_database(error: &DbError) -> CassandraOutcome {
    match error {
        DbError::SyntaxError
        | DbError::Invalid
        | DbError::Unauthorized
        | DbError::ConfigError
        | DbError::AuthenticationError => CassandraOutcome::Refused,
        DbError::IsBootstrapping
        | DbError::Unprepared { .. }
        | DbError::RateLimitReached { rejected_by_coordinator: true, .. } => {
            CassandraOutcome::NotExecuted
        }
        _ => CassandraOutcome::OutcomeUnknown,
    }
}

/// Why a store could not be opened.
pub(super) fn of_session(url: &StoreUrl, error: &NewSessionError) -> OpenError {
    let (url, why) = (url.to_string(), error.to_string());
    match error {
        NewSessionError::MetadataError(MetadataError::ConnectionPoolError(
            ConnectionPoolError::Broken { last_connection_error },
        )) if is_about_credentials(last_connection_error) => OpenError::Credentials { url, why },
        _ => OpenError::Unavailable { url, why },
    }
}

fn is_about_credentials(error: &ConnectionError) -> bool {
    let ConnectionError::ConnectionSetupRequestError(error) = error else { return false };
    matches!(
        error.get_error(),
        ConnectionSetupRequestErrorKind::DbError(DbError::AuthenticationError, _)
            | ConnectionSetupRequestErrorKind::MissingAuthentication
    )
}

/// Why the tables could not be read or the statements not prepared.
pub(super) fn of_preparation(url: &StoreUrl, error: &ExecutionError) -> OpenError {
    let (url, why) = (url.to_string(), error.to_string());
    match error {
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(
            DbError::Unauthorized,
            _,
        )) => OpenError::Credentials { url, why },
        error if outcome(error) == CassandraOutcome::Refused => OpenError::Unfit { url, why },
        _ => OpenError::Unavailable { url, why },
    }
}

pub(super) fn of_statement(url: &StoreUrl, error: PrepareError) -> OpenError {
    of_preparation(url, &ExecutionError::PrepareError(error))
}

#[cfg(test)]
mod tests {
    use scylla::errors::WriteType;
    use scylla::statement::Consistency;

    use super::*;

    fn response(error: DbError) -> ExecutionError {
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(error, String::new()))
    }

    #[test]
    fn only_writes_that_were_not_executed_are_unavailable() {
        let timeout = DbError::WriteTimeout {
            consistency: Consistency::Serial,
            received: 0,
            required: 1,
            write_type: WriteType::Cas,
        };
        let few = DbError::Unavailable { consistency: Consistency::Quorum, required: 2, alive: 1 };
        for unknown in [timeout, few, DbError::Overloaded, DbError::ServerError] {
            let told = of_write(&response(unknown.clone()));
            assert!(matches!(told, StoreError::Unknown(_)), "{unknown}: {told}");
            let told = of_read(&response(unknown.clone()));
            assert!(matches!(told, StoreError::Unavailable(_)), "{unknown}: {told}");
        }
        let told = of_write(&response(DbError::IsBootstrapping));
        assert!(matches!(told, StoreError::Unavailable(_)), "{told}");
        assert!(matches!(of_write(&ExecutionError::EmptyPlan), StoreError::Unavailable(_)));
        assert!(matches!(of_write(&response(DbError::Unauthorized)), StoreError::Refused(_)));
    }
}
