// Parses OTLP JSON requests, one per line of standard input, with the OpenTelemetry Collector's own
// parser. Prints the values that the parser found, as one JSON object per span.
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"os"

	"go.opentelemetry.io/collector/pdata/ptrace"
)

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 16<<20)
	out := json.NewEncoder(os.Stdout)
	for lines.Scan() {
		traces, err := (&ptrace.JSONUnmarshaler{}).UnmarshalTraces(lines.Bytes())
		if err != nil {
			log.Fatal(err)
		}
		for _, group := range traces.ResourceSpans().All() {
			for _, scope := range group.ScopeSpans().All() {
				for _, span := range scope.Spans().All() {
					out.Encode(map[string]any{
						"resource":   group.Resource().Attributes().AsRaw(),
						"scope":      scope.Scope().Name(),
						"trace":      span.TraceID().String(),
						"id":         span.SpanID().String(),
						"parent":     span.ParentSpanID().String(),
						"name":       span.Name(),
						"kind":       span.Kind().String(),
						"start":      uint64(span.StartTimestamp()),
						"end":        uint64(span.EndTimestamp()),
						"status":     span.Status().Code().String(),
						"attributes": span.Attributes().AsRaw(),
					})
				}
			}
		}
	}
	if lines.Err() != nil {
		log.Fatal(lines.Err())
	}
}
