//go:build lab && long

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestBench runs every group once in the smallest cluster, so that the
// program does not rot. What it measures here is not looked at.
func TestBench(t *testing.T) {
	binary := cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo")
	file := filepath.Join(t.TempDir(), "bench.json")
	o, err := parse([]string{"-binary", binary, "-json", file,
		"-runs", "1", "-nodes", "2", "-instances", "1,3", "-simulated", "2", "-apps", "2", "-children", "2", "-cut", "1s", "-settle", "0s", "-window", "1s", "-rest", "1s", "-disturb", "2s"}, os.Stderr)
	if err != nil {
		t.Fatal(err)
	}
	var answer, talk bytes.Buffer
	if err := run(t.Context(), o, &answer, &talk); err != nil {
		t.Fatalf("%v\n%s", err, talk.String())
	}
	checkFile(t, file)
	if text := answer.String(); !strings.Contains(text, "piccolo join → Ready") || strings.Contains(text, "pic1.") {
		t.Errorf("the table lacks the join, or shows a token:\n%s", text)
	}
	left, err := filepath.Glob("/run/netns/pl-" + o.lab.Own(labOwner, 1).Name + "-*")
	if err != nil || len(left) > 0 {
		t.Errorf("left of the lab: %v, %v", left, err)
	}
}

// TestPeers runs every trial once, on Nomad too if it is installed.
func TestPeers(t *testing.T) {
	var talk bytes.Buffer
	binary := cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo")
	p, err := parsePeers([]string{"-binary", binary, "-rounds", "1", "-runs", "1", "-image-mb", "5", "-settle", "0s", "-window", "1s"}, &talk)
	if err != nil {
		t.Fatal(err)
	}
	if err := runPeers(t.Context(), p, &talk); err != nil {
		t.Fatalf("%v\n%s", err, talk.String())
	}
	for _, row := range p.report.Compared {
		if own := row.Results["Piccolo"]; own == nil || len(own.Samples) == 0 {
			t.Errorf("%s: no samples", row.Name)
		}
	}
}

func checkFile(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var r report
	if err := json.Unmarshal(text, &r); err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, f := range r.Figures {
		names = append(names, f.Name)
		if len(f.Samples) == 0 || f.Missed > 0 {
			t.Errorf("%s: samples %v, %d missed", f.Name, f.Samples, f.Missed)
		}
		mayBeZero := slices.Contains([]string{"MB/day", "%", "KB/s", ""}, f.Unit) || strings.HasSuffix(f.Name, " fails") ||
			f.Name == "parent's memory per child cluster" || f.Name == idleAfterDeploy
		if !mayBeZero && slices.Min(f.Samples) <= 0 {
			t.Errorf("%s: samples %v, want more than 0", f.Name, f.Samples)
		}
	}
	for _, want := range []string{
		"piccolo join → Ready", "kill -9 → NotReady", "SIGSTOP → NotReady", "unplug → NotReady", "unplug: return → Ready",
		"master, idle: memory (RSS)", "sub, idle: CPU of one core", "master, idle: written to its disk", "container change → in REST",
		"GET /api/v1/nodes, 50 a second", "configuration changed → confirmed by every node", "master: start → API ready",
		"sub: start → attached", "outbound packets dropped → NotReady", "power cut → NotReady", "false alarms, 10% packet loss",
		"leader lost by unplug → write accepted", "sub replaces a lost master → it votes", "standby: piccolo recover → it is the master", "deploy → running, 1 instance", "deploy → healthy, 3 instances",
		"podman run at the same time, 3 instances", "board dead → its replica serves elsewhere", "rolling update of 5 replicas: failed requests",
		"sub, 20 containers: memory (RSS)", "start of the daemon without a master → 20 containers run", "reconnect → the masters' view is current", "systemd: piccolo join → Ready", "whole sub, 10 containers: memory", "deploy at the parent → it runs in 2 clusters", "a board on a wan link, idle, both ways", "wifi: unplug → NotReady", "protected volume: bulk write", "wan: SIGSTOP → NotReady", "binary, linux/" + r.Machine.Arch,
		bulkRow + ", against a plain volume",
	} {
		if !slices.Contains(names, want) {
			t.Errorf("%q is missing in %v", want, names)
		}
	}
	if r.Machine.Kernel == "" || r.Machine.Podman == "" || r.Machine.Piccolo == "" {
		t.Errorf("what was measured is not said: %+v", r.Machine)
	}
}
