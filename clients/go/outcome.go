package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"tenure.invalid/tenure/internal/wire"
)

// recordingOutcome returns a job that leaves its outcome for the release.
func (job Job) recordingOutcome(caller context.Context) Job {
	return func(ctx context.Context, grant *Grant) error {
		h, end := grant.holding, wire.RunEnd{Outcome: "failed", Detail: "runtime.Goexit"}
		defer func() {
			if value := recover(); value != nil {
				end.Detail = "panic: " + typeOf(value)
				defer panic(value)
			}
			h.setRunEnd(end)
		}()
		err := job(ctx, grant)
		h.checkOuters()
		isLost := !h.isValid()
		end = describeEnd(err, cmp.Or(h.notice(), context.Cause(caller)), isLost)
		return err
	}
}

func describeEnd(err, stopCause error, isLost bool) wire.RunEnd {
	switch {
	case err == nil && !isLost:
		return wire.RunEnd{Outcome: "finished"}
	case err != nil && stopCause == nil:
		return wire.RunEnd{Outcome: "failed", Detail: typeOf(err)}
	case errors.Is(stopCause, ErrClosed):
		return wire.RunEnd{Outcome: "stopped", Detail: "client closed"}
	case isLost:
		return wire.RunEnd{Outcome: "stopped", Detail: "lock lost"}
	default:
		return wire.RunEnd{Outcome: "stopped", Detail: "cancelled"}
	}
}

// typeOf is all that the server gets of an error or a panic, because a message can contain a secret. It prefers the
// innermost type that is not from the packages errors and fmt, whose types say nothing.
func typeOf(cause any) (name string) {
	name = fmt.Sprintf("%T", cause)
	defer func() { _ = recover() }() // Unwrap can panic, as for a nil pointer. The name so far stays.
	var wrapped []error
	switch err := cause.(type) {
	case interface{ Unwrap() error }:
		wrapped = []error{err.Unwrap()}
	case interface{ Unwrap() []error }:
		wrapped = err.Unwrap()
	}
	for _, err := range wrapped {
		if err == nil {
			continue
		}
		inner := typeOf(err)
		if !isPlainType(inner) {
			return inner
		}
		if isPlainType(name) {
			name = inner
		}
	}
	return name
}

func isPlainType(name string) bool {
	return strings.HasPrefix(name, "*errors.") || strings.HasPrefix(name, "*fmt.")
}

func (h *holding) setRunEnd(end wire.RunEnd) {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	h.runEnd = end
}

// postponeRelease is true for a run whose job has not returned, because its release needs the outcome.
func (h *holding) postponeRelease() (isPostponed bool, loss error) {
	if !h.isRun {
		return false, nil
	}
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	if h.runEnd.Outcome != "" {
		return false, nil
	}
	if h.isValidLocked() {
		h.stopLocked(context.Canceled)
	}
	return true, h.loss
}

// releaseRun records the outcome and frees the lock. Only WithAtMost releases a run that has no outcome yet.
func (h *holding) releaseRun(ctx context.Context, end wire.RunEnd) (err error) {
	end = cmp.Or(end, describeEnd(nil, nil, true))
	if h.run == nil {
		err = h.releaseWithNote(ctx, end)
	} else if err = h.run.finish(ctx, end); codeOf(err) == "lost" {
		if rejection := h.renew(ctx, h.note); codeOf(rejection) == "lost" { // It has the reason.
			err = rejection
		}
	}
	if err != nil {
		h.client.log.warnAndWait(ctx, "tenure: the run has ended, but the server may not have recorded its outcome",
			"name", h.name, "outcome", end.Outcome, "error", err)
	}
	return err
}

// releaseWithNote is for a lock with a delay, whose release alone means that the run has finished.
func (h *holding) releaseWithNote(ctx context.Context, end wire.RunEnd) (err error) {
	switch end.Outcome {
	case "failed":
		err = h.renew(ctx, "failed: "+h.note)
	case "stopped":
		err = h.renew(ctx, "stopped, "+end.Detail+": "+h.note)
	}
	return cmp.Or(h.session.release(ctx, h.releaseBody()), err)
}

func (h *holding) renew(ctx context.Context, note string) error {
	body := wire.Renew{Name: h.onlyName(), Lease: h.lease, Note: shorten(note, noteBytesMax)}
	renewal := call{isEssential: true, path: "renew", body: body}
	_, err := h.client.transport.repeat(ctx, renewal, &wire.KeptAlive{}, isTemporaryForRelease)
	return err
}

// concludeRun is the last step of Once, after which the program may exit.
func (h *holding) concludeRun(caller context.Context) {
	if h.isLostOrRecalled() { // After a loss, Unlock has not waited.
		awaitBriefly(caller, h.released, inFlightAllowance)
	}
	if !hasHappened(h.released) {
		h.client.log.warnAndWait(caller, "tenure: the run's outcome is not recorded yet; call Close before the program exits",
			"name", h.name)
	} else if h.run != nil {
		awaitBriefly(caller, h.run.ended, inFlightAllowance)
	}
}

func shorten(text string, bytesMax int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
}
