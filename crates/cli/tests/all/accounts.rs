//! What the command takes from the user database, which a mount namespace replaces here.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::server::{TENURE, clean, run};

const TEAM_URL: &str = "https://locks.example.org:7420";

/// A machine with the accounts `admin`, which runs the commands, and `ann`.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let home = root.path().display();
        let passwd = format!("admin:x:0:0::{home}/admin:/bin/sh\nann:x:7:7::{home}/ann:/bin/sh\n");
        fs::write(root.path().join("passwd"), passwd).unwrap();
        Machine(root)
    }

    fn log_in(&self, user: &str) {
        self.log_in_to(user, TEAM_URL);
    }

    fn log_in_to(&self, user: &str, url: &str) {
        let directory = self.0.path().join(user).join(".config/tenure");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("client.toml"), format!("url = \"{url}\"")).unwrap();
    }

    /// Without `HOME`, as in a unit of systemd.
    fn tenure(&self, arguments: &[&str]) -> Command {
        let mut command = clean("unshare", self.0.path());
        let script = "mount --bind passwd /etc/passwd && exec \"$@\"";
        command
            .args(["--map-root-user", "--mount", "sh", "-c", script, "sh", TENURE])
            .args(arguments);
        for variable in ["HOME", "XDG_CONFIG_HOME", "SUDO_USER", "PGUSER"] {
            command.env_remove(variable);
        }
        command
    }
}

#[test]
fn login_is_found_without_home() {
    let machine = Machine::new();
    machine.log_in("admin");
    for done in [run(&mut machine.tenure(&["env"])), run(machine.tenure(&["env"]).env("HOME", ""))]
    {
        assert!(done.stdout.contains(TEAM_URL), "{}{}", done.stdout, done.stderr);
    }
}

#[test]
fn hidden_login_prevents_the_use_of_the_local_server() {
    for (user, variable, value) in [("ann", "SUDO_USER", "ann"), ("admin", "HOME", "/nonexistent")]
    {
        let machine = Machine::new();
        let tenure = |arguments| run(machine.tenure(arguments).env(variable, value));
        assert_eq!(tenure(&["env"]).code, 0);
        machine.log_in(user);
        let done = tenure(&["env"]);
        let reason = format!("{user} has logged in to {TEAM_URL}");
        assert!(done.code == 64 && done.stderr.contains(&reason), "{}", done.stderr);
        assert_eq!(tenure(&["env", "--url=http://127.0.0.1:7420"]).code, 0);
    }
}

#[test]
fn hidden_login_to_the_local_server_is_no_obstacle() {
    let machine = Machine::new();
    for (url, status) in [("HTTP://localhost:7420/", 0), ("http://localhost:7420?prefix=a/", 64)] {
        machine.log_in_to("ann", url);
        assert_eq!(run(machine.tenure(&["env"]).env("SUDO_USER", "ann")).code, status, "{url}");
    }
}

#[test]
fn own_login_counts_under_sudo() {
    let machine = Machine::new();
    machine.log_in("ann");
    machine.log_in("admin");
    assert_eq!(run(machine.tenure(&["env"]).env("SUDO_USER", "ann")).code, 0);
}

#[test]
fn postgres_url_without_a_user_has_the_name_of_the_account() {
    let check = ["serve", "--check", "--config=/dev/null", "--store=postgres:///locks?host=db"];
    let done = run(Machine::new().tenure(&check).env("TENURE_API_KEY", "a-key-only-for-this-test"));
    assert!(done.stdout.contains("postgres://admin@"), "{}{}", done.stdout, done.stderr);
}
