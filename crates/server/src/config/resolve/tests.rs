use super::*;

fn load(text: &str) -> Result<Config, String> {
    let file = parse(text)?;
    resolve(&Overrides::default(), file, None).map_err(|error| error.to_string())
}

fn complaint(text: &str) -> String {
    load(text).expect_err("this configuration is wrong")
}

#[test]
fn a_character_that_looks_like_another_is_named() {
    assert!(complaint("[server]\nname =\u{a0}\"a\"").contains("a no-break space, U+00A0"));
    assert!(complaint("[server]\nname = “a”").contains("a typographic quote, U+201C"));
}

#[test]
fn the_default_is_a_server_on_loopback() {
    let config = load("").unwrap();
    assert_eq!(config.listen, [Listen::Tcp("127.0.0.1:7420".parse().unwrap())]);
    assert_eq!(config.settings.hold, Duration::from_secs(25));
    assert_eq!(config.settings.durability, Durability::Disk);
}

#[test]
fn the_default_drain_depends_on_other_servers_and_the_disk() {
    let drain = |flags, file| placed(flags, file).unwrap().settings.drain;
    let half_a_minute = Duration::from_secs(30);
    assert_eq!(drain(Overrides::default(), ""), Duration::ZERO, "alone, and soon back");
    assert_eq!(drain(store("memory:"), ""), half_a_minute, "others go on");
    let in_memory = "[backend]\ndurability = \"memory\"";
    assert_eq!(drain(Overrides::default(), in_memory), half_a_minute, "locks end with it");
    let said = "[server]\ndrain = \"7s\"";
    assert_eq!(drain(Overrides::default(), said), Duration::from_secs(7));
}

#[test]
fn flags_have_precedence_over_the_file() {
    let server = "[server]\nlisten = [\"127.0.0.1:1\"]\ndrain = \"1s\"\nname = \"a\"";
    let file = parse(&format!("{server}\n[log]\nlevel = \"debug\"")).unwrap();
    let flags = Overrides {
        listen: Some(vec!["unix:/run/t.sock".into(), "[::1]:7".into()]),
        drain: Some("5m".into()),
        durability: Some("memory".into()),
        log_level: Some("warn".into()),
        ..Overrides::default()
    };
    let config = resolve(&flags, file, None).unwrap();
    assert_eq!(config.listen[0], Listen::Unix("/run/t.sock".into()));
    assert_eq!(config.listen[1], Listen::Tcp("[::1]:7".parse().unwrap()));
    assert_eq!(config.settings.drain, Duration::from_secs(300));
    assert_eq!(config.settings.name, "a");
    assert_eq!(config.settings.durability, Durability::Memory);
    assert_eq!(config.log.level, "warn");
}

#[test]
fn an_unknown_key_is_rejected_with_the_known_ones() {
    let complaint = complaint("[server]\nlissen = []");
    assert!(complaint.contains("lissen") && complaint.contains("listen"), "{complaint}");
    assert!(complaint.contains("line 2"), "{complaint}");
}

#[test]
fn a_misplaced_key_is_rejected_with_its_section() {
    for (text, advice) in [
        ("data = \"/srv\"", "line 1: `data` belongs below the line [backend]"),
        ("[server]\ndata = \"/srv\"", "line 2: `data` belongs below the line [backend]"),
        ("[backend]\nlisten = []", "line 2: `listen` belongs below the line [server] or [redis]"),
        ("[server]\nkey = \"a\"", "line 2: `key` belongs below the line [tls]"),
        ("[[keys]]\nkey = \"a\"", "in `sha256`, not `key`; `printf %s KEY | sha256sum` prints it"),
        ("sessions = 1", "line 1: `sessions` belongs below the line [limits] or [[keys]]"),
    ] {
        assert!(complaint(text).ends_with(advice), "{}", complaint(text));
    }
}

/// A file with most settings.
const SAMPLE: &str = include_str!("sample.toml");
const CLUSTER: &str = r#"
[cluster]
node_id          = 1
peer_listen      = "10.0.0.5:7521"
peers            = { 1 = "10.0.0.5:7521", 2 = "10.0.0.6:7521", 3 = "10.0.0.7:7521" }
peer_secret_file = "/etc/tenure/peer-secret"
"#;

#[test]
fn the_sample_is_accepted_without_a_cluster() {
    let config = load(SAMPLE).unwrap();
    assert_eq!((config.listen.len(), config.keys.len()), (2, 2));
    assert_eq!(config.settings.drain, Duration::from_secs(30));
    // A request for three nodes must not start one: nothing is left out because a file is missing.
    let complaint = complaint(&format!("{SAMPLE}{CLUSTER}"));
    assert!(
        complaint.contains("cannot read /etc/") && complaint.contains("peer_secret_file"),
        "{complaint}"
    );
}

fn placed(flags: Overrides, file: &str) -> Result<Config, String> {
    resolve(&flags, parse(file).unwrap(), None).map_err(|error| error.to_string())
}

fn store(text: &str) -> Overrides {
    Overrides { store: Some(StoreText(text.to_owned())), ..Overrides::default() }
}

#[test]
fn precedence_decides_between_log_and_database() {
    const FILE: &str = "[backend]\nstore = \"memory:\"";
    let data = || Overrides { data: Some("/here".into()), ..Overrides::default() };
    let around = || Overrides { default_data: Some("/data".into()), ..Overrides::default() };
    let chosen = |flags, file| {
        let config = placed(flags, file).unwrap();
        config.store.map_or_else(|| config.data.display().to_string(), |url| url.to_string())
    };
    assert_eq!(chosen(Overrides::default(), FILE), "memory:");
    assert_eq!(chosen(store("memory:"), "[backend]\ndata = \"/var\""), "memory:");
    assert_eq!(chosen(data(), FILE), "/here");
    // The image says where its volume is; that is no wish for a log.
    assert_eq!(chosen(around(), FILE), "memory:");
    assert_eq!(chosen(around(), "[backend]\ndata = \"/var\""), "/data");
    assert_eq!(chosen(Overrides::default(), "[backend]\nstore = \"\"\ndata = \"/var\""), "/var");
}

#[test]
fn a_log_and_a_database_exclude_each_other() {
    let both = Overrides { data: Some("/here".into()), ..store("memory:") };
    assert!(placed(both, "").unwrap_err().contains("exclude each other"));
    let file = "[backend]\nstore = \"memory:\"\ndata = \"/var\"";
    assert!(complaint(file).contains("exclude each other"));
    let file = "[backend]\nstore = \"memory:\"\ndurability = \"disk\"";
    assert!(complaint(file).contains("durability"));
}

#[test]
fn format_version_must_be_one_that_is_written() {
    let setting = |version| format!("[backend]\nformat_version = {version}");
    for version in [FormatVersion::OLDEST_WRITTEN, FormatVersion::LATEST] {
        assert_eq!(load(&setting(version.get())).unwrap().format_version, Some(version));
    }
    for version in [0, 9, 1000] {
        let complaint = complaint(&setting(version));
        assert!(complaint.ends_with("remove the setting, or give 10"), "{complaint}");
    }
}

#[test]
fn the_epoch_is_limited() {
    assert_eq!(load("").unwrap().epoch, None);
    assert_eq!(load("[backend]\nepoch = 0").unwrap().epoch, None);
    assert_eq!(load("[backend]\nepoch = 127").unwrap().epoch, Some(127));
    assert!(complaint("[backend]\nepoch = 128").contains("at most 127"));
}

#[test]
fn errors_about_database_urls_hide_the_password() {
    for (url, hint) in [
        ("oracle://me:hush@host/db", "memory:"),
        ("memory:?prefix=staging/", "prefix"),
        ("memory", "memory:"),
    ] {
        let said = placed(store(url), "").map(|config| config.store);
        if url == "memory" {
            assert!(said.is_ok(), "{said:?}");
            continue;
        }
        let said = said.unwrap_err();
        assert!(said.contains(hint) && !said.contains("hush"), "{said}");
    }
    assert!(!format!("{:?}", store("etcd://me:hush@host")).contains("hush"));
}

#[test]
fn plain_http_beyond_loopback_needs_insecure() {
    let far = "[server]\nlisten = [\"0.0.0.0:7420\"]";
    assert!(complaint(far).contains("--insecure"));
    assert!(load(&format!("{far}\ninsecure = true")).is_ok());
    assert!(load(&format!("{far}\n[tls]\ncert = \"c\"\nkey = \"k\"")).is_ok());
    assert!(complaint("[server]\nadmin_listen = \"10.0.0.1:1\"").contains("10.0.0.1:1"));
}

#[test]
fn certificate_and_key_need_each_other() {
    assert!(complaint("[tls]\ncert = \"c\"").contains("tls.key"));
    assert!(complaint("[tls]\nkey = \"k\"").contains("tls.cert"));
    assert!(complaint("[tls]\nclient_ca = \"ca\"").contains("tls.client_ca"));
    assert!(load("[tls]\nclient_ca = \"\"").is_ok());
}

#[test]
fn a_key_has_a_hash_roles_prefixes_and_limits() {
    let hash = "00".repeat(31) + "fF";
    let config = load(&format!(
        "[[keys]]\nname = \"ci\"\nsha256 = \"{hash}\"\nroles = [\"lock\"]\nprefixes = [\"ci/\"]\nmax_ttl = \"1h\"\nheld = 3"
    ))
    .unwrap();
    let key = &config.keys[0];
    assert_eq!(key.sha256.unwrap()[31], 0xff);
    assert_eq!(key.ttl_max, Some(Duration::from_secs(3600)));
    assert_eq!(key.quota.as_ref().unwrap().held_max, Some(3));
    assert!(
        complaint("[[keys]]\nname = \"a\"\nsha256 = \"12\"\nroles = [\"read\"]")
            .contains("sha256sum")
    );
    assert!(complaint("[[keys]]\nname = \"a\"\nroles = [\"god\"]").contains("operator"));
    let twice = "[[keys]]\nname = \"a\"\nroles = [\"read\"]\n".repeat(2);
    assert!(complaint(&twice).contains("twice"));
}

#[test]
fn errors_name_the_invalid_key() {
    for (text, name) in [
        ("[server]\nhold = \"11m\"", "server.hold"),
        ("[server]\nhold = -1", "hold"),
        ("[server]\nlisten = [\"nowhere\"]", "nowhere"),
        ("[server]\nlisten = []", "listen"),
        ("[limits]\nconnections = 0", "limits.connections"),
        ("[limits]\nconnections_per_address = 0", "limits.connections_per_address"),
        ("[server]\nidle_timeout = 0", "server.idle_timeout"),
        ("[server]\ncors_origins = [\"example.org\"]", "server.cors_origins"),
        ("[server]\ncors_origins = [\"https://example.org/\"]", "server.cors_origins"),
        ("[server]\ncors_origins = [\"*\"]", "server.cors_origins"),
        ("[[keys]]\nname = \"a/b\"\nroles = [\"read\"]", "keys.a/b"),
        ("[[keys]]\nname = \"..\"\nroles = [\"read\"]", "keys..."),
        ("[[keys]]\nname = \"a\"\nroles = []", "roles"),
        ("[[keys]]\nname = \"a\"\nroles = [\"read\", \"read\"]", "roles"),
        ("[[keys]]\nname = \"a\"\nroles = [\"read\"]\nmax_ttl = \"99ms\"", "max_ttl"),
        (
            "[[keys]]\nname = \"a\"\nroles = [\"read\"]\nrequests_per_second = 0",
            "requests_per_second",
        ),
        ("[log]\nlevel = \"bogus\"", "log.level"),
        ("[log]\nformat = \"xml\"", "log.format"),
        ("[log]\nlevel = \"a=b=c\"", "log.level"),
        ("[backend]\ndurability = \"hope\"", "durability"),
        ("[zmq]\nbnid = \"\"", "unknown field `bnid`"),
        ("[zmq]\nbind = \"127.0.0.1:8866\"", "zmq.bind"),
    ] {
        let complaint = complaint(text);
        assert!(complaint.contains(name), "{text}: {complaint}");
    }
}

#[test]
fn two_keys_with_one_secret_are_rejected() {
    let hash = "ab".repeat(32);
    let key = |name: &str| {
        format!("[[keys]]\nname = \"{name}\"\nsha256 = \"{hash}\"\nroles = [\"read\"]\n")
    };
    assert!(load(&key("a")).is_ok());
    assert!(complaint(&(key("a") + &key("b"))).contains("keys.b: another key has the same sha256"));
    assert!(
        load("[server]\ncors_origins = [\"https://example.org\", \"http://localhost:8080\"]")
            .is_ok()
    );
}

#[test]
fn errors_of_a_file_have_one_line() {
    for text in ["[server]\nlissen = 1\n", "[server\n", "a = \"\nb = 1", "[server]\nhold = \"x\"\n"]
    {
        let complaint = complaint(text);
        assert!(complaint.contains("line ") && !complaint.contains('\n'), "{complaint:?}");
    }
}

#[test]
fn one_text_can_stand_for_a_list() {
    let config = load(
        "[server]\nlisten = \"127.0.0.1:1\"\ncors_origins = \"https://example.org\"\n\
         [[keys]]\nname = \"ci\"\nroles = \"lock\"\nprefixes = \"ci/\"\nmax_ttl = \"1h30m\"",
    )
    .unwrap();
    assert_eq!(config.listen, [Listen::Tcp("127.0.0.1:1".parse().unwrap())]);
    assert_eq!(config.settings.cors_origins, ["https://example.org"]);
    let key = &config.keys[0];
    assert_eq!((key.roles.len(), key.prefixes.len()), (1, 1));
    assert_eq!(key.ttl_max, Some(Duration::from_secs(5400)));
    assert!(complaint("[server]\nlisten = 7420").contains("`listen`: expected a string in quotes"));
}

#[test]
fn an_invalid_or_repeated_certificate_name_is_rejected() {
    let key = |name, text| format!("[[keys]]\nname='{name}'\nroles='read'\ncertificate='{text}'\n");
    for text in ["", "*.example", "spiffe://a/*", "/etc/ci.pem", "DNS:ci", "CN=ci"] {
        assert!(complaint(&key("a", text)).contains("certificate must be a URI"), "{text}");
    }
    assert!(complaint(&(key("a", "ci") + &key("b", "CI"))).contains("the same certificate"));
    assert!(complaint(&format!("{}sha256='{:064}'", key("a", "ci"), 0)).contains("either"));
}

#[test]
fn empty_node_above_one_does_not_serve_alone_in_silence() {
    let data = tempfile::tempdir().unwrap();
    let node = |id| Overrides {
        node_id: Some(id),
        data: Some(data.path().to_owned()),
        ..Overrides::default()
    };
    let secret_in_file = "[cluster]\npeer_secret_file = \"peer-secret\"";
    let secret_in_flag = Overrides { peer_secret: Some(ApiKey::Given("s".into())), ..node(3) };
    for refused in [placed(node(2), secret_in_file), placed(secret_in_flag, "")] {
        assert!(refused.unwrap_err().contains("separate server"));
    }
    let warnings = |flags, file| placed(flags, file).unwrap().warnings;
    assert!(warnings(node(2), "")[0].contains("separate server"));
    assert!(warnings(node(1), secret_in_file).is_empty());
    assert!(
        warnings(Overrides { node_id: Some(2), ..store("memory:") }, secret_in_file).is_empty()
    );
    std::fs::write(data.path().join("log.id"), "").unwrap();
    assert!(warnings(node(2), secret_in_file)[0].contains("separate server"));
}
