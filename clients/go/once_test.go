package tenure

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// leapDays has periods that do not end during a test.
var leapDays = WithSchedule("0 12 29 2 *")

func doNothing(context.Context, *Grant) error { return nil }

// awaitRuns compares the kind, outcome and detail of each run, newest first.
func (s *server) awaitRuns(name, want string) {
	s.Helper()
	s.awaitFree(name)
	var job struct {
		Runs []struct{ Kind, Outcome, Detail string }
	}
	s.call("GET", "jobs/"+name, "", &job)
	var runs []string
	for _, run := range job.Runs {
		runs = append(runs, strings.TrimSpace(run.Kind+" "+run.Outcome+" "+run.Detail))
	}
	expect(s.T, strings.Join(runs, ", "), want)
}

func (s *server) sessions() []struct {
	ID  string
	TTL float64
} {
	var list struct {
		Sessions []struct {
			ID  string
			TTL float64
		}
	}
	s.call("GET", "sessions", "", &list)
	return list.Sessions
}

// clientAtSessionLimit returns a client that has opened the only session that its key allows.
func (s *server) clientAtSessionLimit(options ...Option) *Client {
	var made struct{ Key string }
	s.call("POST", "keys", `{"name": "one", "roles": ["lock"], "sessions": 1}`, &made)
	c := s.client(append(options, WithAPIKey(made.Key))...)
	expect(s.T, c.Do(background, "other", doNothing), nil)
	return c
}

func TestFailedRunOfOnceCountsAlsoForTheCommandLine(t *testing.T) {
	s := newServer(t)
	c, failure := s.client(), errors.New("failure")
	job := func(context.Context, *Grant) error { return failure }
	hasRun, err := c.Once(background, "a", time.Hour, job)
	expect(t, hasRun && errors.Is(err, failure), true)
	expect(t, must(c.Once(background, "a", time.Hour, job)), false)

	once := func(name string, status int) string {
		command := exec.Command(program, "once", name, "--every=1h", "--", "echo", "ran")
		command.Env = append(os.Environ(), "TENURE_URL="+s.url)
		output, _ := command.Output()
		expect(t, command.ProcessState.ExitCode(), status)
		return string(output)
	}
	expect(t, once("a", 1)+once("b", 0), "ran\n")
	expect(t, must(c.Once(background, "b", time.Hour, job)), false)
}

func TestRunOfOnceRecordsItsOutcome(t *testing.T) {
	s := newServer(t)
	expectOutcomesInNotes(t, s, s.client())
}

func TestRunOfOnceRecordsItsOutcomeAtTheLimitOfSessions(t *testing.T) {
	s := newServer(t)
	expectOutcomesInNotes(t, s, s.clientAtSessionLimit())
}

func expectOutcomesInNotes(t *testing.T, s *server, c *Client) {
	failure, longNote := errors.New("failure"), "x"+strings.Repeat("é", 511)
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	fail := func(context.Context, *Grant) error { return failure }
	c.Once(ctx, "finished", time.Hour, func(context.Context, *Grant) error { return nil })
	c.Once(ctx, "failed", time.Hour, fail)
	c.Once(ctx, "long", time.Hour, fail, WithNote(longNote))
	func() {
		defer func() { expect(t, recover(), "bug") }()
		c.Once(ctx, "panicked", time.Hour, func(context.Context, *Grant) error { panic("bug") })
	}()
	c.Once(ctx, "stopped", time.Hour, func(context.Context, *Grant) error { cancel(); return ctx.Err() })
	for name, note := range map[string]string{
		"finished": defaultNote(),
		"failed":   "failed: " + defaultNote(),
		"long":     "failed: " + longNote[:1015],
		"panicked": "failed: " + defaultNote(),
		"stopped":  "stopped, cancelled: " + defaultNote(),
	} {
		s.awaitFree(name)
		run := s.view(name).History[0]
		expect(t, run.Note, note)
		expect(t, strings.HasPrefix(run.Owner, "once-"), true)
	}
}

func TestJobThatUnlocksItsGrantIsNotStopped(t *testing.T) {
	s := newServer(t)
	must(s.client().Once(background, "a", time.Hour, func(_ context.Context, grant *Grant) error { return grant.Unlock() }))
	s.awaitRuns("a", "scheduled finished")
}

func TestIntervalUsesTheSessionOfTheClientIfItGetsNoOther(t *testing.T) {
	s := newServer(t)
	c := s.clientAtSessionLimit()
	expect(t, must(c.Once(background, "a", time.Hour, doNothing)), true)
	expect(t, must(c.Once(background, "a", time.Hour, doNothing)), false)
	s.awaitRuns("a", "scheduled finished")
	for _, option := range []LockOption{WithRetries(1), WithRunTTL(time.Hour), WithLockDelay(time.Second)} {
		expect(t, codeOf(errorOf(c.Once(background, "b", time.Hour, doNothing, option))), "limit")
	}
}

func TestSharedJobHasOnlyAnInterval(t *testing.T) {
	c := newServer(t).client()
	for name, kind := range map[string]LockOption{"shared": WithShared(), "semaphore": WithPermits(2)} {
		expect(t, must(c.Once(background, name, time.Hour, doNothing, kind, WithStartWait(0))), true)
		expectText(t, errorOf(c.Once(background, name, 0, nil, kind, leapDays)), "WithRerun cannot be used with WithShared")
		expectText(t, errorOf(c.Once(background, name, time.Hour, nil, kind, WithOverdueAfter(time.Hour))), "WithOverdueAfter")
	}
}

// startRun returns when a job has begun that ends with its context.
func startRun(t *testing.T, c *Client, name string) {
	begun := make(chan struct{})
	go c.Once(background, name, time.Hour, func(ctx context.Context, _ *Grant) error {
		close(begun)
		<-ctx.Done()
		return ctx.Err()
	})
	receive(t, begun)
}

func TestCloseRecordsOpenRunsAsStopped(t *testing.T) {
	s := newServer(t)
	c := s.client()
	startRun(t, c, "a")
	startRun(t, c, "b")
	expect(t, c.Close(), nil)
	for _, name := range []string{"a", "b"} {
		run := s.view(name).History[0]
		expect(t, run.Run.Outcome, "stopped")
		expect(t, run.Note, "stopped, client closed: "+defaultNote())
	}
}

func TestScheduledJobIsRetriedSkippedAndRerun(t *testing.T) {
	s := newServer(t)
	c := s.client()
	expectText(t, errorOf(c.Once(background, "a", 0, func(_ context.Context, grant *Grant) error {
		expect(t, s.sessions()[0].TTL, 600)
		expect(t, grant.Unlock(), nil)
		return errors.New("disk full")
	}, leapDays, WithHungAfter(time.Hour))), "disk full")
	unlock := func(_ context.Context, grant *Grant) error { return grant.Unlock() }
	expect(t, must(c.Once(background, "a", 0, unlock, leapDays, WithRetries(2))), true)
	expect(t, must(c.Once(background, "a", 0, doNothing, leapDays, WithRetries(2))), false)
	expect(t, must(c.Once(background, "a", 0, doNothing, leapDays, WithRerun())), true)
	s.awaitRuns("a", "rerun finished, retry finished, scheduled failed *errors.errorString")
	eventually(t, "all runs end", func() bool { return inspect(c, func() bool { return len(c.runs) == 0 }) })
	expect(t, len(s.sessions()), 0)
}

func TestWrongOrChangedScheduleIsReported(t *testing.T) {
	w := blockedWriter{make(chan struct{}, 10), make(chan struct{})}
	close(w.proceed)
	c := newServer(t).client(WithLogger(slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))))
	expectText(t, errorOf(c.Once(background, "a", 0, nil, leapDays, WithTimeZone("Europe/Bern"))), "Europe/Bern")
	expectText(t, errorOf(c.Once(background, "a", time.Hour, nil, leapDays)), "every")
	expectText(t, errorOf(c.Lock(background, "a", leapDays)), "only Once")
	must(c.Once(background, "a", time.Hour, doNothing))
	must(c.Once(background, "a", 0, doNothing, leapDays))
	receive(t, w.entered)
}

func TestDueJobWaitsForItsLockUntilClose(t *testing.T) {
	s, results := newServer(t), make(chan error)
	var lease struct{ Lease string }
	s.call("POST", "locks/a/acquire", `{"ttl":600}`, &lease)
	s.call("POST", "locks/b/acquire", `{"ttl":600}`, nil)
	var starts atomic.Int64
	c := s.client(intercept(func(r *http.Request) {
		if isVerb(r, "start") {
			starts.Add(1)
		}
	}))
	wait := func(name string) {
		starts.Store(0)
		go func() { results <- errorOf(c.Once(background, name, 0, doNothing, leapDays)) }()
		eventually(t, "it starts again", func() bool { return starts.Load() > 1 })
	}
	wait("a")
	s.call("POST", "release", `{"lease":"`+lease.Lease+`"}`, nil)
	expect(t, receive(t, results), nil)
	s.awaitRuns("a", "scheduled finished")
	wait("b")
	expect(t, c.Close(), nil)
	expectError(t, receive(t, results), ErrClosed)
}

func TestStartOutlastsItsSession(t *testing.T) {
	s := newServer(t)
	var hasEnded atomic.Bool
	c := s.client(intercept(func(r *http.Request) {
		if isVerb(r, "start") && !hasEnded.Swap(true) {
			s.call("POST", "sessions/"+s.sessions()[0].ID+"/end", `{"reason":"maintenance"}`, nil)
		}
	}))
	expect(t, must(c.Once(background, "a", time.Hour, doNothing)), true)
}

func TestCancelledStartLeavesTheJobDue(t *testing.T) {
	s := newServer(t)
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	c := s.client(WithURL(s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isVerb(r, "start") {
			w = httptest.NewRecorder()
			defer cancel()
		}
		next.ServeHTTP(w, r)
	})))
	expectError(t, errorOf(c.Once(ctx, "a", time.Hour, nil)), context.Canceled)
	s.awaitRuns("a", "")
}

func TestRunHasTheNoticesOfAGrant(t *testing.T) {
	s := newServer(t)
	c := s.client(WithGrace(0))
	_, err := c.Once(background, "a", time.Hour, func(ctx context.Context, _ *Grant) error {
		expect(t, codeOf(errorOf(c.Lock(ctx, "a"))), "already_held")
		return errorOf(c.Once(ctx, "inner", time.Hour, func(ctx context.Context, _ *Grant) error {
			s.breakLock("a")
			receive(t, ctx.Done())
			return ctx.Err()
		}))
	})
	expect(t, expectError(t, err, ErrLost).Reason, "broken")
	s.awaitRuns("inner", "scheduled stopped cancelled")
	_, err = c.Once(background, "slow", time.Hour, func(context.Context, *Grant) error {
		s.awaitRuns("slow", "scheduled stopped lock lost")
		return nil
	}, WithAtMost(time.Millisecond), WithRunTTL(time.Hour))
	expect(t, expectError(t, err, ErrLost).Reason, "at_most")
}

func TestFinishReportsALossThatNoNoticeHas(t *testing.T) {
	s := newServer(t)
	c := s.client(intercept(func(r *http.Request) {
		if isVerb(r, "finish") {
			s.breakLock("a")
		}
	}))
	expect(t, expectError(t, errorOf(c.Once(background, "a", time.Hour, doNothing)), ErrLost).Why, "maintenance")
}

func TestReportOfAFailureIsRepeatedAtTheLimitOfSessions(t *testing.T) {
	s := newServer(t)
	var renewals atomic.Int64
	proxy := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isVerb(r, "renew") && renewals.Add(1) < 9 {
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})
	c := s.clientAtSessionLimit(WithSessionTTL(time.Hour), WithURL(proxy))
	expectError(t, errorOf(c.Once(background, "a", time.Hour, func(context.Context, *Grant) error { return io.EOF })), io.EOF)
	s.awaitRuns("a", "scheduled failed")
}
