//go:build lab && long

package target

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func freePort(t *testing.T) int {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

// start runs a server until the test ends, and waits until ready succeeds.
func start(t *testing.T, ready func() error, command ...string) {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer log.Close()
	c := exec.Command(command[0], command[1:]...)
	c.Stdout, c.Stderr, c.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	must(t, c.Start())
	t.Cleanup(func() {
		syscall.Kill(-c.Process.Pid, syscall.SIGKILL)
		c.Wait()
	})
	tick := time.Tick(200 * time.Millisecond)
	for deadline := time.Now().Add(3 * time.Minute); ; <-tick {
		if err = ready(); err == nil {
			return
		}
		if time.Now().After(deadline) {
			out, _ := os.ReadFile(log.Name())
			t.Fatalf("%s is not ready: %v\n%s", command[0], err, out)
		}
	}
}

func TestOpenSSH(t *testing.T) {
	dir, port := t.TempDir(), freePort(t)
	key := func(name string) (private, public string) {
		must(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, name)).Run())
		a, _ := os.ReadFile(filepath.Join(dir, name))
		b, _ := os.ReadFile(filepath.Join(dir, name+".pub"))
		return string(a), string(b)
	}
	hostPrivate, hostPublic := key("host")
	private, public := key("user")
	c := Config{URL: fmt.Sprintf("sftp://root@127.0.0.1:%d%s", port, t.TempDir()), PrivateKey: private}
	anyKey := func(_, _ string) bool { return true }
	must(t, os.MkdirAll("/run/sshd", 0o755))
	start(t, func() (err error) { c.HostKey, err = HostKey(t.Context(), c, anyKey); return err },
		"/usr/sbin/sshd", "-De", "-f/dev/null", "-h", dir+"/host", fmt.Sprint("-oListenAddress=127.0.0.1:", port),
		"-oAuthorizedKeysFile="+dir+"/user.pub", "-oStrictModes=no", "-oPidFile=none", "-oSubsystem=sftp internal-sftp")
	if !strings.HasPrefix(hostPublic, c.HostKey) {
		t.Errorf("got host key %q, want %q", c.HostKey, hostPublic)
	}
	contract(t, open(t, c), 0, 32<<10, 3<<20+1)
	survivesOutages(t, c, fmt.Sprint("127.0.0.1:", port))
	for text, bad := range map[string]Config{
		"add the target again":         {URL: c.URL, PrivateKey: private, HostKey: public},
		"unable to authenticate":       {URL: c.URL, PrivateKey: hostPrivate, HostKey: hostPublic},
		"create it, or mount its disk": {URL: c.URL + "/usb", PrivateKey: private, HostKey: hostPublic},
	} {
		_, err := Open(t.Context(), bad)
		wantError(t, err, text)
	}
}

func TestSeaweedFS(t *testing.T) {
	dir, port := t.TempDir(), freePort(t)
	must(t, os.WriteFile(dir+"/s3.json", []byte(`{"identities": [{"name": "test",
		"credentials": [{"accessKey": "access", "secretKey": "secret"}], "actions": ["Admin", "Read", "Write", "List"]}]}`), 0o600))
	c := Config{URL: "s3://backups/home/a", Endpoint: fmt.Sprint("http://127.0.0.1:", port), AccessKey: "access", SecretKey: "secret"}
	command := []string{"weed", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.config=" + dir + "/s3.json",
		"-master.telemetry=false", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64",
		"-volume.max=20", fmt.Sprint("-s3.port=", port), fmt.Sprint("-s3.port.grpc=", freePort(t))}
	for _, part := range []string{"master", "volume", "filer"} {
		command = append(command, fmt.Sprintf("-%s.port=%d", part, freePort(t)), fmt.Sprintf("-%s.port.grpc=%d", part, freePort(t)))
	}
	target := open(t, c)
	start(t, func() error {
		_ = target.(*bucket).call(t.Context(), "PUT", "", nil, nil, nil) // creates the bucket
		return Check(t.Context(), target)
	}, command...)
	contract(t, target, 0, 64<<10, partSize, 2*partSize+1)
	survivesOutages(t, c, fmt.Sprint("127.0.0.1:", port))
	before := target.Warning(t.Context())
	enable := "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
	must(t, target.(*bucket).call(t.Context(), "PUT", "", url.Values{"versioning": {""}}, []byte(enable), nil))
	must(t, Check(t.Context(), target))
	if after := target.Warning(t.Context()); before != "" || after == "" {
		t.Errorf("warning without versioning: %q, with it: %q", before, after)
	}
	c.SecretKey = "wrong"
	wantError(t, Check(t.Context(), open(t, c)), "check the keys")
}
