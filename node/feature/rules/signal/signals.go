package signal

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

// firstMessage is how long a new signal stays unknown without a message. It then has its default.
const firstMessage = 30 * time.Second

// Options configures Signals. All fields are required.
type Options struct {
	// Node identifies this subscriber. A broker allows only one connection for each Node and app.
	Node string
	// Changed is called when the result of Values may have changed. It must not block.
	Changed func()
	// Secret returns the content of a secret.
	Secret func(ctx context.Context, name string) ([]byte, error)
	Logger *slog.Logger
}

// App describes the subscriptions for one app.
type App struct {
	// Signals without a topic are ignored.
	Signals map[string]workload.Signal
	Broker  *workload.Broker
	// Address is the result of Address.
	Address string
}

// Address returns the HOST:PORT of an app's broker, or "" if the broker has no address yet. network may be nil.
func Address(network *workload.ClusterNetwork, app string, b *workload.Broker) string {
	if b == nil {
		return ""
	}
	if u, err := url.Parse(b.URL); err == nil && b.URL != "" {
		defaultPort := map[string]string{"mqtt": "1883", "mqtts": "8883"}[u.Scheme]
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort))
	}
	if network != nil {
		for _, s := range network.Services {
			if s.App == app && s.Name == b.Service {
				return workload.HostPort(network.Range.Service(s.Number).String(), b.Port)
			}
		}
	}
	return ""
}

// Signals keeps the MQTT signals of a set of apps. It is safe for concurrent use.
type Signals struct {
	opts   Options
	edited chan struct{}

	mu   sync.Mutex
	apps map[string]*feed
}

// feed holds the signals of one app.
type feed struct {
	target target
	values map[string]*value
	// offline is why there is no connection. ignored counts the invalid messages, and fault describes the last one.
	offline, fault string
	ignored        int
}

// target is everything that a connection depends on. topics is sorted and separated by newlines.
type target struct {
	app, address, secret, topics string
	tls                          bool
}

// value is the state of one signal.
type value struct {
	workload.Signal
	// current is nil while the signal is unknown. last is the value of the last message, even if it has expired.
	current, last any
	// expiry resets current to the default.
	expiry *time.Timer
}

// New returns Signals without apps.
func New(o Options) *Signals { return &Signals{opts: o, edited: make(chan struct{}, 1)} }

// Set replaces the apps. A signal whose definition is unchanged keeps its value.
func (s *Signals) Set(apps map[string]App) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := map[string]*feed{}
	for name, app := range apps {
		f := cmp.Or(s.apps[name], &feed{})
		values := map[string]*value{}
		topics := map[string]bool{}
		for key, signal := range app.Signals {
			if signal.Topic == "" || app.Broker == nil {
				continue
			}
			v := f.values[key]
			if v == nil || v.Signal != signal {
				v = &value{Signal: signal}
				f.target = target{} // subscribe again, for the retained message
				s.expire(v, firstMessage)
			}
			values[key] = v
			topics[signal.Topic] = true
		}
		if len(values) == 0 {
			continue
		}
		to := target{
			app:     name,
			address: app.Address,
			secret:  app.Broker.Secret,
			tls:     strings.HasPrefix(app.Broker.URL, "mqtts:"),
			topics:  strings.Join(slices.Sorted(maps.Keys(topics)), "\n"),
		}
		if f.target != to {
			f = &feed{target: to, offline: "connecting"}
		}
		f.values = values
		next[name] = f
	}
	s.apps = next
	wake.Up(s.edited)
}

// expire gives v its default after d, or never if d is 0. The caller must hold s.mu.
func (s *Signals) expire(v *value, d time.Duration) {
	if v.expiry != nil {
		v.expiry.Stop()
	}
	v.expiry = nil
	if d == 0 {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		s.mu.Lock()
		if v.expiry == timer { // no message has arrived in the meantime
			v.current = v.Default
		}
		s.mu.Unlock()
		s.opts.Changed()
	})
	v.expiry = timer
}

// Values returns the known signals of an app in a new map.
func (s *Signals) Values(app string) map[string]any {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string]any{}
	if f := s.apps[app]; f != nil {
		for name, v := range f.values {
			if v.current != nil {
				out[name] = v.current
			}
		}
	}
	return out
}

// Problem describes a missing connection or ignored messages of an app, or returns "".
func (s *Signals) Problem(app string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch f := s.apps[app]; {
	case f != nil && f.offline != "":
		return "not connected to the MQTT broker: " + f.offline
	case f != nil && f.ignored > 0:
		return fmt.Sprintf("invalid MQTT messages ignored: %d (the last: %s)", f.ignored, f.fault)
	}
	return ""
}

// receive applies a message to the signals of its topic.
func (s *Signals) receive(f *feed, topic string, payload []byte, retained bool) {
	changed := false
	s.mu.Lock()
	for name, v := range f.values {
		if v.Topic != topic {
			continue
		}
		next, err := decode(v.Signal, payload)
		if err != nil {
			f.ignored++
			f.fault = fmt.Sprintf("signal %s %v", name, err)
		} else if !retained || next != v.last { // the broker repeats an old retained message after each reconnect
			changed = changed || next != v.current
			v.current = next
			v.last = next
			s.expire(v, time.Duration(v.Expires))
		}
	}
	s.mu.Unlock()
	if changed {
		s.opts.Changed()
	}
}

// Run keeps a connection for each app until ctx is done.
func (s *Signals) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	stops := map[*feed]context.CancelFunc{}
	for {
		s.mu.Lock()
		wanted := slices.Collect(maps.Values(s.apps))
		for f, stop := range stops {
			if !slices.Contains(wanted, f) {
				stop()
				delete(stops, f)
			}
		}
		for _, f := range wanted {
			if stops[f] == nil {
				to := f.target
				var own context.Context
				own, stops[f] = context.WithCancel(ctx)
				running.Go(func() { s.follow(own, f, to) })
			}
		}
		s.mu.Unlock()
		select {
		case <-s.edited:
		case <-ctx.Done():
			return nil
		}
	}
}
