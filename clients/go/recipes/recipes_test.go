package recipes

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

const (
	key           = "key-of-the-tests-of-the-go-recipes"
	interval      = 500 * time.Millisecond
	eventDelayMax = time.Minute
)

// TestMain runs a recipe instead of the tests if RECIPE names one.
func TestMain(m *testing.M) {
	var err error
	switch os.Getenv("RECIPE") {
	case "http":
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		fmt.Println("listening at", listener.Addr())
		err = serve(must(tenure.New()), reportingListener{listener}, work)
	case "gocron":
		err = schedule(must(tenure.New()), interval, work)
	case "leader":
		fmt.Println("lead:", lead(must(tenure.New()), work))
	default:
		m.Run()
	}
	if err != nil {
		log.Fatal(err)
	}
}

// work ignores its context, like a blocking call, until the test closes its input. Then it obeys the context.
func work(ctx context.Context, grant *tenure.Grant) error {
	fmt.Println("working")
	stop := context.AfterFunc(ctx, func() { fmt.Println("stopping") })
	defer stop()
	must(io.ReadAll(os.Stdin))
	fmt.Println("valid:", grant.IsValid())
	fmt.Println("context:", ctx.Err())
	return ctx.Err()
}

type reportingListener struct{ net.Listener }

func (l reportingListener) Close() error {
	fmt.Println("stopping")
	return l.Listener.Close()
}

func withEachSignal(t *testing.T, test func(t *testing.T, signal os.Signal, url string)) {
	t.Parallel()
	for _, signal := range []os.Signal{syscall.SIGTERM, syscall.SIGINT} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			_, url := startServer(t)
			test(t, signal, url)
		})
	}
}

func TestPaymentFinishesUnderItsLockAfterASignal(t *testing.T) {
	withEachSignal(t, func(t *testing.T, signal os.Signal, url string) {
		service := startRecipe(t, "http", url)
		address, first := service.await("listening at "), make(chan int, 1)
		go func() { first <- postPayment(address) }()
		service.await("working")
		expect(t, postPayment(address), http.StatusConflict)
		service.stopDuringWork(signal, url, "account/1")
		expect(t, service.Wait(), nil)
		expect(t, <-first, http.StatusNoContent)
		expectFree(t, url, "account/1")
	})
}

func TestPaymentWithoutAServerIs503(t *testing.T) {
	t.Parallel()
	server, url := startServer(t)
	expect(t, server.Process.Signal(syscall.SIGSTOP), nil)
	must(syscall.Wait4(server.Process.Pid, nil, syscall.WUNTRACED, nil))
	expect(t, postPayment(startRecipe(t, "http", url).await("listening at ")), http.StatusServiceUnavailable)
}

func TestScheduledJobFinishesAfterASignal(t *testing.T) {
	withEachSignal(t, func(t *testing.T, signal os.Signal, url string) {
		service := startRecipe(t, "gocron", url)
		service.await("working")
		expect(t, service.Process.Signal(signal), nil)
		// Longer than the 10 s for which gocron waits by default.
		service.endWorkAfter(11*time.Second, url, "report")
		expect(t, service.await("context: "), "<nil>")
		expect(t, service.Wait(), nil)
		expectFree(t, url, "report")
	})
}

func TestLeaderResignsAtASignal(t *testing.T) {
	withEachSignal(t, func(t *testing.T, signal os.Signal, url string) {
		service := startRecipe(t, "leader", url)
		service.await("working")
		service.stopDuringWork(signal, url, "scheduler")
		service.await("lead: context canceled")
		expect(t, service.Wait(), nil)
		expectFree(t, url, "scheduler")
	})
}

func TestThreeSchedulersRunAJobOncePerInterval(t *testing.T) {
	server, start := tenuretest.NewServer(t), time.Now()
	runs, results := make(chan struct{}, 1000), make(chan error)
	report := func(context.Context, *tenure.Grant) error { runs <- struct{}{}; return nil }
	for range 3 {
		locks := server.Client()
		go func() { results <- schedule(locks, interval, report) }()
	}
	for range 5 {
		<-runs
	}
	expect(t, time.Since(start) > 4*interval, true)
	expect(t, syscall.Kill(os.Getpid(), syscall.SIGTERM), nil)
	expect(t, errors.Join(<-results, <-results, <-results), nil)
}

func TestPageHasTheseRecipes(t *testing.T) {
	page := string(must(os.ReadFile("../../../docs/program/go.md")))
	for _, file := range []string{"http.go", "gocron.go", "leader.go", "fencing.go", "tracing.go"} {
		_, function, _ := strings.Cut(string(must(os.ReadFile(file))), "\nfunc ")
		if !strings.Contains(page, "```go\nfunc "+function+"```") {
			t.Errorf("docs/program/go.md differs from %s", file)
		}
	}
}

type process struct {
	*exec.Cmd
	t      *testing.T
	input  io.Closer
	output *bufio.Scanner
}

func start(t *testing.T, environment []string, program string, arguments ...string) *process {
	ctx, cancel := context.WithTimeout(context.Background(), eventDelayMax)
	p := &process{Cmd: exec.CommandContext(ctx, program, arguments...), t: t}
	p.Env = append(environment, "TENURE_API_KEY="+key)
	p.input, p.output = must(p.StdinPipe()), bufio.NewScanner(must(p.StdoutPipe()))
	p.Stderr = p.Stdout
	t.Cleanup(func() { cancel(); p.Wait() })
	expect(t, p.Start(), nil)
	return p
}

func startServer(t *testing.T) (server *process, url string) {
	server = start(t, []string{"TENURE_CONFIG=" + os.DevNull}, os.Getenv("TENURE_BIN"),
		"serve", "--exit-with-stdin", "--listen=127.0.0.1:0", "--durability=memory", "--data="+t.TempDir())
	return server, strings.Fields(server.await("serving at "))[0]
}

func startRecipe(t *testing.T, name, url string) *process {
	return start(t, []string{"RECIPE=" + name, "TENURE_URL=" + url}, must(os.Executable()))
}

// await returns the rest of the next line with this text.
func (p *process) await(text string) string {
	p.t.Helper()
	for p.output.Scan() {
		p.t.Log(p.output.Text())
		if _, rest, found := strings.Cut(p.output.Text(), text); found {
			return rest
		}
	}
	p.t.Fatalf("the process has ended without %q", text)
	return ""
}

func (p *process) stopDuringWork(signal os.Signal, url, name string) {
	expect(p.t, p.Process.Signal(signal), nil)
	p.await("stopping")
	p.endWorkAfter(2*interval, url, name)
}

// endWorkAfter checks that the lock is held until the work ends.
func (p *process) endWorkAfter(wait time.Duration, url, name string) {
	rival := must(tenure.New(tenure.WithURLs(url), tenure.WithAPIKey(key)))
	defer rival.Close()
	_, err := rival.Lock(context.Background(), name, tenure.WithWait(wait))
	expect(p.t, errors.Is(err, tenure.ErrHeld), true)
	p.input.Close()
	expect(p.t, p.await("valid: "), "true")
}

func expectFree(t *testing.T, url, name string) {
	rival := must(tenure.New(tenure.WithURLs(url), tenure.WithAPIKey(key)))
	defer rival.Close()
	expect(t, must(rival.TryLock(context.Background(), name)).Unlock(), nil)
}

func postPayment(address string) int {
	response := must(http.Post("http://"+address+"/accounts/1/payments", "", nil))
	response.Body.Close()
	return response.StatusCode
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expect[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
