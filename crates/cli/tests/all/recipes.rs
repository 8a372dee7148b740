//! Runs the recipes of the manual as printed, and twice. Only paths and times are replaced.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::examples;
use crate::server::{Process, Server, eventually, run};

/// Recipes use the key in this file if there is one, and otherwise the operator's.
const PIPELINE_KEY: &str = "ci.key";

static RUNNERS: AtomicU32 = AtomicU32::new(0);

/// The blocks of the page for CI. A new block does not fit in until it gets a test.
fn ci_recipes() -> [String; 17] {
    let blocks = examples::of_page("use/deploy-lock.md").into_iter().map(|block| block.text);
    Vec::from_iter(blocks).try_into().unwrap()
}

/// The first block of a page that has this text.
fn recipe(page: &str, text: &str) -> String {
    examples::of_page(page).into_iter().find(|block| block.text.contains(text)).unwrap().text
}

fn ci_recipe(text: &str) -> String {
    ci_recipes().into_iter().find(|block| block.contains(text)).unwrap()
}

/// A runner or another machine, whose files are in one directory.
struct Machine<'a> {
    server: &'a Server,
    root: PathBuf,
    pipeline: u32,
}

impl<'a> Machine<'a> {
    fn new(server: &'a Server, name: &str) -> Self {
        let root = server.file(name);
        fs::create_dir_all(root.join("var/lib")).unwrap();
        for script in ["deploy.sh", "test.sh", "reboot.sh"].map(|name| root.join(name)) {
            fs::write(&script, "#!/bin/sh\necho running $TENURE_LOCK\n").unwrap();
            fs::set_permissions(script, PermissionsExt::from_mode(0o755)).unwrap();
        }
        Machine { server, root, pipeline: 0 }
    }

    /// Another runner for each job.
    fn of_pipeline(server: &'a Server, pipeline: u32) -> Self {
        let name = format!("runner-{}", RUNNERS.fetch_add(1, Ordering::Relaxed));
        Machine { pipeline, ..Machine::new(server, &name) }
    }

    fn shell(&self, recipe: &str) -> Command {
        let below_root = |text: String, path| text.replace(path, &format!("$HOME{path}"));
        let recipe =
            ["/var/lib", "/etc/tenure", "/backup"].into_iter().fold(recipe.to_owned(), below_root);
        let mut shell = self.server.program("sh");
        shell.args(["-c", &recipe]).current_dir(&self.root).env("HOME", &self.root);
        shell.env("CI_PIPELINE_ID", self.pipeline.to_string()).env("CI_JOB_URL", "job 7");
        let key = Some(self.server.file(PIPELINE_KEY)).filter(|file| file.exists());
        shell.envs(key.map(|file| ("TENURE_API_KEY_FILE", file)));
        shell
    }

    /// Returns the last line of the output.
    fn run(&self, recipe: &str) -> String {
        let done = run(&mut self.shell(recipe));
        assert_eq!(done.code, 0, "{recipe}{}", done.stderr);
        done.stdout.lines().last().unwrap_or_default().to_owned()
    }

    /// The second run must change no file.
    fn run_twice(&self, recipe: &str) -> String {
        self.run(recipe);
        let before = files(&self.root);
        let line = self.run(recipe);
        assert!(files(&self.root) == before, "the second run has changed a file:\n{recipe}");
        line
    }

    fn assert_is_lost(&self, recipe: &str, words: &str) {
        let done = run(&mut self.shell(recipe));
        assert_eq!((done.code, done.stdout.as_str()), (75, ""), "{recipe}{}", done.stderr);
        assert!(done.stderr.contains(words), "{}", done.stderr);
    }

    fn assert_gives_up(&self, recipe: &str) {
        let done = run(&mut self.shell(&recipe.replace("--wait 30m", "--wait 0")));
        assert_eq!((done.code, done.stdout.as_str()), (1, ""), "{recipe}{}", done.stderr);
    }
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => BTreeMap::from([(path.to_owned(), fs::read(path).unwrap())]),
    }
}

fn holders(server: &Server, name: &str) -> usize {
    server.json(&["why", name])["holders"].as_array().unwrap().len()
}

/// Runs a test with each backend, and with clients that use the key that the page creates.
fn with_pipeline_key(test: impl Fn(&Server)) {
    let directory = tempfile::tempdir().unwrap();
    let database = format!("sqlite:{}", directory.path().join("locks.db").display());
    for server in [Server::start(), Server::start_over(&database)] {
        let (operator, add_key) = (Machine::new(&server, "operator"), ci_recipe("keys add"));
        let key = operator.run(&add_key);
        assert_ne!(run(&mut operator.shell(&add_key)).code, 0);
        fs::write(server.file(PIPELINE_KEY), key).unwrap();
        test(&server);
    }
}

#[test]
fn deploys_wait_during_a_freeze() {
    let [_, deploy, first, _, _, freeze, thaw, ..] = ci_recipes();
    with_pipeline_key(|server| {
        let [one, other] = ["one", "other"].map(|name| Machine::new(server, name));
        // The second time, the file has a lease that has ended.
        for _ in 0..2 {
            one.run_twice(&freeze);
            other.assert_gives_up(&deploy);
            other.assert_gives_up(&first);
            one.run_twice(&thaw);
            assert_eq!(other.run_twice(&deploy), "running deploy/production");
        }
    });
}

#[test]
fn pipeline_holds_its_lock_from_the_first_job_to_the_last() {
    let [_, deploy, first, later, last, ..] = ci_recipes();
    with_pipeline_key(|server| {
        let job = |pipeline| Machine::of_pipeline(server, pipeline);
        let token = || server.json(&["why", "deploy/production"])["holders"][0]["token"].take();
        job(1).assert_is_lost(&later, "no lock is held");
        assert_eq!(job(1).run(&first), "deploy/production");
        let held = token();
        job(1).run(&first);
        assert_eq!(job(1).run_twice(&later), "running");
        job(2).assert_gives_up(&deploy);
        job(2).assert_gives_up(&first);
        job(2).assert_is_lost(&later, "no lock is held");
        job(3).run_twice(&last);
        assert_eq!(token(), held);

        let waiting = Process::start(&mut job(2).shell(&first));
        server.await_waiters("deploy/production", 1);
        job(1).run(&last);
        assert_eq!(waiting.end().code, 0);
        let held = token();
        job(1).run(&last);
        for recipe in [&first, &later] {
            job(1).assert_is_lost(recipe, "use a new request ID");
        }
        job(2).run(&first);
        job(2).run(&later);
        assert_eq!(token(), held);
        job(2).run(&last);
        assert_eq!(holders(server, "deploy/production"), 0);
    });
}

#[test]
fn last_job_leaves_the_next_holder_alone_after_an_expiry() {
    let [_, _, first, later, last, ..] = ci_recipes();
    with_pipeline_key(|server| {
        let job = |pipeline| Machine::of_pipeline(server, pipeline);
        job(1).run(&first.replace("1h", "2s"));
        job(2).run(&first);
        job(1).assert_is_lost(&later, "expired");
        job(1).run_twice(&last);
        job(2).run(&later);
    });
}

#[test]
fn waiting_first_job_ends_with_the_grant_or_the_last_job_of_its_pipeline() {
    let [_, _, first, later, last, ..] = ci_recipes();
    with_pipeline_key(|server| {
        let job = |pipeline| Machine::of_pipeline(server, pipeline);
        job(1).run(&first);
        let [one, copy, cancelled] = [2, 2, 3].map(|it| Process::start(&mut job(it).shell(&first)));
        server.await_waiters("deploy/production", 3);
        job(3).run(&last);
        assert_eq!(cancelled.end().code, 75);
        job(1).run(&last);
        assert_eq!([one.end().code, copy.end().code], [0, 0]);
        job(2).run(&later);
        job(2).run(&last);
        eventually("the lock is free", || holders(server, "deploy/production") == 0);
    });
}

#[test]
fn grant_after_the_last_job_is_given_back_without_a_false_alarm() {
    let [_, _, first, _, last, ..] = ci_recipes();
    with_pipeline_key(|server| {
        let job = |pipeline| Machine::of_pipeline(server, pipeline);
        job(1).run(&first);
        let waiting = Process::start(&mut job(2).shell(&first));
        server.await_waiters("deploy/production", 1);
        job(2).run(&last);
        job(1).run(&last);
        let done = waiting.end();
        assert!(done.code == 75 && !done.stderr.contains("expired"), "{}", done.stderr);
        eventually("the lock is free", || holders(server, "deploy/production") == 0);
    });
}

#[test]
fn copies_of_a_first_job_share_one_environment() {
    let [first, last] = ["acquire --any", "release --any"].map(ci_recipe);
    with_pipeline_key(|server| {
        let job = |pipeline| Machine::of_pipeline(server, pipeline);
        for number in 1..=3 {
            job(number).run(&first);
        }
        let one = Process::start(&mut job(4).shell(&first));
        server.await_waiters("staging/2", 1);
        let copy = Process::start(&mut job(4).shell(&first));
        server.await_waiters("staging/2", 2);
        job(2).run(&last);
        assert_eq!(one.end().stdout, "staging/2\n");
        job(1).run(&last);
        assert_eq!(copy.end().stdout, "staging/2\n");
        eventually("the other one is free", || holders(server, "staging/1") == 0);
    });
}

#[test]
fn repeated_freeze_or_pause_is_extended_and_can_be_ended() {
    let server = Server::start();
    let machine = Machine::new(&server, "laptop");
    for (page, name, file) in [
        ("use/deploy-lock.md", "deploy/production", "freeze.lease"),
        ("use/jobs.md", "nightly/report", "pause.lease"),
    ] {
        let take = recipe(page, "--ttl 3d");
        machine.run(&take.replace("3d", "1h"));
        machine.run_twice(&take);
        assert!(server.json(&["why", name])["holders"][0]["expires_in"].as_f64() > Some(3600.0));
        machine.run_twice(&recipe(page, &format!("release {name} --lease - < {file}")));
        assert_eq!(holders(&server, name), 0);
    }
}

#[test]
fn pipelines_keep_their_own_environments() {
    let [test, first, later, last] =
        ["lock --any", "acquire --any", "renew --any", "release --any"].map(ci_recipe);
    with_pipeline_key(|server| {
        let job = |pipeline| Machine::of_pipeline(server, pipeline);
        for number in 1..=3 {
            assert_eq!(job(number).run_twice(&test), format!("running staging/{number}"));
            assert_eq!(job(number).run_twice(&first), format!("staging/{number}"));
            assert_eq!(job(number).run_twice(&later), format!("running staging/{number}"));
        }
        job(4).assert_gives_up(&test);
        job(4).assert_gives_up(&first);
        job(5).run_twice(&last);
        let waiting = Process::start(&mut job(4).shell(&first));
        server.await_waiters("staging/2", 1);
        job(2).run_twice(&last);
        assert_eq!(waiting.end().stdout, "staging/2\n");
        job(2).assert_is_lost(&later, "has already ended");
        job(1).run(&last);
        assert_eq!(job(4).run(&first), "staging/2");
        assert_eq!(job(4).run(&later), "running staging/2");
        job(4).run(&last);
        assert_eq!(
            ["staging/1", "staging/2", "staging/3"].map(|it| holders(server, it)),
            [0, 0, 1]
        );
    });
}

/// A recipe with the token of the lock's holder in place of the printed one.
fn with_token(recipe: &str, server: &Server, lock: &str) -> String {
    let printed = recipe.split(' ').skip_while(|word| *word != "--token").nth(1).unwrap();
    recipe.replace(printed, &server.json(&["why", lock])["holders"][0]["token"].to_string())
}

#[test]
fn broken_environment_is_out_of_service_until_its_repair() {
    let [job, repaired] = ["./check-environment.sh", "repaired"].map(ci_recipe);
    let job = job.replace("./check-environment.sh", "[ ! -e \"$TENURE_LOCK\" ]");
    let server = Server::start();
    let runner = Machine::new(&server, "runner");
    let output = || run(&mut runner.shell(&job)).stdout;
    runner.run("mkdir -p staging/1");
    assert_eq!(run(&mut runner.shell(&job)).code, 1);
    assert!(server.json(&["why", "staging/1"])["holders"][0]["expires_in"].as_f64() > Some(3600.0));
    assert!(output().starts_with("running staging/2"));
    assert_eq!(holders(&server, "staging/2"), 0);
    runner.run("rmdir staging/1");
    runner.run(&with_token(&repaired, &server, "staging/1"));
    assert!(output().starts_with("running staging/1"));
}

#[test]
fn stuck_lock_is_broken_only_once() {
    let [_, _, begin, .., look, free, _, _] = ci_recipes();
    let server = Server::start();
    let [dead, next] = [1, 2].map(|pipeline| Machine::of_pipeline(&server, pipeline));
    dead.run(&begin);
    for attempt in ["tenure release deploy/production", "tenure release --lease - < /dev/null"] {
        let done = run(&mut next.shell(attempt));
        assert!(done.code == 64 && done.stderr.contains("tenure break"), "{}", done.stderr);
    }
    next.run_twice(&look);
    let free = with_token(&free, &server, "deploy/production");
    next.run(&free);
    next.run(&begin);
    assert_ne!(run(&mut next.shell(&free)).code, 0);
    assert_eq!(holders(&server, "deploy/production"), 1);
}

#[test]
fn at_most_two_machines_reboot() {
    let [.., reboot, after_boot] = ci_recipes();
    let server = Server::start();
    let [first, second, third] = ["1", "2", "3"].map(|name| Machine::new(&server, name));
    assert_eq!([first.run_twice(&reboot), second.run_twice(&reboot)], ["running"; 2]);
    let mut waiting = Process::start(&mut third.shell(&reboot));
    server.await_waiters("reboot", 1);
    assert_eq!(waiting.try_line(), None);
    first.run_twice(&after_boot);
    assert!(waiting.end().stdout.ends_with("running\n"));
    assert_eq!(holders(&server, "reboot"), 2);
    server.stdout_of(&["break", "reboot", "--any", "--reason", "test"]);
    assert_eq!(run(&mut second.shell(&reboot)).code, 75, "it has no permit");
    second.run_twice(&after_boot);
    assert_eq!(second.run(&reboot), "running");
}

/// Of each block, this runs the lines that write files. `pages` runs them together with the servers.
#[test]
fn secrets_outlast_a_second_run() {
    let server = Server::start();
    let machine = Machine::new(&server, "node");
    let run_twice = |page, text| {
        let block = recipe(page, text);
        let needs_server = |line: &str| line.starts_with("tenure ") || line.contains("systemctl");
        let lines = block.lines().filter(|line| !needs_server(line));
        machine.run_twice(&Vec::from_iter(lines).join("\n"));
    };
    for page in ["operate/databases.md", "operate/cluster.md"] {
        run_twice(page, "openssl rand");
    }
    let secret = |name| fs::read(machine.root.join("etc/tenure").join(name)).unwrap();
    let secrets = || ["peer-secret", "accepted-secret"].map(secret);
    for _ in 0..2 {
        run_twice("operate/cluster.md", "> /etc/tenure/accepted-secret");
        let [old, new] = secrets();
        assert_ne!(old, new);
        run_twice("operate/cluster.md", "cmp -s");
        assert_eq!(secrets(), [new.clone(), old]);
        run_twice("operate/cluster.md", "cp /etc/tenure/peer-secret");
        assert_eq!(secrets(), [new.clone(), new]);
    }
}

/// Another restore would undo all changes since the first.
#[test]
fn repeated_restore_changes_nothing() {
    let server = Server::start();
    let machine = Machine::new(&server, "node");
    machine.run("mkdir /var/lib/tenure; touch /var/lib/tenure/damaged");
    machine.run(&recipe("operate/cluster.md", "cluster backup"));
    for aside in ["tenure.old", "tenure.last"] {
        let block = recipe("operate/cluster.md", aside);
        let restore =
            Vec::from_iter(block.lines().filter(|it| !it.contains("systemctl"))).join("\n");
        machine.run(&restore);
        let before = files(&machine.root);
        assert_ne!(run(&mut machine.shell(&restore)).code, 0);
        assert!(files(&machine.root) == before, "{restore}");
    }
}

/// Jenkins runs each script with `sh -xe`.
#[test]
fn traced_recipes_show_no_lease() {
    let server = Server::start();
    let machine = Machine::of_pipeline(&server, 1);
    fs::copy(machine.root.join("test.sh"), machine.root.join("check-environment.sh")).unwrap();
    machine.run(&ci_recipe("acquire --any"));
    let mut recipes = Vec::from(ci_recipes());
    recipes.retain(|recipe| recipe.contains("--export"));
    recipes.push(recipe("use/cli.md", "--export"));
    for recipe in recipes {
        let done = run(&mut machine.shell(&format!("set -xe\n{recipe}\nprintenv TENURE_LEASE")));
        assert_eq!(done.code, 0, "{recipe}{}", done.stderr);
        let lease = done.stdout.lines().find(|line| line.parse::<tenure::Lease>().is_ok()).unwrap();
        assert!(!done.stderr.contains(lease), "{recipe}{}", done.stderr);
    }
}
