//! Faults of a real database, and how coordinators deal with them.

mod backups;
mod connection_loss;
mod failover;
mod lookups;
mod outage;
mod servers;
mod standby;
mod storage_full;
mod stress;
mod suspended_process;
mod table_versions;

/// Makes a test for each pair of a database and a function.
macro_rules! test_over {
    ($($database:ident: $($test:ident),+;)+) => {
        $(
            mod $database {
                $(
                    #[tokio::test(flavor = "multi_thread")]
                    async fn $test() {
                        super::$test(crate::databases::servers::$database()).await;
                    }
                )+
            }
        )+
    };
}
use test_over;
