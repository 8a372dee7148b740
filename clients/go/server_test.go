package tenure

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	testKey = "key-of-the-tests-of-the-go-client"
	// eventDelayMax is the one limit for all events that tests wait for.
	eventDelayMax = time.Minute
)

var (
	program    string
	background = context.Background()
)

func TestMain(m *testing.M) {
	if program = os.Getenv("TENURE_BIN"); program == "" {
		log.Fatal("TENURE_BIN must be the path of the program tenure")
	}
	for _, setting := range os.Environ() {
		if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "TENURE_") {
			os.Unsetenv(name)
		}
	}
	slog.SetDefault(slog.New(slog.NewTextHandler(io.Discard, nil)))
	// The examples find this server by the environment.
	directory, err := os.MkdirTemp("", "tenure-go-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(directory)
	os.Setenv("XDG_STATE_HOME", directory) // The user can have a local key.
	s := &server{directory: directory}
	s.start("127.0.0.1:0")
	defer s.kill()
	os.Setenv("TENURE_URL", s.url)
	os.Setenv("TENURE_API_KEY", testKey)
	m.Run()
}

// server is a process of `tenure serve`.
type server struct {
	*testing.T
	url, directory string
	flags          []string
	process        *exec.Cmd
}

// newServer starts a server, and lets the test run in parallel with others.
func newServer(t *testing.T, flags ...string) *server {
	t.Parallel()
	return newSerialServer(t, flags...)
}

func newSerialServer(t *testing.T, flags ...string) *server {
	s := &server{T: t, directory: t.TempDir(), flags: flags}
	s.start("127.0.0.1:0")
	t.Cleanup(s.kill)
	return s
}

func (s *server) start(address string) {
	arguments := []string{"serve", "--exit-with-stdin", "--listen=" + address, "--data=" + s.directory}
	if len(s.flags) == 0 {
		s.flags = []string{"--durability=memory"}
	}
	s.process = exec.Command(program, append(arguments, s.flags...)...)
	s.process.Env = []string{"TENURE_CONFIG=" + os.DevNull, "TENURE_API_KEY=" + testKey}
	// A SIGCONT for the process group of the tests must not end a silence.
	s.process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(s.process.StdinPipe())
	output := must(s.process.StdoutPipe())
	s.process.Stderr = s.process.Stdout
	if err := s.process.Start(); err != nil {
		panic(err)
	}
	var seen strings.Builder
	for lines := bufio.NewScanner(output); lines.Scan(); {
		seen.WriteString(lines.Text())
		if _, rest, found := strings.Cut(lines.Text(), "serving at "); found {
			s.url = strings.Fields(rest)[0]
			go io.Copy(io.Discard, output)
			return
		}
	}
	panic("the server has not started: " + seen.String())
}

func (s *server) kill() {
	s.process.Process.Kill()
	s.process.Wait()
}

// silence stops the process, whose connections stay open. The signal alone does not wait for that.
func (s *server) silence() {
	s.process.Process.Signal(syscall.SIGSTOP)
	must(syscall.Wait4(s.process.Process.Pid, nil, syscall.WUNTRACED, nil))
}

func (s *server) restart() { s.start(strings.TrimPrefix(s.url, "http://")) }

func (s *server) client(options ...Option) *Client {
	c := must(New(append([]Option{WithURL(s.url), WithAPIKey(testKey)}, options...)...))
	s.Cleanup(func() { c.CloseContext(timeout(s.T, 0)) }) // Most tests do not unlock their grants.
	return c
}

// call sends a request as an operator.
func (s *server) call(method, path, body string, result any) {
	s.Helper()
	request := must(http.NewRequest(method, s.url+"/v1/"+path, strings.NewReader(body)))
	request.Header = http.Header{"Authorization": {"Bearer " + testKey}, "Content-Type": {"application/json"}}
	request.Close = true
	response := must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	content := must(io.ReadAll(response.Body))
	if response.StatusCode >= 300 || result != nil && json.Unmarshal(content, result) != nil {
		s.Errorf("%s %s: %s", method, path, content)
	}
}

type lockView struct {
	Holders []struct {
		Token                uint64
		Note, Owner, Session string
	}
	History []struct {
		Note, Owner string
		Run         struct{ Outcome string }
	}
	QueueLength int `json:"queue_length"`
}

func (s *server) view(name string) (view lockView) {
	s.call("GET", "locks/"+url.PathEscape(name), "", &view)
	return view
}

func (s *server) breakLock(name string) {
	s.call("POST", "locks/"+name+"/break", `{"any":true,"reason":"maintenance"}`, nil)
}

func (s *server) endSessionOf(name string) {
	s.call("POST", "sessions/"+s.view(name).Holders[0].Session+"/end", `{"reason":"maintenance"}`, nil)
}

func (s *server) awaitQueue(name string, length int) {
	s.Helper()
	eventually(s.T, fmt.Sprint(length, " requests wait"), func() bool { return s.view(name).QueueLength == length })
}

func (s *server) awaitFree(name string) {
	s.Helper()
	eventually(s.T, "the lock is free", func() bool { return len(s.view(name).Holders) == 0 })
}

// proxy returns the URL of a reverse proxy whose handler decides whether and when a request passes.
func (s *server) proxy(handle func(w http.ResponseWriter, r *http.Request, next http.Handler)) string {
	next := httputil.NewSingleHostReverseProxy(must(url.Parse(s.url)))
	next.Transport, next.ErrorLog = &http.Transport{}, log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handle(w, r, next) }))
	s.Cleanup(proxy.Close)
	return proxy.URL
}

func isVerb(r *http.Request, verb string) bool { return strings.HasSuffix(r.URL.Path, "/"+verb) }

type outcome struct {
	grant *Grant
	err   error
}

func startLock(ctx context.Context, c *Client, name string, options ...LockOption) <-chan outcome {
	result := make(chan outcome, 1)
	go func() {
		grant, err := c.Lock(ctx, name, options...)
		result <- outcome{grant, err}
	}()
	return result
}

func receive[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(eventDelayMax):
		t.Fatal("the event has not happened")
		panic("unreachable")
	}
}

func eventually(t *testing.T, event string, hasHappened func() bool) {
	t.Helper()
	// Ever more slowly, because the view of a long queue keeps the server from filling it.
	for start := time.Now(); !hasHappened(); time.Sleep(2*time.Millisecond + time.Since(start)/20) {
		if time.Since(start) > eventDelayMax {
			t.Fatalf("it has not happened that %s", event)
		}
	}
}

func hasGoroutineFrom(function string) bool {
	stacks := make([]byte, 1<<20)
	return strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "created by tenure.invalid/tenure."+function)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func expect[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// expectError checks the kind of an error, and returns its details, which can be empty.
func expectError(t *testing.T, err, kind error) *Error {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got %v, want %v", err, kind)
	}
	return detailsOf(err)
}

func expectText(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Fatalf("got %v, want an error with %q", err, part)
	}
}

func timeout(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(background, limit)
	t.Cleanup(cancel)
	return ctx
}

// inspect reads the state of a client under its mutex.
func inspect[T any](c *Client, read func() T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return read()
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// intercept calls a function before each request of a client.
func intercept(before func(*http.Request)) Option {
	return WithTransport(func(base *http.Transport) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			before(r)
			return base.RoundTrip(r)
		})
	})
}
