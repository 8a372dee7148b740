package tenure

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// idleTimeMax is below the usual limits of servers and proxies, so that they close no connection under a request.
const idleTimeMax = 30 * time.Second

// A route has the connections to one address, from one move to the next.
type route struct {
	index    int
	address  *url.URL
	identity *identity       // at its beginning; its connections can still have that certificate
	ctx      context.Context // ends at the move
	leave    context.CancelFunc
	// Each kind of call has its own pool, so that no limit of a caller's transport delays a keep-alive.
	pools [callKinds]pool
}

// A pool is made by its first request, so that a move waits for no file and no callback.
type pool struct {
	mu      sync.Mutex
	base    *http.Transport
	wrapped http.RoundTripper
}

func (t *transport) newRoute(index int) *route {
	r := &route{index: index, address: t.addresses[index], identity: t.credentials.current.Load()}
	r.ctx, r.leave = context.WithCancel(context.Background())
	return r
}

func (t *transport) roundTripperOf(p *pool) http.RoundTripper {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wrapped != nil {
		return p.wrapped
	}
	p.base = &http.Transport{
		Proxy:               t.proxy,
		DialContext:         (&net.Dialer{Timeout: responseDelayMax}).DialContext,
		TLSClientConfig:     t.credentials.tlsConfig(),
		TLSHandshakeTimeout: responseDelayMax,
		ForceAttemptHTTP2:   true,
		MaxIdleConnsPerHost: shortCallsMax,
		IdleConnTimeout:     idleTimeMax,
	}
	if t.wrap == nil {
		p.wrapped = p.base
	} else {
		p.wrapped = t.wrap(p.base)
	}
	return p.wrapped
}

func (r *route) closeIdleConnections() {
	for i := range r.pools {
		go r.pools[i].closeIdleConnections()
	}
}

func (p *pool) closeIdleConnections() {
	defer func() { _ = recover() }() // The caller's transport is no longer needed.
	p.mu.Lock()
	base, wrapped := p.base, p.wrapped
	p.mu.Unlock()
	if base != nil {
		base.CloseIdleConnections()
	}
	if own, ok := wrapped.(interface{ CloseIdleConnections() }); ok {
		own.CloseIdleConnections()
	}
}
