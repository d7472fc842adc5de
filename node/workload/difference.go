package workload

// Difference is a value that differs between the Compose files of two revisions.
type Difference struct {
	// Key is the value's path in the file, such as services.web.environment.MODE.
	Key string `json:"key"`
	// From and To are YAML on one line. From is empty for an added key, and To for a removed one.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}
