package workload

import "strings"

// Difference is a value that differs between the Compose files of two revisions.
type Difference struct {
	// Key is the value's path in the file, such as services.web.environment.MODE.
	Key string `json:"key"`
	// From and To are YAML on one line. From is empty for an added key, and To for a removed one.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// Content is set instead of From and To. It names a shared secret or config with other content, as "secret NAME".
	// In a summary, it also names such a file, directory or secret of the project.
	Content string `json:"content,omitempty"`
	// Lines has the changed lines of Content as the hunks of a unified diff, in a dry run only. It may be truncated.
	Lines string `json:"lines,omitempty"`
}

// Service splits Key into a service's name and the key within that service. The name is empty for other keys.
func (d Difference) Service() (name, key string) {
	rest, ok := strings.CutPrefix(d.Key, "services.")
	if !ok {
		return "", d.Key
	}
	name, key, _ = strings.Cut(rest, ".")
	return name, key
}
