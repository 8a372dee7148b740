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
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

const responseBytesMax, idleConnectionsMax = 4 << 20, 48

var errForeign = errors.New("the response is not from Tenure")

// response has the fields of all routes that the client uses.
type response struct {
	Error              // without a code after a success
	ID, Session, Lease string
	ValidFor           float64 `json:"valid_for"`
	Locks, Lost        []struct {
		grantID
		Reason, By, Why string
	}
	status     int
	rejection  error // nil after a success
	isReusable bool  // the connection can take another request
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
	fmt.Fprintf(c, "POST %s/v1/%s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %d\r\n\r\n%s", c.base, r.path, c.host, p.transport.headers, len(r.body), r.body)
	res, err := readResponse(c.reader)
	c.hasKeepAlive.Store(false)
	// Only the server's own 503 is sure. A proxy can send that status after it has passed on the request.
	r.mayHaveEffect = r.mayHaveEffect || err != nil || res.status/100 != 4 && res.Code != "unavailable" || res.Code == "waiting"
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
	head, err := http.ReadResponse(reader, nil)
	for err == nil && head.StatusCode < 200 {
		head, err = http.ReadResponse(reader, nil)
	}
	if err != nil {
		return response{}, err
	}
	body, err := io.ReadAll(head.Body)
	res := response{status: head.StatusCode, isReusable: !head.Close && reader.Buffered() == 0}
	// Some proxies send 408 before they close an idle connection.
	if json.Unmarshal(body, &res) != nil && res.status < 300 || res.status == 408 {
		err = cmp.Or(err, errForeign)
	} else if res.status >= 300 {
		res.Code, res.Detail = cmp.Or(res.Code, fmt.Sprint("http_", res.status)), cmp.Or(res.Detail, head.Status)
		res.rejection = &res.Error
	}
	return res, err
}
