package compose_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

// TestExpansionIsBounded: a small file that would expand beyond a board's memory is refused before it is expanded.
func TestExpansionIsBounded(t *testing.T) {
	for name, content := range map[string]string{
		"port ranges":            "services: {a: {image: a, ports: ['1-65535:1-65535', '1-65535:1-65535/udp']}}",
		"aliases of port ranges": "x-one: &one 1-65535\nx-list: &list [*one]\nservices: {a: {image: a, ports: *list}, b: {image: a, ports: *list}}",
		"aliases of a long text": "x-a: &a " + strings.Repeat("x", 100_000) + "\nservices: {a: {image: a, command: [" + strings.Repeat("*a,", 300) + "]}}",
	} {
		_, err := compose.Load(t.Context(), compose.Options{Dir: project(t, "compose.yaml", content)})
		if err == nil || !strings.Contains(err.Error(), "expand to more than 100000 values") {
			t.Errorf("%s: %.200v", name, err)
		}
	}
	load(t, compose.Options{}, "compose.yaml", "services: {a: {image: a, environment: {TCP: 1-65535, UDP: 1-65535}, ports: ['7000-7009:7000-7009']}}")
}
