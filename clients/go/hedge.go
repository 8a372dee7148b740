package tenure

import (
	"context"
	"reflect"

	"tenure.invalid/tenure/internal/wire"
)

// A hedge has the result of the copies of a call that were sent after a move.
type hedge struct {
	response    wire.Response
	err         error
	isUncertain bool // a copy has an unknown outcome
}

// sendHedged makes one attempt. After a move it goes on, because its server may only be slow, and a copy is sent on the
// new route. The first decision of Tenure counts. isUncertain is true if another copy may be executed besides.
func (t *transport) sendHedged(ctx context.Context, c call, response wire.Response) (isUncertain bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	r, blank, hedged := t.route.Load(), cloneResponse(response), make(chan hedge, 1)
	stop := context.AfterFunc(r.ctx, func() {
		hedged <- t.sendCopies(ctx, c, blank)
		cancel()
	})
	err = t.sendOn(ctx, r, c, response)
	cancel()
	if stop() {
		return false, err
	}
	h := <-hedged
	if !isFailure(err) || isFailure(h.err) {
		return h.isUncertain || !isFailure(h.err), err
	}
	reflect.ValueOf(response).Elem().Set(reflect.ValueOf(h.response).Elem())
	return true, h.err
}

// sendCopies keeps one copy in flight on the current route, until Tenure decides or ctx ends.
func (t *transport) sendCopies(ctx context.Context, c call, blank wire.Response) hedge {
	h := hedge{err: &failure{cause: errMoved}}
	for failures := 0; isFailure(h.err); failures++ {
		if backOff(ctx, failures, nil); ctx.Err() != nil {
			break
		}
		r := t.route.Load()
		untilMove, cancel := endingWith(ctx, r.ctx)
		h.response = cloneResponse(blank)
		h.err = t.sendOn(untilMove, r, c, h.response)
		cancel()
		h.isUncertain = h.isUncertain || mayHaveEffect(h.err)
	}
	return h
}

// cloneResponse keeps what a response expects, such as the number of results.
func cloneResponse(response wire.Response) wire.Response {
	clone := reflect.New(reflect.TypeOf(response).Elem())
	clone.Elem().Set(reflect.ValueOf(response).Elem())
	return clone.Interface().(wire.Response)
}
