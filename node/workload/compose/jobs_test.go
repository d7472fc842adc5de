package compose_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

func TestJobsBecomeServicesWithRunRules(t *testing.T) {
	o := compose.Options{Dir: project(t, "compose.yaml", `
x-piccolo: {timezone: Europe/Paris}
services:
  db: {image: a}
jobs:
  dump:
    image: a
    env_file: dump.env
    depends_on: [db]
    x-piccolo: {pin: board1}
    triggers:
      schedule: ["30 2 * * *", {cron: "0 12 * * 0", timezone: Europe/Paris, concurrency: forbid, missed_fires: skip}]
  seed_db: {image: a, triggers: {manual: true}}
  debug: {image: a, profiles: [debug], triggers: {manual: false}}
`, "dump.env", "A=b")}
	r := load(t, o)
	for name, want := range map[string][]workload.Rule{
		"dump": {
			{Name: "run", Do: workload.DoRun, At: "30 2 * * *"},
			{Name: "run-2", Do: workload.DoRun, At: "0 12 * * 0", Late: topology.Duration(time.Minute)},
		},
		"seed-db": {{Name: "run", Do: workload.DoRun}},
	} {
		job := service(t, r, name)
		if diff := cmp.Diff(want, job.Rules); diff != "" || job.Spec.Restart.Policy != workload.RestartNo {
			t.Errorf("%s has the restart policy %s, want no; rules -want +got:\n%s", name, job.Spec.Restart.Policy, diff)
		}
	}
	dump := service(t, r, "dump")
	contains(t, dump.Spec.Env["A"]+" "+dump.Placement.Node+" "+dump.DependsOn[0].Service, "b board1 db")
	roundTrip(t, r.App)
	identity, err := compose.Identify(o)
	runtest.OK(t, err)
	contains(t, identity.Services["seed_db"], "seed-db")
}

func TestJobsThatAClusterCannotRunAreRefused(t *testing.T) {
	for keys, want := range map[string]string{
		`triggers: {manual: false}`:                                         "compose.yaml:3: jobs.j.triggers.manual: false is not supported",
		`triggers: {manual: maybe}`:                                         "jobs.j.triggers.manual: must be true or false",
		`triggers: {schedule: [daily]}`:                                     `jobs.j.triggers.schedule.0: invalid schedule "daily"`,
		`triggers: {schedule: [""]}`:                                        `invalid schedule ""`,
		`triggers: {schedule: [{cron: "0 0 * * *", concurrency: queue}]}`:   "jobs.j.triggers.schedule.0.concurrency: is not supported",
		`triggers: {schedule: [{cron: "0 0 * * *", timezone: Asia/Tokyo}]}`: "set x-piccolo: {timezone: Asia/Tokyo}",
		`triggers: {manual: true}, depends_on: [other]`:                     "jobs.j.depends_on.other: a dependency on a job is not supported",
		`triggers: {manual: true}, uts: host`:                               "compose.yaml:3: jobs.j.uts: is not supported",
		`triggers: {manual: true}, comand: a`:                               "jobs.j.comand: is not a valid Compose key; did you mean command?",
		`triggers: {manual: true}, ports: ["1-60000:1-60000"]`:              "the port ranges have 60000 ports",
		`command: a`: "jobs.j: missing property 'triggers'",
	} {
		file := "jobs:\n  other: {image: a, triggers: {manual: true}}\n  j: {image: a, " + keys + "}"
		refused(t, compose.Options{Dir: project(t, "compose.yaml", file)}, want)
	}
	twice := "{services: {j: {image: a}}, jobs: {j: {image: a, triggers: {manual: true}}}}"
	refused(t, compose.Options{Dir: project(t, "compose.yaml", twice)}, "jobs.j: a service has the same name")
}
