package tenure

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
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

var responses = map[string]string{
	"HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\n{\"token\":7}":                                    "200 7 true",
	"HTTP/1.1 200 OK\r\nCONTENT-LENGTH: 13\r\n\r\n{\"token\": 7 }":                                  "200 7 true",
	"HTTP/1.1 200 OK\r\ncontent-length: 11\r\nconnection: close\r\n\r\n{\"token\":7}":               "200 7 false",
	"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{\"to\r\n7\r\nken\":7}\r\n0\r\n\r\n": "200 7 true",
	"HTTP/1.0 200 OK\r\n\r\n{\"token\":7}":                                                          "200 7 false",
	"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n{\"token\":7}":    "200 7 true",

	"HTTP/1.1 403 Forbidden\r\nContent-Length: 6\r\n\r\n<html>":              "403 http_403 true",
	"HTTP/1.1 409 Conflict\r\nContent-Length: 15\r\n\r\n{\"code\":\"held\"}": "409 held true",
	"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\n<html>":                     "failure",
	"HTTP/1.1 200 OK\r\ncontent-length: 12\r\n\r\n{\"token\":7}":             "failure",
	"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n":              "failure",
	"SSH-2.0\r\n": "failure",
}

func describeResponse(reader io.Reader) string {
	res, err := readResponse(bufio.NewReader(reader))
	if err != nil {
		return "failure"
	}
	return fmt.Sprintf("%d %s%s %t", res.status, res.field("token"), res.Code, res.isReusable)
}

func TestResponsesOfProxiesAreUnderstoodInAnyPieces(t *testing.T) {
	for text, want := range responses {
		expect(t, describeResponse(strings.NewReader(text)), want)
		expect(t, describeResponse(iotest.OneByteReader(strings.NewReader(text))), want)
	}
}

func TestDamagedResponsesCauseNoPanic(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	for text := range responses {
		random := rand.New(rand.NewPCG(seed, 0))
		for range 500 {
			damaged := []byte(text)
			for range random.IntN(4) {
				damaged[random.IntN(len(text))] = text[random.IntN(len(text))] ^ byte(random.IntN(2)<<random.IntN(8))
			}
			describeResponse(bytes.NewReader(damaged[:len(text)-random.IntN(2)*random.IntN(len(text))]))
		}
	}
}

func TestOversizedResponseIsAFailure(t *testing.T) {
	s := newServer(t)
	c := s.client(WithURL(s.proxy(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Write(append([]byte("{}"), bytes.Repeat([]byte(" "), responseBytesMax)...))
	})))
	_, err := c.transport.current.Load().exchange(background, &request{path: "sessions"}, time.Now().Add(eventDelayMax))
	expectError(t, err, io.ErrUnexpectedEOF)
}

func TestClosedIdleConnectionIsReplacedWithoutAMove(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour))
	must(c.Lock(background, "a"))
	p := c.transport.current.Load()
	s.kill()
	s.restart()
	must(c.Lock(background, "b"))
	expect(t, c.transport.current.Load(), p)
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

func TestRetryDelayDoublesUpToASecond(t *testing.T) {
	delays := fmt.Sprint(retryDelay(0, 0), retryDelay(1, 0), retryDelay(1, 1), retryDelay(1<<30, 0))
	expect(t, delays, "50ms 100ms 50ms 1s")
}

// writeCertificate returns the files of a self-signed certificate for 127.0.0.1, and of its key.
func writeCertificate(t *testing.T) (cert, key string) {
	private := must(ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), IPAddresses: []net.IP{{127, 0, 0, 1}},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	template.Subject.CommonName = "test"
	write := func(kind string, der []byte) string {
		return writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
	}
	der := must(x509.CreateCertificate(cryptorand.Reader, template, template, &private.PublicKey, private))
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
	expect(t, len(c.transport.tls.Certificates), 1)
	c = s.client(WithTLS(&tls.Config{RootCAs: c.transport.tls.RootCAs, NextProtos: []string{"h2"}}))
	must(c.Lock(background, "b"))
	expect(t, (<-c.transport.current.Load().idle).Conn.(*tls.Conn).ConnectionState().NegotiatedProtocol, "")
	for c, cause := range map[*Client]any{untrusted: &x509.UnknownAuthorityError{}, misnamed: &x509.HostnameError{}} {
		expect(t, errors.As(receive(t, startLock(background, c, "a")).err, cause), true)
		result := make(chan error, 1)
		go func() { result <- c.Lead(background, "a", nil) }()
		expectError(t, receive(t, result), ErrUnavailable)
	}
}
