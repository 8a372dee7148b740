package recipes

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestSpanCoversOnlyTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recorder, locks := tracetest.NewSpanRecorder(), tenuretest.NewServer(t).Client()
		tracer := trace.NewTracerProvider(trace.WithSpanProcessor(recorder)).Tracer("test")
		ctx, request := tracer.Start(t.Context(), "request")
		blocker := must(locks.Lock(ctx, "a"))
		time.AfterFunc(2*time.Second, func() { blocker.Unlock() })

		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		expect(t, errors.Is(doTraced(limited, tracer, locks, "a", nil), tenure.ErrHeld), true)
		expect(t, doTraced(ctx, tracer, locks, "a", func(context.Context, *tenure.Grant) error {
			expect(t, len(recorder.Ended()), 2)
			return nil
		}), nil)
		for _, span := range recorder.Ended() {
			expect(t, span.Name(), "tenure.wait")
			expect(t, span.Attributes()[0], attribute.String("tenure.lock", "a"))
			expect(t, span.Parent().SpanID(), request.SpanContext().SpanID())
			expect(t, span.EndTime().Sub(span.StartTime()), time.Second)
		}
	})
}
