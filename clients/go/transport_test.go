package tenure

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// refusingURL reserves a port on which nothing listens.
func refusingURL(t *testing.T) string {
	socket := must(syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0))
	t.Cleanup(func() { syscall.Close(socket) })
	expect(t, syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), nil)
	return fmt.Sprint("http://127.0.0.1:", must(syscall.Getsockname(socket)).(*syscall.SockaddrInet4).Port)
}

func countSockets(t *testing.T) (count int) {
	t.Helper()
	for _, path := range must(filepath.Glob("/proc/self/fd/*")) {
		if target, _ := os.Readlink(path); strings.HasPrefix(target, "socket:") {
			count++
		}
	}
	return count
}

func TestSecondAddressIsUsedWithItsPathAndHeaders(t *testing.T) {
	s := newServer(t)
	address := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("X-Team") == "a b" && r.Header.Get("X-Zone") == "1" {
			http.StripPrefix("/tenure", next).ServeHTTP(w, r)
		}
	})
	urls := refusingURL(t) + " , " + strings.Replace(address, "http", "HTTP", 1) + "/tenure/ "
	c := s.client(WithURL(urls), WithHeaders("X-Team: a b\r\n\n X-Zone:1"))
	expect(t, must(c.Lock(background, "a")).Unlock(), nil)
}

func TestAnswerIsReportedUntilItsServerRefusesConnections(t *testing.T) {
	t.Parallel()
	live := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprint(w, `{"type":"urn:tenure:unavailable","code":"unavailable","status":503,"detail":"no majority"}`)
	}))
	defer live.Close()
	quiet := WithLogger(slog.New(slog.NewTextHandler(io.Discard, nil)))
	c := must(New(WithURLs(live.URL, refusingURL(t), refusingURL(t)), quiet))
	attempt := func() error {
		return c.transport.explain(c.transport.send(background, call{path: "locks/a"}, &wire.LockView{}))
	}
	for range 3 {
		expectText(t, attempt(), "no majority")
	}
	live.Close()
	for range 3 {
		expectText(t, attempt(), "connection refused")
	}
}

func TestRetryDelayDoublesUpToASecond(t *testing.T) {
	delays := fmt.Sprint(retryDelay(0, 0), retryDelay(1, 0), retryDelay(1, 1), retryDelay(1<<30, 0))
	expect(t, delays, "50ms 100ms 50ms 1s")
}

// writeCertificate returns the files of a self-signed certificate for 127.0.0.1, and of its key.
func writeCertificate(t *testing.T) (cert, key string) {
	return issueCertificate(t, "test", time.Now().Add(time.Hour), nil)
}

// issueCertificate signs with the key of the issuer, or without an issuer with the new key.
func issueCertificate(t *testing.T, name string, end time.Time, issuer *tls.Certificate) (cert, key string) {
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), IPAddresses: []net.IP{{127, 0, 0, 1}},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: end,
	}
	template.Subject.CommonName = name
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	write := func(kind string, der []byte) string {
		return writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
	}
	der := must(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, &private.PublicKey, issuer.PrivateKey))
	return write("CERTIFICATE", der), write("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private)))
}

func TestTLSVerifiesTheCertificateAndTheHostName(t *testing.T) {
	cert, key := writeCertificate(t)
	s := newSerialServer(t, "--tls-cert="+cert, "--tls-key="+key, "--client-ca="+cert)
	untrusted := s.client(WithConnectTimeout(0))
	t.Setenv("TENURE_CA", cert)
	t.Setenv("TENURE_CERT", cert)
	t.Setenv("TENURE_KEY", key)
	misnamed := s.client(WithConnectTimeout(0), WithURL(strings.Replace(s.url, "127.0.0.1", "localhost", 1)))
	c := s.client()
	expect(t, must(c.Lock(background, "a")).Unlock(), nil)
	onlyHTTP2 := func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol != "h2" {
			return errors.New("the protocol is not HTTP/2")
		}
		return nil
	}
	c = s.client(WithTLS(&tls.Config{RootCAs: c.transport.credentials.roots.Load(), VerifyConnection: onlyHTTP2}))
	must(c.TryLock(background, "b"))
	for c, cause := range map[*Client]any{untrusted: &x509.UnknownAuthorityError{}, misnamed: &x509.HostnameError{}} {
		expect(t, errors.As(receive(t, startLock(background, c, "a")).err, cause), true)
		result := make(chan error, 1)
		go func() { result <- c.Lead(background, "a", nil) }()
		expectError(t, receive(t, result), ErrUnavailable)
	}
}

func attemptRead(c *Client) error {
	return c.transport.send(background, call{path: "locks/a"}, &wire.LockView{})
}

func TestRefusedClientCertificateIsNamedAtEachAttempt(t *testing.T) {
	ca, caKey := writeCertificate(t)
	s := newSerialServer(t, "--tls-cert="+ca, "--tls-key="+caKey, "--client-ca="+ca)
	issuer := must(tls.LoadX509KeyPair(ca, caKey))
	t.Setenv("TENURE_CA", ca)
	use := func(cert, key string) {
		t.Setenv("TENURE_CERT", cert)
		t.Setenv("TENURE_KEY", key)
	}
	expectNamed := func(c *Client) {
		t.Helper()
		for range 24 {
			expectText(t, attemptRead(c), "TENURE_CERT")
		}
	}

	use(issueCertificate(t, "expired", time.Now().Add(-time.Minute), &issuer))
	expired := s.client(WithConnectTimeout(0))
	expectNamed(expired)
	eventually(t, "a call names the certificate", func() bool {
		err := errorOf(expired.TryLock(background, "a"))
		expectError(t, err, ErrUnavailable)
		return strings.Contains(err.Error(), "TENURE_CERT")
	})
	expectNamed(s.client(WithTLS(&tls.Config{
		RootCAs:      expired.transport.credentials.roots.Load(),
		Certificates: []tls.Certificate{expired.transport.credentials.current.Load().certificate},
	})))

	use(writeCertificate(t)) // Its CA has the same name, and another key.
	expectNamed(s.client())

	// Go does not send a certificate whose CA the server has not listed.
	use(issueCertificate(t, "other", time.Now().Add(time.Hour), nil))
	expect(t, attemptRead(s.client()), nil)
	t.Setenv("TENURE_API_KEY", "")
	err := errorOf(s.client(WithAPIKey("")).TryLock(background, "a"))
	expect(t, codeOf(err), "unauthenticated")
	expectText(t, err, "TENURE_CERT")
}

func TestClosedConnectionPointsToTheClientCertificateOnlyIfOneWasSetOrRequired(t *testing.T) {
	t.Parallel()
	pair := []tls.Certificate{must(tls.LoadX509KeyPair(writeCertificate(t)))}
	roots := x509.NewCertPool()
	roots.AddCert(pair[0].Leaf)
	isNamed := func(server *tls.Config, certificates []tls.Certificate) bool {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		defer listener.Close()
		go func() {
			connection := must(listener.Accept())
			defer connection.Close()
			if server != nil && tls.Server(connection, server).Handshake() != nil {
				io.Copy(io.Discard, connection) // A reset could overtake the alert.
			}
		}()
		own := WithTLS(&tls.Config{RootCAs: roots, Certificates: certificates})
		c := must(New(WithURL("https://"+listener.Addr().String()), own))
		return strings.Contains(attemptRead(c).Error(), "TENURE_CERT")
	}
	expect(t, isNamed(&tls.Config{Certificates: pair}, pair), true)
	expect(t, isNamed(&tls.Config{Certificates: pair}, nil), false)
	expect(t, isNamed(nil, pair), false)
	expect(t, isNamed(&tls.Config{Certificates: pair, ClientAuth: tls.RequireAnyClientCert}, nil), true)
}

func TestOnlyResponsesOfTenureAreBelieved(t *testing.T) {
	for _, status := range []int{200, 204, 308, 401, 404, 410, 429, 500} {
		for _, body := range []string{"", "<html>", "{}", "null", `{"code":"session_ended"}`, `{"released":true`} {
			for _, response := range []wire.Response{
				&wire.SessionOpened{}, &wire.KeptAlive{}, &wire.SessionEnded{}, &wire.BatchResults{Expected: 1},
				&wire.Grant{}, &wire.News{}, &wire.Released{}, &wire.LockView{}, &wire.Changes{},
			} {
				err := rawResponse{status: status, body: []byte(body)}.decode(response)
				expect(t, mayHaveEffect(err) && codeOf(err) == fmt.Sprint("http_", status), true)
			}
		}
	}
}

func TestEndlessResponseIsAFailure(t *testing.T) {
	c := must(New(WithTransport(func(*http.Transport) http.RoundTripper {
		return roundTripper(func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: 200, Body: must(os.Open("/dev/zero"))}, nil
		})
	})))
	expectText(t, errorOf(c.transport.roundTrip(background, c.transport.route.Load(), call{}, "")), "more than")
}

func TestForwardProxyIsUsedWithItsPassword(t *testing.T) {
	s, target := newSerialServer(t), refusingURL(t)
	proxy := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasPrefix(r.RequestURI, target) && r.Header.Get("Proxy-Authorization") == "Basic YTpi" {
			next.ServeHTTP(w, r)
		}
	})
	t.Setenv("TENURE_PROXY", strings.Replace(proxy, "//", "//a:b@", 1))
	expect(t, must(s.client(WithURLs(target)).TryLock(background, "a")).Unlock(), nil)
}

func TestOwnTransportSeesTheValuesOfTheCaller(t *testing.T) {
	type key struct{}
	var traced sync.Map
	c := newServer(t).client(WithHeader(http.Header{"x-team": {"a"}}), intercept(func(r *http.Request) {
		if r.Context().Value(key{}) != nil && r.Header.Get("X-Team") == "a" {
			traced.Store(filepath.Base(r.URL.Path), true)
		}
	}))
	expect(t, must(c.Lock(context.WithValue(background, key{}, "span"), "a")).Unlock(), nil)
	for verb, want := range map[string]bool{"acquire": true, "release": true, "wait": false} {
		_, isTraced := traced.Load(verb)
		expect(t, isTraced, want)
	}
}

func TestRenewalOutlastsCallbacksThatFail(t *testing.T) {
	s := newServer(t)
	var calls, keepAlives atomic.Int32
	header := WithHeaderFunc(func(ctx context.Context) (http.Header, error) {
		switch count := calls.Add(1); {
		case count == 1:
			return http.Header{"Authorization": {"Bearer " + testKey}}, nil
		case count%3 == 0:
			panic("bug")
		case count%3 == 1:
			<-ctx.Done()
		}
		return nil, errors.New("no token")
	})
	transport := intercept(func(r *http.Request) {
		if isVerb(r, "keepalive") && keepAlives.Add(1) == 1 {
			panic("bug")
		}
	})
	c := s.client(WithAPIKey("replaced"), WithSessionTTL(6*time.Second), WithGrace(0), header, transport)
	grant := must(c.Lock(background, "a"))
	expectError(t, errorOf(s.client().Lock(background, "a", WithWait(7*time.Second))), ErrHeld)
	expect(t, grant.Unlock(), nil)
}

func TestCampaignWaitsForTheFileOfARotatedKey(t *testing.T) {
	s, elected := newServer(t), make(chan error)
	var created struct{ Key string }
	s.call("POST", "keys", `{"name":"job","roles":["lock"]}`, &created)
	file := writeFile(t, created.Key)
	var acquires atomic.Int32
	c := s.client(WithAPIKeyFile(file), intercept(func(r *http.Request) {
		if isVerb(r, "acquire") {
			acquires.Add(1)
		}
	}))
	expect(t, must(c.Lock(background, "a")).Unlock(), nil)
	s.call("POST", "keys/job/rotate", `{"overlap":0}`, &created)
	eventually(t, "the key is refused", func() bool { return isKeyRefused(errorOf(c.TryLock(background, "b"))) })
	acquires.Store(0)
	go func() { elected <- c.Lead(background, "a", func(context.Context, *Grant) error { return nil }) }()
	eventually(t, "a campaign has failed", func() bool { return acquires.Load() > keyRetriesMax+1 })
	expect(t, os.WriteFile(file, []byte(created.Key), 0o600), nil)
	expect(t, receive(t, elected), nil)
}

func TestReleaseOfSeveralLocksNamesNone(t *testing.T) {
	grant := must(newServer(t).client().LockAll(background, []string{"a", "b"}))
	expect(t, grant.holding.onlyName(), "")
}
