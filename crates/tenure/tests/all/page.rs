//! The examples of `docs/program/library.md` under faults. Each included file is a part of one of them.

mod signals;

#[test]
fn the_page_has_the_examples_that_are_tested() {
    let page = include_str!("../../../../docs/program/library.md");
    for example in [
        include_str!("page/blocking_main.rs"),
        include_str!("page/handler.rs"),
        include_str!("page/job.rs"),
        include_str!("page/leader.rs"),
        include_str!("page/leader_main.rs"),
        include_str!("page/service_main.rs"),
    ] {
        assert!(page.contains(example), "the page lacks:\n{example}");
    }
}

mod handler {
    use std::time::Duration;

    use axum::extract::{Path, State};
    use axum::http::StatusCode;
    use tenure::{Attempt, Tenure, Token, testing};
    use tokio::sync::Semaphore;

    use crate::world::soon;

    include!("page/handler.rs");

    static BEGUN: Semaphore = Semaphore::const_new(0);
    static MAY_END: Semaphore = Semaphore::const_new(0);

    fn write_part(_: u32, _: Token) {
        BEGUN.add_permits(1);
        tokio::runtime::Handle::current().block_on(soon(MAY_END.acquire())).unwrap().forget();
    }

    async fn next_part() {
        soon(BEGUN.acquire()).await.unwrap().forget();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn work_stops_at_a_break_and_keeps_its_lock_after_a_dropped_request() {
        let (tenure, script) = testing::connect().await.unwrap();
        let request = tokio::spawn(export(State(tenure.clone()), Path(7)));
        next_part().await;
        script.strict().lose("export/7").await.unwrap();
        // The client learns of the changes of its session in their order.
        let later = tenure.lock("later").acquire().await.unwrap();
        script.strict().lose("later").await.unwrap();
        soon(later.lost()).await;
        MAY_END.add_permits(1);
        let (_, message) = soon(request).await.unwrap().unwrap_err();
        assert!(message.contains("a test took it"), "{message}");

        let request = tokio::spawn(export(State(tenure.clone()), Path(7)));
        next_part().await;
        request.abort();
        request.await.unwrap_err();
        for _ in 1..10 {
            assert!(matches!(tenure.lock("export/7").try_acquire().await, Ok(Attempt::Held(_))));
            MAY_END.add_permits(1);
            next_part().await;
        }
        MAY_END.add_permits(1);
        soon(tenure.lock("export/7").run(async |_| ())).await.unwrap();
    }
}

mod leader {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tenure::{Grant, RunError, Tenure, Whose};

    use crate::world::{Server, soon, wait_until};

    include!("page/leader.rs");

    #[tokio::test]
    async fn one_program_leads_after_a_break_and_after_a_close() {
        let server = Server::start("memory");
        let (first, second) = (server.client().await, server.client().await);
        let flags = [Arc::<AtomicBool>::default(), Arc::default()];
        let leaders = || flags.each_ref().map(|flag| flag.load(Ordering::SeqCst));
        let has_candidate = async || first.why("scheduler").await.unwrap().queue_length == 1;
        tokio::spawn(lead(first.clone(), flags[0].clone()));
        wait_until(async || leaders() == [true, false]).await;
        let closed = tokio::spawn(lead(second.clone(), flags[1].clone()));
        wait_until(&has_candidate).await;
        first.admin().break_grant("scheduler", Whose::Anyone, "a test").await.unwrap();
        wait_until(async || leaders() == [false, true]).await;
        second.close().await.unwrap();
        soon(closed).await.unwrap().unwrap();
        wait_until(async || leaders() == [true, false]).await;
    }
}

mod job {
    use std::error::Error;
    use std::io;
    use std::time::{Duration, SystemTime};

    use tenure::{Tenure, Turn};

    use crate::world::{Server, wait_until};

    include!("page/job.rs");

    async fn send_report(_: Option<SystemTime>) -> io::Result<()> {
        Err(io::Error::other("the mail server\nis away"))
    }

    #[tokio::test]
    async fn an_error_reaches_the_caller_and_the_incident() {
        let server = Server::start("memory");
        let tenure = server.client().await;
        let error = report(&tenure).await.unwrap_err();
        assert_eq!(error.to_string(), "the mail server\nis away");
        let incidents = async || tenure.incidents(Default::default()).await.unwrap().incidents;
        wait_until(async || !incidents().await.is_empty()).await;
        let incident = format!("{:?}", incidents().await);
        assert!(incident.contains("::io::") && !incident.contains("mail server"), "{incident}");
    }
}
