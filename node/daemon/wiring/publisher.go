package wiring

import (
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/workload"
)

// Publisher delivers the control plane's changes and events to the API's watchers.
type Publisher struct {
	Hub *feed.Hub
	Now func() time.Time
	// Check receives the result of each delivery.
	Check func(error)
}

// Publish implements master.Publisher.
func (p Publisher) Publish(kind, key string, value any) {
	p.Check(p.Hub.Publish(kind, key, value))
}

// Log implements master.Publisher.
func (p Publisher) Log(e workload.Event) {
	p.Check(p.Hub.Log(api.Event{
		At: p.Now(), Kind: e.Kind, Node: e.Node, Message: e.Message, Severity: e.Level(), Data: e.Data(),
	}))
}

// Past implements master.Publisher.
func (p Publisher) Past(node string, e workload.Past, late bool) {
	event := api.EventOf(node, e)
	if late {
		event.ReceivedAt = new(p.Now())
	}
	p.Check(p.Hub.Log(event))
}
