package compose_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

// TestExpansionIsBounded: a small file that would expand beyond a board's memory is refused before it is expanded.
func TestExpansionIsBounded(t *testing.T) {
	const ports, values = "the port ranges have 65535 ports: the limit is 10000", "expand to more than 100000 values"
	for name, c := range map[string]struct{ content, want string }{
		"a port range":           {"services:\n  a:\n    image: a\n    ports: [1-65535]", "compose.yaml:4: " + ports},
		"port ranges":            {"services: {a: {image: a, ports: ['1-65535:1-65535', '1-65535:1-65535/udp']}}", ports},
		"ranges from variables":  {"services: {a: {image: a, ports: ['${ALL}:${ALL}']}}", ports},
		"aliases of port ranges": {"x-one: &one 1-6000\nx-list: &list [*one]\nservices: {a: {image: a, ports: *list}, b: {image: a, ports: *list}}", "have 12000 ports"},
		"aliases of a long text": {"x-a: &a " + strings.Repeat("x", 100_000) + "\nservices: {a: {image: a, command: [" + strings.Repeat("*a,", 300) + "]}}", values},
	} {
		_, err := compose.Load(t.Context(), compose.Options{Dir: project(t, "compose.yaml", c.content, ".env", "ALL=1-65535")})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error = %.200v, want %q", name, err, c.want)
		}
	}
	load(t, compose.Options{}, "compose.yaml", "services: {a: {image: a, environment: {TCP: 1-65535, UDP: 1-65535}, ports: ['7000-7009:7000-7009']}}")
}

func TestFilesOfVariablesAreBounded(t *testing.T) {
	for file, content := range map[string]string{
		".env":    "services: {a: {image: a}}",
		"big.env": "services: {a: {image: a, env_file: big.env}}",
	} {
		_, err := compose.Load(t.Context(), compose.Options{Dir: project(t, "compose.yaml", content, file, strings.Repeat("#", 1<<20+1))})
		if err == nil || !strings.Contains(err.Error(), file+" is too large (1048577 bytes)") {
			t.Errorf("%s: error = %.200v, want the file refused as too large", file, err)
		}
	}
}
