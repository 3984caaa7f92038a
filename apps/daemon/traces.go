package daemon

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/contrib/propagators/autoprop"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"

	"github.com/tapestry-dolr/tapestry"
)

// flushTimeout is how long a stopping daemon waits to export its last spans.
const flushTimeout = 2 * time.Second

// traces exports the daemon's OpenTelemetry spans. The provider is nil if tracing is disabled.
type traces struct {
	*trace.TracerProvider
	propagator propagation.TextMapPropagator // extracts the caller's trace context from a request
}

// openTraces starts tracing if the OTEL_* environment variables enable it. As the OpenTelemetry
// specification requires, an invalid variable causes a warning, not an error.
func (d *Daemon) openTraces() error {
	where := os.Getenv("OTEL_TRACES_EXPORTER")
	if where == "" || strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") {
		return nil
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { d.log.Warn("traces", "error", err) }))
	otel.SetLogger(logr.FromSlogHandler(d.log.Handler()))
	d.fixOTelEnv()
	ctx := context.Background()
	exporter, err := newExporter(ctx, where)
	if err != nil {
		d.log.Warn("tracing is disabled: check OTEL_TRACES_EXPORTER and OTEL_EXPORTER_OTLP_*", "OTEL_TRACES_EXPORTER", where, "error", err)
		return nil
	}
	if exporter == nil {
		return nil // the exporter is "none"
	}
	about, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		semconv.ServiceNameKey.String("tapestry"), semconv.ServiceVersionKey.String(d.version), semconv.ServiceInstanceIDKey.String(d.host.ID().String()),
	), resource.WithFromEnv())
	if err != nil {
		d.log.Warn("OTEL_RESOURCE_ATTRIBUTES: ignoring entries that are not KEY=VALUE", "error", err)
	}
	d.traces = traces{trace.NewTracerProvider(trace.WithBatcher(exporter), trace.WithResource(about)), autoprop.NewTextMapPropagator()}
	d.FlushTimeout = flushTimeout
	return nil
}

// newExporter returns the exporter that OTEL_TRACES_EXPORTER selects, or nil for "none". The
// autoexport package would do this too, but adds 1 MB of unused metric and log exporters.
func newExporter(ctx context.Context, where string) (trace.SpanExporter, error) {
	switch strings.ToLower(where) {
	case "none":
		return nil, nil
	case "console":
		return stdouttrace.New(stdouttrace.WithWriter(os.Stdout)) // The default predates logtap.Intercept.
	case "otlp":
	default:
		return nil, fmt.Errorf("%q: want otlp, console or none", where)
	}
	switch protocol := otlpProtocol(); protocol {
	case "grpc":
		return otlptracegrpc.New(ctx)
	case "http/protobuf":
		return otlptracehttp.New(ctx)
	default:
		return nil, fmt.Errorf("protocol %q: want http/protobuf or grpc", protocol)
	}
}

// otlpProtocol returns the protocol that the environment selects for traces.
func otlpProtocol() string {
	return cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"), "http/protobuf")
}

// fixOTelEnv adjusts the OTEL_* variables where the Go SDK deviates from the specification: it
// panics on a negative queue size, and defaults to TLS for a collector on localhost.
func (d *Daemon) fixOTelEnv() {
	for _, name := range []string{"OTEL_BSP_MAX_QUEUE_SIZE", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "OTEL_BSP_SCHEDULE_DELAY", "OTEL_BSP_EXPORT_TIMEOUT"} {
		value := os.Getenv(name)
		if n, err := strconv.Atoi(value); value != "" && (err != nil || n <= 0) {
			d.log.Warn(name+" is ignored: want a positive number", "value", value)
			os.Unsetenv(name)
		}
	}
	if os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") == "" && os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") == "" {
		endpoint := "http://localhost:4318"
		if otlpProtocol() == "grpc" {
			endpoint = "http://localhost:4317"
		}
		os.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
	}
}

// option returns the node option that enables tracing, or nil if tracing is disabled.
func (t traces) option() []tapestry.Option {
	if t.TracerProvider == nil {
		return nil
	}
	return []tapestry.Option{tapestry.WithTracerProvider(t)}
}

// wrap traces the requests to h as children of the clients' spans.
func (t traces) wrap(h http.Handler) http.Handler {
	if t.TracerProvider == nil {
		return h
	}
	return otelhttp.NewHandler(h, "http", otelhttp.WithTracerProvider(t), otelhttp.WithPropagators(t.propagator))
}

func (t traces) close() error {
	if t.TracerProvider == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	if err := t.Shutdown(ctx); err != nil {
		return fmt.Errorf("traces: %w", err)
	}
	return nil
}
