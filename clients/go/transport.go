package tenure

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

const (
	// responseDelayMax is how long after its hold a request has failed.
	responseDelayMax = 5 * time.Second
	// holdMax is short, because behind a load balancer no other request shows that the node of a wait is silent.
	holdMax          = 5 * time.Second
	responseBytesMax = 16 << 20
	// shortCallsMax bounds the acquires and releases in flight, each of which needs a connection of HTTP/1.1.
	shortCallsMax = 16
	// newWorkCallsMax leaves the other connections to essential calls.
	newWorkCallsMax = 12
)

type callKind int

const (
	shortCall      callKind = iota // the server responds at once
	heldCall                       // the server holds the response back for holdMax
	keepAliveCall                  // its session sends the further copies
	comparisonCall                 // it takes no slot, and has no copies
	callKinds
)

// A call is an HTTP request: a POST if it has a body, otherwise a GET.
type call struct {
	kind          callKind
	isEssential   bool   // it ends a grant, a request or a session
	isIndependent bool   // its entries must not wait for each other
	path          string // after "/v1/"
	body          any
}

// An answer is Tenure's 503 from one address.
type answer struct {
	address *url.URL
	err     error
}

// transport sends calls to the current address, and moves to the next after a failure.
type transport struct {
	addresses    []*url.URL
	credentials  *credentials
	headers      *headers
	proxy        func(*http.Request) (*url.URL, error)
	wrap         func(*http.Transport) http.RoundTripper
	log          *logger
	slots        semaphore       // for short calls
	newWorkSlots nestedSemaphore // for those that are not essential
	hasGrants    func() bool

	route          atomic.Pointer[route]
	outage         atomic.Pointer[error]     // the last failure, unless Tenure has responded since
	lastAnswer     atomic.Pointer[answer]    // of this outage, unless a connection to its address has failed since
	respondedAt    atomic.Pointer[time.Time] // when Tenure has last accepted the key; nil if never
	untrustedMoves atomic.Int64              // in a row, after a certificate that is not trusted
	isClosed       atomic.Bool
}

func newTransport(s *settings, log *logger, hasGrants func() bool) (*transport, error) {
	var err error
	t := &transport{addresses: s.addresses, proxy: s.proxy, wrap: s.wrap, log: log, hasGrants: hasGrants}
	t.slots = make(semaphore, shortCallsMax)
	t.newWorkSlots = nestedSemaphore{part: make(semaphore, newWorkCallsMax), whole: t.slots}
	if t.credentials, err = readCredentials(s); err != nil {
		return nil, err
	}
	if t.headers, err = newHeaders(s, log); err != nil {
		return nil, err
	}
	t.route.Store(t.newRoute(0))
	return t, nil
}

// repeat sends a call until it succeeds or has an error that is final. When ctx ends, it returns a failure.
// isUncertain is true if an attempt had an unknown outcome.
func (t *transport) repeat(
	ctx context.Context, c call, response wire.Response, isTemporary func(error) bool,
) (isUncertain bool, _ error) {
	var last error
	for failures := 0; ctx.Err() == nil; failures++ {
		isCopyUncertain, err := t.sendInTurn(ctx, c, response)
		isUncertain = isUncertain || isCopyUncertain || mayHaveEffect(err)
		if err == nil || !isTemporary(err) {
			return isUncertain, err
		}
		if ctx.Err() == nil {
			last = err
		}
		backOff(ctx, failures, err)
	}
	return isUncertain, &failure{cause: t.explain(last), mayHaveEffect: true}
}

func (t *transport) sendInTurn(ctx context.Context, c call, response wire.Response) (isUncertain bool, err error) {
	if c.kind == shortCall {
		if !t.slotsFor(c).take(ctx) {
			return false, &failure{cause: errNoResponse}
		}
		defer t.slotsFor(c).give()
	}
	return t.sendHedged(ctx, c, response)
}

func (t *transport) slotsFor(c call) limiter {
	if c.isEssential {
		return t.slots
	}
	return t.newWorkSlots
}

// send makes one attempt, and moves if it fails. Its error is a rejection or a failure.
func (t *transport) send(ctx context.Context, c call, response wire.Response) error {
	if c.kind == keepAliveCall {
		return t.sendOn(ctx, t.route.Load(), c, response)
	}
	_, err := t.sendHedged(ctx, c, response)
	return err
}

func (t *transport) sendOn(ctx context.Context, r *route, c call, response wire.Response) error {
	used := t.credentials.current.Load()
	raw, err := t.exchange(ctx, r, c, used.key)
	if err == nil {
		err = checkServerAge(c, response, raw.decode(response))
	}
	if isKeyRefused(err) && t.replaceCredentials(r, used) {
		return &failure{cause: err} // The next attempt has the new ones.
	}
	// Go sends no certificate if the server lists only other CAs. The server then asks for a key.
	if isKeyUnknown(err) && used.key == "" && r.address.Scheme == "https" && t.credentials.hasCertificate() {
		err = fmt.Errorf("%w; %s", err, certificateRefused)
	}
	if isFailure(err) {
		err = fmt.Errorf("%s: %w", r.address, err)
		t.updateAnswer(r.address, err)
		if ctx.Err() == nil && t.mustMove(c.kind, err) {
			t.move(r, err)
		}
	} else if !isKeyUnknown(err) {
		now := time.Now()
		t.respondedAt.Store(&now)
		t.outage.Store(nil)
		t.lastAnswer.Store(nil)
	}
	return err
}

// replaceCredentials reads the files again, and reports whether they differ from what was refused.
func (t *transport) replaceCredentials(r *route, refused *identity) bool {
	current := t.credentials.reload()
	if !current.hasCertificateOf(r.identity) {
		t.replaceRoute(r, r.index)
		return true
	}
	return current.key != refused.key
}

// exchange bounds an attempt by its time limit.
func (t *transport) exchange(ctx context.Context, r *route, c call, key string) (rawResponse, error) {
	limit := responseDelayMax
	if c.kind == heldCall {
		limit += holdMax
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// A caller's transport may report neither event. Then each request counts as sent.
	var needsConnection, hasConnection atomic.Bool
	var hasNewHandshake, hasResponse atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { needsConnection.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { hasConnection.Store(true) },

		TLSHandshakeDone:     func(_ tls.ConnectionState, err error) { hasNewHandshake.Store(err == nil) },
		GotFirstResponseByte: func() { hasResponse.Store(true) },
	})
	raw, err := isolate(ctx, func() (rawResponse, error) { return t.roundTrip(ctx, r, c, key) })
	if err == nil {
		return raw, nil
	}
	isUnsent := ctx.Err() == nil && needsConnection.Load() && !hasConnection.Load()
	if errors.Is(err, errNoResponse) && r.ctx.Err() != nil {
		err = errMoved
	}
	// With TLS 1.3, a server refuses a certificate after the client's handshake, and a reset can overtake its alert.
	isClosedAfterHandshake := ctx.Err() == nil && hasNewHandshake.Load() && !hasResponse.Load()
	if isCertificateAlert(err) || isClosedAfterHandshake && t.credentials.hasCertificate() {
		err = fmt.Errorf("%s: %w", certificateRefused, err)
	}
	return raw, &failure{cause: err, mayHaveEffect: !isUnsent}
}

// roundTrip uses no [http.Client], which would follow redirects.
func (t *transport) roundTrip(ctx context.Context, r *route, c call, key string) (rawResponse, error) {
	defer func() {
		if r.ctx.Err() != nil || t.isClosed.Load() {
			r.closeIdleConnections()
		}
	}()
	request, err := c.newRequest(ctx, r.address)
	if err != nil {
		return rawResponse{}, err
	}
	if err := t.headers.addTo(request, key); err != nil {
		return rawResponse{}, err
	}
	if c.isIndependent {
		request.Header.Set("Tenure-Independent", "true")
	}
	response, err := t.roundTripperOf(&r.pools[c.kind]).RoundTrip(request)
	if err != nil {
		return rawResponse{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, responseBytesMax+1))
	if err != nil {
		return rawResponse{}, fmt.Errorf("the response with status %d is incomplete: %w", response.StatusCode, err)
	}
	if len(body) > responseBytesMax {
		return rawResponse{}, fmt.Errorf("the response has more than %d bytes; check the server's URL", responseBytesMax)
	}
	return rawResponse{status: response.StatusCode, location: response.Header.Get("Location"), body: body}, nil
}

func (c call) newRequest(ctx context.Context, address *url.URL) (*http.Request, error) {
	target := address.String() + "/v1/" + c.path
	if c.body == nil {
		return http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	}
	body, err := json.Marshal(c.body)
	if err != nil {
		return nil, err
	}
	return http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
}

// mustMove keeps a holder at an overloaded server, which still renews its session but may refuse new connections.
func (t *transport) mustMove(kind callKind, err error) bool {
	return isOutage(err) && (!isOverload(err) || kind == keepAliveCall || kind == shortCall && !t.hasGrants())
}

// move leaves a route, unless another request has done so.
func (t *transport) move(from *route, cause error) {
	if !t.replaceRoute(from, (from.index+1)%len(t.addresses)) {
		return
	}
	t.recordOutage(cause)
	if isUntrusted(cause) {
		t.untrustedMoves.Add(1)
	} else {
		t.untrustedMoves.Store(0)
	}
}

func (t *transport) replaceRoute(from *route, index int) bool {
	if !t.route.CompareAndSwap(from, t.newRoute(index)) {
		return false
	}
	from.leave()
	from.closeIdleConnections()
	return true
}

// recordOutage logs only the first failure of an outage.
func (t *transport) recordOutage(cause error) {
	if t.outage.Swap(&cause) == nil {
		t.log.warn(context.Background(), "tenure: request failed; the client retries", "error", t.preferAnswer(cause))
	}
}

func (t *transport) updateAnswer(address *url.URL, err error) {
	if detailsOf(err).status == http.StatusServiceUnavailable {
		t.lastAnswer.Store(&answer{address: address, err: err})
	} else if last := t.lastAnswer.Load(); last != nil && last.address == address && isConnectFailure(err) {
		t.lastAnswer.CompareAndSwap(last, nil)
	}
}

// preferAnswer replaces a failure to connect or a missing response by the last answer. The result is only for reports.
func (t *transport) preferAnswer(cause error) error {
	if last := t.lastAnswer.Load(); last != nil && (isConnectFailure(cause) || errors.Is(cause, errNoResponse)) {
		return last.err
	}
	return cause
}

// explain returns the best cause for a call without a result, given its own last error if it has one.
func (t *transport) explain(last error) error {
	if last != nil && !errors.Is(last, errMoved) {
		return t.preferAnswer(last)
	}
	if outage := t.outage.Load(); outage != nil {
		return t.preferAnswer(*outage)
	}
	return fmt.Errorf("%s: %w; check that the server is running and reachable", t.route.Load().address, errNoResponse)
}

func (t *transport) hasSeenTenure() bool { return t.respondedAt.Load() != nil }

func (t *transport) hasRespondedSince(start time.Time) bool {
	return t.hasSeenTenure() && t.respondedAt.Load().After(start)
}

func (t *transport) hasNeverTrusted(err error) bool { return isUntrusted(err) && !t.hasSeenTenure() }

// trustsNoServer is true if each address has had an error like this one.
func (t *transport) trustsNoServer(err error) bool {
	return t.hasNeverTrusted(err) && int(t.untrustedMoves.Load()) >= len(t.addresses)
}

// mayGetNewKey is true if a key that has worked is refused, and its file may not have been replaced yet.
func (t *transport) mayGetNewKey(err error) bool {
	return isKeyUnknown(err) && t.credentials.hasIdentityFiles() && t.hasSeenTenure()
}

// close leaves no connection open. A later call still works.
func (t *transport) close() {
	t.isClosed.Store(true)
	t.route.Load().closeIdleConnections()
}
