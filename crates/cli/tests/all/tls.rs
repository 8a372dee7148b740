//! Servers with certificates.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use crate::server::{Server, run};

#[test]
fn certificate_is_checked_against_the_given_ca() {
    let server = Server::start_with_certificate("127.0.0.1");
    let ca = server.file("server.crt");
    let line = ["lock", "x", "--", "echo", "in"];
    let trusting = run(server.tenure(line).env("TENURE_CA", &ca));
    assert_eq!((trusting.code, trusting.stdout.as_str()), (0, "in\n"), "{}", trusting.stderr);
    let doubting = run(&mut server.tenure(["--connect-timeout", "10", "lock", "x", "--", "true"]));
    assert_eq!(doubting.code, 69, "{}", doubting.stderr);
    assert!(doubting.stderr.contains("certificate"), "{}", doubting.stderr);
}

#[test]
fn http_to_a_tls_server_suggests_https() {
    let server = Server::start_with_certificate("127.0.0.1");
    let plain = server.url.replace("https://", "http://");
    for line in [&["who", "x"][..], &["acquire", "x"], &["watch"]] {
        let flags = ["--url", &plain, "--connect-timeout", "10"];
        let done = run(&mut server.tenure([&flags, line].concat()));
        assert_eq!(done.code, 69, "{line:?}: {}", done.stderr);
        let told =
            format!("tenure: cannot reach {plain}: the response is not HTTP; try {}", server.url);
        assert!(done.stderr.starts_with(&told), "{line:?}: {}", done.stderr);
    }
    let health = run(&mut server.tenure(["--url", &plain, "health"]));
    assert!(health.stderr.contains(&format!("; try {}", server.url)), "{}", health.stderr);
}

#[test]
fn health_ignores_the_certificate_on_this_machine() {
    let server = Server::start_with_certificate("locks.example.org");
    let done = run(&mut server.tenure(["health"]));
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert!(server.url.starts_with("https://"));
}

/// A machine without CA certificates, as small containers are.
fn without_authorities(command: &mut std::process::Command) -> &mut std::process::Command {
    command.env("SSL_CERT_FILE", "/nowhere").env("SSL_CERT_DIR", "/nowhere")
}

#[test]
fn http_needs_no_ca_certificates() {
    let server = Server::start();
    let done = run(without_authorities(&mut server.tenure(["lock", "x", "--", "echo", "in"])));
    assert_eq!((done.code, done.stdout.as_str()), (0, "in\n"), "{}", done.stderr);
    let server = Server::start_with_certificate("127.0.0.1");
    let refused = run(without_authorities(&mut server.tenure(["who", "x"])));
    assert_eq!(refused.code, 64, "{}", refused.stderr);
    assert!(refused.stderr.contains("TENURE_CA"), "{}", refused.stderr);
    let ca = server.file("server.crt");
    let named = run(without_authorities(server.tenure(["ls"]).env("TENURE_CA", ca)));
    assert_eq!(named.code, 0, "{}", named.stderr);
}

#[test]
fn untrusted_certificate_fails_without_retries() {
    let server = Server::start_with_certificate("127.0.0.1");
    let flags = ["--connect-timeout", "1h", "status"];
    let done = run(&mut server.tenure(flags));
    assert_eq!(done.code, 69, "{}", done.stderr);
    assert!(done.stderr.contains("TENURE_CA"), "{}", done.stderr);
}

#[test]
fn refused_client_certificate_is_named_by_client_and_server() {
    let files = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = files.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let flags = ["--client-ca", &write("ca", authority.pem())];
    let server = Server::start_with_certificate_and("127.0.0.1", &flags);
    let key = KeyPair::generate().unwrap();
    let mut client = CertificateParams::new(["ci".to_owned()]).unwrap();
    let foreign = write("foreign", client.self_signed(&key).unwrap().pem());
    client.not_after = date_time_ymd(2020, 1, 1);
    let expired = write("expired", client.signed_by(&key, &authority).unwrap().pem());
    let key = write("key", key.serialize_pem());
    let lines = ["lock x -- true", "acquire x"].repeat(6);
    let attempts = lines.iter().flat_map(|line| [(*line, &expired), (*line, &foreign)]);
    for (line, certificate) in attempts.chain([("schedule x --every 1h -- true", &expired)]) {
        let mut command = server.tenure(line.split(' '));
        command.envs([("TENURE_CERT", certificate), ("TENURE_KEY", &key)]);
        let done = run(command.env("TENURE_CA", server.file("server.crt")));
        assert_eq!(done.code, 69, "{line}: {}", done.stderr);
        assert!(done.stderr.contains("refuses the certificate in TENURE_CERT"), "{}", done.stderr);
    }
    let log = server.log();
    let lines = Vec::from_iter(log.lines().filter(|it| it.contains("client_certificate_refused")));
    assert!((1..12).contains(&lines.len()), "{log}");
    assert!(lines[0].contains("expired") && lines[0].contains("127.0.0.1"), "{log}");
}
