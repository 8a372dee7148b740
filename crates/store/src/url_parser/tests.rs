use super::guard::parse_for_guard;
use super::*;

/// The URL with its options, as the driver gets it.
fn spelled(url: &StoreUrl) -> String {
    url.options.iter().fold(url.to_string(), |all, (name, value)| format!("{all} {name}={value}"))
}

/// Each line has a URL and its meaning.
fn assert_meanings(lines: &str, parse: impl Fn(&str) -> Result<StoreUrl, BadUrl>) {
    for (text, meant) in lines.lines().map(|line| line.trim().split_once(" => ").unwrap()) {
        assert_eq!(parse(text).map(|url| spelled(&url)).as_deref(), Ok(meant), "{text}");
    }
}

#[test]
fn urls_of_other_clients_are_translated() {
    let lines = r#"postgresql://u:p@h/d?sslmode=require => postgres://u@h/d tls=require
        postgresql://u@h/d?sslmode=require&channel_binding=require => postgres://u@h/d tls=on
        postgresql://u@h/d?sslmode=verify-full&sslrootcert=system => postgres://u@h/d tls=on
        postgres://h/d?sslmode=require&sslrootcert=a => postgres://h/d ca=a tls=on
        postgres://h/d?sslmode=require&ca=a => postgres://h/d ca=a tls=on
        postgres://h/d?sslmode=disable&connect_timeout=3 => postgres://h/d tls=off
        postgresql+asyncpg://u@h?ssl=require => postgres://u@h/u tls=require
        postgres://?host=a,b&port=1,2&user=u&password=p&dbname=d => postgres://u@a:1,b:2/d
        postgresql://u@:7/d?host=/run => postgres://u@%2Frun:7/d
        mysql://h/d?ssl-mode=REQUIRED => mysql://h/d tls=require
        mysql://h/d?ssl-mode=REQUIRED&ssl-ca=a => mysql://h/d ca=a tls=on
        postgres://h/d?tls=require&ca=a => postgres://h/d ca=a tls=on
        mysql://h/d?sslaccept=strict => mysql://h/d tls=on
        mysql://h/d?ssl={"rejectUnauthorized":true} => mysql://h/d tls=on
        mysql+pymysql://h/d?charset=utf8&ssl_ca=a => mysql://h/d ca=a tls=on
        mariadb://u@/d?unix_socket=/run/s => mysql://u@%2Frun%2Fs/d
        rediss://default:p@h:1?db=2&ssl_cert_reqs=required => redis://default@h:1/2 tls=on
        valkey://h => redis://h/
        tls://u:p@a:1,tls://u:p@b:2 => nats://u@a:1,b:2/ tls=on"#;
    assert_meanings(lines, |text| parse_for_store(text, &|_| None));
}

#[test]
fn variables_only_add_tls_to_a_url_with_the_drivers_name_and_a_host() {
    let variables = "PGHOST=e PGPORT=9 PGUSER=v PGDATABASE=b PGSSLMODE=require";
    let environment = |name: &str| {
        variables.split(' ').find_map(|it| it.strip_prefix(&format!("{name}="))).map(Into::into)
    };
    let lines = "postgres://h => postgres://h/ tls=require
        postgres://h?ca=a => postgres://h/ ca=a tls=on
        postgres://h?tls=prefer&sslrootcert=a => postgres://h/ ca=a tls=on
        postgres://%2Frun?tls=off => postgres://%2Frun/ tls=off
        postgres:// => postgres://v@e:9/b tls=require
        postgresql://h => postgres://v@h:9/b tls=require
        postgresql://u@h:1/d?sslmode=prefer => postgres://u@h:1/d tls=require";
    assert_meanings(lines, |text| parse_for_store(text, &environment));
    let of_guards = "postgres://h => postgres://v@h:9/b tls=require
        postgres://h?tls=on&x=1&options=-c+a%3D1&options[b]=2#c => postgres://v@h:9/b options=-c a=1 -c b=2 tls=on
        mysql:///d?ssl-mode=disabled&ssl-mode=required => mysql://root@localhost/d tls=require
        postgres://h?ssl=true&sslmode=verify-full => postgres://v@h:9/b tls=on
        mysql://h/d?cert=missing => mysql://root@h/d tls=on
        redis://h/1/ => redis://h/1";
    assert_meanings(of_guards, |text| parse_for_guard(text, &environment));
}

#[test]
fn a_demand_that_cannot_be_met_is_rejected() {
    for text in [
        "rediss://h?tls=off",
        "postgres://h?sslmode=require&tls=off",
        "postgres://h?sslmode=disable&ca=a",
        "postgres://h?sslmode=requier",
        "postgres://h?sslmode=verify-full&sslcrl=/",
        "postgres://h?gssencmode=require",
        "postgres://h?channel_binding=required",
        "postgres://h?ssl_min_protocol_version=TLSv1.3",
        "postgres://h?sslmode=verify-ca&sslrootcert=a",
        "mysql://h?ssl-mode=VERIFY_CA&ssl-ca=a",
        "mysql://h?ssl_verify_cert=true",
        "mysql+ssl://h",
        "mysql://h?ssl-ca=a&ca=b",
        "nats://a,tls://b",
    ] {
        let allowed = |url: StoreUrl| url.allow_options(find_driver(&url.driver).unwrap().options);
        assert!(parse_for_store(text, &|_| None).and_then(allowed).is_err(), "{text}");
        assert!(parse_for_guard(text, &|_| None).is_err(), "{text}");
    }
}

#[test]
fn an_invalid_variable_is_named() {
    for invalid in ["PGSSLMODE", "PGPORT"] {
        let environment = |name: &str| (name == invalid).then(|| "bogus".to_owned());
        let of_store = parse_for_store("postgresql://h", &environment);
        for parsed in [of_store, parse_for_guard("postgres://h", &environment)] {
            let said = parsed.unwrap_err().to_string();
            assert!(said.contains(invalid) && said.contains("`bogus`"), "{said}");
        }
    }
    let invalid_port = |name: &str| (name == "PGPORT").then(|| "bogus".to_owned());
    assert!(parse_for_guard("postgres://h:1", &invalid_port).is_ok());
}

#[test]
fn a_variable_never_weakens_the_url() {
    let lines = "postgres://h => postgres://h/
        postgres://h?ca=a => postgres://h/ ca=a
        postgresql://u@h?sslmode=require => postgres://u@h/u tls=require";
    let environment = |name: &str| (name == "PGSSLMODE").then(|| "disable".to_owned());
    assert_meanings(lines, |text| parse_for_store(text, &environment));
}

#[test]
#[cfg(feature = "etcd")]
fn certificates_in_variables_need_a_url_with_tls() {
    for (variable, plain, encrypted) in [
        ("ETCDCTL_CACERT", "etcd://h", "etcd://h?ca=a"),
        ("ETCDCTL_CERT", "etcd://h?tls=off", "etcd://h?tls=on"),
        ("NATS_CA", "nats://h", "tls://h"),
        ("NATS_CERT", "nats://h", "memory:"),
    ] {
        let environment = |name: &str| (name == variable).then(|| "a.pem".to_owned());
        let said = parse_for_store(plain, &environment).unwrap_err().to_string();
        assert!(said.contains(variable), "{said}");
        assert!(parse_for_store(encrypted, &environment).is_ok(), "{encrypted}");
    }
}

#[test]
fn secrets_of_other_clients_are_not_shown() {
    for text in [
        "host=h password=secret",
        "postgres://h?password=secret",
        "redis://h:6380,password=secret,ssl=True",
        "redis://secret@h",
        "nats://secret@h",
        "nats://u:p@a,nats://v:secret@b",
    ] {
        let said = text.parse().map_or_else(|bad: BadUrl| bad.to_string(), |url| spelled(&url));
        assert!(!said.contains("secret"), "{said}");
    }
}

#[test]
fn an_ipv6_address_is_separated_from_its_port() {
    let url: StoreUrl = "etcd://[::1]:79,[fe80::2],host/p".parse().unwrap();
    assert_eq!(url.hosts[0], ("::1".into(), Some(79)));
    assert_eq!(url.addresses(5), ["[::1]:79", "[fe80::2]:5", "host:5"]);
    assert_eq!(url.to_string(), "etcd://[::1]:79,[fe80::2],host/p");
}

#[test]
fn an_unknown_driver_error_lists_the_drivers() {
    let said = "mongodb://host".parse::<StoreUrl>().unwrap_err().to_string();
    assert!(said.contains("use one of `memory:`"), "{said}");
}

#[test]
fn a_driver_that_is_not_built_in_names_its_feature() {
    let said = BadUrl::Driver { driver: "ramcloud".into() }.to_string();
    assert!(said.ends_with("build it with `--features ramcloud`"), "{said}");
}

#[test]
fn an_unescaped_password_is_not_shown() {
    for (text, hint) in [
        ("memory://user:secr/et@host", "%2F"),
        ("memory://user:12/secret@host", "%2F"),
        ("memory://user:12?secret@host", "%3F"),
    ] {
        let said = text.parse::<StoreUrl>().map_err(|bad| bad.to_string());
        let said = said.map_or_else(|said| said, |url| url.to_string());
        assert!(!said.contains("secr"), "{text}: {said}");
        assert!(said.contains(hint), "{text}: {said}");
    }
}
