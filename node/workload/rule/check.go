package rule

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Problem is an error in an app's rules, signals or broker.
type Problem struct {
	// Service is empty for a top-level setting. Key is the path in the Compose file, below the service if there is one.
	Service string
	Key     []string
	Message string
}

func (p Problem) Error() string {
	text := strings.Join(p.Key, ".") + ": " + p.Message
	if p.Service != "" {
		return "service " + p.Service + ": " + text
	}
	return text
}

// checker collects the problems below one key.
type checker struct {
	app     workload.App
	service string
	key     []string
	all     *[]Problem
}

func (c checker) at(key ...string) checker {
	c.key = slices.Concat(c.key, key)
	return c
}

// must records a problem unless ok is true, and returns ok.
func (c checker) must(ok bool, format string, args ...any) bool {
	if !ok {
		*c.all = append(*c.all, Problem{Service: c.service, Key: c.key, Message: fmt.Sprintf(format, args...)})
	}
	return ok
}

func (c checker) check(err error) bool { return c.must(err == nil, "%v", err) }

// duration accepts 0, which means unset, or a value from least to one year.
func (c checker) duration(d topology.Duration, least time.Duration) {
	const year = 365 * 24 * time.Hour
	c.must(d == 0 || time.Duration(d) >= least && time.Duration(d) <= year,
		"must be between %s and one year", short(topology.Duration(least)))
}

// Check returns all problems in the rules, signals, broker and autoscaling of an app.
func Check(app workload.App) (all []Problem) {
	top := checker{app: app, key: []string{"x-piccolo"}, all: &all}
	if _, err := loadZone(app.Timezone); !top.at("timezone").check(err) {
		top.app.Timezone = "" // do not report it again for each rule
	}
	withinLimit := len(app.Signals) <= workload.MaxSignals
	if !top.at("signals").must(withinLimit, "too many signals: the limit is %d", workload.MaxSignals) {
		return all
	}
	for _, name := range slices.Sorted(maps.Keys(app.Signals)) {
		top.at("signals", topology.Shorten(name)).signal(name, app.Signals[name])
	}
	if app.Broker != nil {
		top.at("mqtt").broker(*app.Broker)
	}
	count := 0
	setters := map[string]bool{}
	for _, s := range app.Services {
		c := checker{app: top.app, service: s.Name, all: &all}
		rules := c.at("x-piccolo", "rules")
		count += workload.App{Services: []workload.Service{s}}.RuleCount()
		if !rules.must(count <= workload.MaxRules, "too many rules: the limit is %d per app", workload.MaxRules) {
			break
		}
		for i, r := range s.Rules {
			rule := rules.at(strconv.Itoa(i))
			rule.rule(s, r, s.Rules[:i])
			if r.Do == workload.DoSet {
				rule.at("signal").must(!setters[r.Signal],
					"another rule already sets this signal: combine their conditions with ||")
				setters[r.Signal] = true
			}
		}
		if s.Autoscale != nil {
			c.at("x-piccolo", "autoscale").autoscale(s)
		}
		policy := s.Spec.Restart.Policy
		c.at("restart").must(!s.IsJob() || policy == workload.RestartNo || policy == workload.RestartOnFailure,
			`must be "no" or on-failure for a service with a run rule`)
		for _, d := range s.DependsOn {
			other := app.Service(d.Service)
			isJob := other != nil && other.IsJob()
			c.at("depends_on", d.Service).must(!isJob, "cannot wait for a service with a run rule")
		}
	}
	return all
}

var (
	signalName = lean.Regexp(`^[A-Za-z_][A-Za-z0-9_]{0,62}$`)
	metricName = lean.Regexp(`^[A-Za-z_:][A-Za-z0-9_:]{0,199}$`)
)

// CheckValue returns an error unless v is a valid value of a signal.
func CheckValue(v any) error {
	switch v := v.(type) {
	case bool:
		return nil
	case float64:
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			return nil
		}
	case string:
		if !plain(v) {
			return fmt.Errorf("must be at most %d bytes of UTF-8 text without control characters",
				workload.MaxSignalValue)
		}
		return nil
	}
	return errors.New("must be text, a number, true or false")
}

func plain(text string) bool {
	bad := func(r rune) bool { return unicode.IsControl(r) || r == unicode.ReplacementChar }
	return len(text) <= workload.MaxSignalValue && !strings.ContainsFunc(text, bad)
}

func (c checker) signal(name string, s workload.Signal) {
	c.must(signalName.MatchString(name),
		"invalid name: use 1 to 63 letters, digits and '_', and do not start with a digit")
	if c.must(s.Default != nil, "default is required, and determines the signal's type") {
		c.at("default").check(CheckValue(s.Default))
	}
	c.at("field").must(s.Field == "" || s.Topic != "", "requires topic")
	c.at("expires").must(s.Expires == 0 || s.Topic != "", "requires topic")
	c.at("service").must(s.Service == "" || s.Metric != "", "requires metric")
	switch {
	case s.Topic != "":
		c.at("metric").must(s.Metric == "", "cannot be combined with topic")
		c.at("topic").must(c.app.Broker != nil, "requires a broker: set mqtt in the top-level x-piccolo")
		c.at("topic").must(!strings.ContainsAny(s.Topic, "+#"), "must be an exact topic, without + or #")
		c.at("topic").check(CheckValue(s.Topic))
		c.at("field").check(CheckValue(s.Field))
		c.at("expires").duration(s.Expires, time.Second)
	case s.Metric != "":
		_, number := s.Default.(float64)
		source := c.app.Service(s.Service)
		c.at("default").must(number || s.Default == nil, "must be a number for a metric")
		c.at("metric").must(metricName.MatchString(s.Metric), "must be the name of a gauge, without labels")
		c.at("service").must(source != nil && source.Metrics != nil, "must name a service that has x-piccolo.metrics")
	}
}

func (c checker) broker(b workload.Broker) {
	switch {
	case !c.must((b.Service == "") != (b.URL == ""), "must have either service or url"):
	case b.URL != "":
		u, err := url.Parse(b.URL)
		hasHost := err == nil && plain(b.URL) && u.Hostname() != ""
		ok := hasHost && (b.URL == "mqtt://"+u.Host || b.URL == "mqtts://"+u.Host)
		c.at("url").must(ok, "must be mqtt://HOST[:PORT] or mqtts://HOST[:PORT]; put the login in a secret")
		c.at("port").must(b.Port == 0, "requires service: put the port in the url")
	case c.at("service").must(c.app.Service(b.Service) != nil, "undefined service %.70q", b.Service):
		onCluster := c.app.Service(b.Service).Spec.NetworkMode == ""
		c.at("service").must(onCluster, "must be on the cluster network: remove network_mode, or use url")
		c.at("port").must(b.Port >= 1 && b.Port <= 65535, "must be a container port between 1 and 65535")
	}
	if b.Secret != "" {
		c.at("secret").check(workload.ValidateFileName(b.Secret))
	}
}

// options lists the keys that each action accepts besides the trigger's.
func options() map[workload.RuleAction][]string {
	return map[workload.RuleAction][]string{
		workload.DoRun: {"timeout"}, workload.DoExec: {"command", "user", "timeout"}, workload.DoEnable: {},
		workload.DoRestart: {}, workload.DoUpdate: {"wait"}, workload.DoCheck: {}, workload.DoGrow: {"to"},
		workload.DoShrink: {"to"}, workload.DoAlert: {"message", "severity"}, workload.DoSet: {"signal"},
	}
}

func (c checker) rule(s workload.Service, r workload.Rule, earlier []workload.Rule) {
	accepted, known := options()[r.Do]
	if !c.at("do").must(known, "must be run, exec, enable, restart, update, check, grow, shrink, alert or set") {
		return
	}
	c.at("name").check(topology.ValidateName(r.Name))
	c.must(!slices.ContainsFunc(earlier, func(o workload.Rule) bool { return o.Name == r.Name }),
		"the service has another rule named %.70s: give one of them a different name", r.Name)
	given := map[string]bool{
		"command": len(r.Command) > 0, "timeout": r.Timeout != 0, "wait": r.Wait != 0, "to": r.To != 0,
		"user": r.User != "", "signal": r.Signal != "", "message": r.Message != "", "severity": r.Severity != "",
	}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		c.at(key).must(!given[key] || slices.Contains(accepted, key), "cannot be used with do: %s", r.Do)
	}
	c.at("timeout").duration(r.Timeout, time.Second)
	c.at("wait").duration(r.Wait, time.Second)
	reads := c.trigger(r)
	switch r.Do {
	case workload.DoExec:
		c.at("command").must(len(r.Command) > 0 && r.Command[0] != "", "is required, such as command: [php, cron.php]")
		c.at("command").must(!strings.Contains(strings.Join(r.Command, ""), "\x00"), "must not contain a NUL byte")
		validUser := len(r.User) <= maxText && !strings.ContainsAny(r.User, "\x00\n ")
		c.at("user").must(validUser, "must be NAME[:GROUP], by name or number")
		c.must(!s.IsJob(), "do: exec needs a running container, so it cannot be combined with do: run")
	case workload.DoEnable:
		c.must(!s.IsJob(), "do: enable cannot be combined with do: run; add the condition to the run rule")
		repeated := workload.Service{Rules: earlier}.Does(r.Do)
		c.must(!repeated, "the service has another enable rule: combine their conditions with ||")
	case workload.DoGrow, workload.DoShrink:
		inRange := r.To >= 1 && r.To <= workload.MaxReplicas
		c.at("to").must(inRange, "must be a number of replicas between 1 and %d", workload.MaxReplicas)
		c.must(s.Autoscale == nil, "do: %s cannot be combined with autoscale", r.Do)
		c.scalable(s)
	case workload.DoAlert:
		c.at("message").must(len(r.Message) <= maxText, "too long: the limit is %d bytes", maxText)
		c.at("severity").must(r.Severity == "" || r.Severity.Rank() >= 0, "must be info, warning or error")
	case workload.DoSet:
		signal := c.app.Signals[r.Signal]
		_, boolean := signal.Default.(bool)
		c.at("signal").must(boolean && signal.Topic == "", "must name a signal with default: false and no topic")
		c.at("signal").must(!slices.Contains(reads, r.Signal), "a rule cannot read the signal that it sets")
	}
}

// trigger checks the trigger of a rule, and returns the signals that it reads.
func (c checker) trigger(r workload.Rule) []string {
	if r.Do == workload.DoEnable || r.Do == workload.DoAlert || r.Do == workload.DoSet {
		c.must(r.When != "" && r.At == "" && r.Every == 0,
			"do: %s lasts while a condition holds: "+
				"use when, such as when: time.hour >= 8, and neither at nor every", r.Do)
	}
	c.at("every").must(r.Every == 0 || r.At == "", "cannot be combined with at")
	c.at("for").must(r.For == 0 || r.When != "", "requires when")
	c.at("late").must(r.Late == 0 || r.At != "", "requires at")
	c.at("every").duration(r.Every, 10*time.Second)
	c.at("for").duration(r.For, 0)
	c.at("late").duration(r.Late, clockPeriod)
	c.at("clear").must(r.Clear == "" || r.When != "", "requires when")
	compiled, err := Compile(r, c.app)
	if p, ok := errors.AsType[Problem](err); ok {
		c.at(p.Key...).must(false, "%s", p.Message)
		return nil
	}
	return compiled.Signals()
}

func (c checker) scalable(s workload.Service) {
	uses := func(d workload.Data) bool { return slices.Contains(d.Services, s.Name) }
	shares := func(o workload.Service) bool { return o.Spec.SharesNetwork() == s.Name }
	c.must(s.Mode != workload.ModeGlobal, "cannot scale a global service")
	c.must(!s.Exclusive, "cannot scale an exclusive service")
	c.must(!s.IsJob(), "cannot scale a service with a run rule")
	hasData := slices.ContainsFunc(c.app.Data(), uses)
	c.must(!hasData, "cannot scale a service with a named volume or a writable bind mount")
	sharesNetwork := s.Spec.SharesNetwork() != "" || slices.ContainsFunc(c.app.Services, shares)
	c.must(!sharesNetwork, "cannot scale a service that shares its network")
}

func (c checker) autoscale(s workload.Service) {
	a := s.Autoscale
	c.scalable(s)
	validRange := a.Min >= 1 && a.Min <= a.Max && a.Max <= workload.MaxReplicas
	c.must(validRange, "requires min and max, with 1 <= min <= max <= %d", workload.MaxReplicas)
	targets := slices.DeleteFunc([]float64{a.CPU, a.Memory, a.PerInstance}, func(n float64) bool { return n == 0 })
	oneTarget := len(targets) == 1 && (a.Signal != "") == (a.PerInstance != 0)
	if c.must(oneTarget, "requires one target: cpu, memory, or signal with per_instance") {
		c.must(targets[0] > 0 && targets[0] < 1e12, "the target must be a positive number")
	}
	_, number := c.app.Signals[a.Signal].Default.(float64)
	c.at("signal").must(a.Signal == "" || number, "must name a signal whose default is a number")
	reserved := func(r workload.Rule) bool { return r.Name != string(r.Do) && (r.Name == "grow" || r.Name == "shrink") }
	c.must(!slices.ContainsFunc(s.Rules, reserved), "the rule names grow and shrink are reserved for autoscale")
}
