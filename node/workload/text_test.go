package workload

import "testing"

func TestTextHidesMarkedParts(t *testing.T) {
	whole := Say("küche\xff: ", OtherInstance("zoo-1"), " of ", OtherApp("zoo"), AboutOthers(" (zoo)"), Say(" ", 2, Output(": hunter2")), "!")
	for name, c := range map[string]struct {
		text Text
		want string
	}{
		"whole":      {whole, "küche\uFFFD: zoo-1 of app zoo (zoo) 2: hunter2!"},
		"viewer":     {whole.WithoutOutput(), "küche\uFFFD: zoo-1 of app zoo (zoo) 2"},
		"limited":    {whole.WithoutOthers(), "küche\uFFFD: another instance of another app 2: hunter2!"},
		"both":       {whole.WithoutOthers().WithoutOutput(), "küche\uFFFD: another instance of another app 2"},
		"reversed":   {whole.WithoutOutput().WithoutOthers(), "küche\uFFFD: another instance of another app 2"},
		"truncated":  {Text{Plain: "küche?: zo", Marks: whole.Marks}.WithoutOthers(), "küche?: another instance"},
		"newer kind": {Text{Plain: "a secret", Marks: "z1-8;"}.WithoutOthers(), "a"},
		"malformed":  {Say("a", Text{Plain: " secret", Marks: "o5-"}).WithoutOutput(), "a"},
		"negative":   {Text{Plain: "secret", Marks: "d-3-2;"}.WithoutOthers(), ""},
	} {
		if c.text.Plain != c.want {
			t.Errorf("%s: got %q, want %q", name, c.text, c.want)
		}
	}
}

func TestStatusKeepsReasonCodeAndMarks(t *testing.T) {
	app := App{Name: "shop", Services: []Service{{Name: "web", Replicas: 1}}}
	i := InstanceStatus{Service: "web", Slot: "1", State: StatePending}
	i.SetWhy(ReasonNoRoom.Say("crowded out by ", OtherApp("zoo")))
	rollout := Rollout{App: "shop", Revision: 1, State: RolloutDone}
	rollout.SetWhy(Say("it wrote", Output(" hunter2")))
	got := Describe(AppRecord{Name: "shop", Revision: 1}, app, rollout, []InstanceStatus{i}).Why().WithoutOthers().WithoutOutput()
	if want := ReasonNoRoom.Say("shop/web is down: no node can run it: crowded out by another app. it wrote"); got != want {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

func TestOutputDoesNotSetACode(t *testing.T) {
	var i InstanceStatus
	if i.SetWhy(Unhealthy(1, "the registry cannot be reached")); i.Why().Code != "" {
		t.Errorf("code = %q, want none", i.Why().Code)
	}
}
