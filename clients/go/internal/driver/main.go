// Driver lets the conformance suite control the client, by the lines that docs/design/clients.md defines.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tenure.invalid/tenure"
)

type driver struct {
	locks       *tenure.Client
	cancels     map[string]context.CancelFunc
	outcomes    map[string]chan string
	grants      sync.Map
	isDisturbed atomic.Bool
}

// idKey is the context key of the ID of an acquire.
type idKey struct{}

func main() {
	d := &driver{cancels: map[string]context.CancelFunc{}, outcomes: map[string]chan string{}}
	logger := slog.New(logHandler{slog.NewTextHandler(os.Stderr, nil), d})
	var err error
	d.locks, err = tenure.New(tenure.WithSessionTTL(parseSeconds(os.Getenv("TENURE_TTL"))), tenure.WithLogger(logger))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		d.execute(words[0], words[1], words[2:])
	}
}

func (d *driver) execute(command, id string, arguments []string) {
	switch command {
	case "acquire":
		d.beginAcquire(id, arguments[0], arguments[1], arguments[2:])
	case "once":
		d.outcomes[id] = make(chan string, 1)
		go d.runOnce(id, arguments[0], parseSeconds(arguments[1]), d.outcomes[id])
	case "finish":
		d.outcomes[id] <- arguments[0]
	case "cancel":
		d.cancels[id]()
		fmt.Println("cancelled", id)
	case "check":
		if d.grant(id).IsValid() {
			fmt.Println("valid", id)
		} else {
			fmt.Println("invalid", id)
		}
	case "release":
		begin(context.Background(), func(ctx context.Context) { reply("released", id, d.grant(id).UnlockContext(ctx)) })
	case "close":
		d.beginClose(id, arguments)
	case "forget":
		d.grants.Delete(id)
		go collectGarbage(2 * time.Second)
	case "disturb":
		d.isDisturbed.Store(true)
		go func() {
			collectGarbage(parseSeconds(arguments[0]))
			d.isDisturbed.Store(false)
			fmt.Println("disturbed", id)
		}()
	default:
		log.Fatalf("unknown command %q", command)
	}
}

func (d *driver) beginAcquire(id, name, wait string, words []string) {
	parent, isPlain := context.Background(), false
	var options []tenure.LockOption
	if wait != "forever" {
		options = append(options, tenure.WithWait(parseSeconds(wait)))
	}
	for _, word := range words {
		switch key, value, _ := strings.Cut(word, "="); key {
		case "under":
			parent = d.grant(value).Context()
		case "at_most":
			options = append(options, tenure.WithAtMost(parseSeconds(value)))
		case "permits":
			permits, _ := strconv.Atoi(value) // The client refuses 0.
			options = append(options, tenure.WithPermits(permits))
		case "plain":
			isPlain = true
		}
	}
	ctx, cancel := context.WithCancelCause(context.WithValue(parent, idKey{}, id))
	cancelled := errors.New("cancelled by the suite")
	d.cancels[id] = func() { cancel(cancelled) }
	begin(ctx, func(ctx context.Context) {
		grant, err := d.locks.Lock(ctx, name, options...)
		switch {
		case errors.Is(context.Cause(ctx), cancelled):
			if err == nil {
				grant.Unlock()
			}
		case err != nil:
			reply("", id, err)
		default:
			d.grants.Store(id, grant)
			fmt.Println("granted", id, grant.Token())
			if !isPlain {
				go reportNotice(id, grant)
			}
		}
	})
}

func (d *driver) runOnce(id, name string, every time.Duration, outcome <-chan string) {
	hasRun, err := d.locks.Once(context.Background(), name, every, func(context.Context, *tenure.Grant) error {
		fmt.Println("running", id)
		if <-outcome == "failed" {
			return errors.New("the job has failed")
		}
		return nil
	})
	if hasRun {
		fmt.Println("ended", id)
	} else {
		reply("skipped", id, err)
	}
}

func (d *driver) beginClose(id string, arguments []string) {
	limit := 10 * time.Second // that of Close
	if len(arguments) > 0 {
		limit = parseSeconds(arguments[0])
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	begin(ctx, func(ctx context.Context) {
		defer cancel()
		if err := d.locks.CloseContext(ctx); err != nil {
			log.Print(err)
		}
		fmt.Println("closed", id)
	})
}

func (d *driver) grant(id string) *tenure.Grant {
	grant, _ := d.grants.Load(id)
	return grant.(*tenure.Grant)
}

// begin starts a call, and returns when it waits or has ended. Goroutines alone begin in any order.
func begin(ctx context.Context, call func(context.Context)) {
	begun := make(chan struct{})
	report := sync.OnceFunc(func() { close(begun) })
	go func() {
		defer report()
		call(observedContext{ctx, report})
	}()
	<-begun
}

// observedContext reports that a call waits for it.
type observedContext struct {
	context.Context
	report func()
}

func (c observedContext) Done() <-chan struct{} {
	c.report()
	return c.Context.Done()
}

func reportNotice(id string, grant *tenure.Grant) {
	<-grant.Context().Done()
	var loss *tenure.LostError
	switch cause := context.Cause(grant.Context()); {
	case errors.As(cause, &loss):
		fmt.Println("stop", id, loss.Reason)
		if !grant.IsValid() {
			fmt.Println("lost", id, loss.Reason, strings.ReplaceAll(cause.Error(), "\n", " "))
		}
	case errors.Is(cause, tenure.ErrRecalled):
		fmt.Println("stop", id, "recalled")
	case errors.Is(cause, tenure.ErrClosed):
		fmt.Println("stop", id, "closed")
	}
}

func reply(success, id string, err error) {
	var rejection *tenure.Error
	switch {
	case err == nil:
		fmt.Println(success, id)
	case errors.Is(err, tenure.ErrHeld):
		fmt.Println("held", id)
	case errors.Is(err, tenure.ErrLost):
		fmt.Println("error", id, "lost")
	case errors.Is(err, tenure.ErrClosed):
		fmt.Println("error", id, "closed")
	case errors.Is(err, tenure.ErrUnavailable), errors.Is(err, tenure.ErrUnknown):
		log.Print(err)
		fmt.Println("error", id, "unavailable", strings.ReplaceAll(err.Error(), "\n", " "))
	case errors.As(err, &rejection):
		fmt.Println("error", id, rejection.Code, rejection.Detail)
	default:
		log.Print(err)
		fmt.Println("error", id, "failed")
	}
}

// logHandler reports dropped grants, and panics during a disturbance.
type logHandler struct {
	slog.Handler
	driver *driver
}

func (h logHandler) Handle(ctx context.Context, record slog.Record) error {
	if h.driver.isDisturbed.Load() {
		panic("the logger is disturbed")
	}
	if strings.Contains(record.Message, "dropped") {
		fmt.Println("leaked", ctx.Value(idKey{}))
	}
	return h.Handler.Handle(ctx, record)
}

func collectGarbage(duration time.Duration) {
	for start := time.Now(); time.Since(start) < duration; time.Sleep(50 * time.Millisecond) {
		runtime.GC()
	}
}

func parseSeconds(text string) time.Duration {
	duration, err := time.ParseDuration(text + "s")
	if err != nil {
		log.Fatal(err)
	}
	return duration
}
