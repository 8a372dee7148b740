package tenure

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	defaultURL      = "http://127.0.0.1:7420"
	defaultTTL      = 15 * time.Second
	defaultGraceMax = 5 * time.Second
	ttlMin          = 100 * time.Millisecond
)

// An Option configures a [Client], and overrides the environment.
type Option func(*settings)

// WithURLs sets the servers. The default is TENURE_URL, or http://127.0.0.1:7420. If a URL ends with
// "?prefix=staging/", the server sees that before the name of each lock, job and election.
func WithURLs(urls ...string) Option { return WithURL(strings.Join(urls, ",")) }

// WithURL is like [WithURLs] for the form of TENURE_URL, with commas between the servers.
func WithURL(urls string) Option { return func(s *settings) { s.urls = strings.TrimSpace(urls) } }

// WithAPIKey sets the API key. The default is TENURE_API_KEY, or the file TENURE_API_KEY_FILE. For servers on this
// machine without a proxy, it is otherwise the file api-key in TENURE_DATA, $XDG_STATE_HOME/tenure or
// ~/.local/state/tenure.
func WithAPIKey(key string) Option { return func(s *settings) { s.key = strings.TrimSpace(key) } }

// WithAPIKeyFile sets a file with the API key in its first line. It is read again when a server refuses the key.
func WithAPIKeyFile(path string) Option { return func(s *settings) { s.key, s.keyFile = "", path } }

// WithHeader sets extra headers. The default is TENURE_HEADERS.
func WithHeader(header http.Header) Option {
	return func(s *settings) { s.header, s.headerLines = header, "" }
}

// WithHeaders is like [WithHeader] for the form of TENURE_HEADERS, with one "Name: value" on each line.
func WithHeaders(lines string) Option {
	return func(s *settings) { s.header, s.headerLines = nil, lines }
}

// WithHeaderFunc adds headers that change, such as a token that expires; Authorization replaces the API key. The
// function is called for each request, also concurrently. If it fails, panics or takes more than half a second, the
// request has the headers of its last success.
func WithHeaderFunc(header func(context.Context) (http.Header, error)) Option {
	return func(s *settings) { s.headerFunc = header }
}

// WithTLS sets the configuration for https, instead of TENURE_CA, TENURE_CERT and TENURE_KEY. With RootCAs or
// TENURE_CA, [New] refuses http, except on loopback.
func WithTLS(config *tls.Config) Option { return func(s *settings) { s.tls = config.Clone() } }

// WithTransport sets a function that changes, wraps or replaces each transport of the client. Acquires and releases
// have the context values of their caller, for tracing; a shared request has those of its first caller.
//
// Keep-alives have a transport of their own, and each failure leads to new ones. So the function is called often, also
// concurrently, and its results should not share connections.
func WithTransport(wrap func(base *http.Transport) http.RoundTripper) Option {
	return func(s *settings) { s.wrap = wrap }
}

// WithConnectTimeout sets how long a call without a wait repeats requests that fail; less than a second counts as
// one. The default is TENURE_CONNECT_TIMEOUT, or 10 s.
func WithConnectTimeout(d time.Duration) Option { return func(s *settings) { s.connectTimeout = &d } }

// WithSessionTTL sets how long locks outlast a crash: at least 100 ms, by default 15 s.
func WithSessionTTL(ttl time.Duration) Option { return func(s *settings) { s.ttl = ttl } }

// WithGrace sets the time that work has to stop when no server can be reached: its context ends so long before others
// can get the lock. It is at most half of the TTL. The default is a quarter, and at most 5 s.
func WithGrace(d time.Duration) Option { return func(s *settings) { s.grace = &d } }

// WithLogger sets the logger. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option { return func(s *settings) { s.logger = logger } }

// settings can contain secrets, so errors never quote them.
type settings struct {
	urls, key, keyFile    string
	headerLines           string
	header                http.Header
	headerFunc            func(context.Context) (http.Header, error)
	tls                   *tls.Config
	wrap                  func(*http.Transport) http.RoundTripper
	proxy                 func(*http.Request) (*url.URL, error)
	ttl                   time.Duration
	grace, connectTimeout *time.Duration
	logger                *slog.Logger
	addresses             []*url.URL // from urls
	prefix                namePrefix // from urls
}

var number, control = regexp.MustCompile(`^[\d.]+$`), regexp.MustCompile(`\p{Cc}`)

// readSettings applies the options to the environment and the defaults, and checks the durations.
func readSettings(options []Option) (*settings, error) {
	s := &settings{
		urls:        variable("TENURE_URL"),
		key:         variable("TENURE_API_KEY"),
		keyFile:     pathVariable("TENURE_API_KEY_FILE"),
		headerLines: variable("TENURE_HEADERS"),
		ttl:         defaultTTL,
	}
	for _, option := range options {
		option(s)
	}
	var err error
	if s.addresses, s.prefix, err = parseURLs(s.urls); err != nil {
		return nil, fmt.Errorf("TENURE_URL or WithURL: %w", err)
	}
	if err := s.checkEncryption(); err != nil {
		return nil, err
	}
	if s.proxy, err = parseProxy(variable("TENURE_PROXY")); err != nil {
		return nil, err
	}
	if s.grace == nil {
		grace := min(s.ttl/4, defaultGraceMax)
		s.grace = &grace
	}
	if s.connectTimeout == nil {
		text := cmp.Or(variable("TENURE_CONNECT_TIMEOUT"), "10")
		timeout, err := time.ParseDuration(number.ReplaceAllString(text, "${0}s"))
		if err != nil {
			return nil, errors.New("TENURE_CONNECT_TIMEOUT must be a duration such as 10s, 500ms or 1m")
		}
		s.connectTimeout = &timeout
	}
	switch {
	case *s.connectTimeout < 0:
		return nil, fmt.Errorf("TENURE_CONNECT_TIMEOUT or WithConnectTimeout must not be negative, but is %v",
			*s.connectTimeout)
	case s.ttl < ttlMin:
		return nil, fmt.Errorf("WithSessionTTL must be at least %v, but is %v", ttlMin, s.ttl)
	case *s.grace < 0 || *s.grace > s.ttl/2:
		return nil, fmt.Errorf("WithGrace must be from 0 to %v (half of WithSessionTTL), but is %v", s.ttl/2, *s.grace)
	}
	return s, nil
}

// checkEncryption keeps a mistyped scheme from sending the key in plain text.
func (s *settings) checkEncryption() error {
	hasAuthority := variable("TENURE_CA") != "" || s.tls != nil && s.tls.RootCAs != nil
	for _, address := range s.addresses {
		if hasAuthority && address.Scheme == "http" && isRemote(address) {
			return fmt.Errorf("http://%s is not encrypted, although a certificate authority is configured for it "+
				"(check TENURE_CA, or ca in client.toml): use https://",
				net.JoinHostPort(address.Hostname(), cmp.Or(address.Port(), "80")))
		}
	}
	return nil
}

func parseURLs(urls string) (addresses []*url.URL, prefix namePrefix, err error) {
	for _, text := range strings.Split(cmp.Or(urls, defaultURL), ",") {
		address, own, err := parseURL(strings.TrimSpace(text))
		if err != nil {
			return nil, "", err
		}
		if prefix = cmp.Or(prefix, own); own != "" && own != prefix {
			return nil, "", errors.New("all servers must have the same ?prefix=")
		}
		addresses = append(addresses, address)
	}
	return addresses, prefix, nil
}

func parseURL(text string) (*url.URL, namePrefix, error) {
	base, query, _ := strings.Cut(text, "?")
	address, err := url.Parse(strings.TrimRight(base, "/"))
	if err != nil || address.Scheme != "http" && address.Scheme != "https" || address.Hostname() == "" {
		return nil, "", errors.New("a URL must be http://HOST or https://HOST; unix: and databases are not supported")
	}
	if address.User != nil {
		return nil, "", errors.New("a URL must not contain a user or password; use TENURE_API_KEY or WithAPIKey")
	}
	address.Fragment = ""
	prefix, err := parsePrefix(query)
	return address, prefix, err
}

func parseProxy(text string) (func(*http.Request) (*url.URL, error), error) {
	if text == "" {
		return http.ProxyFromEnvironment, nil
	}
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	proxy, err := url.Parse(text)
	schemes := []string{"http", "https", "socks5", "socks5h"}
	if err != nil || !slices.Contains(schemes, proxy.Scheme) || proxy.Hostname() == "" {
		return nil, errors.New("TENURE_PROXY must be a URL such as http://proxy:3128")
	}
	return http.ProxyURL(proxy), nil
}

// defaultNote is "user@host:pid program". It leaves out the arguments, which can be secret.
func defaultNote() string {
	account, _ := user.Current() // A container can have no entry for its user.
	account = cmp.Or(account, &user.User{Username: fmt.Sprint(os.Getuid())})
	host, _ := os.Hostname()
	note := fmt.Sprintf("%s@%s:%d %s", account.Username, host, os.Getpid(), filepath.Base(os.Args[0]))
	return cleanText(note)
}

func cleanText(text string) string {
	return control.ReplaceAllString(strings.ToValidUTF8(text, "?"), "?")
}

func (s *settings) mayLeaveMachine(address *url.URL) bool {
	if isRemote(address) {
		return true
	}
	proxy, err := s.proxy(&http.Request{URL: address})
	return proxy != nil || err != nil
}

func isRemote(address *url.URL) bool {
	return !strings.EqualFold(address.Hostname(), "localhost") && !net.ParseIP(address.Hostname()).IsLoopback()
}

func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

func pathVariable(name string) string {
	if strings.HasPrefix(variable(name)+"/", "~/") {
		return cmp.Or(homeDirectory(), "~") + variable(name)[1:]
	}
	return variable(name)
}

// homeDirectory is empty if there is none. systemd sets no HOME for a unit without User=.
func homeDirectory() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home
	}
	if account, err := user.Current(); err == nil && filepath.IsAbs(account.HomeDir) {
		return account.HomeDir
	}
	return ""
}
