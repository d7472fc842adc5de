//go:build lab && long

package console

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store/storetest"
)

// TestRemoteBackupTargets adds targets on OpenSSH and SeaweedFS, and backs up the cluster to them.
func TestRemoteBackupTargets(t *testing.T) {
	c := withoutBoards(t, 1)
	b := c.as(auth.RoleAdmin)
	addSFTPTarget(c, b)
	addS3Target(c, b)
}

// serve runs a server until the test ends, and waits until it listens on a port of the loopback interface.
func (c *cluster) serve(port int, command ...string) {
	c.t.Helper()
	server := exec.Command(command[0], command[1:]...)
	server.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	c.must(server.Start())
	c.t.Cleanup(func() {
		_ = syscall.Kill(-server.Process.Pid, syscall.SIGKILL)
		_ = server.Wait() // it is killed
	})
	c.eventually(command[0]+" listens", func() error {
		conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		if err == nil {
			_ = conn.Close()
		}
		return err
	})
}

// sshKey creates a key pair at path, and returns the private key and its fingerprint.
func (c *cluster) sshKey(path string) (private, fingerprint string) {
	c.t.Helper()
	c.must(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path).Run())
	text, err := os.ReadFile(path)
	c.must(err)
	listed, err := exec.Command("ssh-keygen", "-l", "-f", path).Output()
	c.must(err)
	return string(text), strings.Fields(string(listed))[1]
}

func (b *browser) backUpCluster(targets string) {
	b.t.Helper()
	b.click("Back up cluster to " + targets)
	b.click("Back up")
	b.waitText("Backed up cluster.")
}

func addSFTPTarget(c *cluster, b *browser) {
	keys, backups, port := c.t.TempDir(), c.t.TempDir(), storetest.FreePort(c.t)
	otherKey, hostKey := c.sshKey(keys + "/host")
	key, otherHostKey := c.sshKey(keys + "/user")
	self, err := user.Current()
	c.must(err)
	c.must(os.MkdirAll("/run/sshd", 0o755))
	c.serve(port, "/usr/sbin/sshd", "-De", "-f/dev/null", "-h", keys+"/host", fmt.Sprint("-oListenAddress=127.0.0.1:", port),
		"-oAuthorizedKeysFile="+keys+"/user.pub", "-oAuthenticationMethods=publickey", "-oStrictModes=no", "-oPidFile=none",
		"-oSubsystem=sftp internal-sftp")
	url := fmt.Sprintf("sftp://%s@127.0.0.1:%d%s", self.Username, port, backups)
	refused := func(field, value, says string) {
		c.t.Helper()
		b.fill(field, value)
		b.click("Add a target")
		b.waitInDialog(says)
		if text := eval[string](b, `document.querySelector('dialog [role=alert]').innerText`); strings.Contains(text, " --") {
			c.t.Errorf("the error names a flag: %s", text)
		}
	}

	b.open("#/volumes")
	b.click("Add a target")
	b.fill("Name", "nas")
	b.choose("Type", "SFTP server")
	b.fill("URL", url+"/missing")
	refused("Or a private key", otherKey, "unable to authenticate")
	refused("Or a private key", key, "create it, or mount its disk")
	b.fill("URL", url)
	refused("Host key", otherHostKey, "host key is "+hostKey)
	b.check("target-host-key")
	b.fill("Host key", hostKey)
	b.click("Add a target")
	b.waitText("Backup target nas added", "The server's host key is "+hostKey, url)
	b.backUpCluster("nas")
	if found, _ := filepath.Glob(backups + "/*/cluster/*"); len(found) == 0 {
		c.t.Error("the server has no backup")
	}
}

func addS3Target(c *cluster, b *browser) {
	dir := c.t.TempDir()
	c.must(os.WriteFile(dir+"/s3.json", []byte(`{"identities": [{"name": "test",
		"credentials": [{"accessKey": "access", "secretKey": "secret"}], "actions": ["Read", "Write", "List"]}]}`), 0o600))
	command := []string{
		"weed", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.config=" + dir + "/s3.json",
		"-master.telemetry=false", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=20",
	}
	ports := map[string]int{}
	for _, part := range []string{"master", "volume", "filer", "s3"} {
		ports[part] = storetest.FreePort(c.t)
		command = append(command, fmt.Sprintf("-%s.port=%d", part, ports[part]), fmt.Sprintf("-%s.port.grpc=%d", part, storetest.FreePort(c.t)))
	}
	c.serve(ports["s3"], command...)
	// The filer shows a bucket as a directory, without the S3 protocol.
	filer := func(method, path string) string {
		r, err := http.NewRequestWithContext(c.t.Context(), method, fmt.Sprintf("http://127.0.0.1:%d%s", ports["filer"], path), nil)
		c.must(err)
		r.Header.Set("Accept", "application/json")
		answer, err := http.DefaultClient.Do(r)
		c.must(err)
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		c.must(err)
		return string(text)
	}
	filer("POST", "/buckets/backups/")

	b.open("#/volumes")
	b.click("Add a target")
	b.fill("Name", "cloud")
	b.choose("Type", "S3 bucket")
	b.fill("URL", "s3://backups/piccolo")
	b.fill("Endpoint", fmt.Sprint("http://127.0.0.1:", ports["s3"]))
	b.fill("Access key", "access")
	b.fill("Secret key", "wrong")
	b.click("Add a target")
	b.waitInDialog("check the keys")
	b.fill("Secret key", "secret")
	b.click("Add a target")
	b.waitText("Backup target cloud added", "s3://backups/piccolo")
	b.backUpCluster("cloud, nas")
	b.check("targets-remote")
	_, root, _ := strings.Cut(filer("GET", "/buckets/backups/piccolo/"), `"FullPath":"`)
	root, _, _ = strings.Cut(root, `"`)
	if listing := filer("GET", root+"/cluster/"); !strings.Contains(listing, `"FullPath":"/buckets/backups/piccolo/`) {
		c.t.Errorf("the server has no backup in %q: %s", root, listing)
	}
}
