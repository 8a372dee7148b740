//! The record of a job.

use std::ops::Bound;
use std::time::Duration;

use tenure_core::job::{JobAction, JobCommand, Schedule, Start};
use tenure_core::{Acquire, Answer, Command, LockName, OperatorAction, Reason};
use tenure_database::Scope;
use tenure_store::{Found, Key};
use tokio::time::sleep;

use crate::fixture::*;

const BEYOND_RETENTION: Duration = Duration::from_secs(3700);

#[tokio::test(start_paused = true)]
async fn record_is_kept_until_its_job_is_removed() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    let start = Some(Box::new(Start::new(Schedule::Every(Duration::from_secs(1)), None)));
    let command = Command::Acquire(Box::new(Acquire { start, ..lasting("a", Duration::ZERO) }));
    let Answer::Start(started) = server.submit(command).await.unwrap().answer else {
        panic!("not a start")
    };
    release(&server, &started.result.unwrap().0).await;
    sleep(BEYOND_RETENTION).await;
    let program = coordinator(&store, Scope::Own).await;
    assert_eq!(program.jobs(Bound::Unbounded).await.unwrap().len(), 1);

    let action = JobAction::Remove(OperatorAction {
        by: caller().key,
        reason: Reason::new("unused").unwrap(),
    });
    program
        .submit(Command::Job(Box::new(JobCommand { name: LockName::new("a").unwrap(), action })))
        .await
        .unwrap();
    sleep(BEYOND_RETENTION).await;
    assert_eq!(server.jobs(Bound::Unbounded).await.unwrap(), []);
    assert!(matches!(store.get(&Key::new("locks/a").unwrap()).await, Ok(Found::Absent { .. })));
}
