package api

import (
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

func TestOutputOfAHealthCheck(t *testing.T) {
	const told, output = "its health check failed 3 times in a row", ": no answer from db://me:hunter2@db"
	if now := workload.CheckFailed(3, output[2:]); now != told+output {
		t.Errorf("a node says %q, one of format 0 %q", now, told+output)
	}
	for role, want := range map[auth.Role]string{auth.RoleViewer: told, auth.RoleOperator: told + output} {
		p := auth.Principal{Kind: auth.KindUser, ID: "anna", Rights: &auth.Rights{Role: role}}
		app, instance, event := workload.AppStatus{Reason: told + output}, workload.InstanceStatus{Reason: told + output}, Event{Message: told + output}
		if !seeApp(p, &app) || !seeInstance(p, &instance) || !seeEvent(p, &event) || app.Reason != want || instance.Reason != want || event.Message != want {
			t.Errorf("a %s sees %q, %q and %q", role, app.Reason, instance.Reason, event.Message)
		}
	}
}
