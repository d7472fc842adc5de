package workload

import "cmp"

// Event is a line that a master adds to the cluster's events.
type Event struct {
	Kind string
	// Node is the name of the node that the event is about, if any.
	Node string
	// App is the app that the event is about, if any. Users who are limited to that app see the event.
	App     string
	Message string
	Marks   Marks
	// Output means that the event only quotes a container's output. Users who may not read logs do not get it.
	Output bool
	// Severity defaults to info.
	Severity Severity
	// MovedInstance and MovedFrom are set if an instance has moved to Node: its ID, and the ID of its former node.
	MovedInstance, MovedFrom string
}

// Level returns the severity as it is stored and sent.
func (e Event) Level() string { return string(cmp.Or(e.Severity, SeverityInfo)) }

// Keys of an event's data that hold the fields of Event.
const (
	EventApp    = "app"
	EventMarks  = "marks"
	EventOutput = "output"

	EventMovedInstance = "moved_instance"
	EventMovedFrom     = "moved_from"
)

// Data returns App, Marks, Output and the move as they are stored and sent.
func (e Event) Data() map[string]string {
	data := map[string]string{}
	if e.App != "" {
		data[EventApp] = e.App
	}
	if e.Marks != "" {
		data[EventMarks] = string(e.Marks)
	}
	if e.Output {
		data[EventOutput] = "true"
	}
	if e.MovedFrom != "" {
		data[EventMovedInstance] = e.MovedInstance
		data[EventMovedFrom] = e.MovedFrom
	}
	return data
}
