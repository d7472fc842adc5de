package compose

import (
	"maps"
	"reflect"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// In Compose, a pre_start hook is its service with the hook's keys merged into it, and compose-go does that merge. A
// workload.Hook has only what differs from its service, because ContainerSpec.Step adds the rest on the node, with what
// the masters have set by then. This file converts between the two.

// stepRules returns the rules for the keys of a pre_start hook, given those of a service.
func stepRules(service map[string]rule) map[string]rule {
	m := with(refusedRules(), used("per_replica"))
	for _, key := range []string{
		"cap_add", "cap_drop", "command", "configs", "cpu_period", "cpu_quota", "cpus", "entrypoint", "env_file",
		"environment", "image", "mem_limit", "pids_limit", "privileged", "read_only", "secrets", "security_opt",
		"shm_size", "tmpfs", "ulimits", "umask", "user", "volumes", "working_dir",
	} {
		m[key] = service[key]
	}
	for _, key := range []string{
		"devices", "dns", "dns_opt", "dns_search", "domainname", "extra_hosts", "gpus", "group_add", "hostname", "ipc",
		"mac_address", "mem_reservation", "network_mode", "networks", "oom_score_adj", "pid", "platform", "pull_policy",
		"stop_grace_period", "sysctls",
	} {
		m[key] = rule{no: "is not supported in a hook", hint: "set it on the service, where it applies to the hook too"}
	}
	for _, key := range []string{"annotations", "init", "label_file", "labels", "logging", "stop_signal"} {
		m[key] = rule{skip: ignored}
	}
	return m
}

// container is a service or a pre_start hook in the merged files.
type container struct {
	path []string
	keys map[string]any
}

// containers returns the services of the merged files, sorted by name, each followed by its pre_start hooks.
func containers(model map[string]any) (all []container) {
	services, _ := model["services"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(services)) {
		service, _ := services[name].(map[string]any)
		all = append(all, container{[]string{"services", name}, service})
		for n, step := range stepsOf(service) {
			all = append(all, container{[]string{"services", name, "pre_start", index(n)}, step})
		}
	}
	return all
}

// stepsOf returns the pre_start hooks of a service in the merged files.
func stepsOf(service any) (steps []map[string]any) {
	keys, _ := service.(map[string]any)
	list, _ := keys["pre_start"].([]any)
	for _, item := range list {
		step, _ := item.(map[string]any)
		steps = append(steps, step)
	}
	return steps
}

// declaredSteps returns the pre_start hooks by service, before compose-go merges each with its service.
func declaredSteps(model map[string]any) map[string][]map[string]any {
	declared := map[string][]map[string]any{}
	services, _ := model["services"].(map[string]any)
	for name, service := range services {
		declared[name] = stepsOf(service)
	}
	return declared
}

// narrowSteps applies narrowStep to each pre_start hook of the normalized model.
func narrowSteps(model map[string]any, declared map[string][]map[string]any) {
	services, _ := model["services"].(map[string]any)
	rules := serviceRules()["pre_start"].keys
	for name, service := range services {
		service, _ := service.(map[string]any)
		for n, merged := range stepsOf(service) {
			step := narrowStep(declared[name][n], merged, service, rules)
			clear(merged)
			maps.Copy(merged, step)
		}
	}
}

// narrowStep returns the keys that a hook declares, and those of the merged ones that ContainerSpec.Step does not add.
func narrowStep(declared, merged, service map[string]any, rules map[string]rule) map[string]any {
	step := maps.Clone(declared)
	if isIsolated(declared) {
		return step
	}
	inherit := func(keys ...string) {
		for _, key := range keys {
			if merged[key] != nil {
				step[key] = merged[key]
			}
		}
	}
	inherit("command", "entrypoint")
	if declared["image"] != nil && declared["image"] != service["image"] {
		inherit("user", "working_dir")
	}
	if declared["env_file"] != nil { // the service's variables take precedence over the hook's files
		inherit("env_file", "environment")
	}
	// Step takes each of these groups as a whole, from the hook or else from the service.
	limits := []string{"cpus", "cpu_period", "cpu_quota", "mem_limit", "pids_limit"}
	for _, group := range [][]string{{"cap_add"}, {"cap_drop"}, {"security_opt"}, {"ulimits"}, limits} {
		if slices.ContainsFunc(group, func(key string) bool { return declared[key] != nil }) {
			inherit(group...)
		}
	}
	// `docker compose config` repeats the service's keys in its hooks.
	maps.DeleteFunc(step, func(key string, value any) bool {
		onlyOfService := rules[key].no != "" || rules[key].skip != ""
		return onlyOfService && reflect.DeepEqual(value, service[key])
	})
	return step
}

// isIsolated reports whether the keys of a hook have x-piccolo: {inherit: false}.
func isIsolated(keys map[string]any) bool {
	settings, _ := keys[extension].(map[string]any)
	inherits, ok := boolean(settings["inherit"])
	return ok && !inherits
}

// clearedKeys returns Hook.Cleared for a hook that was converted from keys.
func clearedKeys(h workload.Hook, service workload.ContainerSpec, keys map[string]any) (cleared []string) {
	service.PreStart = []workload.Hook{h}
	inherited := service.Step(1)
	for key, differs := range map[string]bool{
		"privileged":  inherited.Privileged != h.Privileged,
		"read_only":   inherited.ReadOnly != h.ReadOnly,
		"user":        inherited.User != h.User,
		"working_dir": inherited.WorkingDir != h.WorkingDir,
	} {
		if differs && keys[key] != nil {
			cleared = append(cleared, key)
		}
	}
	slices.Sort(cleared)
	return cleared
}

// describeUninherited adds an empty value to the description d of a step for each key that only its service has.
// Compose would otherwise merge that key into the step.
func describeUninherited(service workload.ContainerSpec, step int, d doc) {
	if service.PreStart[step-1].Isolated {
		return
	}
	own := service.Step(step)
	for key, empty := range map[string]any{
		"command":     null(len(own.Command) == 0 && len(service.Command) > 0),
		"entrypoint":  null(len(own.Entrypoint) == 0 && len(service.Entrypoint) > 0),
		"privileged":  only(!own.Privileged && service.Privileged, new(false)),
		"read_only":   only(!own.ReadOnly && service.ReadOnly, new(false)),
		"user":        only(own.User == "" && service.User != "", new("")),
		"working_dir": only(own.WorkingDir == "" && service.WorkingDir != "", new("")),
	} {
		if !reflect.ValueOf(empty).IsZero() {
			d[key] = empty
		}
	}
}
