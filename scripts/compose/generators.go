package main

import (
	"fmt"
	"io/fs"
	"slices"
)

// generator adds a key to a service.
type generator struct {
	// key is as in the table of supported keys in docs/compose.md.
	key string
	// claims keeps generators apart that Compose cannot combine: see accepts.
	claims string
	apply  func(*service)
}

// ungenerated holds the reason for each supported key that has no generator.
func ungenerated() map[string]string {
	return map[string]string{
		"image":       "every service has it",
		"build":       "both run the builder of the user's machine; the tests of the examples build images",
		"deploy.mode": "Docker Compose has one node, so `global` means nothing to it",
		"pre_start":   "Docker Compose 5.5, the newest in conda-forge, does not yet merge a hook with its service",
		"umask":       "Docker Compose 5.5 does not know it yet",
	}
}

// oneOf returns a generator that sets a key to one of the values.
func oneOf(key, claims string, values ...any) generator {
	return generator{key, claims, func(s *service) { s.object[key] = pick(s.project, values...) }}
}

func list(values ...any) []any { return values }

func generators() []generator {
	return slices.Concat(processKeys(), networkKeys(), fileKeys(), projectKeys(), lifecycleKeys(), resourceKeys())
}

func processKeys() []generator {
	return []generator{
		oneOf("command", "", list("serve", "two words", ""), `serve 'two words' $$HOME`),
		oneOf("entrypoint", "", list("/probe", "serve", "first"), "/probe serve"),
		{"environment", "", func(s *service) {
			env := s.at("environment")
			env["GREETING"], env["DEFAULT"], env["EMPTY"], env["NUMBER"], env["LINES"] = "${GREETING}", "${UNSET:-a b}", "", 1.5, "a\n$$b"
		}},
		{"env_file", "", func(s *service) {
			s.files["service.env"] = file{"# comment\nQUOTED=\"a b\" # comment\nexport LITERAL='$a'\nDERIVED=${GREETING}!\nPORT=1\n", 0o644}
			s.object["env_file"] = pick[any](s.project, "service.env", list("service.env", object{"path": "missing.env", "required": false}))
		}},
		oneOf("working_dir", "", "/var/lib/app", "/m/workdir/below"),
		oneOf("user", "!user", "1000:1000", "1000"),
		oneOf("user", "!user", "app", "70:80", "1234"),
		oneOf("group_add", "", list("staff"), list("20", 30)),
		oneOf("init", "", true),
		oneOf("tty", "", true),
		oneOf("stdin_open", "", true),
		oneOf("platform", "", "linux/"+architecture),
		oneOf("pull_policy", "", "missing", "never"),
		oneOf("hostname", "network", "box", "box.example.test"),
		oneOf("domainname", "network", "example.test"),
		oneOf("labels", "", object{"test.a": "b c"}, list("test.a=b", "test.empty")),
		{"label_file", "", func(s *service) {
			s.files["labels"], s.object["label_file"] = file{"test.file=yes\n", 0o644}, "labels"
		}},
		oneOf("annotations", "", object{"test.note": "a"}),
		oneOf("cap_add", "privileges", list("NET_ADMIN"), list("NET_BIND_SERVICE", "SYS_TIME")),
		oneOf("cap_drop", "privileges", list("ALL"), list("NET_RAW", "CHOWN")),
		oneOf("privileged", "!privileges", true),
		oneOf("security_opt", "privileges", list("no-new-privileges:true"), list("seccomp=unconfined")),
		oneOf("sysctls", "network ipc", object{"net.core.somaxconn": 777, "kernel.msgmax": 9000}, list("net.ipv4.ip_unprivileged_port_start=500", "net.ipv4.tcp_keepalive_time=99")),
		oneOf("ulimits", "", object{"nofile": object{"soft": 1000, "hard": 2000}}, object{"core": 0, "nproc": 20000, "memlock": 65536}),
		oneOf("pid", "", "host"),
		oneOf("ipc", "!ipc", "host"),
		oneOf("oom_score_adj", "", 500, 1),
	}
}

func networkKeys() []generator {
	return []generator{
		{"ports", "network single", func(s *service) { s.add("ports", fmt.Sprint(s.port+5, ":80")) }},
		oneOf("expose", "network", list("81"), list("81-82/udp")),
		{"networks", "network !networks", func(s *service) {
			s.at("networks", "default")["aliases"], s.names = list("alias"), append(s.names, "alias")
			s.at("networks", "back")["priority"] = -1
			s.compose.at("networks", "back")["internal"] = pick(s.project, true, false)
		}},
		{"networks", "network !networks single !address", func(s *service) {
			s.at("networks", "default")
			s.at("networks", "fixed")["ipv4_address"] = fmt.Sprintf("10.200.%d.9", s.number)
			s.compose.at("networks", "fixed", "ipam")["config"] = list(object{"subnet": fmt.Sprintf("10.200.%d.0/24", s.number)})
		}},
		{"network_mode", "!network single !placement", func(s *service) {
			mode := pick(s.project, "host", "none", "service:plain")
			s.object["network_mode"], s.at("environment")["SHARED_NETWORK"] = mode, mode
		}},
		{"extra_hosts", "network", func(s *service) {
			s.object["extra_hosts"], s.names = list("printer:192.0.2.7", "host.docker.internal:host-gateway"), append(s.names, "printer", "host.docker.internal")
		}},
		{"dns", "network", func(s *service) {
			s.object["dns"], s.names = pick[any](s.project, nameServer, list("127.0.0.11", nameServer)), append(s.names, "outside.test")
		}},
		{"dns_search", "network", func(s *service) { s.object["dns_search"], s.names = "lan.test", append(s.names, "nas") }},
		oneOf("dns_opt", "network", list("attempts:3")),
		{"mac_address", "network !networks single !address", func(s *service) { s.at("networks", "default")["mac_address"] = "02:00:00:00:00:09" }},
		{"container_name", "network single", func(s *service) {
			s.object["container_name"], s.names = s.project.name+"-named", append(s.names, s.project.name+"-named")
		}},
	}
}

func fileKeys() []generator {
	named := func(name string, mount any) generator {
		return generator{"volumes", "single", func(s *service) { s.compose.at("volumes", name); s.add("volumes", mount) }}
	}
	mount := func(key string, values ...any) generator {
		return generator{key, "", func(s *service) { s.add(key, pick(s.project, values...)) }}
	}
	return []generator{
		named("filled", "filled:/var/lib/app"),
		named("fresh", "fresh:/m/volume-new"),
		named("bare", object{"type": "volume", "source": "bare", "target": "/m/volume-nocopy", "volume": object{"nocopy": true}}),
		mount("volumes", "/m/volume-anonymous"),
		mount("volumes", object{"type": "tmpfs", "target": "/m/tmpfs-long", "tmpfs": object{"size": 1 << 20}}, object{"type": "tmpfs", "target": "/m/tmpfs-long", "tmpfs": object{"mode": 0o1770}}),
		mount("tmpfs", "/m/tmpfs-over-image", "/m/tmpfs-over-image:size=2m,mode=700"),
		mount("tmpfs", "/m/tmpfs", "/m/tmpfs:exec"),
		mount("devices", "/dev/fuse:/dev/extra", "/dev/fuse:/dev/extra:r"),
		oneOf("read_only", "!root", true),
		oneOf("shm_size", "ipc", "16m", 1<<20),
		{"secrets", "", func(s *service) {
			s.files["token"], s.editable = file{"secret", pick[fs.FileMode](s.project, 0o600, 0o644)}, append(s.editable, "token")
			s.compose.at("secrets", "token")["file"] = "./token"
			s.add("secrets", pick[any](s.project, "token", object{"source": "token", "target": "renamed"}))
		}},
		{"secrets", "root user", func(s *service) { // Docker 26 cannot copy it with an owner into a container that has a user
			s.compose.at("secrets", "inline")["environment"] = "TOKEN"
			s.add("secrets", object{"source": "inline", "uid": "70", "gid": "80", "mode": pick(s.project, 0o440, 0o444)})
		}},
		{"configs", "", func(s *service) {
			s.files["script"] = file{"#!/bin/sh", pick[fs.FileMode](s.project, 0o755, 0o644)}
			s.compose.at("configs", "script")["file"] = "./script"
			s.add("configs", object{"source": "script", "target": "/m/config"})
		}},
		{"configs", "root", func(s *service) {
			s.compose.at("configs", "inline")["content"] = "a ${TOKEN}"
			s.add("configs", object{"source": "inline", "target": "/m/inline"})
		}},
	}
}

// projectKeys mounts the project's own files.
func projectKeys() []generator {
	directory := func(name, option string) generator {
		return generator{"volumes", "single", func(s *service) {
			for path, f := range map[string]file{
				"main.conf": {"first", 0o644}, "key": {"private", 0o600}, "run.sh": {"#!/bin/sh", 0o755}, "empty": {"", fs.ModeDir | 0o755},
				"link": {pick(s.project, "main.conf", "empty", "/etc/hostname"), fs.ModeSymlink}, "flows/.git/HEAD": {"head", 0o644},
			} {
				s.files[name+"/"+path] = f
			}
			s.editable = append(s.editable, name+"/main.conf")
			s.add("volumes", "./"+name+":/m/project-"+name+option)
		}}
	}
	single := func(name, option string) generator {
		return generator{"volumes", "single", func(s *service) {
			s.files[name], s.editable = file{"first", pick[fs.FileMode](s.project, 0o644, 0o600, 0o755)}, append(s.editable, name)
			s.add("volumes", "./"+name+":/m/project-"+name+option)
		}}
	}
	return []generator{
		directory("conf", ":ro"), directory("data", ""), single("fixed.conf", ":ro"), single("site.conf", ""),
		{"volumes", "single", func(s *service) { s.add("volumes", "./missing:/m/missing") }},
	}
}

func lifecycleKeys() []generator {
	hook := func(key string) generator {
		return generator{key, "single root !user", func(s *service) {
			s.compose.at("volumes", key)
			s.add("volumes", key+":/m/"+key)
			s.object[key] = list(object{"command": list("/bin/sh", "-c", "echo $$PWD $$A $$PORT >/m/"+key+"/ran"), "working_dir": "/tmp", "environment": list("A=b")})
		}}
	}
	return []generator{
		{"healthcheck", "", func(s *service) {
			s.object["healthcheck"] = object{
				"test":     pick[any](s.project, list("CMD", "/probe", "ask", "nothing"), "test -n $$PORT"),
				"interval": "20s", "timeout": "20s", "retries": 30, "start_period": "1m", "start_interval": "1s",
			}
		}},
		{"depends_on", "single !placement", func(s *service) {
			job := s.compose.at("services", "job")
			job["image"], job["command"], job["volumes"] = image, "job", list("job:/m/job")
			s.compose.at("volumes", "job")
			s.add("volumes", "job:/m/job:ro")
			s.at("depends_on", "job")["condition"] = "service_completed_successfully"
		}},
		{"required", "", func(s *service) {
			s.at("depends_on")["plain"] = object{"condition": "service_started", "required": pick(s.project, true, false)}
		}},
		oneOf("restart", "", "always", "unless-stopped", "on-failure"),
		oneOf("stop_signal", "", "SIGINT", "SIGUSR1", "SIGQUIT"),
		{"stop_grace_period", "", func(s *service) { s.object["stop_grace_period"], s.at("environment")["IGNORE_SIGNALS"] = "1s", "yes" }},
		oneOf("logging", "", object{"driver": "json-file", "options": object{"max-size": "1m"}}),
		{"profiles", "", func(s *service) {
			off := s.compose.at("services", "off")
			off["image"], off["profiles"], s.names = image, list("debug"), append(s.names, "off")
		}},
		{"include", "", func(s *service) {
			s.files["more.yaml"] = file{object{"volumes": object{"included": nil}}.String(), 0o644}
			s.compose["include"] = list("more.yaml")
		}},
		{"extends", "", func(s *service) {
			s.files["base.yaml"] = file{object{"services": object{"base": object{"environment": list("INHERITED=yes", "PORT=1")}}}.String(), 0o644}
			s.object["extends"] = object{"file": "base.yaml", "service": "base"}
		}},
		hook("post_start"), hook("pre_stop"),
	}
}

func resourceKeys() []generator {
	deploy := func(key, claims string, values ...any) generator {
		return generator{"deploy." + key, claims, func(s *service) { s.at("deploy")[key] = pick(s.project, values...) }}
	}
	return []generator{
		oneOf("cpus", "!cpu", 0.5, "1.5"),
		{"cpu_quota", "!cpu", func(s *service) { s.object["cpu_quota"], s.object["cpu_period"] = 40000, 50000 }},
		{"cpu_period", "!cpu", func(s *service) { s.object["cpu_quota"], s.object["cpu_period"] = 100000, 200000 }},
		oneOf("mem_limit", "memory", "64m", 100<<20),
		oneOf("mem_reservation", "memory", "16m"),
		oneOf("pids_limit", "memory", 200, -1),
		deploy("resources", "!cpu !memory", object{"limits": object{"cpus": "0.75", "memory": "80M", "pids": 300}}),
		{"scale", "!single", func(s *service) { s.object["scale"], s.replicas = 2, 2 }},
		{"deploy.replicas", "!single", func(s *service) { s.at("deploy")["replicas"], s.replicas = 2, 2 }},
		deploy("placement", "!placement", object{"constraints": list("node.role==worker")}, object{"constraints": list("node.role==manager")}),
		deploy("update_config", "", object{"order": "stop-first", "monitor": "1s"}),
		deploy("rollback_config", "", object{"parallelism": 2}),
		deploy("restart_policy", "", object{"condition": "on-failure"}, object{"condition": "any"}),
		deploy("labels", "", object{"test.deploy": "yes"}),
	}
}
