package kube

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestPodKeepsItsGuarantees(t *testing.T) {
	r, err := convert(t, `
{apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {a.conf: a}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: q}
spec:
  volumeClaimTemplates: [{metadata: {name: data}}]
  template:
    spec:
      securityContext: {fsGroup: 2000, supplementalGroups: [2000]}
      volumes: [{name: w, emptyDir: {}}, {name: site, configMap: {name: site}}]
      initContainers:
        - {name: fill, image: fill, volumeMounts: [{name: w, mountPath: /out}, {name: site, mountPath: /a.conf, subPath: a.conf}]}
      containers:
        - name: q
          image: q
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: PORT, value: "80"}]
          readinessProbe: {exec: {command: [check, $(PORT), $(date)]}}
          lifecycle: {preStop: {exec: {command: [leave]}}}
          volumeMounts: [{name: w, mountPath: /in}, {name: data, mountPath: /data}, {name: site, mountPath: /site}]
`)
	runtest.OK(t, err)
	loaded, err := compose.Load(t.Context(), compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(r.Compose), Dir: os.DevNull})
	runtest.OK(t, err)
	s := loaded.App.Services[0].Spec
	describe := func(s workload.ContainerSpec) (out []string) {
		for _, m := range s.Mounts {
			out = append(out, fmt.Sprintf("%s %s%s %s %o %d", m.Type, m.Source, m.Scratch, m.Target, m.Mode, m.Group))
		}
		for _, u := range s.Configs {
			out = append(out, u.Target)
		}
		return append(out, fmt.Sprint(s.Image, " ", s.Hostname, " ", s.Env["POD"], s.GroupAdd))
	}
	for _, c := range [][2][]string{
		{describe(s.Only(0)), {"volume w /in 2777 2000", "volume data-q-0 /data 2770 2000", "tmpfs  /site 0 0", "/site/a.conf", "q q-0 q-0[2000]"}},
		{describe(s.Step(1)), {"volume w /out 2777 2000", "/a.conf", "fill q-0 [2000]"}},
		{s.Ready.Test, {"CMD", "check", "80", "$(date)"}},
		{s.PreStop[0].Command, {"leave"}},
	} {
		if !slices.Equal(c[0], c[1]) || len(loaded.App.Services) != 1 {
			t.Errorf("got %q, want %q:\n%s", c[0], c[1], r.Compose)
		}
	}
}

func TestOversizedInputIsRefused(t *testing.T) {
	repeated := func(n int, format string) string {
		var out strings.Builder
		for i := range n {
			fmt.Fprintf(&out, format, i)
		}
		return out.String()
	}
	const pod = "---\n{apiVersion: v1, kind: Pod, metadata: {name: p%d}, spec: {containers: [{name: a, image: a}]}}\n"
	if _, err := convert(t, repeated(workload.MaxServices+1, pod)); !strings.Contains(fmt.Sprint(err), "has 101 workloads") {
		t.Errorf("got %v, want an error about 101 workloads", err)
	}
	large := "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {volumes: [{name: v, configMap: {name: big}}], " +
		"containers: [{name: a, image: a, volumeMounts: [{name: v, mountPath: /v}]}]}}\n---\n" +
		"{apiVersion: v1, kind: ConfigMap, metadata: {name: big}, data: {" + repeated(8, "k%d: "+strings.Repeat("x", 150<<10)+", ") + "}}"
	if _, err := convert(t, large); !strings.Contains(fmt.Sprint(err), "ConfigMap big key k0 (150 KiB)") {
		t.Errorf("got %v, want an error that names the largest ConfigMap key", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Convert(ctx, []File{{"in.yaml", []byte("[")}}, Options{}); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled call read its input: %v, want Canceled", err)
	}
}

func TestSkipBindingOfAnotherNamespace(t *testing.T) {
	_, err := convert(t, shop(t)+"---\n{apiVersion: v1, kind: RoleBinding, metadata: {name: r, namespace: other}, "+
		"subjects: [{kind: ServiceAccount, name: default, namespace: shop}]}\n", "RoleBinding/r")
	runtest.OK(t, err)
}
