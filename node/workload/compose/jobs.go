package compose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	engine "piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// An entry of the top-level jobs becomes a service with a run rule for each of its schedules.

// skipAfter is the Rule.Late of a schedule with missed_fires: skip.
const skipAfter = topology.Duration(time.Minute)

func isServiceSection(key string) bool { return key == "services" || key == "jobs" }

// jobRules returns the rules of a service, and those for the keys that only a job has.
func jobRules() map[string]rule {
	schedule := with(used("cron", "timezone", "missed_fires"), map[string]rule{
		"concurrency": {no: unsupported, same: "forbid", hint: "a run is skipped while the previous one is in progress"},
	})
	return with(serviceRules(), map[string]rule{
		"triggers": {keys: with(used("manual"), map[string]rule{"schedule": {keys: schedule}})},
	})
}

// moveJobs moves the jobs of the merged files to its services.
func (p *project) moveJobs(model map[string]any) {
	jobs, _ := model["jobs"].(map[string]any)
	delete(model, "jobs")
	p.jobNames = slices.Sorted(maps.Keys(jobs))
	if len(jobs) == 0 {
		return
	}
	services, _ := model["services"].(map[string]any)
	for _, name := range p.jobNames {
		if _, taken := services[name]; taken {
			p.fail("a service has the same name", "rename one of them", "jobs", name)
		}
	}
	maps.Copy(jobs, services)
	model["services"] = jobs
}

// asWritten returns the path in the files for a path in the model, in which jobs are services.
func (all sources) asWritten(path []string) []string {
	if len(path) < 2 || path[0] != "services" {
		return path
	}
	for _, s := range all {
		for _, doc := range s.docs {
			if nodeAt(root(doc), "jobs", path[1]) != nil && nodeAt(root(doc), "services", path[1]) == nil {
				return append([]string{"jobs"}, path[1:]...)
			}
		}
	}
	return path
}

// triggers converts the triggers of a job. keys is the service in the merged files.
func (s *service) triggers(keys map[string]any) {
	if keys["triggers"] == nil {
		return
	}
	var in types.TriggerConfig
	if err := loader.Transform(keys["triggers"], &in); err != nil { // the schema leaves no other mistake
		s.fail("must be true or false", "", "triggers", "manual")
	}
	if in.Manual != nil && !*in.Manual {
		s.fail("false is not supported", "remove it: `piccolo rule run` can start every job", "triggers", "manual")
	}
	s.out.Spec.Restart.Policy = workload.RestartNo
	for n, schedule := range in.Schedule {
		s.schedule(n, schedule)
	}
	if !s.out.IsJob() { // it runs only on request
		s.out.Rules = append(s.out.Rules, workload.Rule{Name: s.freeRuleName(), Do: workload.DoRun})
	}
}

// schedule converts a job's schedule with the index n.
func (s *service) schedule(n int, in types.ScheduleConfig) {
	at := []string{"triggers", "schedule", index(n)}
	settings, _ := s.compose.Extensions[extension].(map[string]any)
	zone, _ := settings["timezone"].(string)
	if in.Timezone != "" && in.Timezone != cmp.Or(zone, "UTC") {
		s.fail("is not supported unless it is the app's time zone",
			"set x-piccolo: {timezone: "+in.Timezone+"} at the top level", append(at, "timezone")...)
	}
	r := workload.Rule{
		Name: s.freeRuleName(),
		At:   engine.StandardSchedule(in.Cron),
		Late: only(in.MissedFires == "skip", skipAfter),
		Do:   workload.DoRun,
	}
	if _, err := engine.Compile(r, workload.App{}); err != nil || r.At == "" {
		s.fail(fmt.Sprintf("invalid schedule %q", in.Cron), `use five fields, such as "30 2 * * *"`, at...)
		return
	}
	s.out.Rules = append(s.out.Rules, r)
	s.advise(r, at...)
}

// freeRuleName returns the first of run, run-2, run-3 and so on that no rule of the service has.
func (s *service) freeRuleName() string {
	name := string(workload.DoRun)
	taken := func(r workload.Rule) bool { return r.Name == name }
	for n := 2; slices.ContainsFunc(s.out.Rules, taken); n++ {
		name = fmt.Sprintf("%s-%d", workload.DoRun, n)
	}
	return name
}
