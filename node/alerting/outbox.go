package alerting

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/doubling"
	"piccolo.io/piccolo/topology/lean"
)

// Outbox holds one channel's sent and pending notifications, by alert ID. The leader stores it before and after
// sending, so a new leader loses nothing and repeats at most one message.
type Outbox map[string]Notice

// Notice is the notification state of one alert for one channel.
type Notice struct {
	Alert workload.Alert `json:"alert"`
	// Due is when the pending notification became due, or zero if none is pending.
	Due time.Time `json:"due,omitzero"`
	// Tried is true if the alert was in a message that may have been delivered.
	Tried bool `json:"tried,omitempty"`
	// Count is the number of notifications delivered while the alert was active. Sent is the time of the last one.
	Count int       `json:"count,omitempty"`
	Sent  time.Time `json:"sent,omitzero"`
	// Over is when the alert was resolved, or zero while it is active.
	Over time.Time `json:"over,omitzero"`
}

// maxNotices limits the size of an Outbox. Further alerts wait until there is space.
const maxNotices = 200

// ChannelFailing is the kind of the alert raised when delivery to a channel fails.
const ChannelFailing = "ChannelFailing"

// FailingID returns the ID of a channel's ChannelFailing alert.
func FailingID(channel string) string { return ChannelFailing + "-" + channel }

// delivery holds the initial delay and reminder interval of an alert on one channel.
type delivery struct{ after, repeat time.Duration }

// route reports whether a is routed to channel. If several routes match, the shortest delays apply.
func (c Config) route(channel string, a workload.Alert, s Situation) (d delivery, routed bool) {
	routes := c.Routes
	if len(routes) == 0 {
		routes = []Route{{Channels: []string{channel}}}
	}
	labels := maps.Collect(maps.All(s.Nodes[a.Node].Labels))
	if i := slices.IndexFunc(c.Rules, func(r Rule) bool { return RuleKind+r.Name == a.Kind }); i >= 0 {
		maps.Copy(labels, c.Rules[i].Labels)
	}
	if a.Cluster != "" {
		labels["cluster"] = a.Cluster
	}
	for _, r := range routes {
		own := delivery{repeat: defaultRepeat}
		switch {
		case !r.matches(a, labels):
			continue
		case slices.Contains(r.Channels, channel):
		case r.Escalate != nil && slices.Contains(r.Escalate.Channels, channel):
			own.after = time.Duration(r.Escalate.After)
		default:
			continue
		}
		if r.Repeat != nil {
			own.repeat = time.Duration(*r.Repeat)
		}
		if routed {
			own = delivery{min(d.after, own.after), min(cmp.Or(d.repeat, own.repeat), cmp.Or(own.repeat, d.repeat))}
		}
		d = own
		routed = true
	}
	return d, routed && a.ID != FailingID(channel)
}

func (r Route) matches(a workload.Alert, labels map[string]string) bool {
	for k, v := range r.Labels {
		if have, ok := labels[k]; !ok || have != v {
			return false
		}
	}
	severeEnough := a.Severity.Rank() >= cmp.Or(r.Severity, workload.SeverityWarning).Rank()
	return severeEnough && (len(r.Apps) == 0 || slices.Contains(r.Apps, a.App))
}

// Update returns the channel's outbox for the current situation. next is when to call Update again if nothing changes,
// or zero for never.
func (c Config) Update(channel string, before Outbox, s Situation) (after Outbox, next time.Time) {
	after = Outbox{}
	active := map[string]bool{}
	for _, a := range s.Alerts {
		active[a.ID] = true
	}
	for id, n := range before {
		switch {
		case active[id]:
		case n.Count == 0 && (!n.Tried || n.Alert.Kind == ChannelFailing): // never sent, so no resolution is needed
			continue
		case !n.Over.IsZero():
		case s.Eclipsed(n.Alert):
			n.Due = time.Time{}
		default:
			n.Over = s.Now
			n.Due = cmp.Or(n.Due, s.Now)
			if n.Count > 0 {
				n.Due = s.Now
			}
		}
		after[id] = n
	}
	for _, a := range s.Alerts {
		n, had := after[a.ID]
		d, routed := c.route(channel, a, s)
		if !routed && n.Count > 0 { // already sent, so its resolution must follow
			n.Due = time.Time{}
			n.Over = time.Time{}
			after[a.ID] = n
			continue
		}
		delete(after, a.ID)
		overLimit := !had && len(after) >= maxNotices
		if !routed || overLimit {
			continue
		}
		n, again := n.updateActive(a, d, s)
		if n.Count > 0 || n.Tried || !n.Due.IsZero() {
			after[a.ID] = n
		}
		if !again.IsZero() && (next.IsZero() || again.Before(next)) {
			next = again
		}
	}
	return after, next
}

// updateActive updates the notice of an active alert. If it is not yet due, it also returns when it will be.
func (n Notice) updateActive(a workload.Alert, d delivery, s Situation) (Notice, time.Time) {
	if !n.Over.IsZero() && n.Count > 0 { // raised again before its resolution was sent
		n.Due = time.Time{}
	}
	if n.Count > 0 && a.Severity.Rank() > n.Alert.Severity.Rank() {
		n.Count = 0
		n.Tried = true
	}
	n.Alert = a
	n.Over = time.Time{}
	if why, until := s.Silenced(a); why != "" || s.Eclipsed(a) {
		n.Due = time.Time{}
		return n, until
	}
	at := s.Now
	switch {
	case !n.Due.IsZero(), n.Count > 0 && d.repeat == 0:
		return n, time.Time{}
	case n.Count > 0:
		at = n.Sent.Add(doubling.Nth(d.repeat, maxRepeat, n.Count-1))
	case d.after > 0:
		at = a.RaisedAt.Add(d.after)
	}
	if at.After(s.Now) {
		return n, at
	}
	n.Due = s.Now
	return n, time.Time{}
}

// SendAt returns when to send the next message, or zero if nothing is due.
func (c Config) SendAt(o Outbox, now time.Time) (at time.Time) {
	for _, n := range o {
		due := n.Due.Add(cmp.Or(time.Duration(c.Gather), defaultGather))
		if n.Due.After(now) { // the clock was set back
			due = now
		}
		if !n.Due.IsZero() && (at.IsZero() || due.Before(at)) {
			at = due
		}
	}
	return at
}

// Sending marks the due notices as tried and returns them, active before resolved and most severe first.
func (o Outbox) Sending() (due []Notice) {
	for id, n := range o {
		if !n.Due.IsZero() {
			n.Tried = true
			o[id] = n
			due = append(due, n)
		}
	}
	lean.SortFunc(due, func(a, b Notice) int {
		return cmp.Or(
			a.Over.Compare(b.Over),
			b.Alert.Severity.Rank()-a.Alert.Severity.Rank(),
			strings.Compare(a.Alert.ID, b.Alert.ID),
		)
	})
	return due
}

// Delivered records that all due notices were delivered.
func (o Outbox) Delivered(now time.Time) {
	for id, n := range o {
		switch {
		case n.Due.IsZero():
		case !n.Over.IsZero():
			delete(o, id)
		default:
			n.Due = time.Time{}
			n.Count++
			n.Sent = now
			o[id] = n
		}
	}
}
