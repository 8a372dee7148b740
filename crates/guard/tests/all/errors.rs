//! What a program prints of an error.

use std::error::Error;
use std::{io, iter};

use tenure_guard::{NotAccepted, NotInstalled};

#[derive(Debug, thiserror::Error)]
enum ClientError {
    #[error("cannot send: {0}")]
    ShowsSource(#[source] io::Error),
    #[error("cannot send")]
    HidesSource(#[source] io::Error),
}

/// As anyhow prints it with `{:#}`.
fn with_sources(error: &dyn Error) -> String {
    let errors = iter::successors(Some(error), |error| (*error).source());
    Vec::from_iter(errors.map(ToString::to_string)).join(": ")
}

#[test]
fn each_cause_is_printed_once() {
    for client_error in [ClientError::ShowsSource, ClientError::HidesSource] {
        let cause = || client_error(io::Error::other("no route")).into();
        let errors: [&dyn Error; 5] = [
            &NotAccepted::Unavailable(cause()),
            &NotAccepted::Unknown(cause()),
            &NotInstalled::Url(cause()),
            &NotInstalled::Refused(cause()),
            &NotInstalled::Unavailable(cause()),
        ];
        for error in errors {
            assert!(error.to_string().contains("cannot send"), "{error}");
            let report = with_sources(error);
            let counts = ["cannot send", "no route"].map(|text| report.matches(text).count());
            assert_eq!(counts, [1, 1], "{report}");
        }
    }
}
