package rules

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/rules/signal"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// Each app's signals may change writeBurst times in a row, and then once per writeEvery.
const (
	writeBurst = 30
	writeEvery = 5 * time.Minute
)

// Signal is a signal with its current value.
type Signal struct {
	Name string `json:"name"`
	// Type is text, number or boolean. Source is api, mqtt, metric or rule.
	Type   string `json:"type"`
	Source string `json:"source"`
	// Value is absent if it is unknown. MQTT and metric signals have one only while a rule reads them.
	Value   any `json:"value,omitempty"`
	Default any `json:"default"`
}

// SignalRequest is a new value for a signal.
type SignalRequest struct {
	App  string `json:"-" path:"app"`
	Name string `json:"-" path:"name"`
	// Value has the signal's type, or is a string that can be parsed as that type.
	Value any `json:"value"`
}

// ListSignals lists an app's signals, sorted by name.
var ListSignals = op.Op[string, []Signal]{
	ID: "listSignals", Route: "GET /api/v1/apps/{app}/signals", Summary: "list an app's signals",
	Needs: auth.AppsRead, On: auth.OfApp, ServedBy: op.Leader,
}

// SetSignal stores the value of a signal whose source is the API. Setting the current value again writes nothing, not
// even an audit entry. An app's signals may change 30 times in a row, and then once in five minutes.
var SetSignal = op.Op[SignalRequest, Signal]{
	ID: "setSignal", Route: "PUT /api/v1/apps/{app}/signals/{name}", Summary: "set a signal",
	Needs: auth.AppsWrite, On: func(r SignalRequest) auth.Resource { return auth.OfApp(r.App) },
	ServedBy: op.Leader, Flags: op.HandlerAudits,
	Audit: func(r SignalRequest) (string, string) { return "set signal", r.App + "/" + r.Name },
}

type storedSignal struct {
	Value any `json:"value"`
}

// storedValues returns the signals of an app that come from the API or from set rules.
func (s *server) storedValues(name string) map[string]any {
	state, _ := s.Status().State(name)
	values := map[string]any{}
	for key, def := range state.App.Signals {
		if sourceOf(state.App, key) == "api" || sourceOf(state.App, key) == "rule" {
			values[key] = def.Default
		}
		row, _ := s.signals.Get(name + "/" + key)
		if sourceOf(state.App, key) == "api" && reflect.TypeOf(row.Value.Value) == reflect.TypeOf(def.Default) {
			values[key] = row.Value.Value
		}
	}
	s.eachLevel(state.App, workload.DoSet, func(_ Ref, r workload.Rule, on bool) {
		if on {
			values[r.Signal] = true
		}
	})
	return values
}

func sourceOf(app workload.App, name string) string {
	sets := func(r workload.Rule) bool { return r.Do == workload.DoSet && r.Signal == name }
	switch def := app.Signals[name]; {
	case def.Topic != "":
		return "mqtt"
	case def.Metric != "":
		return "metric"
	case slices.ContainsFunc(app.Services, func(s workload.Service) bool { return slices.ContainsFunc(s.Rules, sets) }):
		return "rule"
	}
	return "api"
}

// values returns the signals of an app that the leader knows. The caller must hold l.mu.
func (l *leader) values(app workload.App) map[string]any {
	values := l.storedValues(app.Name)
	maps.Copy(values, l.mqtt.Values(app.Name))
	for name, def := range app.Signals {
		if sum, ok := l.sample.metrics[app.Name+"/"+name]; ok && def.Metric != "" {
			values[name] = sum
		}
	}
	return values
}

// subscribe subscribes to the MQTT signals that the leader's rules read. The caller must hold l.mu.
func (l *leader) subscribe() {
	wanted := map[string]signal.App{}
	for _, e := range l.entries {
		app := e.app.App
		if !e.active() || app.Broker == nil {
			continue
		}
		if _, ok := wanted[app.Name]; !ok {
			address := signal.Address(l.OwnPlan().Network, app.Name, app.Broker)
			wanted[app.Name] = signal.App{Signals: map[string]workload.Signal{}, Broker: app.Broker, Address: address}
		}
		for _, name := range e.rule.Signals() {
			wanted[app.Name].Signals[name] = app.Signals[name]
		}
	}
	l.mqtt.Set(wanted)
}

func (s *server) secret(_ context.Context, name string) ([]byte, error) {
	f, err := s.File(workload.KindSecret, name)
	return f.Content, err
}

// pruneSignals deletes the values of signals that no longer exist.
func (l *leader) pruneSignals(ctx context.Context) error {
	for _, row := range l.signals.All() {
		app, name, _ := strings.Cut(row.Key, "/")
		if state, _ := l.Status().State(app); state.App.Signals[name].Default == nil && l.settled(app) {
			if err := l.writer.Commit(ctx, l.signals.Delete(row.Key, row.Revision)); err != nil {
				return err
			}
		}
	}
	return nil
}

// appOf returns the revision that an app runs, or an error for the user.
func (s *server) appOf(name string) (workload.App, error) {
	if state, ok := s.Status().State(name); ok {
		return state.App, nil
	}
	return s.Cluster.App(name)
}

func describeSignal(app workload.App, name string, value any) Signal {
	def := app.Signals[name].Default
	kind := map[string]string{"string": "text", "float64": "number", "bool": "boolean"}[fmt.Sprintf("%T", def)]
	return Signal{Name: name, Type: kind, Source: sourceOf(app, name), Value: value, Default: def}
}

func (s *server) listSignals(ctx context.Context, _ auth.Principal, name string) ([]Signal, error) {
	app, err := s.appOf(name)
	if err != nil {
		return nil, err
	}
	// Only the node or leader that evaluates a rule has its MQTT and metric signals.
	rules, err := s.statuses(ctx, func(other string) bool { return other == name })
	out := []Signal{}
	values := s.storedValues(name)
	for _, key := range slices.Sorted(maps.Keys(app.Signals)) {
		for _, r := range rules {
			if values[key] == nil {
				values[key] = r.Values["signals."+key]
			}
		}
		out = append(out, describeSignal(app, key, values[key]))
	}
	return out, err
}

func (s *server) setSignal(ctx context.Context, p auth.Principal, r SignalRequest) (out Signal, err error) {
	app, err := s.appOf(r.App)
	if err != nil {
		return out, err
	}
	def, ok := app.Signals[r.Name]
	if !ok {
		return out, api.NotFoundf("app %s has no signal %q", r.App, topology.Shorten(r.Name)).
			WithHint("run `piccolo signal ls %s` to list the signals", r.App)
	}
	reads := func(_ string, in workload.Rule) bool {
		compiled, err := rule.Compile(in, app)
		return err != nil || slices.Contains(compiled.Signals(), r.Name)
	}
	if err := s.mayTrigger(p, app, reads); err != nil {
		return out, err
	}
	if text, ok := r.Value.(string); ok {
		r.Value, err = signal.Parse(def.Default, text)
	}
	switch out = describeSignal(app, r.Name, r.Value); {
	case out.Source != "api":
		return out, api.Invalidf("cannot set signal %s: its source is %s", r.Name, out.Source)
	case err != nil:
		return out, api.Invalidf("invalid value for signal %s: %v", r.Name, err)
	case reflect.TypeOf(r.Value) != reflect.TypeOf(def.Default):
		return out, api.Invalidf("invalid value for signal %s: its type is %s", r.Name, out.Type)
	case s.storedValues(r.App)[r.Name] == r.Value:
		return out, nil
	}
	l, err := s.leading(ctx)
	if err != nil {
		return out, err
	}
	if !l.mayWrite(r.App) {
		return out, &api.Error{
			Kind: api.KindTooMany, Message: "the signals of app " + r.App + " change too often",
			Hint: "wait five minutes, or use MQTT for a signal that changes often",
		}
	}
	key := r.App + "/" + r.Name
	ctx = s.Audited(ctx, auth.AuditEntry{
		Principal: p.String(), User: p.User(), From: api.Origin(ctx), Action: auth.AppsWrite.String(),
		Operation: "set signal", Resource: key, App: r.App,
	})
	return out, s.signals.Save(ctx, key, storedSignal{r.Value}, nil, l.writer.Options()...)
}

func (l *leader) mayWrite(app string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writes[app] == nil {
		l.writes[app] = rate.NewLimiter(rate.Every(writeEvery), writeBurst)
	}
	return l.writes[app].Allow()
}
