use super::*;

struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Self {
        Home(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    fn around(&self, variables: &[(&str, &str)]) -> Surroundings {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Surroundings {
            variables: variables.iter().map(pair).collect(),
            files: vec![self.0.path().join("client.toml"), self.0.path().join("etc.toml")],
            data: self.0.path().into(),
        }
    }
}

fn key(settings: &Settings) -> &str {
    settings.api_key.as_ref().map_or("", ApiKey::secret)
}

#[test]
fn settings_are_completed_in_the_documented_order() {
    let home = Home::new();
    home.file("api-key", "from-data\n");
    let nothing = discover(Settings::default(), &home.around(&[])).unwrap();
    assert_eq!((nothing.url.as_deref(), key(&nothing)), (Some(DEFAULT_URL), "from-data"));
    home.file(
        "etc.toml",
        "url = \"https://etc\"\napi_key = \"from-etc\"\nconnect_timeout = \"3s\"",
    );
    let etc = discover(Settings::default(), &home.around(&[])).unwrap();
    assert_eq!((etc.url.as_deref(), key(&etc)), (Some("https://etc"), "from-etc"));
    home.file("client.toml", "api_key_file = \"mine\"");
    home.file("mine", "from-home");
    let own = discover(Settings::default(), &home.around(&[])).unwrap();
    assert_eq!((own.url.as_deref(), key(&own)), (Some("https://etc"), "from-home"));
    assert_eq!(own.connect_timeout, Some(Duration::from_secs(3)));
    let around = home.around(&[("TENURE_API_KEY", "from-env"), ("TENURE_URL", "http://env")]);
    assert_eq!(key(&discover(Settings::default(), &around).unwrap()), "from-env");
    let given = Settings { api_key: ApiKey::new("given"), ..Settings::default() };
    let all = discover(given, &around).unwrap();
    assert_eq!((all.url.as_deref(), key(&all)), (Some("http://env"), "given"));
}

#[test]
fn the_key_in_the_data_directory_is_never_sent_to_another_machine() {
    let home = Home::new();
    home.file("api-key", "local\n");
    let at = |url: &str| {
        let given = Settings { url: Some(url.into()), ..Settings::default() };
        discover(given, &home.around(&[])).unwrap().api_key.is_some()
    };
    assert!(at("http://127.0.0.1:1") && at("http://localhost") && at("https://[::1]:7"));
    assert!(!at("http://example.org"));
    assert!(!at("http://127.0.0.1:1,http://example.org"));
    assert!(!at("http://127.0.0.1.example.org"));
    assert!(!at("http://localhost:1@example.org"));
    let through_proxy = home.around(&[("TENURE_PROXY", "http://proxy:3128")]);
    assert_eq!(key(&discover(Settings::default(), &through_proxy).unwrap()), "");
}

/// The key and the number of headers for a URL. `variables` are further ones.
fn secrets_for(home: &Home, url: &str, variables: &[(&str, &str)]) -> (String, usize) {
    let around = home.around(&[variables, &[("TENURE_URL", url)]].concat());
    let found = find(FoundSettings::default(), &around).unwrap();
    (key(&found.settings).to_owned(), found.way.headers.len())
}

#[test]
fn secrets_of_a_file_go_only_to_its_servers() {
    let home = Home::new();
    let secrets = "api_key = 'login'\nheaders.X-Token = 'hush'";
    home.file("client.toml", &format!("url = 'https://a,https://b:7420?prefix=p/'\n{secrets}"));
    for url in ["https://a", "HTTPS://A:443/", "https://b:7420,https://a?prefix=q/"] {
        assert_eq!(secrets_for(&home, url, &[]), ("login".into(), 1), "{url}");
    }
    for url in ["http://a", "https://b", "https://c", "https://a,https://c", DEFAULT_URL] {
        assert_eq!(secrets_for(&home, url, &[]), (String::new(), 0), "{url}");
    }
    home.file("etc.toml", "api_key = 'for-all'");
    assert_eq!(secrets_for(&home, "http://c", &[]), ("for-all".into(), 0));
}

#[test]
fn secrets_of_a_file_go_to_servers_that_its_own_authority_verifies() {
    let home = Home::new();
    home.file("client.toml", "url = 'https://a'\nca = 'a.crt'\napi_key = 'login'");
    let own = home.0.path().join("a.crt");
    assert_eq!(secrets_for(&home, "https://b", &[]).0, "login");
    assert_eq!(secrets_for(&home, "https://b", &[("TENURE_CA", own.to_str().unwrap())]).0, "login");
    assert_eq!(secrets_for(&home, "https://b", &[("TENURE_CA", "/b.crt")]).0, "");
    assert_eq!(secrets_for(&home, "https://b,http://c", &[]).0, "");
}

#[test]
fn plain_http_is_refused_for_a_server_with_an_authority() {
    let home = Home::new();
    let is_refused = |url, ca| {
        let around = home.around(&[("TENURE_URL", url), ("TENURE_CA", ca)]);
        discover(Settings::default(), &around)
            .is_err_and(|error| error.to_string().contains("use https://"))
    };
    assert!(is_refused("http://b", "/b.crt") && is_refused("https://a,http://b", "/b.crt"));
    assert!(!is_refused("http://localhost:1", "/b.crt") && !is_refused("http://b", ""));
    home.file("client.toml", "url = 'https://a:7420,https://b'\nca = 'a.crt'");
    assert!(["http://a:7420", "http://b", "http://b:443"].iter().all(|it| is_refused(it, "")));
    assert!(!is_refused("http://a:1", "") && !is_refused("http://c:7420", ""));
    let other = home.around(&[("TENURE_URL", "http://c")]);
    assert_eq!(discover(Settings::default(), &other).unwrap().ca, None);
    home.file("etc.toml", "ca = 'all.crt'");
    assert!(is_refused("http://c", ""));
}

#[test]
fn an_invalid_file_is_named_without_showing_its_key() {
    let home = Home::new();
    home.file("client.toml", "api_key = \"hush\" extra");
    let error = discover(Settings::default(), &home.around(&[])).unwrap_err().to_string();
    assert!(error.contains("client.toml") && !error.contains("hush"), "{error}");
    home.file("client.toml", "keys = 1");
    let error = discover(Settings::default(), &home.around(&[])).unwrap_err().to_string();
    assert!(error.contains("keys"), "{error}");
    let around = home.around(&[("TENURE_API_KEY_FILE", "/nowhere/at/all")]);
    assert!(from_variables(&around).is_err());
}

#[test]
fn debug_hides_the_key() {
    let key = ApiKey::new("  hush ").unwrap();
    assert_eq!((key.secret(), format!("{key:?}").contains("hush")), ("hush", false));
    assert_eq!(ApiKey::new("two words"), None);
    assert_eq!(ApiKey::new("\n"), None);
}

#[test]
fn the_default_note_contains_the_process_id() {
    let note = default_note();
    assert!(note.contains('@') && note.contains(&std::process::id().to_string()), "{note}");
}

#[test]
fn a_byte_order_mark_gives_the_encoding() {
    let home = Home::new();
    let path = home.file("key", "\u{feff}secret\r\n");
    assert_eq!(read_key_file(&path).unwrap().secret(), "secret");
    home.file("client.toml", "\u{feff}url = \"https://a\"\r\n");
    let found = discover(Settings::default(), &home.around(&[])).unwrap();
    assert_eq!(found.url.as_deref(), Some("https://a"));
    std::fs::write(&path, b"\xFF\xFEs\0e\0").unwrap();
    assert_eq!(read_key_file(&path).unwrap().secret(), "se");
    std::fs::write(&path, b"gr\xFCn").unwrap();
    let refused = read_key_file(&path).unwrap_err().to_string();
    assert!(refused.contains("save it as UTF-8"), "{refused}");
}

#[test]
fn the_proxy_and_headers_are_found_in_the_same_places() {
    let home = Home::new();
    home.file("client.toml", "proxy = \"http://p:1\"\n[headers]\nX-A = \"file\"\nX-B = \"file\"");
    let around = home.around(&[("TENURE_HEADERS", "X-A: variable: 1\n\n")]);
    let way = find(FoundSettings::default(), &around).unwrap().way;
    assert_eq!(way.proxy.as_deref(), Some("http://p:1"));
    let headers: Vec<_> = way.headers.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
    assert_eq!(headers, [("X-A", "variable: 1"), ("X-B", "file")]);
    let wrong = home.around(&[("TENURE_HEADERS", "secret")]);
    let refused = find(FoundSettings::default(), &wrong).err().unwrap().to_string();
    assert!(refused.contains("TENURE_HEADERS") && !refused.contains("secret"), "{refused}");
}

#[test]
fn the_file_is_also_found_where_windows_keeps_settings() {
    let variable = |name: &str| (name == "APPDATA").then(|| name.into());
    let on_windows = ["APPDATA", "/etc"];
    let on_windows = on_windows.map(|path| Path::new(path).join("tenure/client.toml"));
    assert_eq!(client_files(variable, None, true), on_windows);
    assert_eq!(client_files(variable, None, false), on_windows[1..]);
}

#[test]
fn a_key_may_follow_empty_lines_everywhere() {
    let home = Home::new();
    let file = home.file("key", "\r\n \n secret\r\n# of ci\n");
    home.file("client.toml", "api_key = \"\\nsecret\\n\"");
    let file = [("TENURE_API_KEY_FILE", file.to_str().unwrap())];
    for variables in [&[][..], &file, &[("TENURE_API_KEY", "\nsecret\n")]] {
        let found = discover(Settings::default(), &home.around(variables)).unwrap();
        assert_eq!(key(&found), "secret", "{variables:?}");
    }
}

#[test]
fn errors_of_a_file_have_the_line_or_the_cause() {
    let home = Home::new();
    for (text, why) in [
        ("url = \"http://a\"\n\napi_key = hush", "client.toml: line 3: "),
        ("\nkeys = 1", "client.toml: line 2: "),
        ("api_key = \"“hush”\"", "typographic quotes"),
        ("api_key = \"Bearer hush\"", "no blanks"),
        ("headers.\"ä\" = \"hush\"", "client.toml: headers has an invalid header name"),
        ("headers.a = \"hush\\n\"", "control character"),
    ] {
        home.file("client.toml", text);
        let error = discover(Settings::default(), &home.around(&[])).unwrap_err().to_string();
        assert!(error.contains(why) && !error.contains("hush"), "{error}");
    }
    home.file("client.toml", "headers.X-City = \"Zürich\"");
    assert!(discover(Settings::default(), &home.around(&[])).is_ok());
}

#[test]
fn paths_in_the_url_of_a_file_start_at_that_file() {
    let home = Home::new();
    for (before, after) in [("file:", "?prefix=a/"), ("sqlite:", ""), ("etcd://h?ca=", "&x=1")] {
        home.file("client.toml", &format!("url = \"{before}locks{after}\""));
        let found = discover(Settings::default(), &home.around(&[])).unwrap();
        let full = home.0.path().join("locks");
        assert_eq!(found.url.unwrap(), format!("{before}{}{after}", full.display()));
    }
}
