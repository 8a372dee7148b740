//! Environment variables that describe a grant: set for a supervised command, and printed by `tenure acquire --export`.

use std::collections::BTreeMap;

use tenure::{Grant, Tenure};
use tenure_api::Grant as ApiGrant;
use tenure_core::{Lease, LockName, Owner, SessionHandle, Token};

/// The variable with the lease.
pub(crate) const LEASE: &str = "TENURE_LEASE";
/// The variable with the name of the first lock.
pub(crate) const LOCK: &str = "TENURE_LOCK";
/// The variable with names and tokens.
pub(crate) const TOKENS: &str = "TENURE_TOKENS";
/// The variable with the secret of the session that holds the lock.
pub(crate) const SESSION: &str = "TENURE_SESSION";

/// The value of a variable; an empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The lease of the surrounding `tenure lock`, if this program runs inside one.
pub(crate) fn outer_lease() -> Option<Lease> {
    std::env::var(LEASE).ok()?.parse().ok()
}

/// Names and values.
pub(crate) type Variables = Vec<(&'static str, String)>;

/// Variables for a grant that this program keeps alive.
pub(crate) fn of_held_grant(tenure: &Tenure, grant: &Grant) -> Variables {
    let tokens = grant.tokens().iter().map(|(name, token)| (name.clone(), *token)).collect();
    let first = (grant.name().clone(), grant.token());
    variables(tenure.prefix(), &first, tokens, grant.lease(), grant.owner(), grant.session())
}

/// Variables for a grant that the user keeps; `None` if the response has no lease.
pub(crate) fn of_api_grant(tenure: &Tenure, grant: &ApiGrant) -> Option<Variables> {
    let tokens = grant.tokens();
    let first = tokens.first()?.clone();
    Some(variables(tenure.prefix(), &first, tokens, grant.lease?, &grant.owner, None))
}

fn variables(
    prefix: &str,
    (name, token): &(LockName, Token),
    tokens: Vec<(LockName, Token)>,
    lease: Lease,
    owner: &Owner,
    session: Option<SessionHandle>,
) -> Variables {
    let tokens: BTreeMap<_, _> =
        tokens.iter().map(|(name, token)| (name.as_str(), token.get())).collect();
    let tokens = serde_json::to_string(&tokens).expect("names and numbers are JSON");
    let mut variables = vec![
        (LOCK, name.to_string()),
        ("TENURE_TOKEN", token.to_string()),
        (TOKENS, tokens),
        (LEASE, lease.as_str().to_owned()),
        ("TENURE_OWNER", owner.to_string()),
    ];
    variables.extend(session.map(|session| (SESSION, session.to_string())));
    variables.push(("TENURE_FULL_NAME", format!("{prefix}{name}")));
    variables
}
