//! The record of a job.

use std::ops::Bound;
use std::time::Duration;

use tenure_core::job::{JobAction, JobCommand, Place, Schedule, Start, StartAnswer, StartTerms};
use tenure_core::{
    Acquire, Answer, Attributes, Command, LockName, OperatorAction, Purpose, Reason,
};
use tenure_database::{Database, Scope};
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

#[tokio::test(start_paused = true)]
async fn declared_job_is_kept_without_a_run() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    let action = JobAction::Declare(Start::new(Schedule::Every(LONG), None), StartTerms::default());
    server.submit(Command::Job(Box::new(JobCommand { name: name("a"), action }))).await.unwrap();
    sleep(BEYOND_RETENTION).await;
    for reader in [server, coordinator(&store, Scope::Own).await] {
        assert_eq!(reader.jobs(Bound::Unbounded).await.unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn place_in_a_page_becomes_a_run_at_another_coordinator() {
    let store = store();
    let first = coordinator(&store, Scope::All).await;
    let holder = take(&first, lasting("a", Duration::ZERO)).await;
    let session = open(&first, LONG).await;
    let request = |id, wait| named(in_session(acquire("a", wait), session), id);
    let (purpose, place) = (Some(Purpose::Job), Some(Place { group: 1, is_standby: false }));
    let attributes = Attributes { purpose, place, has_not_begun: true, ..Attributes::default() };
    let (_, outcome) = queue(&first, Acquire { attributes, ..request("place-01", LONG) }).await;
    let mut later = Vec::new();
    for _ in 0..200 {
        later.push(queue(&first, lasting("a", LONG)).await.1);
    }
    release(&first, &holder).await;
    let place = granted(outcome).await;

    // The second and third are repetitions.
    for server in
        [&coordinator(&store, Scope::All).await, &first, &coordinator(&store, Scope::Own).await]
    {
        let answer = start_in_queue(server, request("start-01", Duration::ZERO)).await;
        assert_eq!(answer.result.unwrap().1.token, place.token());
    }
    assert_eq!(first.jobs(Bound::Unbounded).await.unwrap()[0].1.runs.len(), 1);
    release(&first, &place).await;
    granted(later.remove(0)).await;
}

async fn start_in_queue(server: &Database, acquire: Acquire) -> StartAnswer {
    let terms = Some(StartTerms { group: Some(1), ..StartTerms::default() });
    let start = Some(Box::new(Start { terms, ..Start::new(Schedule::Every(LONG), None) }));
    match submit_acquire(server, Acquire { start, ..acquire }).await.answer {
        Answer::Start(answer) => *answer,
        other => panic!("not a start: {other:?}"),
    }
}
