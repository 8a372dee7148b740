package tenure

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// An Option configures a [Client], and overrides the environment.
type Option func(*settings)

// WithURL sets the servers, separated by commas. The default is TENURE_URL, or http://127.0.0.1:7420.
func WithURL(urls string) Option { return func(s *settings) { s.urls = strings.TrimSpace(urls) } }

// WithAPIKey sets the API key. The default is TENURE_API_KEY, or the file TENURE_API_KEY_FILE. For servers on this
// machine, it is otherwise the file api-key in TENURE_DATA or ./tenure-data.
func WithAPIKey(key string) Option { return func(s *settings) { s.key = strings.TrimSpace(key) } }

// WithHeaders sets extra headers, one "Name: value" on each line. The default is TENURE_HEADERS.
func WithHeaders(lines string) Option { return func(s *settings) { s.headers = lines } }

// WithTLS sets the configuration for https, instead of TENURE_CA, TENURE_CERT and TENURE_KEY.
func WithTLS(config *tls.Config) Option { return func(s *settings) { s.tls = config.Clone() } }

// WithConnectTimeout sets how long a call repeats requests that fail; less than a second counts as one. The default
// is TENURE_CONNECT_TIMEOUT, or 10 s.
func WithConnectTimeout(d time.Duration) Option { return func(s *settings) { s.timeout = d.String() } }

// WithSessionTTL sets how long locks outlast a crash or an outage of the network: at least 100 ms, by default 15 s.
func WithSessionTTL(ttl time.Duration) Option { return func(s *settings) { s.ttl = ttl } }

// WithLogger sets the logger. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option { return func(s *settings) { s.logger = logger } }

// settings are not checked yet. Errors never quote them, because they can contain secrets.
type settings struct {
	urls, key, headers, timeout string
	ttl                         time.Duration
	tls                         *tls.Config
	logger                      *slog.Logger
}

// filledLine matches a line that is not empty, without the space around it.
var filledLine = regexp.MustCompile(`\S(.*\S)?`)

// headerLines matches lines that are empty or have the form "Name: value".
var headerLines = regexp.MustCompile(`^(\s*[\w.-]+:[\t\PC]*(\r?\n|$))*\s*$`)

// ownHeader finds a header that would change the meaning of a request or the form of its response.
var ownHeader = regexp.MustCompile(`(?im)^\s*(host|authorization|accept(-encoding)?|content-\w+|transfer-encoding):`)

var number, control = regexp.MustCompile(`^[\d.]+$`), regexp.MustCompile(`\p{Cc}`)

// newTransport checks the settings, and reads the files that they name.
func (s *settings) newTransport() (*transport, error) {
	addresses, urlErr := parseURLs(cmp.Or(s.urls, "http://127.0.0.1:7420"))
	timeout, timeoutErr := time.ParseDuration(number.ReplaceAllString(cmp.Or(s.timeout, "10"), "${0}s"))
	key, keyErr := s.readKey(addresses)
	headers, headersErr := formatHeaders(key, s.headers)
	config, tlsErr := s.readTLS()
	t := &transport{addresses: addresses, headers: headers, tls: config}
	t.timeout = min(max(timeout, time.Second), forever)
	return t, errors.Join(urlErr, keyErr, headersErr, tlsErr,
		require(timeoutErr == nil && timeout >= 0,
			"the connect timeout (TENURE_CONNECT_TIMEOUT) must be like 10, 500ms or 1m"),
		require(s.ttl >= 100*time.Millisecond, "WithSessionTTL needs at least 100 ms"),
		require(variable("TENURE_PROXY") == "", "TENURE_PROXY is not supported"))
}

func parseURLs(urls string) (addresses []*url.URL, err error) {
	for _, text := range strings.Split(urls, ",") {
		address, err := url.Parse(strings.TrimRight(strings.TrimSpace(text), "/"))
		if err != nil || address.Scheme != "http" && address.Scheme != "https" || address.Hostname() == "" {
			return nil, errors.New("a URL must be http://HOST or https://HOST; unix: and databases are not supported")
		} else if address.User != nil || address.RawQuery != "" {
			return nil, errors.New("a URL with a user, or with a query such as ?prefix=, is not supported")
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}

// formatHeaders returns the lines that are the same in all requests.
func formatHeaders(key, extra string) (string, error) {
	lines := append(filledLine.FindAllString(extra, -1), "Content-Type: application/json\r\n")
	if key != "" {
		lines = append([]string{"Authorization: Bearer " + key}, lines...)
	}
	return strings.Join(lines, "\r\n"), cmp.Or(
		require(!control.MatchString(key), "the API key has a control character"),
		require(headerLines.MatchString(extra) && !ownHeader.MatchString(extra),
			"TENURE_HEADERS has a wrong or reserved header"))
}

// readKey sends the key of a server on this machine to no other. Without any key, the server reports the error.
func (s *settings) readKey(addresses []*url.URL) (string, error) {
	if path := pathVariable("TENURE_API_KEY_FILE"); s.key == "" && path != "" {
		key, err := readFirstLine(path)
		return key, errors.Join(require(key != "", "TENURE_API_KEY_FILE must be a file with a key"), withoutPath(err))
	} else if s.key == "" && !slices.ContainsFunc(addresses, isRemote) {
		s.key, _ = readFirstLine(filepath.Join(cmp.Or(pathVariable("TENURE_DATA"), "tenure-data"), "api-key"))
	}
	return s.key, nil
}

func (s *settings) readTLS() (*tls.Config, error) {
	if s.tls != nil {
		s.tls.NextProtos = nil // A configuration for net/http offers HTTP/2.
		return s.tls, nil
	}
	config := &tls.Config{}
	if path := pathVariable("TENURE_CA"); path != "" {
		config.RootCAs = x509.NewCertPool()
		if content, err := os.ReadFile(path); !config.RootCAs.AppendCertsFromPEM(content) {
			return nil, errors.Join(errors.New("TENURE_CA must be a file with certificates in PEM"), withoutPath(err))
		}
	}
	if cert, key := pathVariable("TENURE_CERT"), pathVariable("TENURE_KEY"); cert != "" || key != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		config.Certificates = []tls.Certificate{pair}
		if err != nil {
			return nil, fmt.Errorf("TENURE_CERT and TENURE_KEY must be a pair of PEM files: %w", withoutPath(err))
		}
	}
	return config, nil
}

// withoutPath returns the cause of a file's error. The path can be a key in the wrong variable.
func withoutPath(err error) error {
	if pathErr := (*fs.PathError)(nil); errors.As(err, &pathErr) {
		return pathErr.Err
	}
	return err
}

// defaultNote is "user@host:pid program". It leaves out the arguments, which can be secret.
func defaultNote() string {
	account, _ := user.Current() // A container can have no entry for its user.
	account = cmp.Or(account, &user.User{Username: fmt.Sprint(os.Getuid())})
	host, _ := os.Hostname()
	note := fmt.Sprintf("%s@%s:%d %s", account.Username, host, os.Getpid(), filepath.Base(os.Args[0]))
	return control.ReplaceAllString(strings.ToValidUTF8(note, "?"), "?")
}

func isRemote(address *url.URL) bool {
	return !strings.EqualFold(address.Hostname(), "localhost") && !net.ParseIP(address.Hostname()).IsLoopback()
}

func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

func pathVariable(name string) string {
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(variable(name)+"/", "~/") {
		return home + variable(name)[1:]
	}
	return variable(name)
}

func readFirstLine(path string) (string, error) {
	content, err := os.ReadFile(path)
	return filledLine.FindString(strings.TrimPrefix(string(content), "\uFEFF")), err
}
