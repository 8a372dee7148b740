//! Paths, keys and values as people write them.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::server::{Done, Process, Server, TENURE, clean, run, run_with_input};

const KEY: &str = "a-key-for-these-tests-only";

/// A home directory with `etc` for files, and `work` and `other` as working directories.
struct Home {
    root: PathBuf,
    _directory: TempDir,
}

impl Home {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        for name in ["etc", "work", "other", "tenure"] {
            std::fs::create_dir(root.join(name)).unwrap();
        }
        Home { root, _directory: directory }
    }

    fn path(&self, name: &str) -> String {
        self.root.join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.root.join(name), text).unwrap();
    }

    fn tenure(&self, directory: &str, arguments: &[&str]) -> Command {
        let mut command = clean(TENURE, &self.root);
        command.current_dir(self.root.join(directory)).args(arguments);
        command
    }

    fn check(&self, flags: &[&str]) -> Done {
        run(self.tenure("work", &["serve", "--check"]).args(flags))
    }

    /// What a server with `etc/tenure.toml` prints at its start.
    fn banner(&self, directory: &str, flags: &[&str]) -> String {
        let serve = ["serve", "--listen", "127.0.0.1:0"];
        let mut command = self.tenure(directory, &serve);
        let mut server = Process::start(command.arg("--config=~/etc/tenure.toml").args(flags));
        let lines = std::iter::repeat_with(|| server.line());
        let lines: Vec<_> = lines.take_while(|line| !line.starts_with("try it")).collect();
        server.signal(rustix::process::Signal::TERM);
        assert_eq!(server.end().code, 0);
        lines.join("\n")
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in: {text}");
}

#[test]
fn data_of_the_file_is_the_same_from_every_directory() {
    for (written, meant) in [("~/locks", "locks"), ("locks", "etc/locks")] {
        let home = Home::new();
        home.write("etc/tenure.toml", &format!("backend.data = \"{written}\""));
        let line = format!("data in {}", home.path(meant));
        assert_has(&home.banner("work", &[]), &format!("{line} (new and empty)\n"));
        assert_has(&home.banner("other", &[]), &format!("{line}\n"));
        assert_eq!(std::fs::read_dir(home.path("work")).unwrap().count(), 0);
    }
}

#[test]
fn default_data_is_the_same_from_every_directory() {
    let home = Home::new();
    home.write("etc/tenure.toml", "");
    let data = home.path(".local/state/tenure");
    assert_has(&home.banner("work", &[]), &format!("data in {data} (new and empty)\n"));
    assert_has(&home.banner("other", &[]), &format!("data in {data}\n"));
    assert_has(&run(&mut home.tenure("etc", &["env"])).stdout, &format!("{data}/api-key"));
}

#[test]
fn data_in_the_earlier_default_directory_needs_the_flag() {
    let home = Home::new();
    home.write("etc/tenure.toml", "");
    home.banner("work", &["--data", "tenure-data"]);
    let done = home.check(&["--config=/dev/null"]);
    assert!(done.code == 64 && done.stderr.contains("--data"), "{}", done.stderr);
    assert_eq!(home.check(&["--config=/dev/null", "--data=tenure-data"]).code, 0);
    assert!(!run(&mut home.tenure("work", &["env"])).stdout.contains("api-key"));
}

#[test]
fn empty_variable_for_the_store_is_refused() {
    let home = Home::new();
    let mut check = home.tenure("work", &["serve", "--check", "--config=/dev/null"]);
    let done = run(check.env("TENURE_STORE", ""));
    assert!(done.code == 64 && done.stderr.contains("TENURE_STORE"), "{}", done.stderr);
}

#[test]
fn start_with_an_invalid_key_does_not_open_the_data() {
    let home = Home::new();
    let serve =
        ["serve", "--config=/dev/null", "--listen=127.0.0.1:0", "--data=new", "--api-key=a b"];
    let done = run(&mut home.tenure("work", &serve));
    assert!(done.code == 64 && done.stderr.contains("api-key"), "{}", done.stderr);
    assert!(!std::fs::exists(home.path("work/new")).unwrap());
}

#[test]
fn empty_node_that_lists_only_itself_needs_the_flag() {
    let home = Home::new();
    home.write("etc/tenure.toml", "");
    let node = "--config=/dev/null --node-id=1 --peer-listen=127.0.0.1:1 --peers=1=127.0.0.1:1 \
        --peer-secret=0123456789abcdef0123456789abcdef --api-key=a-key-of-this-test-and-no-other";
    let check =
        |more: &str| home.check(&Vec::from_iter(format!("{node} {more}").split_whitespace()));
    let done = check("");
    assert!(done.code == 64 && done.stderr.contains("--new-cluster"), "{}", done.stderr);
    assert_eq!(check("--new-cluster").code, 0);
    home.banner("work", &[]);
    assert_eq!(check("").code, 0, "it has data");
}

#[test]
fn new_data_that_depends_on_the_working_directory_causes_a_warning() {
    let home = Home::new();
    home.write("etc/tenure.toml", "");
    let warning = |data| format!("starting with no locks in {}, which", home.path(data));
    assert_has(&home.banner("work", &["--data", "a"]), &warning("work/a"));
    for flags in [&[][..], &["--data", &home.path("b")], &["--data", "~/c"]] {
        assert!(!home.banner("work", flags).contains("warning"), "{flags:?}");
    }
    let serve = ["serve", "--config", "/dev/null", "--listen", "127.0.0.1:0", "--data", "a"];
    let logged = Process::start(&mut home.tenure("other", &serve)).wait_for_error("data_new");
    assert_has(&logged.to_lowercase(), "\"level\":\"warn\"");
    assert_has(&logged, &warning("other/a"));
    assert_has(&logged, "set --data or TENURE_DATA");
}

#[test]
fn data_below_the_working_directory_is_still_found() {
    for (written, meant) in [("~/locks", "locks"), ("locks", "etc/locks")] {
        let home = Home::new();
        home.write("etc/tenure.toml", &format!("backend.data = \"{written}\""));
        let old = home.path(&format!("work/{written}"));
        home.banner("work", &["--data", &old]);
        let banner = home.banner("work", &[]);
        assert_has(&banner, &format!("data in {old}\nwarning: "));
        assert!(!Path::new(&home.path(meant)).exists());
        assert_has(&home.banner("other", &[]), "(new and empty)");
        let both = home.check(&["--config", "../etc/tenure.toml"]);
        assert_eq!(both.code, 64, "{}", both.stderr);
        assert_has(&both.stderr, &format!("there is also data in {old}"));
    }
}

#[test]
fn check_of_a_cluster_prints_a_valid_configuration() {
    let home = Home::new();
    home.write("etc/secret", "\n0123456789abcdef0123456789abcdef\n");
    home.write("key", &format!("\n{KEY}\n"));
    home.write(
        "etc/tenure.toml",
        "server.listen = \"unix:socket\"\n[cluster]\nnode_id = 1\npeer_listen = \"127.0.0.1:1\"\n\
         peers = { 1 = \"127.0.0.1:1\", 2 = \"127.0.0.1:2\" }\npeer_secret_file = \"secret\"",
    );
    let check = |file| home.check(&["--config", &home.path(file), "--api-key-file=~/key"]);
    let first = check("etc/tenure.toml");
    assert_eq!((first.code, first.stderr.as_str()), (0, ""));
    assert_has(&first.stdout, &format!("unix:{}", home.path("etc/socket")));
    home.write("again.toml", &first.stdout);
    assert_eq!(check("again.toml").stdout, first.stdout.replace("etc/tenure.toml", "again.toml"));
}

#[test]
fn check_prints_the_options_of_a_database_without_passwords() {
    let home = Home::new();
    home.write("etc/tenure.toml", "backend.store = \"sqlite:locks.db?timeout=5s\"");
    let file = home.path("etc/tenure.toml");
    let url = format!("\"sqlite:{}?timeout=5s\"", home.path("etc/locks.db"));
    assert_has(&home.check(&["--config", &file]).stdout, &url);
    let secret = home.check(&["--config", &file, "--store", "redis://h?sentinel_password=hush"]);
    assert_has(&secret.stdout, "# backend.store");
    assert!(!secret.stdout.contains("hush"));
}

#[test]
fn certificate_errors_of_a_server_name_the_path_and_the_setting() {
    let (one, other) = (Server::start_with_certificate("a"), Server::start_with_certificate("b"));
    let home = Home::new();
    std::fs::copy(one.file("server.crt"), home.path("etc/cert")).unwrap();
    std::fs::copy(one.file("server.key"), home.path("etc/key")).unwrap();
    std::fs::copy(other.file("server.key"), home.path("etc/other")).unwrap();
    for (cert, key, ca, setting) in [
        ("absent", "key", "cert", "check tls.cert or --tls-cert"),
        ("cert", "cert", "cert", "check tls.key or --tls-key"),
        ("cert", "other", "cert", "check tls.cert and tls.key"),
        ("cert", "key", "key", "check tls.client_ca or --client-ca"),
    ] {
        home.write(
            "etc/tenure.toml",
            &format!("[tls]\ncert='{cert}'\nkey='{key}'\nclient_ca='{ca}'"),
        );
        let refused = home.check(&["--config", &home.path("etc/tenure.toml")]);
        assert_eq!(refused.code, 64, "{}", refused.stderr);
        assert_has(&refused.stderr, setting);
        assert_has(&refused.stderr, &home.path("etc/"));
    }
}

#[test]
fn a_secret_in_the_wrong_setting_is_not_printed() {
    const PEM: &str =
        "-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMGByqGSM49hush\n-----END PRIVATE KEY-----";
    const ONE_LINE: &str = "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t/hush+Ck1JR0hBZ0VB";
    const GENERATED: &str = "tenure-hushAbcdefghijklmnopqrstuvwxyz01";
    const URL: &str = "postgres://app:hush@127.0.0.1:1/app";
    let node =
        "serve --check --node-id=1 --peer-listen=127.0.0.1:1 --peers=1=127.0.0.1:1 --new-cluster";
    let guard = "guard http --listen=127.0.0.1:0";
    let home = Home::new();
    home.write("work/wrong.toml", "keys = \"hush\"");
    let refuse = |command: &mut Command, hint: &str| {
        let done = run(command);
        assert_ne!(done.code, 0, "{command:?}");
        assert_has(&done.stderr, hint);
        assert!(!done.stderr.contains("hush"), "{}", done.stderr);
    };
    for (line, secret, hint) in [
        ("ls --url=https://127.0.0.1:1 --cert=/dev/null --key=", PEM, "TENURE_KEY"),
        ("ls --url=https://127.0.0.1:1 --key=/dev/null --cert=", ONE_LINE, "TENURE_CERT"),
        ("serve --check --tls-key=/dev/null --tls-cert=", ONE_LINE, "--tls-cert"),
        ("ls --api-key-file=", "hush-is-a-chosen-key", "TENURE_API_KEY_FILE"),
        ("ls --url=", GENERATED, "must begin with"),
        ("ls --url=http://app:", "hush/x@127.0.0.1:1", "port"),
        ("ls --url=nats://127.0.0.1:1?credentials=", GENERATED, "`credentials`"),
        ("ls --url=file:", URL, "a path is needed"),
        ("ls --url=sqlite:", URL, "a path is needed"),
        ("ls --key ", PEM, "unexpected argument"),
        ("serve --check --data=", URL, "--store"),
        ("serve --check --api-key-file=", GENERATED, "--api-key-file"),
        ("serve --check --tls-key=/dev/null --tls-cert=", PEM, "--tls-cert"),
        ("serve --check --listen=", URL, "not an address"),
        ("serve --check --epoch=", GENERATED, "--epoch"),
        ("serve --check --config=", "wrong.toml", "`keys`: invalid type: string, expected"),
        ("serve --check --store=", "postgres:/app:hush@db/app", "`://`"),
        ("serve --check --store=", "postgres://app:hush%40db:5432/app", "`@`"),
        ("serve --check --store=", "postgres://app:hushdb:5432/app", "`@`"),
        ("serve --check --store=", "postgres://db/app&password=hush", "`?`"),
        ("serve --check --store=", "postgres://db/app;Password=hush", "`?`"),
        ("serve --check --store=", "postgres://db/app?sslmode=require;Password=hush", "`?`"),
        ("serve --check --api-key-file=", "hush", "--api-key-file"),
        ("serve --check --config=", "Prod.toml", "Prod.toml"),
        ("ls --url=https://127.0.0.1:1 --ca=", "CompanyRootCA.pem", "CompanyRootCA.pem"),
        (&format!("{node} --peer-secret-file="), GENERATED, "peer_secret_file"),
        ("cluster restore backup --data=", URL, "a path is needed"),
        (&format!("{guard} --upstream="), "http://app:hush@127.0.0.1:1", "without a login"),
    ] {
        let mut words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        words.last_mut().unwrap().push_str(secret);
        refuse(home.tenure("work", &[]).args(words), hint);
    }
    home.write("tenure/client.toml", "headers = \"X-Key: hush\"");
    refuse(&mut home.tenure("work", &["env"]), "line 1: invalid type");
    assert!(!Path::new(&home.path("work/postgres:")).exists());
}

#[test]
fn existing_data_that_is_named_after_a_url_is_used_without_showing_the_password() {
    let (home, url) = (Home::new(), "postgres://app:hush@db/app");
    std::fs::create_dir_all(home.path(&format!("work/{url}"))).unwrap();
    let serve = ["serve", "--config=/dev/null", "--listen=127.0.0.1:0", "--data", url];
    let mut server = Process::start(&mut home.tenure("work", &serve));
    let banner = [server.line(), server.line()].concat();
    assert_has(&banner, "postgres:/app:…@db/app");
    let second = run(&mut home.tenure("work", &serve));
    assert_eq!(second.code, 66, "{}", second.stderr);
    server.signal(rustix::process::Signal::TERM);
    for done in [server.end(), second, home.check(&serve[1..])] {
        let output = done.stdout + &done.stderr;
        assert!(output.contains("postgres:/") && !output.contains("hush"), "{output}");
    }
}

#[test]
fn clients_expand_the_home_directory() {
    let (server, home) = (Server::start_with_certificate("127.0.0.1"), Home::new());
    std::fs::copy(server.file("server.crt"), home.path("ca")).unwrap();
    let made = run(server
        .tenure(["keys", "add", "ci", "--role", "lock", "--ca=~/server.crt", "-q"])
        .env("HOME", server.home.path()));
    assert_eq!(made.code, 0, "{}", made.stderr);
    home.write("key", &made.stdout);
    let ls = || home.tenure("work", &["ls", "--url", &server.url]);
    let by_variables = run(ls().env("TENURE_CA", "~/ca").env("TENURE_API_KEY_FILE", "~/key"));
    assert_eq!(by_variables.code, 0, "{}", by_variables.stderr);
    home.write("tenure/client.toml", "ca = \"~/ca\"\napi_key_file = \"~/key\"");
    assert_eq!(run(&mut ls()).code, 0);
}

#[test]
fn clients_without_a_server_find_their_data() {
    for scheme in ["file", "sqlite"] {
        let home = Home::new();
        let token = |directory, url: &str| {
            let lock = ["lock", "x", "--url", url, "--", "sh", "-c", "echo $TENURE_TOKEN"];
            run(&mut home.tenure(directory, &lock))
        };
        let url = format!("{scheme}:~/locks");
        std::fs::create_dir(home.path("work/~")).unwrap();
        let first = token("work", &format!("{scheme}:./~/locks"));
        let second = token("work", &url);
        assert_ne!(second.stdout, first.stdout);
        assert_eq!(second.stderr.matches("warning: ").count(), 1, "{}", second.stderr);
        assert_eq!(token("other", &url).stderr, "");
        assert!(Path::new(&home.path("locks")).exists());
        assert_has(&token("work", &url).stderr, "there is also data in");
    }
}

#[test]
fn quotes_around_a_key_are_named() {
    let (server, home) = (Server::start(), Home::new());
    for quoted in [format!("\"{KEY}\""), format!("'{KEY}'")] {
        let refused = run(server.tenure(["ls"]).env("TENURE_API_KEY", &quoted));
        assert_eq!(refused.code, 77);
        assert_has(&refused.stderr, "it is in quotes");
        home.write("key", &quoted);
        let checked = home.check(&["--config", "/dev/null", "--api-key-file", "../key"]);
        assert_has(&checked.stderr, "warning: the API key is in quotes");
    }
}

#[test]
fn status_works_with_a_key_for_some_names() {
    let server = Server::start();
    let key = server.stdout_of(&["keys", "add", "ci", "--role", "lock", "--prefix", "ci/", "-q"]);
    let status = run(server.tenure(["status"]).env("TENURE_API_KEY", &key));
    assert_eq!(status.code, 0, "{}", status.stderr);
    assert_has(&status.stdout, "ready");
    assert_has(&status.stdout, "ci (lock), for names that begin with ci/");
}

#[test]
fn json_may_have_a_byte_order_mark_and_its_mistakes_get_the_right_hint() {
    let server = Server::start();
    let put = |key, text| {
        run_with_input(&mut server.tenure(["table", "put", "t", key, "-", "--create"]), text)
    };
    assert_eq!(put("a", "\u{feff}{\"up\": true}\r\n").code, 0);
    for (text, hint) in [
        ("{\"up\": true,}", "remove the comma"),
        ("[1,]", "remove the comma"),
        ("{up: true}", "a key needs double quotes"),
        ("up", "a string needs quotes"),
        ("", "it is empty"),
    ] {
        assert_has(&put("b", text).stderr, hint);
    }
}

#[test]
fn files_of_a_client_may_be_in_utf_16() {
    let server = Server::start_with_certificate("127.0.0.1");
    let script = r#"set -e
        save() { iconv -t UTF-16 > "$1"; }
        mkdir tenure
        save key < "$TENURE_API_KEY_FILE"
        save ca < server.crt
        printf 'api_key_file = "../key"\nca = "../ca"\nconnect_timeout = 77' | save tenure/client.toml
        unset TENURE_API_KEY_FILE TENURE_CA
        export XDG_CONFIG_HOME=$PWD
        echo '"text"' | iconv -t UTF-16 | tenure table put t a - --create
        tenure login --overwrite
        tenure table get t a
        cat tenure/client.toml"#;
    let done = run(server.program("sh").args(["-c", script]));
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert_has(&done.stdout, "\"text\"");
    assert_has(&done.stdout, "connect_timeout = 77");
}

#[test]
fn errors_about_files_name_the_path() {
    let (server, home) = (Server::start(), Home::new());
    let http = ["guard", "http", "--listen", "127.0.0.1:0", "--upstream", &server.url];
    let marks = run(home.tenure("work", &http).args(["--marks", "absent/marks"]));
    assert_eq!(marks.code, 69);
    assert_has(&marks.stderr, &home.path("work/absent/marks"));
    let sql =
        run(&mut home.tenure("work", &["guard", "sql", "--url", "sqlite:new.db", "--install"]));
    assert_eq!(sql.code, 64);
    assert_has(&sql.stderr, &format!("{} does not exist", home.path("work/new.db")));
    let backup = run(&mut server.tenure(["cluster", "backup", "absent/backup"]));
    assert_has(&backup.stderr, "cannot write absent/backup");
}
