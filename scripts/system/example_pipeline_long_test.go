//go:build lab && long

package system

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/lab"
)

var pipelineBoards = flag.Int("pipeline-boards", 9, "number of boards and partitions in TestExamplePipeline; at least 3")

// pipeline is docs/examples/pipeline, with the totals that its generator has sent.
type pipeline struct {
	*workstation
	events, sum int64
}

// TestExamplePipeline checks that the sums are exact after a worker and the broker lose power, and after S3 stops.
func TestExamplePipeline(t *testing.T) {
	e, data, weed := shipped(t, "pipeline"), t.TempDir(), onHost(t, "sh", "-c", "command -v weed")
	m := startWithSystemd(t, lab.Up(t, *pipelineBoards, lab.Options{Base: "trixie"}))
	if *pipelineBoards != 9 {
		e.env = append(e.env, fmt.Sprint("PARTITIONS=", *pipelineBoards))
	}
	p := &pipeline{workstation: e.login(m.cluster, m.master)}
	runtest.OK(t, os.WriteFile(filepath.Join(data, "s3.json"),
		[]byte(`{"identities": [{"name": "test", "credentials": [{"accessKey": "access", "secretKey": "hunter2"}], "actions": ["Admin"]}]}`), 0o600))
	startS3 := func() {
		m.Switch().Spawn("env", "-C", data, "sh", "-c", `echo $$ >pid; exec "$@"`, "-", weed, "server", "-dir="+data, "-ip=10.77.0.1", "-ip.bind=10.77.0.1",
			"-s3", "-s3.config=s3.json", "-master.telemetry=false", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=20")
	}
	startS3()
	p.await(`curl -fsS --noproxy '*' -m10 -XPUT --aws-sigv4 aws:amz:us-east-1:s3 -u access:hunter2 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' `+
		"http://10.77.0.1:8333/checkpoints", "")

	p.run(fails(2, "S3_URL|S3_ACCESS_KEY"), "piccolo deploy")
	p.run(ok(), "echo hunter2 >secret-key.txt")
	p.follow("piccolo secret create s3-secret-key secret-key.txt\nS3_URL=http://10.77.0.1:8333/checkpoints S3_ACCESS_KEY=access piccolo deploy")
	p.run(fails(1, "worker 13 has no partition"), "piccolo exec pipeline/client -- env PARTITION=13 pipeline work")
	p.follow("piccolo exec pipeline/client -- pipeline send 1 banana")
	holders := p.holders()
	p.generate(func() {})

	t.Log("a worker loses power")
	victim := m.named(holders.Copies[0].Node)
	for _, b := range m.Boards()[1:] {
		if b.Name != holders.Writer && b.Name != holders.Copies[0].Node {
			victim = b
		}
	}
	p.await("piccolo ps", `worker.*`+victim.Name+`|`+victim.Name+`.*worker`)
	p.generate(victim.PowerCut)
	p.await("piccolo logs pipeline/worker 2>&1 || true", `resumes after offset [1-9]`)
	victim.Start()

	t.Log("the broker loses power")
	victim = m.named(p.holders().Writer)
	p.generate(victim.PowerCut)

	t.Log("S3 stops, and a worker restarts without it")
	p.generate(func() {
		p.run(ok(), `pid=$(cat `+data+`/pid); kill "$pid"; timeout 120 tail --pid "$pid" -f /dev/null`)
		p.await("piccolo logs pipeline/worker 2>&1 || true", "cannot save the checkpoint")
		m.master.Exec("sh", "-c", "podman kill $(podman ps -q --filter name=worker)")
		p.await("piccolo logs pipeline/worker 2>&1 || true", "cannot read the checkpoint")
		startS3()
	})
}

// holders waits until the broker's volume is protected.
func (p *pipeline) holders() disk.DiskInfo {
	p.c.t.Helper()
	var detail struct{ Disk disk.DiskInfo }
	runtest.OK(p.c.t, json.Unmarshal([]byte(p.await("piccolo volume show pipeline/log -o json", `"state": "protected"`)), &detail))
	return detail.Disk
}

// generate calls fault while events are flowing, and waits until the checkpoints have exactly what was sent.
func (p *pipeline) generate(fault func()) {
	t := p.c.t
	t.Helper()
	sums := p.documented(t, "piccolo exec pipeline/client -- pipeline sums")
	command := p.shell(p.documented(t, "piccolo exec pipeline/client -- pipeline generate 30"))
	var out string
	ended := make(chan error, 1)
	go func() {
		var err error
		out, err = p.c.Switch().TryExec(t.Context(), command...)
		ended <- err
	}()
	p.await(fmt.Sprintf("%s >sums; grep -c '^total: events=%d ' sums || true", sums, p.events), "^0")
	select {
	case err := <-ended:
		t.Fatalf("the generator ended before the fault: %v: %s", err, out)
	default:
	}
	fault()
	runtest.OK(t, <-ended)
	t.Log(strings.TrimSpace(out))
	sent := regexp.MustCompile(`events=(\d+) sum=(\d+)`).FindStringSubmatch(out)
	events, _ := strconv.ParseInt(sent[1], 10, 64)
	sum, _ := strconv.ParseInt(sent[2], 10, 64)
	p.events, p.sum = p.events+events, p.sum+sum
	p.await(sums, fmt.Sprintf("total: events=%d sum=%d malformed=1 expired=0", p.events, p.sum))
}
