package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	engine "piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// decode stores the keys of the mapping at path in the variables that fields points to.
func (p *project) decode(value any, fields map[string]any, path ...string) {
	valid := strings.Join(slices.Sorted(maps.Keys(fields)), ", ")
	keys, ok := value.(map[string]any)
	if !ok {
		p.fail("must be a mapping", "valid keys are "+valid, path...)
	}
	for key, value := range keys {
		err := assign(fields[key], value)
		if fields[key] == nil {
			p.fail("unknown key: use "+valid, "", append(slices.Clone(path), key)...)
		} else if err != nil {
			p.fail(err.Error(), "", append(slices.Clone(path), key)...)
		}
	}
}

// scalar returns a string, number or boolean as text.
func scalar(value any) (string, bool) {
	switch value.(type) {
	case string, bool, int, int64, uint64, float64:
		return fmt.Sprint(value), true
	}
	return "", false
}

// assign converts value to the type that to points to. Numbers may be strings, which variable substitution produces.
func assign(to, value any) error {
	text, ok := scalar(value)
	number, err := strconv.ParseFloat(text, 64)
	isNumber := err == nil && math.Abs(number) <= math.MaxFloat64
	want := "text"
	switch to := to.(type) {
	case *string:
		*to = text
	case *int:
		*to, err = strconv.Atoi(text)
		ok = err == nil
		want = "a whole number"
	case *float64:
		ok = isNumber
		want = "a number without a unit"
		if ok {
			*to = number
		}
	case *topology.Duration:
		d, err := time.ParseDuration(text)
		*to = topology.Duration(d)
		ok = err == nil
		want = "a duration such as 30s, 5m or 72h"
	case *[]string:
		items, isList := value.([]any)
		*to = make([]string, len(items))
		ok = isList
		want = `a list of strings, such as [sleep, "10"]`
		for i, item := range items {
			var isText bool // YAML would turn 0644 into 420
			(*to)[i], isText = item.(string)
			ok = ok && isText
		}
	case *any: // a signal's default
		if _, quoted := value.(string); isNumber && !quoted {
			value = number
		}
		if err := engine.CheckValue(value); err != nil {
			return err
		}
		*to = value
	}
	switch {
	case value == nil:
		return errors.New("has no value")
	case !ok:
		return errors.New("must be " + want)
	}
	return nil
}

// signals converts the top-level signals.
func (p *project) signals(value any) {
	all, ok := value.(map[string]any)
	if !ok {
		p.fail("must be a mapping", "write away: {default: false}, for example", extension, "signals")
	}
	measured := slices.DeleteFunc(slices.Clone(p.app.Services), func(s workload.Service) bool {
		return s.Metrics == nil
	})
	p.app.Signals = map[string]workload.Signal{}
	for name, keys := range all {
		var s workload.Signal
		p.decode(keys, map[string]any{
			"default": &s.Default,
			"topic":   &s.Topic,
			"field":   &s.Field,
			"expires": &s.Expires,
			"service": &s.Service,
			"metric":  &s.Metric,
		}, extension, "signals", name)
		if s.Metric != "" && s.Service == "" && len(measured) == 1 {
			s.Service = measured[0].Name
		}
		s.Service = cmp.Or(p.names[s.Service], s.Service)
		p.app.Signals[name] = s
	}
}

// broker converts the top-level mqtt. Its secret is one of the file's secrets, or else one of the cluster's.
func (p *project) broker(value any) {
	b := &workload.Broker{}
	fields := map[string]any{"service": &b.Service, "port": &b.Port, "url": &b.URL, "secret": &b.Secret}
	p.decode(value, fields, extension, "mqtt")
	if b.Service != "" {
		b.Service = cmp.Or(p.names[b.Service], b.Service)
		b.Port = cmp.Or(b.Port, 1883)
	}
	if o, defined := p.compose.Secrets[b.Secret]; defined {
		b.Secret, _ = p.object(workload.KindSecret, b.Secret, types.FileObjectConfig(o))
	}
	p.app.Broker = b
}

// rules converts the service's rules.
func (s *service) rules(value any) {
	list, ok := value.([]any)
	s.must(ok, `must be a list, such as [{at: "30 2 * * *", do: run}]`, "rules")
	for i, keys := range list {
		var r workload.Rule
		s.decode(keys, map[string]any{
			"name":     &r.Name,
			"at":       &r.At,
			"when":     &r.When,
			"for":      &r.For,
			"clear":    &r.Clear,
			"every":    &r.Every,
			"late":     &r.Late,
			"do":       (*string)(&r.Do),
			"command":  &r.Command,
			"user":     &r.User,
			"timeout":  &r.Timeout,
			"wait":     &r.Wait,
			"to":       &r.To,
			"signal":   &r.Signal,
			"message":  &r.Message,
			"severity": (*string)(&r.Severity),
		}, "services", s.written, extension, "rules", index(i))
		r.At = engine.StandardSchedule(r.At)
		r.Name = cmp.Or(r.Name, string(r.Do))
		s.out.Rules = append(s.out.Rules, r)
		s.advise(r, extension, "rules", index(i))
	}
	if s.out.IsJob() && restartName(s.in) == "" {
		s.out.Spec.Restart.Policy = workload.RestartNo
	}
}

// advise warns about a rule that wears out the disk or updates a service unsafely.
func (s *service) advise(r workload.Rule, path ...string) {
	spec := s.out.Spec
	image, _ := imageref.Parse(spec.Image) // Validate reports an invalid name
	switch {
	case r.Do == workload.DoRun:
		c, err := engine.Compile(workload.Rule{At: r.At, Every: r.Every}, workload.App{})
		if err == nil && c.Interval() > 0 && c.Interval() < 15*time.Minute {
			s.warnAt("starts a container more often than every 15 minutes, "+
				"and each start writes at least 200 KB to the disk",
				"keep the container running and use do: exec", path...)
		}
	case image.Digest != "" && (r.Do == workload.DoUpdate || r.Do == workload.DoCheck):
		s.fail("cannot follow an image that has a digest", "remove the digest from image", path...)
	case r.Do == workload.DoUpdate:
		if image.Tag == "latest" && slices.ContainsFunc(spec.Mounts, isData) {
			s.warnAt("the tag latest can bring a version that converts the service's data, "+
				"which a rollback does not restore",
				"use the tag of a major version", path...)
		}
		if !(workload.InstanceStatus{}).Checked(spec.Readiness()) {
			s.warnAt("unless the image has a health check, a broken update is rolled back only if it exits",
				"add a healthcheck", path...)
		}
	}
}

func isData(m workload.Mount) bool {
	return m.Type != workload.MountTmpfs && m.Source != "" && !m.ReadOnly
}

// autoscale converts the service's autoscale, and moves its replicas into the range.
func (s *service) autoscale(value any) {
	a := &workload.Autoscale{}
	s.decode(value, map[string]any{
		"min":          &a.Min,
		"max":          &a.Max,
		"cpu":          &a.CPU,
		"memory":       &a.Memory,
		"signal":       &a.Signal,
		"per_instance": &a.PerInstance,
	}, "services", s.written, extension, "autoscale")
	s.out.Autoscale = a
	validRange := a.Min >= 1 && a.Min <= a.Max && a.Max <= workload.MaxReplicas
	if s.out.Mode == workload.ModeReplicated && validRange {
		s.out.Replicas = min(max(s.out.Replicas, a.Min), a.Max)
	}
}

// priority converts the service's priority, which also sets the default of oom_score_adj.
func (s *service) priority(text string) bool {
	if p := workload.Priority(text); p.Rank() != 0 {
		s.out.Priority = p
		s.out.Spec.OOMScoreAdj = cmp.Or(s.out.Spec.OOMScoreAdj, -500*p.Rank())
	}
	return s.must(text == "normal" || s.out.Priority != "", "must be low, normal or high", "priority")
}

// foreignLabels notes the labels of other schedulers and updaters. They are not interpreted, because those tools may
// run too, and jobs would then run twice.
func (s *service) foreignLabels() {
	for _, tool := range [][3]string{
		{"ofelia.job-", "ofelia", `{at: "30 2 * * *", do: exec, command: [...]}`},
		{"swarm.cronjob.schedule", "swarm-cronjob", `{at: "30 2 * * *", do: run}`},
		{"com.centurylinklabs.watchtower.enable", "Watchtower", `{at: "0 4 * * *", do: update}`},
	} {
		for label, value := range s.out.Spec.Labels {
			if strings.HasPrefix(label, tool[0]) && value != "false" && len(s.out.Rules) == 0 {
				s.warnAt("piccolo does not act on the labels of "+tool[1],
					"add a rule such as "+tool[2]+" to x-piccolo.rules", "labels")
			}
		}
	}
}

// checkRules records the problems that the rule engine finds, except at keys that already have an error.
func (p *project) checkRules() {
	earlier := slices.Clone(p.errors)
	for _, problem := range engine.Check(p.app) {
		path := problem.Key
		if problem.Service != "" {
			path = append([]string{"services", p.written(problem.Service)}, path...)
		}
		f := p.finding(problem.Message, "", path...)
		related := func(e Finding) bool {
			return e.Key != "" && (strings.HasPrefix(f.Key+".", e.Key+".") || strings.HasPrefix(e.Key, f.Key+"."))
		}
		if !slices.ContainsFunc(earlier, related) {
			p.errors = append(p.errors, f)
		}
	}
}
