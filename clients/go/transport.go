package tenure

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// responseDelayMax is how long after its hold a request has failed.
const responseDelayMax = 5 * time.Second

const responseBytesMax, idleConnectionsMax = 4 << 20, 48

const retryDelayMin, retryDelayMax = 50 * time.Millisecond, time.Second

// forever stands for no limit. Unlike the largest duration, it can be added to another.
const forever = 100 * 365 * 24 * time.Hour

// request is the same in all its attempts, except for the hold.
type request struct {
	path, body    string // after "/v1/"; a JSON object
	hold          time.Duration
	deadline      time.Time     // of all attempts
	prepare       func()        // if there is one, it sets the hold and the body before each attempt
	hasSlot       chan struct{} // closed when a poll need not wait for a slot any longer
	isKeepAlive   bool          // it continues after a move
	mayHaveEffect bool          // an attempt may be queued or executed, now or later
}

// response has the fields of an error, or the body of a success.
type response struct {
	Error
	rejection  error // the Error, or nil after a success
	status     int
	body       string
	isReusable bool // the connection can take another request
}

// transport sends requests to the current address, and moves to the next after a failure.
type transport struct {
	addresses []*url.URL
	headers   string
	tls       *tls.Config
	timeout   time.Duration // the connect timeout
	logger    *slog.Logger
	current   atomic.Pointer[pool]
	failure   atomic.Pointer[error] // the cause of the last move, unless a request has succeeded since
}

// call sends a request until it has a response. It returns nil at the deadline, when ctx ends, and if no address
// has a trusted certificate. The capacity of slots bounds the attempts of all calls that share it.
func (t *transport) call(ctx context.Context, r *request, slots chan struct{}) *response {
	isRelease, untrusted := r.path == "release", 0
	for failures := 0; ctx.Err() == nil && time.Now().Before(r.deadline); failures++ {
		isTaken := take(ctx, slots, r.hasSlot)
		if r.prepare != nil {
			r.prepare()
		}
		res, err := t.send(ctx, t.current.Load(), r)
		if isTaken {
			<-slots
		}
		if res != nil && (!isRelease || res.isFinalForRelease()) {
			return res
		} else if !isUntrusted(err) {
			untrusted = 0
		} else if untrusted++; untrusted >= len(t.addresses) && !isRelease && !r.mayHaveEffect {
			return nil
		}
		backOff(ctx, failures)
	}
	return nil
}

// send makes one attempt, and moves if it fails. Even the last attempt has a second, or its timeout would hide the
// cause of the earlier failures.
func (t *transport) send(ctx context.Context, p *pool, r *request) (*response, error) {
	limit := min(r.hold+responseDelayMax, max(time.Until(r.deadline), time.Second))
	res, err := p.exchange(ctx, r, time.Now().Add(limit))
	if err == nil && (res.status < 502 || res.status > 504) {
		t.failure.Store(nil)
		return &res, nil
	}
	err = cmp.Or(err, res.rejection)
	if ctx.Err() == nil {
		t.move(p, err)
	}
	return nil, err
}

func isUntrusted(err error) bool { return errors.As(err, new(*tls.CertificateVerificationError)) }

// move leaves a pool, unless another request has done so. It logs the first failure of an outage.
func (t *transport) move(from *pool, cause error) {
	if t.current.CompareAndSwap(from, t.newPool((from.index+1)%len(t.addresses))) {
		cause = fmt.Errorf("%s: %w", t.addresses[from.index], cause)
		if t.failure.Swap(&cause) == nil {
			go t.logger.Warn("tenure: request failed", "error", cause)
		}
		from.close()
	}
}

func (t *transport) newPool(index int) *pool {
	ctx, cancel := context.WithCancel(context.Background())
	return &pool{t, index, make(chan *connection, idleConnectionsMax), ctx, cancel}
}

// explain adds the last failure to the error of a call that has no response.
func (t *transport) explain(err error) error {
	if failure := t.failure.Load(); failure != nil {
		return fmt.Errorf("%w: %w", err, *failure)
	}
	return err
}

// pool has the connections to one address, from one move to the next. It replaces [http.Transport], which passes
// each request between three goroutines and so needs much more processor time.
type pool struct {
	transport *transport
	index     int
	idle      chan *connection
	ctx       context.Context // its end closes the connections, also those of waiting requests
	close     context.CancelFunc
}

type connection struct {
	net.Conn
	reader       *bufio.Reader
	base, host   string      // of the URL
	unregister   func() bool // from the context of the pool
	hasKeepAlive atomic.Bool
}

// exchange sends a request on an idle connection. If there is none or the server has closed it, it opens another.
func (p *pool) exchange(ctx context.Context, r *request, deadline time.Time) (response, error) {
	select {
	case c := <-p.idle:
		if res, err := p.exchangeOn(ctx, c, r, deadline); err == nil || p.ctx.Err() != nil {
			return res, err
		}
	default:
	}
	address, dialer := p.transport.addresses[p.index], &net.Dialer{Deadline: deadline}
	dial, port := dialer.DialContext, "80"
	if address.Scheme == "https" {
		dial, port = (&tls.Dialer{NetDialer: dialer, Config: p.transport.tls}).DialContext, "443"
	}
	socket, err := dial(ctx, "tcp", net.JoinHostPort(address.Hostname(), cmp.Or(address.Port(), port)))
	if err != nil {
		return response{}, err
	}
	c := &connection{Conn: socket, reader: bufio.NewReader(nil), base: address.EscapedPath(), host: address.Host}
	c.hasKeepAlive.Store(r.isKeepAlive)
	c.unregister = context.AfterFunc(p.ctx, func() {
		if !c.hasKeepAlive.Load() {
			c.Close()
		}
	})
	return p.exchangeOn(ctx, c, r, deadline)
}

func (p *pool) exchangeOn(ctx context.Context, c *connection, r *request, deadline time.Time) (response, error) {
	stop := context.AfterFunc(ctx, func() { c.Close() })
	c.hasKeepAlive.Store(r.isKeepAlive)
	c.SetDeadline(deadline)
	c.reader.Reset(io.LimitReader(c, responseBytesMax))
	// After a failed write the read fails too, unless the server has sent an error first.
	fmt.Fprintf(c, "POST %s/v1/%s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %d\r\n\r\n%s",
		c.base, r.path, c.host, p.transport.headers, len(r.body), r.body)
	res, err := readResponse(c.reader)
	c.hasKeepAlive.Store(false)
	// Only the server's own 503 is sure. A proxy can send that status after it has passed on the request.
	r.mayHaveEffect = r.mayHaveEffect || err != nil ||
		res.status/100 != 4 && res.Code != "unavailable" || res.Code == "waiting"
	if stop() && err == nil && res.isReusable && p.ctx.Err() == nil {
		select {
		case p.idle <- c:
			return res, nil
		default:
		}
	}
	c.unregister()
	c.Close()
	return res, err
}

func readResponse(reader *bufio.Reader) (response, error) {
	// The server's usual response arrives in one piece, and needs no map of its headers.
	reader.Peek(1) // An error occurs again below.
	buffered, _ := reader.Peek(reader.Buffered())
	if head, body, _ := strings.Cut(string(buffered), "\r\n\r\n"); isPlainSuccess(head, body) {
		return response{status: 200, body: body, isReusable: true}, nil
	}
	head, err := http.ReadResponse(reader, nil)
	for err == nil && head.StatusCode < 200 {
		head, err = http.ReadResponse(reader, nil)
	}
	if err != nil {
		return response{}, err
	}
	body, err := io.ReadAll(head.Body)
	res := response{status: head.StatusCode, body: string(body), isReusable: !head.Close && reader.Buffered() == 0}
	if res.status >= 300 {
		res.Code, res.Detail, res.rejection = fmt.Sprint("http_", res.status), head.Status, &res.Error
		_ = json.Unmarshal(body, &res.Error) // The error page of a proxy leaves it as it is.
		if len(res.Cycle) > 0 {
			res.Detail = describeDeadlock(body)
		}
	}
	// Some proxies send 408 before they close an idle connection.
	isValid := res.status != 408 && (res.status >= 300 || json.Valid(body))
	return res, cmp.Or(err, require(isValid, "the response is not from Tenure"))
}

func isPlainSuccess(head, body string) bool {
	return strings.HasPrefix(head, "HTTP/1.1 200 ") && strings.HasPrefix(body, "{") &&
		!strings.Contains(head, "close") &&
		strings.Contains(head, "\r\ncontent-length: "+strconv.Itoa(len(body))+"\r\n")
}

// isFinalForRelease is false after 401 and 429, and after the error page of a proxy.
func (r *response) isFinalForRelease() bool {
	return r.status != 401 && r.status != 429 && !strings.HasPrefix(r.Code, "http_")
}

// field returns a number or a quoted secret from the body, at a fraction of the cost of encoding/json. No text can
// look like a key, because its quotation marks are escaped.
func (r *response) field(key string) string {
	_, rest, _ := strings.Cut(r.body, `"`+key+`":`)
	return strings.TrimSpace(rest[:max(strings.IndexAny(rest, ",}"), 0)])
}

// retryDelay is the pause after a failure that follows so many others. The jitter is from 0 to 1.
func retryDelay(failures int, jitter float64) time.Duration {
	return time.Duration(float64(min(retryDelayMin<<min(failures, 10), retryDelayMax)) * (1 - jitter/2))
}

// backOff pauses after a failure that follows n others.
func backOff(ctx context.Context, n int) { pause(ctx, retryDelay(n, rand.Float64()), nil) }

// take waits for a slot of a semaphore, in the order of the calls. It fails when ctx ends or stop is closed.
func take(ctx context.Context, slots chan<- struct{}, stop <-chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-stop:
	case <-ctx.Done():
	}
	return false
}

// takeBefore is like take, but fails at the deadline. A free slot needs no timer.
func takeBefore(ctx context.Context, slots chan<- struct{}, deadline time.Time) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return take(ctx, slots, nil)
}

// pause waits until the time has passed, wake is closed or ctx ends, and reports whether the time has passed.
// It needs Go 1.23, which frees a timer that nothing waits for.
func pause(ctx context.Context, limit time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(limit):
		return true
	case <-wake:
	case <-ctx.Done():
	}
	return false
}
