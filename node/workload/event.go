package workload

// Event is a line that a master adds to the cluster's events.
type Event struct {
	Kind string
	// Node is the name of the node that the event is about, if any.
	Node string
	// App is the app that the event is about, if any. Users who are limited to that app see the event.
	App     string
	Message string
}
