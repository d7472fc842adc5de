package api

import (
	"slices"

	"piccolo.io/piccolo/topology"
)

// FormatHeader carries the client's topology.Format. Clients of formats 0 and 1 do not send it.
const FormatHeader = "Piccolo-Format"

// setting is a field of topology.Config that older clients do not support.
type setting struct {
	// name is the JSON key, and format is the first format that has the field.
	name   string
	format int
	keep   func(next *topology.Config, now topology.Config)
}

func laterSettings() []setting {
	return []setting{
		{"acme_directory", 1, func(next *topology.Config, now topology.Config) { next.ACMEDirectory = now.ACMEDirectory }},
		{"logs", 1, func(next *topology.Config, now topology.Config) { next.Logs = now.Logs }},
		{"trusted_origins", 1, func(next *topology.Config, now topology.Config) { next.TrustedOrigins = now.TrustedOrigins }},
	}
}

// UnknownSettings returns the settings that a client may have omitted because it does not support them. format is the
// client's declared format. A client that sent a setting is assumed to support all settings of that format.
func UnknownSettings(format int, sent func(name string) bool) (names []string) {
	for _, s := range laterSettings() {
		if sent(s.name) {
			format = max(format, s.format)
		}
	}
	for _, s := range laterSettings() {
		if s.format > format {
			names = append(names, s.name)
		}
	}
	return names
}

// keepSettings returns next with the named settings copied from now.
func keepSettings(next, now topology.Config, names []string) topology.Config {
	for _, s := range laterSettings() {
		if slices.Contains(names, s.name) {
			s.keep(&next, now)
		}
	}
	return next
}
