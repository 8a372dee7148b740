import assert from "node:assert/strict";
import { SpanStatusCode, trace } from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { LockHeldError, Tenure } from "tenure";
import { withTracedLock } from "./tracing.mjs";

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
const locks = new Tenure();

await trace.getTracer("test").startActiveSpan("request", async (request) => {
  const failToLock = () => withTracedLock(locks, "traced", { wait: 0, under: null }, assert.fail);
  await withTracedLock(locks, "traced", {}, () => assert.rejects(failToLock, LockHeldError));
  for (const { name, attributes, status, parentSpanContext } of exporter.getFinishedSpans()) {
    assert.deepEqual(parentSpanContext, request.spanContext());
    console.log(name, attributes["tenure.lock"], SpanStatusCode[status.code]);
  }
});
