//! The revision of a key increases with every write, for ever. Fencing tokens are derived from it.

use super::fixture::{Fixture, Violation, bytes, ensure, revision_of};
use crate::{Expected, Found, Revision, Written};

/// Larger numbers would make fencing tokens that do not fit into a JSON number.
const ORDER_MAX: u64 = 1 << 49;

pub(super) async fn revisions_rise_across_deletion_and_creation(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let mut last = 0;
    for round in 0..20 {
        let store = if round % 2 == 0 { &fixture.store } else { &fixture.other };
        let created = revision_of(store.write_if(&key, Some(bytes("a")), Expected::Absent).await?)?;
        let over = Expected::Revision(created);
        let changed = revision_of(store.write_if(&key, Some(bytes("b")), over).await?)?;
        let deleted = revision_of(store.write_if(&key, None, Expected::Revision(changed)).await?)?;
        for revision in [created, changed, deleted] {
            let order = revision.order();
            ensure!(order > last, "revision {order} after {last} in round {round}");
            ensure!(order < ORDER_MAX, "revision {order} is too large");
            last = order;
        }
    }
    Ok(())
}

pub(super) async fn writing_the_same_value_makes_a_new_revision(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let first = fixture.create(&key, "same").await?;
    let second = fixture.put(&key, "same", first).await?;
    ensure!(second.order() > first.order(), "{second:?} after {first:?}");
    let late = fixture.store.write_if(&key, Some(bytes("late")), Expected::Revision(first)).await?;
    ensure!(
        late == Written::Conflict,
        "an old revision is valid again after the same value was written again"
    );
    Ok(())
}

pub(super) async fn an_absent_key_has_a_floor(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    for _ in 0..5 {
        let created = fixture.create(&key, "x").await?;
        let deleted = fixture.delete(&key, created).await?;
        let Found::Absent { floor } = fixture.other.get(&key).await? else {
            return Err(Violation("a deleted key still exists".into()));
        };
        ensure!(floor >= deleted.order(), "the floor {floor} is below the deletion {deleted:?}");
        let again = fixture.create(&key, "x").await?;
        ensure!(again.order() > floor, "{again:?} is not above the floor {floor}");
        fixture.delete(&key, again).await?;
    }
    keys_of_a_partition_share_their_floor(fixture).await
}

async fn keys_of_a_partition_share_their_floor(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    let Some(partition) = fixture.store.partition(&key) else { return Ok(()) };
    let created = fixture.create(&key, "x").await?;
    let others = (0..1_000).map(|number| fixture.key(&number.to_string()));
    for other in others.filter(|it| fixture.other.partition(it) == Some(partition)).take(3) {
        let found = fixture.other.get(&other).await?;
        let is_above = matches!(found, Found::Absent { floor } if floor >= created.order());
        ensure!(is_above, "{other} is {found:?} after {created:?} of {key}");
    }
    Ok(())
}

pub(super) async fn an_old_revision_never_matches_again(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let mut old: Vec<Revision> = Vec::new();
    for _ in 0..5 {
        let created = fixture.create(&key, "same").await?;
        for revision in &old {
            let over = Expected::Revision(*revision);
            let late = fixture.store.write_if(&key, Some(bytes("lost update")), over).await?;
            ensure!(
                late == Written::Conflict,
                "{revision:?} is valid again after the key was created again"
            );
        }
        let changed = fixture.put(&key, "same", created).await?;
        let deleted = fixture.delete(&key, changed).await?;
        old.extend([created, changed, deleted]);
    }
    Ok(())
}
