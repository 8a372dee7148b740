package recipes

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"tenure.invalid/tenure"
)

func doTraced(ctx context.Context, tracer trace.Tracer, locks *tenure.Client, name string, job tenure.Job) error {
	_, span := tracer.Start(ctx, "tenure.wait", trace.WithAttributes(attribute.String("tenure.lock", name)))
	defer span.End() // for a wait without a grant; only the first End counts
	return locks.Do(ctx, name, func(ctx context.Context, grant *tenure.Grant) error {
		span.End()
		return job(ctx, grant)
	})
}
