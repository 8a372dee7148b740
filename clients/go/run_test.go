package tenure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	_ "time/tzdata"
)

// warnings receives the lines of a logger.
type warnings chan string

func newWarnings() (warnings, Option) {
	w := make(warnings, 100)
	return w, WithLogger(slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn})))
}

func (w warnings) Write(line []byte) (int, error) {
	w <- string(line)
	return len(line), nil
}

func (w warnings) await(t *testing.T, part string) {
	t.Helper()
	for !strings.Contains(receive(t, w), part) {
	}
}

func bodyOf(r *http.Request) string {
	body := must(io.ReadAll(r.Body))
	r.Body = io.NopCloser(bytes.NewReader(body))
	return string(body)
}

func isLongPoll(r *http.Request) bool {
	return isVerb(r, "start") && strings.Contains(bodyOf(r), "continuation")
}

// startWaiting returns when a due job is in the queue of a lock that another client has.
func (s *server) startWaiting(ctx context.Context, c *Client, name string, options ...LockOption) (*Grant, chan error) {
	blocker, result := must(s.client(WithSessionTTL(time.Hour)).Lock(background, name)), make(chan error, 1)
	options = append(options, leapDays, WithTimeZone("UTC"))
	go func() { result <- errorOf(c.Once(ctx, name, 0, doNothing, options...)) }()
	s.awaitQueue(name, 1)
	return blocker, result
}

func TestRunKnowsItsScheduledTime(t *testing.T) {
	c := newServer(t).client()
	var at time.Time
	record := func(_ context.Context, grant *Grant) error { at = grant.ScheduledAt(); return nil }
	must(c.Once(background, "a", 0, record, leapDays, WithTimeZone("Europe/Berlin")))
	expect(t, at.Format("01-02 15:04 MST"), "02-29 11:00 UTC")
	must(c.Once(background, "b", time.Hour, record))
	expect(t, at.IsZero(), true)
}

func TestStartWaitsLongerThanItsTTLAndTheConnectTimeout(t *testing.T) {
	s := newServer(t)
	var polls, sessions, keepAlives atomic.Int64
	c := s.client(WithConnectTimeout(3*time.Second), WithGrace(0), intercept(func(r *http.Request) {
		switch {
		case isLongPoll(r):
			polls.Add(1)
		case isVerb(r, "sessions"):
			sessions.Add(1)
		case isVerb(r, "keepalive"):
			keepAlives.Add(1)
		}
	}))
	blocker, result := s.startWaiting(background, c, "a", WithRunTTL(3*time.Second))
	eventually(t, "more than a TTL has passed", func() bool { return keepAlives.Load() >= 4 })
	expect(t, errors.Join(blocker.Unlock(), receive(t, result)), nil)
	s.awaitRuns("a", "scheduled finished")
	expect(t, sessions.Load(), 1)
	expect(t, polls.Load() < keepAlives.Load(), true)
}

func TestWaitingStartsLeaveTheSlotsToOtherCalls(t *testing.T) {
	s := newServer(t)
	var polls atomic.Int64
	c := s.client(intercept(func(r *http.Request) {
		if isLongPoll(r) {
			polls.Add(1)
			defer polls.Add(-1)
			<-r.Context().Done()
		}
	}))
	for i := range shortCallsMax + 1 {
		s.startWaiting(background, c, fmt.Sprint(i))
	}
	eventually(t, "all wait together", func() bool { return polls.Load() > shortCallsMax })
	expect(t, c.Do(background, "other", doNothing), nil)
}

func TestEndOfTheContextFreesThePlaceOfAStart(t *testing.T) {
	s := newServer(t)
	c := s.client()
	blocker, result := s.startWaiting(timeout(t, 3*time.Second), c, "a")
	err := receive(t, result)
	expectError(t, err, context.DeadlineExceeded)
	expect(t, errors.Is(err, ErrUnknown), false)
	s.awaitQueue("a", 0)
	expect(t, blocker.Unlock(), nil)
	expect(t, must(c.Once(background, "a", 0, doNothing, leapDays)), true)
	s.awaitRuns("a", "scheduled finished")
}

func TestFirstStartKeepsItsPlaceAndOutlastsALostResponse(t *testing.T) {
	s := newServer(t)
	var hasLost atomic.Bool
	c := s.client(WithURL(s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isLongPoll(r) && !hasLost.Swap(true) {
			next.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})))
	blocker, result := s.startWaiting(background, c, "a")
	expect(t, must(s.client().Once(background, "a", 0, nil, leapDays)), false)
	expect(t, errors.Join(blocker.Unlock(), receive(t, result)), nil)
	s.awaitRuns("a", "scheduled finished")
}

func TestStartIsSkippedAtTheLimitOfItsWait(t *testing.T) {
	s := newServer(t)
	w, logger := newWarnings()
	c := s.client(logger)
	s.call("POST", "locks/a/acquire", `{"ttl":600}`, nil)
	for _, wait := range []time.Duration{0, 200 * time.Millisecond} {
		expect(t, must(c.Once(background, "a", 0, nil, leapDays, WithTimeZone("UTC"), WithStartWait(wait))), false)
		w.await(t, "name=a")
		s.awaitQueue("a", 0)
	}
	expectText(t, errorOf(c.Once(background, "a", 0, nil, leapDays, WithStartWait(-1))), "WithStartWait")
	expectText(t, errorOf(c.Lock(background, "a", WithStartWait(0))), "only Once")
	expect(t, must(c.Once(background, "b", 0, doNothing, leapDays, WithStartWait(forever/2))), true)
}

func TestStartHasItsLatenessAndWithoutAZoneTheOffsets(t *testing.T) {
	starts := make(chan string, 100)
	c := newServer(t).client(intercept(func(r *http.Request) {
		if isVerb(r, "start") {
			starts <- bodyOf(r)
		}
	}))
	must(c.Once(background, "a", 0, doNothing, leapDays, WithTimeZone("UTC")))
	must(c.Once(background, "b", time.Hour, doNothing))
	expect(t, strings.Contains(<-starts+<-starts, "utc_offsets"), false)
	must(c.Once(background, "a", 0, doNothing, leapDays, WithOverdueAfter(time.Hour)))
	expect(t, strings.Contains(<-starts, `"overdue_after":3600,"utc_offsets":[`), true)
	winter := time.Date(2026, 1, 1, 0, 0, 0, 0, must(time.LoadLocation("America/New_York")))
	expect(t, fmt.Sprint(utcOffsets(winter)), "[-18000 -14400]")
}

func TestNewJobTakesTheZoneOfTheHostAndAnExistingOneKeepsItsOwn(t *testing.T) {
	if os.Getenv("TZ") != "Asia/Tokyo" { // Go reads the variable only once in a process.
		command := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		command.Env = []string{"TENURE_BIN=" + program, "TZ=Asia/Tokyo"}
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	c := newServer(t).client()
	var at time.Time
	record := func(_ context.Context, grant *Grant) error { at = grant.ScheduledAt(); return nil }
	must(c.Once(background, "a", 0, record, leapDays))
	expect(t, at.Format("01-02 15:04"), "02-29 03:00")
	must(c.Once(background, "b", 0, doNothing, leapDays, WithTimeZone("Europe/Berlin")))
	expect(t, must(c.Once(background, "b", 0, nil, leapDays)), false)
	must(c.Once(background, "b", 0, record, leapDays, WithRerun()))
	expect(t, at.Format("01-02 15:04"), "02-29 11:00")
}

func TestZoneHasOnlyANameThatFitsItsOffsets(t *testing.T) {
	directory := t.TempDir()
	expect(t, os.MkdirAll(directory+"/zoneinfo/Asia/Tokyo", 0o700), nil)
	expect(t, os.Symlink("zoneinfo/Asia/Tokyo", directory+"/link"), nil)
	april := time.Date(2026, 4, 10, 0, 0, 0, 0, time.UTC)
	for zone, want := range map[*time.Location]string{
		must(time.LoadLocation("Atlantic/Azores")): "Atlantic/Azores",
		must(time.LoadLocation("Etc/UTC")):         "UTC",
		time.FixedZone("Local", 0):                 "UTC",
		time.FixedZone("Local", 60):                "",
		time.FixedZone(directory, 9*3600):          "",
		time.FixedZone(directory+"/link", 9*3600):  "Asia/Tokyo",
		time.FixedZone(directory+"/link", 3600):    "",
	} {
		expect(t, zoneName(april.In(zone)), want)
	}
}

func TestAmbiguousScheduleAndSkipAfterAFailureAreLogged(t *testing.T) {
	w, logger := newWarnings()
	c := newServer(t).client(logger)
	must(c.Once(background, "a", 0, doNothing, WithSchedule("0 0 9 ? * 2-6"), WithTimeZone("UTC")))
	w.await(t, "name=a")
	for range 2 {
		c.Once(background, "b", time.Hour, func(context.Context, *Grant) error { return io.EOF })
	}
	w.await(t, "failed")
}

func TestOnlyTheTypeOfAnErrorOrPanicIsStored(t *testing.T) {
	s, text := newServer(t), errors.New("secret")
	c, request := s.client(), &url.Error{URL: "https://hooks.invalid/secret", Err: text}
	for i, test := range []struct {
		err  error
		want string
	}{
		{text, "*errors.errorString"},
		{fmt.Errorf("secret: %w", text), "*errors.errorString"},
		{fmt.Errorf("secret: %w", request), "*url.Error"},
		{errors.Join(request, text), "*url.Error"},
		{fmt.Errorf("%w: %w", text, request), "*url.Error"},
		{&fs.PathError{Path: "secret", Err: request}, "*url.Error"},
		{(*url.Error)(nil), "*url.Error"},
	} {
		name := fmt.Sprint("error-", i)
		_, err := c.Once(background, name, time.Hour, func(context.Context, *Grant) error { return test.err })
		expect(t, err, test.err)
		s.awaitRuns(name, "scheduled failed "+test.want)
	}
	for i, test := range []struct {
		value any
		want  string
	}{{"secret", "panic: string"}, {fmt.Errorf("%w", request), "panic: *url.Error"}, {nil, "runtime.Goexit"}} {
		name, recovered := fmt.Sprint("panic-", i), make(chan any)
		go func() {
			defer func() { recovered <- recover() }()
			c.Once(background, name, time.Hour, func(context.Context, *Grant) error {
				if test.value == nil {
					runtime.Goexit()
				}
				panic(test.value)
			})
		}()
		expect(t, receive(t, recovered), test.value)
		s.awaitRuns(name, "scheduled failed "+test.want)
	}
}
