package alerting

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func parse(t *testing.T, text string) (c Config) {
	t.Helper()
	if err := json.Unmarshal([]byte(strings.ReplaceAll(text, "'", `"`)), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestValidateLocatesMistakes(t *testing.T) {
	secrets := func(name string) (string, bool) {
		content, ok := map[string]string{"token": "hunter2", "hook": "https://chat.example/hunter2"}[name]
		return content, ok
	}
	rule := func(when string) string { return `{'rules':[{'name':'r','when':'` + when + `'}]}` }
	channel := func(fields string) string { return `{'channels':[{'name':'c',` + fields + `}]}` }
	for text, want := range map[string]string{
		rule("any(nodes, .temperature > 75)"):                                        "",
		rule("count(nodes, .lost) > 1 or any(apps, .good < .wanted)"):                "",
		rule("any(nodes, .temperatur > 75)"):                                         "rules[0].when: column 13: type Node has no field temperatur: valid fields are name, role,",
		rule("any(boards, .cpu > 1)"):                                                "rules[0].when: column 5: unknown name boards: use nodes, apps or instances",
		rule("any(nodes, .name > 75)"):                                               "rules[0].when: column 18: invalid operation: > (mismatched types string and int)",
		rule("len(nodes)"):                                                           "rules[0].when: must be a boolean expression",
		rule("any(nodes, .cpu >"):                                                    "rules[0].when: column 17: unexpected token",
		rule("any(1..99999, # < 0)"):                                                 "rules[0].when: must not contain ranges",
		rule("any(nodes, any(nodes, any(nodes, .lost)))"):                            "more than 2 nested loops",
		`{'rules':[{'name':'r','when':'true','clear':'1'}]}`:                         "rules[0].clear: ",
		`{'rules':[{'name':'r','when':'true','severity':'fatal'}]}`:                  "rules[0].severity: invalid severity",
		`{'rules':[{'name':'r','when':'true'},{'name':'r','when':'true'}]}`:          "rules[1].name: duplicate name r",
		channel(`'type':'slack','secret':'hook'`):                                    "",
		channel(`'type':'slack','secret':'token'`):                                   "channels[0].secret: invalid URL",
		channel(`'type':'slack'`):                                                    "channels[0]: secret is required",
		channel(`'type':'telegram','secret':'none','to':['1']`):                      "channels[0].secret: secret \"",
		channel(`'type':'telegram','secret':'token'`):                                "channels[0]: to is required",
		channel(`'type':'pager'`):                                                    "channels[0].type: invalid type",
		channel(`'type':'ntfy','url':'https://ntfy.sh'`):                             "channels[0].url: invalid URL: expected a URL such as https://ntfy.sh/TOPIC",
		channel(`'type':'webhook','url':'https://me:hunter2@example.org'`):           "channels[0].url: must not contain a password",
		channel(`'type':'email','url':'smtp://me@h','from':'a@b','to':['c@d']`):      "channels[0].url: a user name in url and a password secret",
		channel(`'type':'email','url':'smtp://h','from':'a@b','to':['c@d\r\nX: y']`): "channels[0].to[0]: ",
		`{'routes':[{'channels':['none']}]}`:                                         "routes[0].channels[0]: channel \"",
		`{'heartbeat':{'url':'https://example.org','every':'1s'}}`:                   "heartbeat.every: invalid duration 1s",
	} {
		err := parse(t, text).Validate(secrets)
		if want == "" && err != nil || want != "" && (!errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func at(minute float64) time.Time { return time.Unix(1_800_000_000+int64(minute*60), 0).UTC() }

// TestRuleFollowsEachBoardSeparately follows one board through a hot day, beside a cool one.
func TestRuleFollowsEachBoardSeparately(t *testing.T) {
	rules := parse(t, `{'rules':[{'name':'hot','when':'any(nodes, .temperature > 75)','clear':'all(nodes, .temperature < 70)','for':'5m'}]}`).Rules
	e, err := NewEvaluator(rules)
	if err != nil {
		t.Fatal(err)
	}
	var active []workload.Alert
	const hot = "roof: hot (temperature 80)"
	for _, step := range []struct {
		minute, temperature float64
		want, why           string
	}{
		{0, 80, "", "not for 5 min yet"}, {4, 74, "", "a break"}, {5, 80, "", "the time begins again"}, {10, 80, hot, "5 min"},
		{11, 90, hot, "it keeps its words"}, {12, 72, hot, "above the lower bound"}, {13, 0, hot, "a new leader has not heard the board yet"}, {14, 69.5, "", "below it"},
	} {
		nodes := []topology.Node{{ID: "n-1", Name: "roof"}, {ID: "n-2", Name: "cellar", Usage: &topology.Usage{Temperature: new(72.0)}}}
		if step.temperature > 0 {
			nodes[0].Usage = &topology.Usage{Temperature: &step.temperature}
		} else if e, err = NewEvaluator(rules); err != nil {
			t.Fatal(err)
		}
		active = e.Evaluate(FactsOf(nodes, nil, nil, nil), active, at(step.minute))
		if got := messages(active); got != step.want || got != "" && active[0].Node != "n-1" {
			t.Errorf("minute %v (%s): %q, want %q", step.minute, step.why, got, step.want)
		}
	}
}

func messages(alerts []workload.Alert) string {
	var out []string
	for _, a := range alerts {
		out = append(out, a.Message)
	}
	return strings.Join(out, "; ")
}

func TestRuleAlertsNameTheirSubject(t *testing.T) {
	facts := FactsOf([]topology.Node{{ID: "n-1", Name: "roof", Usage: &topology.Usage{}}},
		[]workload.AppStatus{{Name: "shop", Services: []workload.ServiceStatus{{Wanted: 2, Good: 1}}}},
		[]workload.InstanceStatus{{App: "shop", Service: "web", Slot: "1", Node: "n-1", Container: "c", Restarts: 4}},
		map[string]workload.ContainerStats{"c": {MemoryBytes: 300 << 20}})
	for when, want := range map[string]string{
		"any(apps, .good < .wanted)":                        "app shop: r (wanted 2, good 1)",
		"(any(instances, .restarts > 3 and .memory > 200))": "shop/web-1: r (restarts 4, memory 300)",
		"len(nodes) < 2":                                    "r",
		"any(nodes, .temperature < 5)":                      "",
		"nodes[3].lost":                                     "cannot evaluate rule r: column 6: ",
	} {
		e, err := NewEvaluator([]Rule{{Name: "r", When: when, For: new(topology.Duration)}})
		if err != nil {
			t.Fatal(err)
		}
		due := e.Evaluate(facts, nil, at(0))
		if got := messages(e.Evaluate(facts, due, at(1))); got != want && !(strings.HasSuffix(want, ": ") && strings.HasPrefix(got, want) && !strings.Contains(got, "; ")) {
			t.Errorf("%s: %q, want %q", when, got, want)
		}
	}
}

// story is one channel over time. Each of its steps is made by a new leader, who has only what was stored.
type story struct {
	Situation
	config  Config
	channel string
	stored  []byte
	cut     bool
	heard   []string
}

func newStory(t *testing.T, config, channel string) *story {
	return &story{
		config: parse(t, config), channel: channel, stored: []byte("{}"),
		Situation: Situation{Now: at(0), Nodes: map[string]topology.Node{"n-1": {Labels: map[string]string{"site": "farm"}}}},
	}
}

func (s *story) raise(id, kind string) {
	s.Alerts = append(s.Alerts, workload.Alert{ID: id, Kind: kind, Node: "n-1", Severity: workload.SeverityError, Message: id, RaisedAt: s.Now})
}

func (s *story) drop(id string) {
	s.Alerts = slices.DeleteFunc(s.Alerts, func(a workload.Alert) bool { return a.ID == id })
}

// until looks only when Update and SendAt have asked for it, and each minute while the link is cut.
func (s *story) until(minute float64) {
	for end := at(minute); ; {
		var o Outbox
		_ = json.Unmarshal(s.stored, &o)
		o, next := s.config.Update(s.channel, o, s.Situation)
		switch send := s.config.SendAt(o, s.Now); {
		case send.IsZero():
		case send.After(s.Now):
			next = send
		case s.cut:
			o.Sending()
			next = s.Now.Add(time.Minute)
		default:
			text := s.config.Compose("home", o.Sending(), s.Now).Text
			s.heard = append(s.heard, fmt.Sprint(s.Now.Sub(at(0)), " ", strings.ReplaceAll(text, "\n", " + ")))
			o.Delivered(s.Now)
			next = s.Now
		}
		s.stored, _ = json.Marshal(o)
		if next.IsZero() || next.After(end) {
			s.Now = end
			return
		}
		s.Now = next
	}
}

func (s *story) expect(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(s.heard, want) {
		t.Errorf("heard:\n%s\nwant:\n%s", strings.Join(s.heard, "\n"), strings.Join(want, "\n"))
	}
}

func TestAlertsAreGroupedRepeatedAndResolved(t *testing.T) {
	s := newStory(t, "{}", "phone")
	s.raise("a", "")
	s.raise("blip", "")
	s.until(0.1)
	s.drop("blip")
	s.raise("b", "")
	s.until(60)
	s.drop("b")
	s.until(80 * 60)
	s.drop("a")
	s.until(200 * 60)
	s.expect(t, "10s error: a + error: b", "1h0m10s resolved after 59m: b", "4h0m20s still active after 4h: a", "12h0m30s still active after 12h: a", "28h0m40s still active after 28h: a",
		"52h0m50s still active after 2d: a", "76h1m0s still active after 3d: a", "80h0m10s resolved after 3d: a")
	if string(s.stored) != "{}" {
		t.Errorf("it keeps %s", s.stored)
	}
}

// TestLostBoardSendsOneMessage: the board's own alerts are not reported as resolved while their state is unknown.
func TestLostBoardSendsOneMessage(t *testing.T) {
	s := newStory(t, "{}", "phone")
	s.raise("voltage", "")
	s.until(1)
	s.Nodes["n-1"] = topology.Node{Reasons: topology.Reasons{topology.ReasonUnreachable}}
	s.drop("voltage")
	s.raise("link", "DegradedLink")
	s.raise("lost", workload.AlertNodeLost)
	s.until(60)
	s.Nodes["n-1"], s.Alerts = topology.Node{}, nil
	s.until(70)
	s.expect(t, "10s error: voltage", "1m10s error: lost", "1h0m10s resolved after 59m: lost + resolved after 60m: voltage")
}

// TestServiceOnALostBoard: the impact of a loss is sent, and before its cause.
func TestServiceOnALostBoard(t *testing.T) {
	s := newStory(t, "{}", "phone")
	s.Nodes["n-1"] = topology.Node{Reasons: topology.Reasons{topology.ReasonUnreachable}}
	s.raise("NodeLost", workload.AlertNodeLost)
	s.raise("AppDown", workload.AlertAppDown)
	s.until(1)
	s.expect(t, "10s error: AppDown + error: NodeLost")
}

func TestRuleOfALostBoard(t *testing.T) {
	s := newStory(t, "{}", "phone")
	s.raise("hot", RuleKind+"hot")
	s.Nodes["n-1"] = topology.Node{Reasons: topology.Reasons{topology.ReasonUnreachable}, StatusSince: at(1)}
	s.until(2)
	s.raise("gone", RuleKind+"gone")
	s.until(3)
	s.expect(t, "2m10s error: gone")
}

// TestResolutionIsSentAfterRouteChanges: a channel that was notified of an alert is also notified when it resolves.
func TestResolutionIsSentAfterRouteChanges(t *testing.T) {
	s := newStory(t, `{'routes':[{'channels':['phone'],'severity':'error'}]}`, "phone")
	s.raise("disk", "")
	s.until(1)
	s.Alerts[0].Severity = workload.SeverityWarning
	s.until(600)
	s.drop("disk")
	s.until(601)
	s.expect(t, "10s error: disk", "10h0m10s resolved after 10h: disk")
}

// TestOutageEndsWithOneLateMessage: after an hour one message has the newest state of each alert, and says how late it is.
func TestOutageEndsWithOneLateMessage(t *testing.T) {
	s := newStory(t, "{}", "phone")
	s.raise("back", "")
	s.until(1)
	s.cut = true
	s.drop("back")
	s.raise("stands", "")
	s.raise("came and went", "")
	s.raise(FailingID("mail"), ChannelFailing)
	s.until(31)
	s.raise("back", "")
	s.drop("came and went")
	s.drop(FailingID("mail"))
	s.until(61)
	s.cut = false
	s.until(70)
	s.expect(t, "10s error: back", "1h1m0s error: stands (60m late) + resolved after 30m: came and went (60m late)")
}

func TestRoutesSelectAndEscalateAlerts(t *testing.T) {
	const config = `{'routes':[
		{'channels':['phone'],'labels':{'site':'farm'},'repeat':'0s','escalate':{'after':'30m','channels':['boss']}},
		{'channels':['shop'],'apps':['shop']},{'channels':['city'],'labels':{'site':'city'}},{'channels':['all'],'severity':'info','repeat':'0s'}]}`
	for channel, want := range map[string][]string{
		"phone": {"10s error: a + error: acked"}, "boss": {"30m10s error: a"}, "shop": nil, "city": nil, "all": {"10s error: a + error: acked + info: news"},
	} {
		s := newStory(t, config, channel)
		s.raise("a", "")
		s.raise("acked", "")
		s.raise("news", "")
		s.Alerts[2].Severity = workload.SeverityInfo
		s.until(10)
		s.Silences = []Silence{{Alert: "acked"}}
		s.until(48 * 60)
		s.expect(t, want...)
	}
}

func TestSilencesDelayOnlyMatchingAlerts(t *testing.T) {
	for name, x := range map[string]struct {
		set  func(*story)
		want []string
	}{
		"of a kind":      {func(s *story) { s.Silences = []Silence{{Kind: "rule", Until: at(20)}} }, []string{"20m10s error: a"}},
		"of another app": {func(s *story) { s.Silences = []Silence{{Node: "n-1", App: "blog", Until: at(20)}} }, []string{"10s error: a"}},
		"maintenance":    {func(s *story) { s.Nodes["n-1"] = topology.Node{Status: topology.StatusMaintenance} }, nil},
		"an update that never ends": {func(s *story) {
			s.Apps = map[string]workload.AppStatus{"shop": {State: workload.AppDeploying, Since: at(0)}}
		}, []string{"10m10s error: a"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStory(t, "{}", "phone")
			s.raise("a", "Rule/hot")
			s.Alerts[0].App = "shop"
			x.set(s)
			s.until(60)
			s.expect(t, x.want...)
		})
	}
}

func TestInvalidStoredRuleFailsAlone(t *testing.T) {
	e, err := NewEvaluator([]Rule{{Name: "bad", When: `any(nodes, .name matches "(a{100}b{100}){10}(c{1000})(d{1000})(e{1000})")`}, {Name: "good", When: "true", For: new(topology.Duration)}})
	due := e.Evaluate(FactsOf(nil, nil, nil, nil), nil, at(0))
	if err == nil || len(due) != 2 || !strings.HasPrefix(due[0].Message, "cannot evaluate rule bad") || due[1].Message != "good" {
		t.Errorf("got %+v, %v", due, err)
	}
}

func TestOnlyANewRevisionMutesAnOutage(t *testing.T) {
	for revision, want := range map[int]string{1: "", 2: "app is being updated"} {
		app := workload.AppStatus{State: workload.AppDeploying, Running: 1, Revision: revision, Since: at(0)}
		s := Situation{Now: at(1), Apps: map[string]workload.AppStatus{"shop": app}}
		if got, _ := s.Silenced(workload.Alert{Kind: workload.AlertAppDown, App: "shop"}); got != want {
			t.Errorf("revision %d: muted as %q, want %q", revision, got, want)
		}
	}
}
