//! `tenure rowlock`, from preparing a table to the death of an engine.

use serde_json::Value;
use tempfile::TempDir;
use tenure_rowlock::{Database, Engine};

use crate::examples::{self, Kind, Reader};
use crate::server::{Done, TENURE, clean, run};

/// A file with a table of three resources.
struct Heat {
    home: TempDir,
    url: String,
    runtime: tokio::runtime::Runtime,
}

impl Heat {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("heat.db");
        std::fs::write(&file, "").unwrap();
        let url = format!("sqlite:{}", file.display());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let heat = Heat { home, url, runtime };
        heat.write("CREATE TABLE resource (id VARCHAR(36) PRIMARY KEY, status TEXT)");
        heat.write("INSERT INTO resource VALUES ('a', 'COMPLETE'), ('b', 'COMPLETE')");
        heat
    }

    fn write(&self, statement: &str) {
        self.runtime.block_on(async {
            let url = self.url.parse().unwrap();
            let database = tenure_store::SqlDatabase::open(&url).await.unwrap();
            database.alter(&[statement.to_owned()], &mut |_| {}).await.unwrap();
        });
    }

    fn rowlock(&self, arguments: &[&str]) -> Done {
        let mut command = clean(TENURE, self.home.path());
        run(command.env("TENURE_URL", &self.url).arg("rowlock").args(arguments))
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let done = self.rowlock(&[&["--json"], arguments].concat());
        assert_eq!(done.code, 0, "{arguments:?}: {}", done.stderr);
        serde_json::from_str(&done.stdout).unwrap()
    }
}

const RESOURCE: [&str; 5] = ["migrate", "--table", "resource", "--id", "id"];

#[test]
fn migration_can_be_applied_and_undone() {
    let heat = Heat::new();
    let printed = heat.rowlock(&RESOURCE);
    assert_eq!(printed.code, 0, "{}", printed.stderr);
    assert!(printed.stdout.contains("ADD COLUMN engine_id"), "{}", printed.stdout);
    assert!(printed.stderr.contains("nothing was changed"), "{}", printed.stderr);
    assert_eq!(heat.json(&[&RESOURCE[..], &["--apply"]].concat())["applied"], true);
    assert!(heat.rowlock(&RESOURCE).stderr.contains("nothing to do"));
    assert_eq!(heat.rowlock(&[&RESOURCE[..], &["--undo", "--apply"]].concat()).code, 0);
    assert_eq!(heat.rowlock(&RESOURCE).stdout, printed.stdout);
}

#[test]
fn undoing_names_the_column_that_it_keeps() {
    let heat = Heat::new();
    heat.write("ALTER TABLE resource ADD COLUMN engine_id VARCHAR(36)");
    assert_eq!(heat.rowlock(&[&RESOURCE[..], &["--apply"]].concat()).code, 0);
    let undone = heat.rowlock(&[&RESOURCE[..], &["--undo", "--apply"]].concat());
    assert!(undone.stderr.contains("the column engine_id stays"), "{}", undone.stderr);
    let again = heat.json(&[&RESOURCE[..], &["--undo"]].concat());
    assert_eq!(again["kept"], serde_json::json!(["engine_id"]));
}

/// A table of resources, and a change of one of them.
const RESOURCES: &str = "CREATE TABLE resource (id INTEGER PRIMARY KEY, status VARCHAR(20));
    INSERT INTO resource VALUES (17, 'COMPLETE'), (42, 'COMPLETE');";
const MADE_AGAIN: &str = "DELETE FROM resource WHERE id = 17;
    INSERT INTO resource (id, status) VALUES (17, 'COMPLETE');";

#[test]
fn documented_examples_run_on_every_database() {
    for kind in Kind::ALL {
        let mut reader = Reader::new(kind, RESOURCES, MADE_AGAIN);
        reader.run_all(&examples::of_page("program/rowlocks.md"));
        let written_twice = "id = 42 AND atomic_key = 2 AND engine_id IS NULL";
        assert!(reader.has("resource", written_twice), "{kind:?}: not locked and released");
        Reader::new(kind, RESOURCES, MADE_AGAIN).run_all(&examples::of_help(&["rowlock"]));
    }
}

#[test]
fn printed_migration_runs_in_the_database_client() {
    for kind in Kind::ALL {
        let reader = Reader::new(kind, RESOURCES, MADE_AGAIN);
        let home = tempfile::tempdir().unwrap();
        let migrate = |flags: &[&str]| {
            let mut command = clean(TENURE, home.path());
            command.env("TENURE_URL", &reader.url).arg("rowlock").args(RESOURCE).args(flags);
            let done = run(&mut command);
            assert_eq!(done.code, 0, "{kind:?} {flags:?}: {}", done.stderr);
            done.stdout
        };
        let (keep, forget) = (&["--changes"][..], &["--changes", "--undo"][..]);
        for flags in [&[], keep, forget, keep, &["--undo"], keep, &["--undo"]] {
            let printed = migrate(flags);
            assert!(!printed.is_empty(), "{kind:?} {flags:?}");
            reader.sql(&printed);
            reader.sql(MADE_AGAIN);
            if !flags.contains(&"--undo") {
                assert_eq!(migrate(flags), "", "{kind:?} {flags:?}: it is all there");
            }
        }
    }
}

#[test]
fn rows_of_a_dead_engine_are_listed_and_freed() {
    let heat = Heat::new();
    assert_eq!(heat.rowlock(&[&RESOURCE[..], &["--apply"]].concat()).code, 0);
    let (living, dead) = heat.runtime.block_on(async {
        let database = Database::connect(&heat.url).await.unwrap();
        let living = Engine::register(&database).await.unwrap();
        let dead = Engine::register(&database).await.unwrap();
        for (engine, id) in [(&living, "a"), (&dead, "b")] {
            let rows = engine.rows("resource", "id").await.unwrap();
            // Held until the end of the test.
            std::mem::forget(rows.take(id).await.unwrap().ours().unwrap());
        }
        let id = dead.id().to_string();
        dead.leave().await.unwrap();
        (living, id)
    });
    let listed = heat.json(&["ls"]);
    let states: Vec<_> = listed.as_array().unwrap().iter().map(|row| &row["state"]).collect();
    assert_eq!(states, ["live", "dead"]);
    assert!(heat.rowlock(&["engines"]).stdout.contains(&dead));
    let lives = heat.rowlock(&["recover", "--engine", living.id().as_str()]);
    assert_eq!(lives.code, 1, "{}", lives.stderr);
    assert!(lives.stderr.contains("heartbeats of 1 engine"), "{}", lives.stderr);
    let freed = heat.json(&["recover", "--engine", &dead]);
    assert_eq!(freed["freed"][0]["id"], "b");
    assert_eq!(heat.json(&["ls", "--table", "resource"]).as_array().unwrap().len(), 1);
}

/// A program that locks with plain SQL is not registered, so only its operator knows whether it has ended.
#[test]
fn force_frees_rows_of_an_unregistered_engine() {
    let heat = Heat::new();
    assert_eq!(heat.rowlock(&[&RESOURCE[..], &["--apply"]].concat()).code, 0);
    heat.write("UPDATE resource SET engine_id = 'it''s me', atomic_key = 1 WHERE id = 'a'");
    let remedy = "tenure rowlock recover --engine 'it'\\''s me' --force";
    let of_all = heat.rowlock(&["recover"]);
    assert_eq!(of_all.code, 0, "{}", of_all.stderr);
    assert!(of_all.stderr.contains(remedy), "{}", of_all.stderr);
    let refused = heat.rowlock(&["recover", "--engine", "it's me"]);
    assert_eq!(refused.code, 64);
    assert!(refused.stderr.contains(remedy), "{}", refused.stderr);
    assert_eq!(heat.json(&["ls"]).as_array().unwrap().len(), 1);
    let freed = heat.json(&["recover", "--engine", "it's me", "--force"]);
    assert_eq!(freed["freed"][0]["id"], "a");
    assert_eq!(heat.json(&["ls"]), serde_json::json!([]));
}

#[test]
fn table_changes_are_followed() {
    let heat = Heat::new();
    let refused = heat.rowlock(&["changes", "--table", "resource"]);
    assert_eq!(refused.code, 64, "{}", refused.stderr);
    assert!(refused.stderr.contains("migrate --changes"), "{}", refused.stderr);
    let migrate = |more: &[&str]| heat.rowlock(&[&RESOURCE[..], &["--changes"], more].concat());
    assert_eq!(migrate(&["--apply"]).code, 0);
    heat.write("UPDATE resource SET status = 'IN_PROGRESS' WHERE id = 'b'");
    let mut command = clean(TENURE, heat.home.path());
    let mut follow = command
        .env("TENURE_URL", &heat.url)
        .args(["--json", "rowlock", "changes", "--table", "resource", "--after", "0"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    let told = follow.stdout.as_mut().unwrap();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(told), &mut line).unwrap();
    follow.kill().unwrap();
    follow.wait().unwrap();
    let change: Value = serde_json::from_str(&line).unwrap();
    assert_eq!((&change["action"], &change["id"]), (&"set".into(), &"b".into()));
    assert_eq!(change["old"]["status"], "COMPLETE");
    assert_eq!(change["new"]["status"], "IN_PROGRESS");
    assert!(migrate(&["--undo"]).stdout.contains("DROP TRIGGER"));
}

#[test]
fn unrelated_columns_do_not_break_listing() {
    let heat = Heat::new();
    assert_eq!(heat.rowlock(&[&RESOURCE[..], &["--apply"]].concat()).code, 0);
    heat.write("CREATE TABLE machine (engine_id INTEGER, atomic_key INTEGER)");
    assert_eq!(heat.json(&["ls"]), serde_json::json!([]));
    assert_eq!(heat.rowlock(&["ls", "--table", "machine"]).code, 64);
}

#[test]
fn invalid_requests_are_rejected_with_a_hint() {
    let heat = Heat::new();
    for (arguments, code, hint) in [
        (&["migrate", "--table", "stack", "--id", "id"][..], 64, "no such table"),
        (&["migrate", "--table", "resource", "--id", "status"], 64, "not unique"),
        (&["changes", "--table", "stack"], 64, "stack: there is no such table"),
        (&["ls", "--table", "resource"], 64, "tenure rowlock migrate"),
        (&["engines"], 64, "tenure rowlock migrate"),
        (&["ls", "--url", "http://127.0.0.1:7420"], 64, "postgres://"),
        (&["ls", "--url", "sqlite:/nowhere/heat.db"], 69, "nowhere"),
    ] {
        let done = heat.rowlock(arguments);
        assert_eq!(done.code, code, "{arguments:?}: {}", done.stderr);
        assert!(done.stderr.contains(hint), "{arguments:?}: {}", done.stderr);
    }
}

#[test]
fn own_variable_comes_before_tenure_url() {
    let heat = Heat::new();
    let mut command = clean(TENURE, heat.home.path());
    command.env("TENURE_URL", "memory:").env("TENURE_ROWLOCK_URL", "sqlite:~/heat.db");
    let done = run(command.arg("rowlock").args(RESOURCE));
    assert_eq!(done.code, 0, "{}", done.stderr);
    let missing = heat.rowlock(&["ls", "--url", "sqlite:missing.db"]);
    assert!(missing.stderr.contains("/missing.db cannot be used: the file does not exist"));
}

#[test]
fn tables_for_locks_beside_row_locks_are_created_with_a_warning() {
    for kind in Kind::ALL {
        let reader = Reader::new(kind, RESOURCES, MADE_AGAIN);
        let home = tempfile::tempdir().unwrap();
        let stderr_of = |arguments: &[&str]| {
            let mut command = clean(TENURE, home.path());
            let done = run(command.env("TENURE_URL", &reader.url).args(arguments));
            assert_eq!(done.code, 0, "{kind:?}: {}", done.stderr);
            done.stderr
        };
        stderr_of(&[&["rowlock"], &RESOURCE[..], &["--apply"]].concat());
        for is_first in [true, false] {
            let said = stderr_of(&["lock", "x", "--", "true"]);
            assert_eq!(said.contains("TENURE_ROWLOCK_URL"), is_first, "{kind:?}: {said}");
        }
    }
}
