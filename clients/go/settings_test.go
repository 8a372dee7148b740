package tenure

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func writeFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "api-key")
	expect(t, os.WriteFile(path, []byte(content), 0o600), nil)
	return path
}

func keyOf(options ...Option) string {
	return must(New(options...)).transport.credentials.current.Load().key
}

func TestKeyComesFromOptionThenVariableThenFileThenLocalData(t *testing.T) {
	t.Setenv("TENURE_API_KEY", "")
	t.Setenv("TENURE_DATA", filepath.Dir(writeFile(t, "data\n")))
	expect(t, keyOf(WithURL("http://[::1]:1,http://localhost:1")), "data")
	expect(t, keyOf(WithURL("http://127.0.0.1:1,https://locks.invalid")), "")
	t.Setenv("HOME", filepath.Dir(writeFile(t, "\uFEFF\r\n file \r\nsecond")))
	t.Setenv("TENURE_API_KEY_FILE", "~/api-key")
	expect(t, keyOf(), "file")
	t.Setenv("TENURE_API_KEY", " variable\n")
	expect(t, keyOf(), "variable")
	expect(t, keyOf(WithAPIKey("option")), "option")
}

func TestLocalKeyIsInTheStateDirectory(t *testing.T) {
	home := t.TempDir()
	for _, directory := range []string{"state/tenure", ".local/state/tenure"} {
		expect(t, os.MkdirAll(filepath.Join(home, directory), 0o700), nil)
		expect(t, os.WriteFile(filepath.Join(home, directory, "api-key"), []byte(directory), 0o600), nil)
	}
	t.Setenv("TENURE_API_KEY", "")
	t.Setenv("HOME", home)
	for state, want := range map[string]string{
		"": ".local/state/tenure", "state": ".local/state/tenure", home + "/state": "state/tenure",
	} {
		t.Setenv("XDG_STATE_HOME", state)
		expect(t, keyOf(), want)
	}
	t.Setenv("XDG_STATE_HOME", "")
	t.Setenv("HOME", ".")
	expect(t, localKeyFile(), "")
}

func TestLocalKeyIsOnlyForTheHostThatIsReallyUsed(t *testing.T) {
	t.Setenv("TENURE_API_KEY", "")
	t.Setenv("TENURE_DATA", filepath.Dir(writeFile(t, "data")))
	for text, want := range map[string]string{
		"http://127.0.0.1#@other.invalid":   "127.0.0.1 data",
		"http://localhost/@other.invalid":   "localhost data",
		"HTTP://127.0.0.2:1":                "127.0.0.2 data",
		"http://other.invalid#@localhost":   "other.invalid ",
		"http://localhost.other.invalid":    "localhost.other.invalid ",
		"http://localhost:1@other.invalid/": "refused",
		`http://localhost\@other.invalid`:   "refused",
		`http://localhost\.other.invalid`:   "refused",
	} {
		got := "refused"
		if c, err := New(WithURL(text)); err == nil {
			got = must(call{}.newRequest(background, c.transport.addresses[0])).URL.Hostname() + " " + keyOf(WithURL(text))
		}
		expect(t, got, want)
	}
}

func TestLocalKeyPassesNoProxy(t *testing.T) {
	const proxy = "http://127.0.0.1:1"
	if os.Getenv("HTTP_PROXY") != proxy { // net/http reads the variable only once in a process.
		command := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		command.Env = []string{"TENURE_BIN=" + program, "HTTP_PROXY=" + proxy}
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	t.Setenv("TENURE_API_KEY", "")
	t.Setenv("TENURE_DATA", filepath.Dir(writeFile(t, "data")))
	expect(t, keyOf(WithURL("http://localhost:1")), "data")
	// net/http exempts only the name in lower case.
	expect(t, keyOf(WithURL("http://localhost:1,http://LOCALHOST:1")), "")
	t.Setenv("TENURE_PROXY", proxy)
	expect(t, keyOf(WithURL("http://localhost:1")), "")
	expect(t, keyOf(WithAPIKey("option")), "option")
}

func TestAuthorityForbidsPlainHTTPExceptOnLoopback(t *testing.T) {
	check := func(options ...Option) {
		t.Helper()
		errorAt := func(urls string) error { return errorOf(New(append(options, WithURL(urls))...)) }
		expectText(t, errorAt("https://a.invalid,HTTP://b.invalid:7420/secret"), "http://b.invalid:7420 is not encrypted")
		expectText(t, errorAt("http://[2001:db8::1]"), "http://[2001:db8::1]:80 is not encrypted")
		expect(t, errorAt("https://a.invalid,http://LOCALHOST,http://127.0.0.2,http://[::1]"), nil)
	}
	expect(t, errorOf(New(WithURL("http://a.invalid"), WithTLS(&tls.Config{}))), nil)
	check(WithTLS(&tls.Config{RootCAs: x509.NewCertPool()}))
	ca, _ := writeCertificate(t)
	t.Setenv("TENURE_CA", ca)
	check()
	check(WithTLS(&tls.Config{}))
}

func TestHomeComesFromVariableThenUserDatabase(t *testing.T) {
	t.Setenv("TENURE_CA", "~/ca")
	t.Setenv("HOME", "/variable")
	expect(t, pathVariable("TENURE_CA"), "/variable/ca")
	t.Setenv("HOME", "")
	want := "~/ca"
	if account, err := user.Current(); err == nil && filepath.IsAbs(account.HomeDir) {
		want = account.HomeDir + "/ca"
	}
	expect(t, pathVariable("TENURE_CA"), want)
	expect(t, os.Unsetenv("HOME"), nil)
	expect(t, pathVariable("TENURE_CA"), want)
}

func TestEmptyVariablesMeanTheDefaults(t *testing.T) {
	t.Setenv("TENURE_URL", " ")
	expect(t, must(New()).transport.addresses[0].String(), "http://127.0.0.1:7420")
	for text, want := range map[string]time.Duration{"": 10000, "2.5": 2500, "1500ms": 1500, "1m": 60000, "0": 1000} {
		t.Setenv("TENURE_CONNECT_TIMEOUT", text)
		expect(t, must(New()).connectTimeout, want*time.Millisecond)
	}
}

func TestWrongSettingsAreNamedAndNotQuoted(t *testing.T) {
	for _, c := range []struct{ name, value, message string }{
		{"TENURE_URL", "postgres://user:secret@host/db", "databases"},
		{"TENURE_URL", "unix:/run/secret", "unix:"},
		{"TENURE_URL", "http://user:secret@host", "a user"},
		{"TENURE_URL", "http://host/?key=secret", "?prefix="},
		{"TENURE_URL", "http://user:secret%@host", "URL"},
		{"TENURE_PROXY", "ftp://user:secret@host", "TENURE_PROXY"},
		{"TENURE_API_KEY", "secret\r\nX: y", "API key"},
		{"TENURE_API_KEY_FILE", writeFile(t, "\n"), "TENURE_API_KEY_FILE"},
		{"TENURE_HEADERS", "A: b\nsecret", "TENURE_HEADERS"},
		{"TENURE_HEADERS", "A: secret\rB: c", "TENURE_HEADERS"},
		{"TENURE_HEADERS", "A: secret\ncontent-length: 1", "TENURE_HEADERS"},
		{"TENURE_CA", writeFile(t, "secret"), "TENURE_CA"},
		{"TENURE_CERT", writeFile(t, "secret"), "TENURE_KEY"},
		{"TENURE_API_KEY_FILE", "secret", "no such file"},
		{"TENURE_CA", "secret", "no such file"},
		{"TENURE_CERT", "secret", "no such file"},
		{"TENURE_CA", strings.Repeat("secret", 50), "too long"},
		{"TENURE_URL", "secret", "TENURE_URL"},
		{"TENURE_URL", "secret:x@host", "TENURE_URL"},
		{"TENURE_URL", "http://user:secret/x@host", "TENURE_URL"},
		{"TENURE_CONNECT_TIMEOUT", "secret", "TENURE_CONNECT_TIMEOUT"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("TENURE_API_KEY", "")
			t.Setenv(c.name, c.value)
			err := errorOf(New())
			expectText(t, err, c.message)
			expect(t, strings.Contains(err.Error(), "secret"), false)
			expect(t, errors.As(err, new(*fs.PathError)), false)
		})
	}
	expectText(t, errorOf(New(WithSessionTTL(15))), "WithSessionTTL")
	expectText(t, errorOf(New(WithGrace(8*time.Second))), "WithGrace")
}
