package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// ErrLineBreak means that a Dockerfile cannot express a setting of an image.
var ErrLineBreak = errors.New("one of its settings contains a line break")

// dockerfile returns the instructions that give an image with the files of RootFile the settings c.
func dockerfile(c v1.Config) (string, error) {
	lines := []string{"FROM scratch", "ADD " + RootFile + " /"}
	for _, variable := range c.Env {
		name, value, _ := strings.Cut(variable, "=")
		lines = append(lines, "ENV "+quote(name)+"="+quote(value))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Labels)) {
		if line := "LABEL " + quote(name) + "=" + quote(c.Labels[name]); !hasLineBreak(line) { // a service runs without it
			lines = append(lines, line)
		}
	}
	for _, port := range slices.Sorted(maps.Keys(c.ExposedPorts)) {
		lines = append(lines, "EXPOSE "+quote(port))
	}
	for _, target := range slices.Sorted(maps.Keys(c.Volumes)) {
		lines = append(lines, "VOLUME "+list([]string{escape(target)}))
	}
	if c.WorkingDir != "" {
		lines = append(lines, "WORKDIR "+quote(c.WorkingDir))
	}
	if c.User != "" {
		lines = append(lines, "USER "+quote(c.User))
	}
	if c.StopSignal != "" {
		lines = append(lines, "STOPSIGNAL "+quote(c.StopSignal))
	}
	if h := c.Healthcheck; h != nil && len(h.Test) > 1 {
		lines = append(lines, healthcheck(*h))
	}
	if len(c.Entrypoint) > 0 {
		lines = append(lines, "ENTRYPOINT "+list(c.Entrypoint))
	}
	if len(c.Cmd) > 0 {
		lines = append(lines, "CMD "+list(c.Cmd))
	}
	if slices.ContainsFunc(lines, hasLineBreak) {
		return "", ErrLineBreak
	}
	return strings.Join(lines, "\n") + "\n", nil
}

func healthcheck(h v1.HealthConfig) string {
	line := "HEALTHCHECK"
	addDuration := func(option string, d time.Duration) {
		if d > 0 {
			line += fmt.Sprintf(" --%s=%s", option, d)
		}
	}
	addDuration("interval", h.Interval)
	addDuration("timeout", h.Timeout)
	addDuration("start-period", h.StartPeriod)
	if h.Retries > 0 {
		line += fmt.Sprintf(" --retries=%d", h.Retries)
	}
	command := h.Test[1:]
	if h.Test[0] == "CMD-SHELL" {
		command = []string{"/bin/sh", "-c", strings.Join(command, " ")}
	}
	return line + " CMD " + list(command)
}

func hasLineBreak(text string) bool { return strings.ContainsAny(text, "\r\n") }

// escape keeps a builder from expanding variables in text.
func escape(text string) string {
	return strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`).Replace(text)
}

// quote returns text as one word of an instruction.
func quote(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.:/"
	if text != "" && strings.Trim(text, plain) == "" {
		return text
	}
	return `"` + escape(text) + `"`
}

func list(words []string) string {
	text, _ := json.Marshal(words) // cannot fail
	return string(text)
}
