//! The stable codes of errors: programs decide by them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

// The texts are single tokens and no literals: what is in a group of its own the macro for the schema does not read.
macro_rules! names {
    // With `as`, a variant can be added while `Other` keeps its number in a cast.
    ($(#[$meta:meta])* $enum:ident {
        $($(#[$doc:meta])* $variant:ident = $text:tt $(as $number:literal)?,)+
        $(_ as $other:literal,)?
    }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
        $(#[$meta])*
        pub enum $enum {
            $($(#[$doc])* #[serde(rename = $text)] $variant $(= $number)?,)+
            /// A name that this version does not know.
            #[serde(other, rename = "other")]
            Other $(= $other)?,
        }

        impl $enum {
            /// The name on the wire.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $($enum::$variant => $text,)+
                    $enum::Other => "other",
                }
            }

            /// The variant with this name on the wire.
            pub fn named(name: &str) -> Self {
                match name {
                    $($text => $enum::$variant,)+
                    _ => $enum::Other,
                }
            }
        }

        impl ::std::fmt::Display for $enum {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

pub(crate) use names;

names! {
    /// Why a request failed.
    Code {
        /// The request is wrong; `field` and `reason` say where and how.
        BadRequest = "bad_request",
        /// The key is missing or invalid.
        Unauthenticated = "unauthenticated",
        /// The key lacks a right; `needs` says which.
        Forbidden = "forbidden",
        /// No such route, session, member or key.
        NotFound = "not_found",
        /// The route has other methods.
        MethodNotAllowed = "method_not_allowed",
        /// The body is neither JSON nor a form.
        UnsupportedMediaType = "unsupported_media_type",
        /// Body, URL or header fields are too large.
        TooLarge = "too_large",
        /// Another owner holds the lock, and the request does not wait.
        Held = "held",
        /// The request's `wait` has ended without a grant.
        TimedOut = "timed_out",
        /// The request is still queued: send it again with the same id.
        Waiting = "waiting",
        /// Waiting would be a deadlock.
        Deadlock = "deadlock",
        /// The owner already holds the lock.
        AlreadyHeld = "already_held",
        /// The lock is in use as another kind (plain or semaphore), or with another number of permits.
        CapacityMismatch = "capacity_mismatch",
        /// The request with this id is over: its grant, or its wait in the queue, has ended.
        RequestFinished = "request_finished",
        /// Another session works on the resource.
        Owned = "owned",
        /// The resource's status does not allow it.
        WrongState = "wrong_state",
        /// The grant is lost.
        Lost = "lost",
        /// The session is over.
        SessionEnded = "session_ended",
        /// The row already exists.
        Exists = "exists",
        /// The row does not exist.
        Absent = "absent",
        /// The row has another revision.
        Conflict = "conflict",
        /// A guard has accepted a higher token: the lock had another holder meanwhile.
        Stale = "stale",
        /// The request id was used for another request.
        RequestIdReused = "request_id_reused",
        /// A write needs a condition.
        ConditionRequired = "condition_required",
        /// A limit is reached.
        Limit = "limit",
        /// A bug of the server.
        Bug = "bug",
        /// The backend does not support it.
        NotSupported = "not_supported",
        /// The request was not executed.
        Unavailable = "unavailable",
        /// The request may have been executed.
        Unknown = "unknown",
    }
}

names! {
    /// What is wrong with a field of a `bad_request`.
    BadReason {
        /// A required field is missing.
        Missing = "missing",
        /// It has the wrong type.
        Type = "type",
        /// It is too small, too large, too long, or not one of the allowed values.
        Range = "range",
        /// There is no such field.
        Unknown = "unknown",
        /// It is there twice, or together with a field that excludes it.
        Duplicate = "duplicate",
        /// It cannot be parsed.
        Syntax = "syntax",
        /// It is not UTF-8, or wrongly percent-encoded.
        Encoding = "encoding",
    }
}
